"""A history in which a kubelet upgrade slows the cluster."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.ci import CiJob
from stressor.base.common.results import Measurement
from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import ComponentVersion, StoredMeasurement, StoredPhase, StoredRun
from tests.support.stored_runs import build_run

OLD, NEW = "v1.33.4", "v1.34.0"
SLOWER, FIXED = 28, 34
"""The first run with the new kubelet, and the first after the fix."""
OUTLIER, MISSING = 12, (17, 18)
CPU, READY = "density/kubelet_cpu_ratio", "density/pod_ready_p99_s"
NOISE = (0.1, -0.4, 0.4, -0.1, 0.3, -0.3, 0.0, 0.2, -0.2, 0.1, -0.3, 0.4, -0.1)
"""Of kubelet CPU, in per cent."""


def build_nightly_run(number: int) -> StoredRun:
    """Kubelet CPU goes from 25 to 32 %, and pod startup from 2 to 3 s (whole-second timestamps)."""
    slow = SLOWER <= number < FIXED
    percent = (32 if slow else 25) + NOISE[number % len(NOISE)]
    ready_s = 3.0 if slow else 2.0
    if number == OUTLIER:
        percent, ready_s = 61.0, 9.0
    measurements = (
        _build_measurement("kubelet_cpu_ratio", percent / 100),
        _build_measurement("pod_ready_p99_s", ready_s, margin=1.0),
        _build_measurement("fsync_p99_s", 0.004 + NOISE[(3 * number) % len(NOISE)] / 10000),
    )
    # Every measurement of a kind that stressor lacks decides.
    phase = StoredPhase("density", "invented", Verdict.PASS, "", "", measurements)
    kubelet = NEW if slow else OLD
    return replace(
        build_run(number, phase),
        version="0.1",
        job=CiJob(f"{number:040x}", f"https://ci.example.org/{number}"),
        versions=tuple(
            ComponentVersion(node, component, version)
            for node in ("node1", "node2")
            for component, version in (("kubelet", kubelet), ("kernel", "6.1.0"))
        ),
    )


def iter_nightly_runs(last: int, without: Sequence[int] = MISSING) -> Iterator[StoredRun]:
    """Yield the runs up to `last`."""
    return (build_nightly_run(number) for number in range(last + 1) if number not in without)


def _build_measurement(name: str, value: float, margin: float | None = None) -> StoredMeasurement:
    low, high = (None, None) if margin is None else (max(0.0, value - margin), value + margin)
    return StoredMeasurement(Measurement(name, value, "the test", low=low, high=high), "the test")
