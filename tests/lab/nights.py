"""Nightly runs on the lab: first unchanged, then with CPU-throttled kubelets."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from stressor.cli import nights_store
from stressor.core.changepoint import Rules
from stressor.core.past import PastRun
from stressor.history.store import open_store
from tests.lab.bed import LabHarness
from tests.paths import ROOT

SUITE = ROOT / "phases" / "smoke.yaml"
QUIET = 12
"""Runs before the throttling starts. Evaluation needs ten."""
LEAST_SLOW, MOST_SLOW = 3, 8
CORES = 0.02
"""Per kubelet. With 0.025, pods take 5 s instead of 3, which is within timestamp uncertainty. With 0.017 they time out
on a busy machine."""
LEG = "kubelet_p50_s"
"""The density phase's median wait for the kubelet."""
TAKES_S = 600.0
"""A run takes two minutes, and longer with slow kubelets."""
WELL = (0, 6, 7, 8)
VAIN = (3, 99)
"""On two cores, one late response can refuse or stop a run. It is then repeated."""

SHARE = """\
group=/sys/fs/cgroup/cpu/stressor-slow
mkdir -p $group
echo 100000 >$group/cpu.cfs_period_us
echo "$1" >$group/cpu.cfs_quota_us
for pid in $(pgrep -x "$2"); do echo "$pid" >$group/cgroup.procs; done
echo "$(cat $group/cpu.cfs_quota_us) $(wc -l <$group/cgroup.procs)"
"""
"""Limits the processes named $2 to $1 microseconds per 0.1 s; -1 is unlimited."""

Night = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Plan:
    """The next run's CPU limit per kubelet; None is unlimited."""

    cores: float | None = None


def planned(nights: Sequence[Night]) -> Plan | None:
    """Return the next run, or None when done. Runs without measurements do not count."""
    whole = [one for one in nights if one["figures"]]
    slow = [one for one in whole if one["cores"]]
    if len(whole) - len(slow) < QUIET:
        return Plan()
    if not slow:
        return Plan(CORES)
    cores = slow[-1]["cores"]
    standings = {told["standing"] for told in slow[-1]["told"] if told["metric"].endswith(LEG)}
    if len(slow) >= MOST_SLOW or (len(slow) >= LEAST_SLOW and "confirmed" in standings):
        return None
    if slow[-1]["leg_s"] is None:
        # Too slow: pods did not start in time.
        return Plan(2 * cores)
    return Plan(cores)


def trouble(nights: Sequence[Night]) -> str:
    """Return why continuing is pointless, or ""."""
    if len(nights) >= 2 and not any(one["figures"] for one in nights[-2:]):
        return "two consecutive runs measured nothing"
    if len(nights) == 3 and not any(one["leg_s"] for one in nights):
        return f"three runs lack {LEG}, which is needed to detect a slow kubelet"
    return ""


def kept(said: Night, plan: Plan, store: Path) -> Night:
    """Summarise a run from the JSON report of `nightly`."""
    with open_store(str(store)) as history:
        run = None if said["run"] is None else history.run(said["run"])
    return {
        "run": said["run"],
        "cores": plan.cores,
        "exit_code": said["exit_code"],
        "took_s": said["took_s"],
        "figures": said["figures_that_count"],
        "leg_s": None if run is None else leg_s(run),
        "told": [
            {
                "metric": metric["metric"],
                "standing": change["standing"],
                "first": change["first_after"]["uuid"],
                "before": change["before"],
                "after": change["after"],
            }
            for metric in said["metrics"]
            for change in metric["changes"]
            if change["regression"]
        ],
    }


def leg_s(run: PastRun) -> float | None:
    """Return KUBELET_METRIC if it is valid."""
    phases = (phase for phase in run.phases if phase.phase == "density" and not phase.doubt)
    figures = (one.figure for phase in phases for one in phase.figures)
    return next((one.value for one in figures if one.name == LEG), None)


def figures(nights: Sequence[Night], store: Path) -> dict[str, Any]:
    whole = [one for one in nights if one["figures"]]
    with open_store(str(store)) as kept_runs:
        last = kept_runs.run(whole[-1]["run"])
        assert last is not None
        history = nights_store.read(kept_runs, last, Rules()).history
    return {
        "nights": whole,
        "runs": [run.name for run in history.runs],
        "series": {name: metric.values for name, metric in history.metrics.items()},
    }


def play(bed: LabHarness, store: Path, plan: Plan) -> Night:
    """Run `nightly` once. Fails the test on a usage error, or if load may be alive."""
    words = ("nightly", str(SUITE), "--store", str(store), "-o", "json")
    done = bed.stressor(*words, timeout_s=TAKES_S)
    told = f"exit code {done.returncode}:\n{done.stderr[-5000:]}"
    assert done.returncode in (*WELL, *VAIN), told
    if done.returncode in VAIN:
        print(told, flush=True)
        if run := json.loads(done.stdout)["run"]:
            bed.stressor("cleanup", "--run", run)
    return kept(json.loads(done.stdout), plan, store)


@contextmanager
def kubelets(bed: LabHarness) -> Iterator[Callable[[float | None], None]]:
    """Yield a function that sets each kubelet's cores; None is unlimited.

    The limit is removed at both ends, because a killed test may have left it in place.
    """

    def share(cores: float | None) -> None:
        quota = "-1" if cores is None else f"{cores * 100_000:.0f}"
        for host in bed.load_hosts:
            said = bed.ssh(host, "sh", "-euc", SHARE, "sh", quota, "kubelet").split()
            assert said[:1] == [quota], f"{host}: {said}"
            assert said[1:] != ["0"], f"{host} has no kubelet"

    share(None)
    try:
        yield share
    finally:
        share(None)
