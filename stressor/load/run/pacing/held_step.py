"""Hold the idle pods of a soak's stage, from their fill until the step's other load has ended."""

from dataclasses import dataclass

from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.model.outcomes import Verdict
from stressor.load.run.pacing.paced_step import PacedStep
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.paced_pods import StepFault


@dataclass
class HeldStep(PacedStep):
    """The controller ends the hold by withdrawing its grants. The pods are then deleted in turn."""

    @property
    def is_holding(self) -> bool:
        return self.ledger.filled_s is not None and not self.is_closed

    def _begin_hold(self, at_s: float) -> None:
        """A stage with too few pods could not pass (I12), so it gets no other load."""
        ledger = self.ledger
        for node in ledger.step.nodes:
            ready, planned = self.pacing.count_pods(ledger, node), pod_fill.count_wanted_pods(ledger, node)
            if ready < MIN_DELIVERED_RATIO * planned:
                detail = f"{node} started only {ready} of {planned} pods (limit {MIN_DELIVERED_RATIO:.0%})"
                # Without a stuck pod, the node may only be slow, or stressor may have been.
                verdict = Verdict.FAIL if pod_fill.is_node_stuck(ledger, node) else Verdict.UNKNOWN
                self._close(
                    StepFault(verdict, f"{detail}: {ledger.held_back.get(node, 'a pod was not ready in time')}")
                )
                return
        super()._begin_hold(at_s)

    def _close(self, fault: StepFault | None) -> None:
        is_hold_over = self.is_holding and self._withdrawn.is_set() and not self.context.halted.is_set()
        super()._close(None if is_hold_over else fault)

    def _report_nodes_without_jobs(self) -> None:
        if self.ledger.filled_s is None:
            super()._report_nodes_without_jobs()
        # After the fill, even a node without idle pods may have the step's own pod (I5).
        self._has_reported_no_pods = True
