"""Invented results of a whole suite, one phase for each kind of chart."""

from stressor.base.common.results import Capacity, CurvePoint, Finding, Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.reader import Journal
from tests.support import journals

PASS = Verdict.PASS
_SLOWDOWNS = {0.0: 1.0, 1.0: 1.04, 2.0: 1.15, 2.5: 1.33, 3.0: 2.1, 4.0: 3.2}
CPU = PhaseResult(
    "cpu",
    "cpu",
    PASS,
    "knee between 2.5 and 3 cores",
    findings=(Finding(PASS, "API writes slow down at 3 cores", "reserve CPU for the control plane", "cpu-knee-found"),),
    capacity=Capacity("CPU", "cores", "per control-plane node", 2.5, 3.0, 4.0, "API writes took 2.1 times as long"),
    curve=tuple(
        CurvePoint(server, load, value_s := idle_s * slowdown**share, 0.9 * value_s, 1.12 * value_s)
        for server, idle_s, share in (("cp-a", 0.014, 1.0), ("cp-b", 0.013, 0.1), ("cp-c", 0.015, 0.05))
        for load, slowdown in _SLOWDOWNS.items()
    ),
)
PLACEMENT = PhaseResult(
    "placement",
    "cpu",
    PASS,
    "load on the etcd leader gives 2.05 (1.80 to 2.30) times the latency of load on a follower",
    measurements=(Measurement("leader_against_follower_ratio", 2.05, "probe", low=1.8, high=2.3),),
)
DENSITY = PhaseResult(
    "density",
    "density",
    PASS,
    "100 pods per node",
    "every pod starts, p99 under 5 s",
    startup_limit_s=5.0,
    measurements=tuple(
        Measurement(f"startup_{stage}_{name}_s", median_s * factor, "a watch")
        for stage, median_s in (("scheduler", 0.08), ("kubelet", 1.9))
        for name, factor in (("p50", 1.0), ("p90", 1.4), ("p99", 1.8))
    ),
    capacity=Capacity("Pods", "pods", "per worker", 100.0, None, 110.0),
    curve=tuple(CurvePoint("pod startup p99", pods, value_s) for pods, value_s in ((25.0, 3.6), (100.0, 4.4))),
)
NETWORK = PhaseResult(
    "network",
    "network",
    PASS,
    "pods reach 70% of node throughput",
    measurements=tuple(
        Measurement(f"{path}_tcp_1_received_bps", bps, "iperf3") for path, bps in (("host", 1.01e10), ("pod", 7.07e9))
    ),
)
FSYNC = PhaseResult(
    "fsync",
    "disk",
    PASS,
    "fsync p99 6.2 ms",
    measurements=tuple(
        Measurement(f"fsync_{name}_s", value_s, "fio on cp-a")
        for name, value_s in (("p50", 0.0018), ("p95", 0.004), ("p99", 0.0062), ("max", 0.014))
    ),
)
SOAK = PhaseResult(
    "soak",
    "soak",
    PASS,
    "no drift over 30 min",
    curve=tuple(CurvePoint("cp-a", 120.0 * index, 0.016 + 0.0005 * (index % 3)) for index in range(1, 16)),
)
PHASES = (CPU, PLACEMENT, DENSITY, NETWORK, FSYNC, SOAK)


def build_suite_journal() -> Journal:
    """A passed run that resumes a run with PHASES."""
    return journals.build_journal([(0.0, "note.Continued", ResumedRun("r0", PHASES, ())), *journals.build_passed_run()])
