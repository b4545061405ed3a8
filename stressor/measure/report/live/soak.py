"""What a soak has shown while it runs: the verdict of each stage, and the latency of the probe. Constant memory."""

from collections import deque
from dataclasses import dataclass, field

from stressor.base.common.request_results import RequestType, ServerRequests
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import get_request_type
from stressor.base.objective.windows import count_requests
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.workloads.base.soak_part import STAGE

LATENCY_WINDOW_S = 60.0
"""The same minute as the sparklines of the gates."""
_VERDICT_WORDS = {Verdict.PASS: "passed", Verdict.FAIL: "FAILED"}
_NO_VERDICT = "NOT JUDGED"


@dataclass(slots=True)
class LiveSoak:
    """It follows the controller's events and effects. `step` is the latest one that started, if it is a soak's.

    `verdicts` are by step index. The last stage gets none, because only the report judges it.
    """

    step: Step | None = None
    verdicts: dict[int, Verdict] = field(default_factory=dict)
    _is_phase_skipped: bool = False
    _windows: deque[ProbeWindow] = field(default_factory=deque)

    def apply_value(self, value: object) -> None:
        """Apply an event, and after it each of its effects."""
        match value:
            case fx.StartLoad(step):
                traits = TRAITS_BY_KIND.get(step.kind)
                self.step = step if traits is not None and traits.is_soak else None
                self._is_phase_skipped = False
            case ev.ProbeMeasured(windows=windows) if self.step is not None:
                self._windows.extend(windows)
                while self._windows and self._windows[0].to_s < self._windows[-1].to_s - LATENCY_WINDOW_S:
                    self._windows.popleft()
            case ev.StageJudged() if self.step is not None and value.step == self.step.index:
                # The controller ignores a verdict that comes after it has given up.
                if not self._is_phase_skipped:
                    self.verdicts[value.step] = value.verdict
            case fx.SkipPhase(phase) if self.step is not None and phase == self.step.phase:
                # A stage that ends its phase has not passed, even if its analysis has: no guard may have seen its load.
                self._is_phase_skipped = True
                if self.verdicts.get(self.step.index) is not Verdict.FAIL:
                    self.verdicts[self.step.index] = Verdict.UNKNOWN
            case _:
                pass

    def describe_stages(self, plan: Plan) -> str:
        """Describe the stages of the current soak, such as `25% passed, 50% FAILED, 75% skipped`; "" without any."""
        if self.step is None or STAGE not in self.step.params:
            return ""
        stages = [step for step in plan.steps if step.phase == self.step.phase]
        return ", ".join(f"{step.params.get(STAGE)} {self._describe_stage(step, self.step)}" for step in stages)

    def _describe_stage(self, step: Step, current: Step) -> str:
        if step.index in self.verdicts:
            return _VERDICT_WORDS.get(self.verdicts[step.index], _NO_VERDICT)
        if step.index > current.index:
            return "skipped" if self._is_phase_skipped else "to come"
        return "no verdict yet"

    def describe_latency(self, plan: Plan, now_s: float) -> str:
        """Describe the last minute on the API server with the worst p99; "" outside a soak, or without the probe."""
        if self.step is None or not plan.probe_rate_per_s:
            return ""
        span = (now_s - LATENCY_WINDOW_S, now_s)
        windows = sorted((window for window in self._windows if window.from_s >= span[0]), key=lambda w: w.from_s)
        has_writes = any(get_request_type(window) is RequestType.WRITES for window in windows)
        request_type = RequestType.WRITES if has_writes else RequestType.READS
        objective = plan.get_objective(self.step.phase)
        servers = []
        for server in dict.fromkeys(window.server for window in windows):
            server_windows = [window for window in windows if window.server == server]
            requests = count_requests(server, server_windows, [span], request_type, objective)
            if requests.sent:
                servers.append(requests)
        if not servers:
            return f"no result in the last {LATENCY_WINDOW_S:.0f} s"
        worst = max(servers, key=_rank_latency)
        percentiles = f"p50 {_format_latency(worst.p50_s)}, p99 {_format_latency(worst.p99_s)}"
        limit = format_duration(objective.within_s)
        return f"{request_type} {percentiles} (limit {limit}) in {LATENCY_WINDOW_S:.0f} s, worst at {worst.server}"


def _rank_latency(requests: ServerRequests) -> tuple[bool, float]:
    """A p99 that falls on a request without an answer is the worst."""
    return requests.p99_s is None, requests.p99_s or 0.0


def _format_latency(latency_s: float | None) -> str:
    return "unanswered" if latency_s is None else f"{latency_s * 1000:,.0f} ms"
