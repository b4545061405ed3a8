"""Begin each step with paced pods, and pass it the controller's grants and the run's pod lists."""

import time
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.capacity import compute_free_capacity
from stressor.access.kube.job import Manifest
from stressor.access.kube.model import PodFacts
from stressor.access.kube.throttling import get_poll_delay_s
from stressor.access.kube.watch import PodEventDecoder
from stressor.access.ssh.dialer import NO_THREAD
from stressor.base.errors import KubeError
from stressor.base.model.plans import Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.load.run.load_creation import PacedOrder
from stressor.load.run.pacing.churn_step import ChurnStep
from stressor.load.run.pacing.paced_step import API_DEADLINE_S, HeldStep, PacedStep, PacerContext
from stressor.load.run.pod_list_trigger import REOPEN_PAUSE_S
from stressor.measure.registry import get_workload, schedule_paced_pods
from stressor.measure.workloads.base.need_params import apply_no_requests
from stressor.measure.workloads.base.paced_pods import EARLIER_PODS_LIMIT_S, IDLE_POD, count_free_slots
from stressor.measure.workloads.base.pod_ledger import PodLedger

ADVANCE_PERIOD_S = 0.05
HOLD_PERIOD_S = 0.5
"""Each advance looks at every pod, and a stage holds hundreds for hours."""
DRAIN_PERIOD_S = 1.0
WATCH_OPEN_S = 3.0
CHURN_WATCH_S, WATCH_REOPEN_S = 300.0, 1.0
"""No connection lasts a night, and one that a proxy has dropped may only fall silent."""


class UnmeasurableStepError(Exception):
    """The step could give no valid result, so it creates no pod. The message says why."""


def _count_unfinished_pods(pods: Sequence[PodFacts]) -> int:
    return sum(pod.is_owned_by_job and not pod.finished for pod in pods)


