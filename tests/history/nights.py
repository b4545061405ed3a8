"""A history in which a kubelet upgrade slows the cluster."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.core.findings import Measurement
from stressor.core.past import Job, PastFigure, PastPhase, PastRun, Version
from stressor.model import Verdict
from tests.history.runs import run

OLD, NEW = "v1.33.4", "v1.34.0"
SLOWER, FIXED = 28, 34
"""The first run with the new kubelet, and the first after the fix."""
OUTLIER, MISSING = 12, (17, 18)
CPU, READY = "density/kubelet_cpu_ratio", "density/pod_ready_p99_s"
SCATTER = (0.1, -0.4, 0.4, -0.1, 0.3, -0.3, 0.0, 0.2, -0.2, 0.1, -0.3, 0.4, -0.1)
"""Of kubelet CPU, in per cent."""


def night(number: int) -> PastRun:
    """Kubelet CPU goes from 25 to 32 %, and pod startup from 2 to 3 s (whole-second timestamps)."""
    slow = SLOWER <= number < FIXED
    percent = (32 if slow else 25) + SCATTER[number % len(SCATTER)]
    ready_s = 3.0 if slow else 2.0
    if number == OUTLIER:
        percent, ready_s = 61.0, 9.0
    figures = (
        _figure("kubelet_cpu_ratio", percent / 100),
        _figure("pod_ready_p99_s", ready_s, off=1.0),
        _figure("fsync_p99_s", 0.004 + SCATTER[(3 * number) % len(SCATTER)] / 10000),
    )
    phase = PastPhase("density", "density", Verdict.PASS, "", "", figures)
    kubelet = NEW if slow else OLD
    return replace(
        run(number, phase),
        version="0.1",
        job=Job(f"{number:040x}", f"https://ci.example.org/{number}"),
        versions=tuple(
            Version(node, component, version)
            for node in ("node1", "node2")
            for component, version in (("kubelet", kubelet), ("kernel", "6.1.0"))
        ),
    )


def nights(last: int, without: Sequence[int] = MISSING) -> Iterator[PastRun]:
    """Yield the runs up to `last`."""
    return (night(number) for number in range(last + 1) if number not in without)


def _figure(name: str, value: float, off: float | None = None) -> PastFigure:
    low, high = (None, None) if off is None else (max(0.0, value - off), value + off)
    return PastFigure(Measurement(name, value, "the test", low=low, high=high), "the test")
