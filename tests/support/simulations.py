"""Everything that one simulation seed covers: a run and its checks, a restart, two aborts and a recovery."""

import random

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import Journal
from stressor.lab.simulation.cluster import SimCluster
from stressor.lab.simulation.incident import to_journal_records
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.builder import build_report
from stressor.measure.report.replay.stages import StageTracker
from tests.safety.etcd.recover.test_simulated_clusters import plan_for_seed
from tests.support.journals import HEADER
from tests.support.seeded_clusters import (
    create_seeded_capacity_run,
    create_seeded_cluster,
    create_seeded_memory_search,
)
from tests.support.simulated_abort import simulate_abort
from tests.support.simulated_need import create_need_soak
from tests.support.simulated_services import create_churning_soak, create_service_search
from tests.support.simulated_stages import create_staged_soak

MEMORY_SEARCH_EVERY = 16
"""One seed in so many runs a search, which takes more simulated time."""
CAPACITY_EVERY = 16
HEALTH_CHECK_EVERY = 16
STAGES_EVERY = 16
READINESS_EVERY = 16


def run_seed(seed: int, sim: SimCluster | None = None) -> SimCluster:
    """Run `sim`, or the seed's usual simulation. Raises AssertionError with the command that replays the seed."""
    sim = sim or _create_simulation(seed)
    sim.run()
    try:
        _replay_events(sim)
        assert _is_reported(sim), "the report is better than the run (I8)"
        if sim.leftover_hosts:
            restart_run(sim)
            simulate_abort(seed, sim.leftover_hosts)
        simulate_abort(seed)
        plan_for_seed(seed)
    except AssertionError as error:
        error.add_note(f"replay: STRESSOR_SIM_SEEDS={seed}:{seed + 1} python -m pytest tests/sim")
        raise
    return sim


def _create_simulation(seed: int) -> SimCluster:
    if seed % HEALTH_CHECK_EVERY == 2:
        return create_churning_soak(seed)
    if seed % STAGES_EVERY == 12:
        return create_staged_soak(seed)
    if seed % READINESS_EVERY == 4:
        return create_need_soak(seed)
    if seed % HEALTH_CHECK_EVERY == 10:
        return create_service_search(seed)
    if seed % CAPACITY_EVERY in (7, 14):
        return create_seeded_capacity_run(seed)
    return create_seeded_memory_search(seed) if seed % MEMORY_SEARCH_EVERY == 6 else create_seeded_cluster(seed)


def restart_run(sim: SimCluster) -> SimCluster:
    """Start the same run again, as a supervisor would after its death. Raises AssertionError."""
    second = SimCluster(sim.seed, random.Random(sim.seed), sim.plan, initial_hosts=sim.leftover_hosts)
    code = second.run()
    if any(isinstance(item, fx.StartLoad) for _, item in sim.history):
        started = any(isinstance(item, fx.StartLoad) for _, item in second.history)
        assert not started, "a restarted process started load again (I3)"
        assert code in (ExitCode.REFUSED, ExitCode.LOCK_HELD), f"exit {code} of a refusal"
    return second


def _replay_events(sim: SimCluster) -> None:
    """The same events give the same effects (I9), and after each a reader of the journal knows the stage."""
    tracker, journal = StageTracker(), to_journal_records(sim)
    tracker.apply_record(next(journal))
    state, first = start_run(sim.plan, TRAITS_BY_KIND)
    replayed = list(first)
    for _, item in sim.history:
        if isinstance(item, ev.Event):
            assert tracker.stage is state.stage, f"the journal says {tracker.stage} in {state.stage}, before {item}"
            if state.stage is Stage.CLEANING and state.list_unproven(sim.plan.guarded):
                proofs = tracker.proofs.get_final_proofs(sim.plan.guarded, accepted=False)
                assert not all(proof.proven for proof in proofs), "the journal says that the load has ended (I5)"
            state, effects = handle_event(state, item)
            replayed += effects
        if not isinstance(item, ev.Tick | fx.SendHeartbeat | fx.GrantProbe):
            tracker.apply_record(next(journal))
    assert tracker.stage is state.stage, f"the journal ends in {tracker.stage}, the controller in {state.stage}"
    done = [item for kind, item in sim.history if kind == "effect" and item != fx.SendHeartbeat()]
    expected = [effect for effect in replayed if effect != fx.SendHeartbeat()]
    assert done == expected, "replaying the events gave different effects (I9)"


def _is_reported(sim: SimCluster) -> bool:
    report = build_report(Journal(HEADER, tuple(to_journal_records(sim)), is_truncated=False))
    if sim.exit_code == ExitCode.NOT_PROVEN_DEAD:
        all_clean = bool(report.proofs) and all(proof.proven for proof in report.proofs)
        return not all_clean and (report.exit_code, report.next_command) == (98, f"stressor abort --run {HEADER.run}")
    if (sim.exit_code, report.exit_code) == (ExitCode.INCONCLUSIVE, ExitCode.FAILED):
        return True  # The controller leaves it to the analysis to fail a phase, as after an OOM kill.
    return sim.exit_code == ExitCode.PASS or (report.exit_code == sim.exit_code and report.verdict is not Verdict.PASS)