@dataclass(slots=True)
class PodPacer:
    """`start` runs in the launcher's thread, `grant` in the controller's, and `add_list` in the polling thread."""

    context: PacerContext
    _steps: tuple[PacedStep, ...] = field(default=(), init=False)
    _free_slots: dict[str, Mapping[str, int]] = field(default_factory=dict, init=False)
    _has_unfinished_pods: bool = field(default=False, init=False)

    def start(self, step: Step, build_manifest: Callable[[PacedOrder], Manifest]) -> str | None:
        """Prepare the step, which creates nothing until it is granted. Return an error message, or None."""
        try:
            paced = self.prepare_step(step, build_manifest)
        except (UnmeasurableStepError, KubeError) as error:
            return f"the {'idle pods' if step.warm_up_s else 'churn'} cannot start: {error}"
        return None if self.context.start_thread(partial(self._advance_until_done, paced), "pods") else NO_THREAD

    def prepare_step(self, step: Step, build_manifest: Callable[[PacedOrder], Manifest]) -> PacedStep:
        """Return the step without a thread to advance it. If it cannot be measured, that becomes its result.

        A soak must not go on for hours without a part, so that raises UnmeasurableStepError or KubeError instead.
        """
        schedule, workload = schedule_paced_pods(step), get_workload(step.kind)
        assert schedule is not None
        assert workload.pacing is not None
        pacing = workload.pacing.choose_rules(step.params)
        step_class = PacedStep
        if step.part:
            step_class = HeldStep if schedule.is_fill else ChurnStep
        paced = step_class(self.context, PodLedger(step, schedule), pacing, build_manifest)
        try:
            if not step.part:
                self._wait_for_earlier_pods()
            if pacing.needs_free_slots:
                paced.ledger.free_slots = self._read_free_slots(step)
            if pacing.needs_node_checks:
                paced.ready_nodes = self._list_ready_nodes(step)
            if pacing.needs_watch:
                self._open_watch(paced)
        except (UnmeasurableStepError, KubeError) as error:
            if step.part:
                raise
            paced.add_problem(str(error))
        self._steps = (*(earlier for earlier in self._steps if not earlier.is_done), paced)
        return paced

    def grant(self, effect: fx.GrantRequests) -> None:
        for paced in self._steps:
            step = paced.ledger.step
            # A soak's API load has grants with the same step.
            if step.index == effect.step and isinstance(paced, ChurnStep) == effect.is_churn and not paced.is_done:
                paced.add_grant(effect)

    def add_list(self, at_s: float, pods: Sequence[PodFacts]) -> None:
        """Add a list of all the run's pods, which arrived at `at_s`."""
        if not self._steps:
            return
        for paced in self._steps:
            if not paced.is_done:
                paced.add_list(at_s, pods)
        has_unfinished = _count_unfinished_pods(pods) > 0
        if has_unfinished != self._has_unfinished_pods:
            self._has_unfinished_pods = has_unfinished
            self.context.events.put(ev.PodsListed(at_s, has_unfinished))

    def add_watched_pod(self, at_s: float, pod: PodFacts) -> None:
        """Add a pod of any step. May be called from any thread."""
        for paced in self._steps:
            if not paced.is_done:
                paced.add_watched_pod(at_s, pod)

    def _advance_until_done(self, paced: PacedStep) -> None:
        while not paced.is_done:
            paced.advance()
            time.sleep(HOLD_PERIOD_S if isinstance(paced, HeldStep) and paced.is_holding else ADVANCE_PERIOD_S)

    def _wait_for_earlier_pods(self) -> None:
        """Their slots, addresses and place in a queue would be blamed on this step's level."""
        context = self.context
        until_s = context.clock.now_s() + EARLIER_PODS_LIMIT_S
        while True:
            pods = context.kube.list_pods(context.plan.run, context.plan.namespace, deadline_s=API_DEADLINE_S)
            remaining = _count_unfinished_pods(pods)
            # Deleting hundreds of Jobs keeps the Job controller busy, even if their pods have ended.
            is_deleting = not all(earlier.is_done for earlier in self._steps)
            is_late = context.clock.now_s() >= until_s
            if not remaining and (is_late or not is_deleting):
                return
            if is_late or context.halted.wait(DRAIN_PERIOD_S):
                raise UnmeasurableStepError(
                    f"{remaining} pods of earlier steps remained for {EARLIER_PODS_LIMIT_S:g} s"
                )

    def _read_free_slots(self, step: Step) -> Mapping[str, int]:
        """This lists every pod of the cluster, so a search reads them once. Each stage of a soak leaves fewer."""
        if step.phase in self._free_slots and not step.part:
            return self._free_slots[step.phase]
        kube = self.context.kube
        requests = {node.node: node for node in kube.list_node_requests(deadline_s=API_DEADLINE_S)}
        nodes = {node.hostname: node for node in kube.list_nodes(deadline_s=API_DEADLINE_S)}
        free_slots = {}
        for name in step.nodes:
            node = nodes.get(self.context.hostname(name))
            free = None if node is None else compute_free_capacity(node, requests.get(node.name))
            slots = count_free_slots(free, apply_no_requests(IDLE_POD, step.params))
            if slots is None:
                raise UnmeasurableStepError(f"the free pod slots of {name} cannot be read")
            free_slots[name] = slots
        self._free_slots[step.phase] = free_slots
        return free_slots

    def _list_ready_nodes(self, step: Step) -> frozenset[str]:
        """Return the Nodes that the step could harm. Others may come and go, as with an autoscaler."""
        hostnames = {self.context.hostname(node) for node in step.nodes}
        ready = set()
        for node in self.context.kube.list_nodes(deadline_s=API_DEADLINE_S):
            is_loaded = node.hostname in hostnames
            if is_loaded and not node.ready:
                raise UnmeasurableStepError(f"node {node.name} was not ready before the step")
            if node.ready and (is_loaded or node.is_control_plane_or_etcd):
                ready.add(node.name)
        return frozenset(ready)

    def _open_watch(self, paced: PacedStep) -> None:
        stream = self._watch_pods(paced.ledger.step)
        follow = self._follow_churn if paced.ledger.step.part else self._follow_step
        if not self.context.start_thread(partial(follow, paced, stream), "pod-watch"):
            stream.close()
            raise UnmeasurableStepError(NO_THREAD)

    def _watch_pods(self, step: Step) -> Generator[bytes]:
        plan, duration_s = self.context.plan, CHURN_WATCH_S if step.part else step.deadline_s
        kube = self.context.kube
        return kube.watch_pods(plan.run, plan.namespace, step.index, duration_s=duration_s, deadline_s=WATCH_OPEN_S)

    def _follow_step(self, paced: PacedStep, stream: Generator[bytes]) -> None:
        problem = "the API server ended the watch of the pods"
        try:
            self._read_watch(paced, stream)
        except KubeError as error:
            problem = str(error)
        # Only a fill needs the watch. A proxy may close it during the hold, in which nothing changes.
        if not paced.is_done and paced.ledger.filled_s is None:
            paced.add_problem(problem)

    def _follow_churn(self, paced: PacedStep, stream: Generator[bytes] | None) -> None:
        """Open the watch again whenever it ends. Meanwhile, the lists still show which pods have started."""
        while not paced.is_done and not self.context.halted.is_set():
            try:
                self._read_watch(paced, stream or self._watch_pods(paced.ledger.step))
                self.context.halted.wait(WATCH_REOPEN_S)
            except KubeError as error:
                self.context.halted.wait(max(REOPEN_PAUSE_S, get_poll_delay_s(error)))
            stream = None

    def _read_watch(self, paced: PacedStep, stream: Generator[bytes]) -> None:
        """Return when the watch or the step ends. Raises KubeError."""
        decoder = PodEventDecoder()
        with closing(stream):
            for chunk in stream:
                if paced.is_done:
                    return
                at_s = self.context.clock.now_s()
                for pod in decoder.decode_chunk(chunk):
                    paced.add_watched_pod(at_s, pod)
