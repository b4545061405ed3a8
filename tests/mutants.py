"""Bugs for the decider, each of which the simulation has to notice. They go into a copy of it."""

import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.paths import ROOT

MUTANTS: Mapping[str, tuple[str, str, str]] = {
    "one armed guard is enough": ("run", "not state.armed >= frozenset(state.plan.guarded)", "0"),
    "load starts before gates have values": ("run", "w.last_good_s is not None for", "True for"),
    "a silent guard is borne": ("run", "SILENCE_LIMIT_S = 3.0", "SILENCE_LIMIT_S = 30.0"),
    "a late tick is borne": ("run", "LATENESS_LIMIT_S = 1.0", "LATENESS_LIMIT_S = 10.0"),
    "a tripped guard is passed over": (
        "run",
        "return stopping.stop(state, event.at_s, reason, why)",
        "return state, ()",
    ),
    "a step has no deadline": ("run", "> state.step.deadline_s", "> 1e9"),
    "unseen load passes": ("proving", "if node in state.seen or", "if True or"),
    "one proof is enough between steps": (
        "proving",
        "if state.unproven(state.plan.guarded):",
        "if 0:",
    ),
    "the API's word is enough": ("proving", "or verdict is Verdict.PASS", "or True"),
    "nothing becomes stale": ("thresholds", "STALE_PERIODS = 3.0", "STALE_PERIODS = 300.0"),
    "no value is a zero": (
        "thresholds",
        "math.isnan(sample.value):\n        return watch",
        "math.isnan(sample.value):\n        sample = replace(sample, value=0.0)",
    ),
    "a gate fires a sample late": ("thresholds", "held >= watch", "held > watch"),
    "an old proof counts": ("state", "ORDER_SLACK_S = 0.01", "ORDER_SLACK_S = 1e9"),
    "a delayed proof replaces survivors": (
        "state",
        "and not all(map(scan.is_after, survivors))",
        "and False",
    ),
    "any answer is a proof": ("state", " and self.proofs[host].state in PROVEN", ""),
    "an unmarked pod's host is clean": ("state", "h in self.unseen_load or ", ""),
    "late pods are not waited for": ("stopping", "at_s >= state.arrivals_until_s", "True"),
    "no cold kill": ("stopping", "if _needs_cold(state, h, at_s)", "if False"),
    "guards quit without proof": (
        "stopping",
        "() if state.unproven(state.plan.guarded)",
        "() if 0",
    ),
    "99 without proof": ("stopping", "    if missing:", "    if False:"),
    "an abort has no end": ("stopping", "BUDGET_S = 30.0", "BUDGET_S = 1e9"),
}
"""By name: the module of `core`, what stands there, and what stands there instead."""
_HUNT = """
from stressor.testing.sim import SimCluster, Violation
from stressor.testing.simhost import Fault
for seed in range(600):
    sim = SimCluster.seeded(seed)
    if seed >= 550:
        # Few seeds pause the decider for longer than a tick may be late, but not until guards trip.
        sim.faults = {Fault.DECIDER_PAUSED: 8.0}
        seed = f"{seed}, with the decider paused"
    elif seed >= 500:
        # An old proof comes again while the new one stays away: none of 3,000 seeds shows that.
        sim.faults = {Fault.PROOF_REPEATED: 0.0, Fault.PROOF_CUT: 22.0}
        seed = f"{seed}, with proofs repeated and cut"
    try:
        sim.run()
    except Violation as error:
        print(f"seed {seed}: {error}".splitlines()[0])
        break
"""


def caught(name: str, folder: Path) -> str:
    """By which seed, and as what; empty: by none."""
    module, sound, wrong = MUTANTS[name]
    for room in ("", "core", "testing"):
        (folder / "stressor" / room).mkdir(parents=True)
        for file in (ROOT / "stressor" / room).glob("*.py"):
            shutil.copy(file, folder / "stressor" / room)
    path = folder / "stressor" / "core" / f"{module}.py"
    assert path.read_text().count(sound) == 1, f"{name}: the code has changed"
    path.write_text(path.read_text().replace(sound, wrong))
    argv = (sys.executable, "-S", "-c", _HUNT)
    return subprocess.check_output(argv, cwd=folder, text=True, timeout=200).strip()
