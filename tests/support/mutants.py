"""Bugs to inject into a copy of the controller. The simulation must catch each of them."""

import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.support.paths import ROOT

MUTANTS: Mapping[str, tuple[str, str, str]] = {
    "one armed guard is enough": ("machine", "not state.armed >= frozenset(state.plan.guarded)", "0"),
    "load starts before gates have values": ("machine", "monitor.last_good_s is not None for", "True for"),
    "a silent guard is tolerated": ("machine", "SILENCE_LIMIT_S = 3.0", "SILENCE_LIMIT_S = 30.0"),
    "a late tick is tolerated": ("machine", "LATENESS_LIMIT_S = 1.0", "LATENESS_LIMIT_S = 10.0"),
    "a tripped guard is ignored": (
        "machine",
        "case ev.GuardLost():",
        "case ev.GuardTripped(): return state, ()\n        case ev.GuardLost():",
    ),
    "a step has no deadline": ("machine", "> state.step.deadline_s", "> 1e9"),
    "unseen load passes": ("proving", "if node in state.seen or", "if True or"),
    "one proof is enough between steps": ("proving", "if state.list_unproven(state.plan.guarded):", "if 0:"),
    "the API's report counts as proof": ("proving", "(verdict is Verdict.PASS and not state.has_paced_pods)", "True"),
    "nothing becomes stale": ("thresholds", "STALE_PERIODS = 3.0", "STALE_PERIODS = 300.0"),
    "a missing value counts as zero": (
        "thresholds",
        "math.isnan(sample.value):\n        return monitor",
        "math.isnan(sample.value):\n        sample = Sample(sample.at_s, sample.signal, sample.source, 0.0)",
    ),
    "a gate fires a sample late": ("thresholds", "held >= monitor", "held > monitor"),
    "an old proof counts": ("state", "PROOF_ROUNDING_S = 0.01", "PROOF_ROUNDING_S = 1e9"),
    "a delayed proof replaces survivors": ("state", "and not all(map(scan.is_after, survivors))", "and False"),
    "any answer is a proof": ("state", " and self.proofs[host].state in PROVEN", ""),
    "an unmarked pod's host is clean": ("state", "h in self.unseen_load or ", ""),
    "late pods are not waited for": ("stop", "at_s >= state.arrivals_until_s", "True"),
    "no kill over a new SSH connection": ("stop", "if _is_ssh_kill_due(state, h, at_s)", "if False"),
    "guards quit without proof": ("stop", "() if state.list_unproven(state.plan.guarded)", "() if 0"),
    "99 without proof": ("stop", "    if missing:", "    if False:"),
    "an abort has no end": ("stop", "ABORT_BUDGET_S = 30.0", "ABORT_BUDGET_S = 1e9"),
}
"""By name: the module in `stressor.engine.controller`, the original text and its replacement."""
_SEED_SEARCH = """
from tests.support.seeded_clusters import create_seeded_cluster
from stressor.lab.simulation.cluster import InvariantViolation, SimCluster, SimFault
for seed in range(600):
    sim = create_seeded_cluster(seed)
    if seed >= 550:
        # Few seeds pause the controller past the lateness limit without tripping the guards.
        sim.faults = {SimFault.DECIDER_PAUSED: 8.0}
        seed = f"{seed}, with the controller paused"
    elif seed >= 500:
        # An old proof is repeated and the new one is lost. None of 3,000 seeds does that.
        sim.faults = {SimFault.PROOF_REPEATED: 0.0, SimFault.PROOF_CUT: 22.0}
        seed = f"{seed}, with proofs repeated and cut"
    try:
        sim.run()
    except InvariantViolation as error:
        print(f"seed {seed}: {error}".splitlines()[0])
        break
"""


def find_catching_seed(name: str, folder: Path) -> str:
    """Return the seed that catches the mutant and its violation, or "" if none does."""
    module, original, mutated = MUTANTS[name]
    # The search runs in `folder`, so this copy comes before the installed package. tests/support builds its clusters.
    for file in (*(ROOT / "stressor").rglob("*.py"), *(ROOT / "tests" / "support").glob("*.py")):
        copy = folder / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    path = folder / "stressor" / "engine" / "controller" / f"{module}.py"
    assert path.read_text().count(original) == 1, f"{name}: the code has changed"
    path.write_text(path.read_text().replace(original, mutated))
    argv = (sys.executable, "-c", _SEED_SEARCH)
    return subprocess.check_output(argv, cwd=folder, text=True, timeout=200).strip()
