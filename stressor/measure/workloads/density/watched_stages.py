"""Compute startup latency by stage from the pod watch's timings.

A pod with unreliable timing may have taken any time, so every quantile has bounds that hold wherever those pods lie.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from statistics import fmean

from stressor.base.common.results import Measurement
from stressor.base.decoding import decode_record
from stressor.measure.workloads.base.analysis import StepEvidence, get_number
from stressor.measure.workloads.base.start_metrics import START_TIME
from stressor.measure.workloads.base.startup_timeline import WATCH_ERROR_S, WATCH_STATUS_TOPIC, WATCH_TOPIC, PodTiming

WATCH_SOURCE = "a watch of the pods"
QUANTILES = {"p50": 0.5, "p90": 0.9, "p99": 0.99}
_STAGE_BOUNDS: Mapping[str, Callable[[PodTiming], tuple[float | None, float | None]]] = {
    "total": lambda pod: (pod.created_s, pod.running_s),
    "scheduler": lambda pod: (pod.created_s, pod.scheduled_s),
    "kubelet": lambda pod: (pod.scheduled_s, pod.running_s),
    "sandbox": lambda pod: (pod.scheduled_s, pod.sandbox_s),
    "container": lambda pod: (pod.sandbox_s, pod.running_s),
}
"""The kubelet stage is the sandbox stage plus the container stage."""


@dataclass(frozen=True, slots=True)
class WatchedStage:
    """The sorted durations of one stage. Of the `expected` pods, `unknown` have no reliable timing, and the rest never
    finished the stage. `entered` pods are known to have begun it."""

    name: str
    durations_s: tuple[float, ...]
    unknown: int
    expected: int
    entered: int

    def get_lowest_median_s(self) -> float:
        """A pod that never left the stage counts as the slowest. One that never got there shows nothing."""
        low_s, _ = self.get_bounds_s(0.5)
        if math.isfinite(low_s):
            return low_s
        return max(self.durations_s, default=0.0) if 2 * self.entered > self.expected else 0.0

    def get_bounds_s(self, share: float) -> tuple[float, float]:
        """Return the lowest and the highest possible quantile. A pod that never finished is infinitely slow."""
        rank = max(1, math.ceil(share * self.expected))
        lowest = (*(0.0,) * self.unknown, *self.durations_s)
        low_s, high_s = (times[rank - 1] if rank <= len(times) else math.inf for times in (lowest, self.durations_s))
        return low_s, high_s

    def get_quantile(self, share: float) -> float | None:
        """Return the quantile, or None if it is infinite or depends on the unknown pods."""
        low_s, high_s = self.get_bounds_s(share)
        return round((low_s + high_s) / 2, 3) if high_s - low_s <= 2 * WATCH_ERROR_S else None


@dataclass(frozen=True, slots=True)
class WatchedPods:
    """The watch's timings of `expected` pods. `problem` says why the watch did not open, or ended."""

    timings: tuple[PodTiming, ...]
    unknown: int
    expected: int
    was_opened: bool
    problem: str

    def measure_stage(self, name: str) -> WatchedStage:
        """Sandbox and container cover only the pods whose kubelet reported the sandbox before the container."""
        pairs = [_STAGE_BOUNDS[name](pod) for pod in self.timings]
        durations_s = sorted(end - begin for begin, end in pairs if begin is not None and end is not None)
        unsplit = sum(pod.running_s is not None and pod.sandbox_s is None for pod in self.timings)
        expected = self.expected - unsplit if name in ("sandbox", "container") else self.expected
        entered = sum(begin is not None for begin, _ in pairs)
        return WatchedStage(name, tuple(durations_s), self.unknown, expected, entered)


def read_watched_pods(steps: Sequence[StepEvidence], pods_per_node: int) -> WatchedPods | None:
    """Pool the timings of steps at one level. None for a journal from a release without the watch."""
    problems = [str(data.get("problem") or "") for step in steps for data in step.get_facts(WATCH_STATUS_TOPIC)]
    if not problems:
        return None
    timings: list[PodTiming] = []
    expected = unknown = 0
    for step in steps:
        by_node = {str(data.get("node")): data for data in step.get_facts(WATCH_TOPIC)}
        for node in step.nodes:
            count = int(get_number(by_node.get(node, {}), "expected") or pods_per_node)
            pods = _parse_timings(by_node.get(node, {}).get("pods"))
            expected += count
            unknown += count if pods is None else sum(not pod.is_reliable for pod in pods)
            timings += (pod for pod in pods or () if pod.is_reliable)
    return WatchedPods(tuple(timings), unknown, expected, "" in problems, next(filter(None, problems), ""))


def _parse_timings(pods: object) -> list[PodTiming] | None:
    with suppress(ValueError):
        if isinstance(pods, list | tuple):
            return [decode_record(PodTiming, pod) for pod in pods]
    return None


def measure_watched_stages(pods: WatchedPods, *, may_include_pull: bool) -> Iterator[Measurement]:
    """Measure each stage's quantiles, and the mean of the total, which varies least between runs."""
    for name in _STAGE_BOUNDS:
        stage = pods.measure_stage(name)
        if name in ("sandbox", "container") and 2 * len(stage.durations_s) <= pods.expected:
            continue
        is_valid = name == "scheduler" or not may_include_pull
        for label, share in QUANTILES.items():
            value = stage.get_quantile(share) if is_valid else None
            yield _build_measurement(f"startup_{name}_{label}_s", value, stage.get_bounds_s(share), stage, pods)
        if name == "total":
            is_complete = is_valid and len(stage.durations_s) >= stage.expected > 0
            mean_s = round(fmean(stage.durations_s), 3) if is_complete else None
            yield _build_measurement(START_TIME.name, mean_s, (mean_s or 0.0,) * 2, stage, pods)


def _build_measurement(
    name: str, value: float | None, bounds_s: tuple[float, float], stage: WatchedStage, pods: WatchedPods
) -> Measurement:
    low_s, high_s = round(max(0.0, bounds_s[0] - WATCH_ERROR_S), 3), round(bounds_s[1] + WATCH_ERROR_S, 3)
    interval = (None, None) if value is None else (low_s, high_s)
    return Measurement(name, value, WATCH_SOURCE, len(stage.durations_s), pods.expected, *interval)
