"""Nightly runs on the lab: first unchanged, then with CPU-throttled kubelets."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from stressor.history.model import StoredRun
from stressor.history.store import open_store
from stressor.regression import sources
from stressor.stats.changepoint import DetectionRules
from tests.e2e.harness import LabHarness
from tests.support.paths import ROOT

SUITE = ROOT / "phases" / "smoke.yaml"
BASELINE_RUNS = 12
"""Runs before the throttling starts. Evaluation needs ten."""
MIN_SLOW_RUNS, MAX_SLOW_RUNS = 3, 8
THROTTLED_CORES = 0.02
"""Per kubelet. With 0.025, pods take 5 s instead of 3, which is within timestamp uncertainty. With 0.017 they time out
on a busy machine."""
KUBELET_METRIC = "kubelet_p50_s"
"""The density phase's median wait for the kubelet."""
RUN_TIMEOUT_S = 600.0
"""A run takes two minutes, and longer with slow kubelets."""
COMPLETED_CODES = (0, 6, 7, 8)
RETRY_CODES = (3, 99)
"""On two cores, one late response can refuse or stop a run. It is then repeated."""

THROTTLE_SCRIPT = """\
group=/sys/fs/cgroup/cpu/stressor-slow
mkdir -p $group
echo 100000 >$group/cpu.cfs_period_us
echo "$1" >$group/cpu.cfs_quota_us
for pid in $(pgrep -x "$2"); do echo "$pid" >$group/cgroup.procs; done
echo "$(cat $group/cpu.cfs_quota_us) $(wc -l <$group/cgroup.procs)"
"""
"""Limits the processes named $2 to $1 microseconds per 0.1 s; -1 is unlimited."""

RunSummary = dict[str, Any]


@dataclass(frozen=True, slots=True)
class NextRun:
    """The next run's CPU limit per kubelet; None is unlimited."""

    cores: float | None = None


def plan_next_run(runs: Sequence[RunSummary]) -> NextRun | None:
    """Return the next run, or None when done. Runs without measurements do not count."""
    measured = [item for item in runs if item["figures"]]
    slow = [item for item in measured if item["cores"]]
    if len(measured) - len(slow) < BASELINE_RUNS:
        return NextRun()
    if not slow:
        return NextRun(THROTTLED_CORES)
    cores = slow[-1]["cores"]
    statuses = {change["standing"] for change in slow[-1]["told"] if change["metric"].endswith(KUBELET_METRIC)}
    if len(slow) >= MAX_SLOW_RUNS or (len(slow) >= MIN_SLOW_RUNS and "confirmed" in statuses):
        return None
    if slow[-1]["leg_s"] is None:
        # Too slow: pods did not start in time.
        return NextRun(2 * cores)
    return NextRun(cores)


def find_reason_to_stop(runs: Sequence[RunSummary]) -> str:
    """Return why continuing is pointless, or ""."""
    if len(runs) >= 2 and not any(item["figures"] for item in runs[-2:]):
        return "two consecutive runs measured nothing"
    if len(runs) == 3 and not any(item["leg_s"] for item in runs):
        return f"three runs lack {KUBELET_METRIC}, which is needed to detect a slow kubelet"
    return ""


def summarize_run(report: RunSummary, plan: NextRun, store: Path) -> RunSummary:
    """Summarise a run from the JSON report of `nightly`."""
    with open_store(str(store)) as history:
        run = None if report["run"] is None else history.get_run(report["run"])
    return {
        "run": report["run"],
        "cores": plan.cores,
        "exit_code": report["exit_code"],
        "took_s": report["took_s"],
        "figures": report["figures_that_count"],
        "leg_s": None if run is None else get_kubelet_latency(run),
        "told": [
            {
                "metric": metric["metric"],
                "standing": change["standing"],
                "first": change["first_after"]["uuid"],
                "before": change["before"],
                "after": change["after"],
            }
            for metric in report["metrics"]
            for change in metric["changes"]
            if change["regression"]
        ],
    }


def get_kubelet_latency(run: StoredRun) -> float | None:
    """Return KUBELET_METRIC if it is valid."""
    phases = (phase for phase in run.phases if phase.phase == "density" and not phase.invalid_reason)
    measurements = (item.measurement for phase in phases for item in phase.measurements)
    return next((item.value for item in measurements if item.name == KUBELET_METRIC), None)


def collect_evidence(runs: Sequence[RunSummary], store: Path) -> dict[str, Any]:
    measured = [item for item in runs if item["figures"]]
    with open_store(str(store)) as database:
        last = database.get_run(measured[-1]["run"])
        assert last is not None
        history = sources.read_suite_history(database, last, DetectionRules()).history
    return {
        "nights": measured,
        "runs": [run.name for run in history.runs],
        "series": {name: metric.values for name, metric in history.metrics.items()},
    }


def run_nightly(bed: LabHarness, store: Path, plan: NextRun) -> RunSummary:
    """Run `nightly` once. Fails the test on a usage error, or if load may be alive."""
    args = ("nightly", str(SUITE), "--store", str(store), "-o", "json")
    result = bed.stressor(*args, timeout_s=RUN_TIMEOUT_S)
    details = f"exit code {result.returncode}:\n{result.stderr[-5000:]}"
    assert result.returncode in (*COMPLETED_CODES, *RETRY_CODES), details
    if result.returncode in RETRY_CODES:
        print(details, flush=True)
        if run := json.loads(result.stdout)["run"]:
            bed.stressor("cleanup", "--run", run)
    return summarize_run(json.loads(result.stdout), plan, store)


@contextmanager
def throttle_kubelets(bed: LabHarness) -> Iterator[Callable[[float | None], None]]:
    """Yield a function that sets each kubelet's cores; None is unlimited.

    The limit is removed at both ends, because a killed test may have left it in place.
    """

    def set_cores(cores: float | None) -> None:
        quota = "-1" if cores is None else f"{cores * 100_000:.0f}"
        for host in bed.load_hosts:
            output = bed.ssh(host, "sh", "-euc", THROTTLE_SCRIPT, "sh", quota, "kubelet").split()
            assert output[:1] == [quota], f"{host}: {output}"
            assert output[1:] != ["0"], f"{host} has no kubelet"

    set_cores(None)
    try:
        yield set_cores
    finally:
        set_cores(None)
