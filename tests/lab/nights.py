"""Nights on the lab: as it is, then with kubelets that have little of the processor."""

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
from tests.lab.bed import Bed
from tests.paths import ROOT

SUITE = ROOT / "phases" / "smoke.yaml"
QUIET = 12
"""Nights before anything is changed. What is normal is known from the tenth on."""
LEAST_SLOW, MOST_SLOW = 3, 8
CORES = 0.02
"""Of each kubelet, at first. With 0.025 pods take 5 s instead of 3, which is within what the stamps
of two clocks leave open; with 0.017, on a busy machine, they do not come up in time."""
LEG = "kubelet_p50_s"
"""Of the phase density: how long half of its pods waited for their kubelet."""
TAKES_S = 600.0
"""A night takes two minutes, and some more with slow kubelets."""
WELL = (0, 6, 7, 8)
VAIN = (3, 99)
"""On two cores one late answer has a run refused or stopped. Another night comes in its place."""

SHARE = """\
group=/sys/fs/cgroup/cpu/stressor-slow
mkdir -p $group
echo 100000 >$group/cpu.cfs_period_us
echo "$1" >$group/cpu.cfs_quota_us
for pid in $(pgrep -x "$2"); do echo "$pid" >$group/cgroup.procs; done
echo "$(cat $group/cpu.cfs_quota_us) $(wc -l <$group/cgroup.procs)"
"""
"""Puts the processes called $2 into a group that has $1 microseconds in each 0.1 s; -1: any."""

Night = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Plan:
    """The next night. `cores` is what each kubelet has; None: as much as it likes."""

    cores: float | None = None


def planned(nights: Sequence[Night]) -> Plan | None:
    """What comes after these nights; None: nothing. Those that have measured nothing do not
    count."""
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
        # So slow that pods did not come up in time.
        return Plan(2 * cores)
    return Plan(cores)


def trouble(nights: Sequence[Night]) -> str:
    """Why it is no use to go on; empty: it is."""
    if len(nights) >= 2 and not any(one["figures"] for one in nights[-2:]):
        return "two nights in a row have measured nothing"
    if len(nights) == 3 and not any(one["leg_s"] for one in nights):
        return f"three nights have no {LEG}, by which a slow kubelet is to be found"
    return ""


def kept(said: Night, plan: Plan, store: Path) -> Night:
    """What is kept of a night, by the report that `nightly` printed."""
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
    """LEG, where it counts."""
    phases = (phase for phase in run.phases if phase.phase == "density" and not phase.doubt)
    figures = (one.figure for phase in phases for one in phase.figures)
    return next((one.value for one in figures if one.name == LEG), None)


def figures(nights: Sequence[Night], store: Path) -> dict[str, Any]:
    """The evidence as far as it goes."""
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


def play(bed: Bed, store: Path, plan: Plan) -> Night:
    """One night of the product. Fails the test where it was called in a wrong way, or load may
    be alive."""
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
def kubelets(bed: Bed) -> Iterator[Callable[[float | None], None]]:
    """Call it with the cores that each kubelet has from now on, None for any. Before the first call
    and at the end they have any: a test that was killed may have left them slow."""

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
