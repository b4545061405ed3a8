"""The real controller in simulated clusters. `STRESSOR_SIM_SEEDS=0:5000` selects other or more seeds."""

import itertools
import os
import random
from collections import Counter
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import BlockDesign, Phase, Suite
from stressor.base.model.signals import SignalSpec, SignalSubject
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import schedule
from stressor.engine.journal.writer import get_record_kind
from stressor.lab.simulation.cluster import InvariantViolation, SimCluster, SimFault
from stressor.lab.simulation.scenarios import FSYNC_GATE, HOSTS, make_plan
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.phases import collect_evidence
from tests.support.journals import build_journal
from tests.support.seeded_clusters import create_seeded_cluster
from tests.support.simulated_abort import simulate_abort
from tests.support.simulations import restart_run, run_seed

FIRST, LAST = (int(n) for n in os.environ.get("STRESSOR_SIM_SEEDS", "0:500").split(":"))
BATCH = 20
CI_SEEDS = 100
"""`make test` runs the seeds below this, and `make test-all` runs all."""
BATCHES = [pytest.param(first, marks=pytest.mark.ci if first < CI_SEEDS else ()) for first in range(FIRST, LAST, BATCH)]


@pytest.mark.slow
@pytest.mark.parametrize("first", BATCHES)
def test_no_seed_breaks_an_invariant(first: int) -> None:
    for seed in range(first, min(first + BATCH, LAST)):
        run_seed(seed)


def run_simulation(seed: int, faults: dict[SimFault, float]) -> SimCluster:
    sim = SimCluster(seed, random.Random(seed), faults=faults)
    sim.run()
    return sim


def test_i5_survivors_during_cleanup_get_an_ssh_kill() -> None:
    """Found by about one seed in ten thousand."""
    faults = {SimFault.API_SAYS_ENDED: 13.34, SimFault.PROOF_REPEATED: 11.66, SimFault.ARMING_SLOW: 3.51}
    assert any(isinstance(item, fx.KillOverSsh) for _, item in run_simulation(1, faults).history)


def test_i2_overrunning_load_reported_as_ended_is_killed_at_deadline() -> None:
    """Found by about one seed in ten thousand."""
    sim = run_simulation(0, {SimFault.API_SAYS_ENDED: 21.54, SimFault.LOAD_OVERRUNS: 0.0})
    assert sim.exit_code == ExitCode.BREACH


def test_i2_overrunning_load_that_no_scan_finds_is_killed() -> None:
    """One seed in fifty thousand."""
    faults = {SimFault.API_SAYS_ENDED: 22.87, SimFault.LOAD_OVERRUNS: 0.0, SimFault.LOAD_NEVER_SEEN: 0.0}
    assert run_simulation(0, faults).exit_code == ExitCode.BREACH


def test_i3_restart_of_a_run_killed_under_load_is_refused() -> None:
    sim = run_simulation(0, {SimFault.ORCHESTRATOR_KILLED: 10.0})
    assert restart_run(sim).exit_code == ExitCode.LOCK_HELD
    sim.leftover_hosts = tuple(replace(host, has_stale_guard=False, tombstone=True) for host in sim.leftover_hosts)
    assert restart_run(sim).exit_code == ExitCode.REFUSED
    sim.leftover_hosts = tuple(replace(host, tombstone=False) for host in sim.leftover_hosts)
    with pytest.raises(AssertionError, match="started load again"):
        restart_run(sim)


def test_run_killed_before_arming_can_be_restarted() -> None:
    sim = run_simulation(0, {SimFault.ORCHESTRATOR_KILLED: 0.0, SimFault.ARMING_SLOW: 40.0})
    assert restart_run(sim).exit_code == ExitCode.PASS


def test_i5_a_job_whose_request_timed_out_is_waited_for() -> None:
    sim = run_simulation(0, {SimFault.API_HALF_OPEN: 0.0})
    (dropped,) = (item for _, item in sim.history if isinstance(item, ev.StartDropped))
    assert dropped.created > 0
    assert (sim.ended_s or 0.0) > 60.0


def test_i3_pod_that_starts_after_it_was_given_up_is_killed() -> None:
    """The simulation fails a run that ends, or disarms a guard, while load is alive or can arrive.
    Here the API refuses the clean-up, so that nothing but the guards holds a late pod back."""
    late_starts = 0
    for seed in range(20):
        sim = run_simulation(seed, {SimFault.POD_BLOCKED: 0.0, SimFault.API_REFUSES: 10.0})
        stop = sim._state.stop
        if stop is not None and stop.detail.startswith("pod cannot start"):
            assert sim.exit_code == ExitCode.BREACH
            late_starts += sim._hosts["n1"].started_s > stop.at_s
    assert late_starts > 0


@pytest.mark.slow
def test_blocked_pod_stops_the_run_within_15_s_unless_it_recovers() -> None:
    codes = set()
    for seed in range(20):
        sim = SimCluster(seed, random.Random(seed), make_plan(), {SimFault.POD_BLOCKED: 0.0})
        sim.run()
        stop = sim._state.stop
        reports = [e for _, e in sim.history if isinstance(e, ev.PodsPending)]
        blocked_s = [e.at_s for e in reports if e.pods]
        assert (stop is not None) == (len(blocked_s) > 10)
        assert stop is None or stop.at_s - blocked_s[0] < 15.0
        codes.add(sim.exit_code)
    assert codes == {ExitCode.PASS, ExitCode.BREACH}


def test_i11_delayed_clean_proof_does_not_end_a_run_with_survivors() -> None:
    """The simulation fails a run that ends with any code but 98 while load is alive."""
    faults = {SimFault.PROOFS_REORDERED: 0.0, SimFault.OPERATOR_STOPS: 12.0}
    codes = {run_simulation(seed, faults).exit_code for seed in range(6)}
    assert codes == {ExitCode.NOT_PROVEN_DEAD, ExitCode.INTERRUPTED}


@pytest.mark.parametrize("api", [{}, {SimFault.API_HALF_OPEN: 0.0}], ids=["listed", "not-listed"])
def test_i11_unmarked_pod_ends_the_run_with_98(api) -> None:
    for seed in range(3):
        assert run_simulation(seed, {SimFault.POD_UNMARKED: 0.0, **api}).exit_code == ExitCode.NOT_PROVEN_DEAD


def test_same_seed_gives_the_same_history() -> None:
    first, other = create_seeded_cluster(11), create_seeded_cluster(11)
    assert (first.run(), first.history) == (other.run(), other.history)
    assert len(first.history) > 20


@pytest.mark.slow
def test_seeds_reach_every_kind_of_end() -> None:
    codes = Counter(create_seeded_cluster(seed).run() for seed in range(150))
    assert {None, 0, 3, 6, 98, 99, 130} <= set(codes)
    assert {simulate_abort(seed) for seed in range(20)} == {0, 4}


def test_a_run_without_faults_passes() -> None:
    sim = create_seeded_cluster(0)
    sim.faults = {}
    assert sim.run() == ExitCode.PASS
    starts = [e for _, e in sim.history if isinstance(e, fx.StartLoad)]
    assert [s.step.index for s in starts] == [0, 1]


@pytest.mark.parametrize("fault", SimFault)
def test_each_single_fault_under_load_keeps_the_invariants(fault: SimFault) -> None:
    for seed in range(4):
        sim = create_seeded_cluster(seed)
        sim.faults = {fault: 7.0}
        sim.run()


@pytest.mark.slow
@pytest.mark.ci
def test_i5_old_proof_does_not_replace_a_missing_one() -> None:
    """The extra runs of the mutation test, without a mutation."""
    for seed in range(500, 550):
        sim = create_seeded_cluster(seed)
        sim.faults = {SimFault.PROOF_REPEATED: 0.0, SimFault.PROOF_CUT: 22.0}
        sim.run()


def test_complaint_13_a_slow_disk_is_stopped_within_two_seconds() -> None:
    sim = create_seeded_cluster(1)
    sim.faults = {SimFault.SLOW_FSYNC: 7.0}
    assert sim.run() == ExitCode.BREACH
    at_s = [i for i, (_, e) in enumerate(sim.history) if isinstance(e, fx.StopLoad)]
    before = [e for _, e in sim.history[: at_s[0]] if isinstance(e, ev.SampleTaken)]
    assert before[-1].at_s <= 8.5


@pytest.mark.parametrize("seed", range(8))
def test_complaint_12_load_is_killed_while_the_api_refuses_everything(seed: int) -> None:
    sim = create_seeded_cluster(seed)
    sim.faults = {SimFault.API_REFUSES: 7.0, SimFault.OPERATOR_STOPS: 9.0}
    assert sim.run() == ExitCode.INTERRUPTED, "130 needs proof of every host"
    cleaned = [e.ok for _, e in sim.history if isinstance(e, ev.CleanupDone)]
    assert set(cleaned) == {False}


@pytest.mark.parametrize("fault", [None, SimFault.HOST_FROZEN, SimFault.PROOF_LATE])
@pytest.mark.slow
def test_turns_run_as_they_were_planned(fault: SimFault | None) -> None:
    """Each host alone and all together: two blocks of eight steps."""
    hosts = tuple(Host(name, (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url="u") for name in HOSTS)
    phase = Phase("p", "cpu", HOSTS, 3.0, 20.0, cool_down_s=1.0, turns=BlockDesign(2, 5, {}))
    plan = schedule.build_plan(
        Suite("s", 2.0, (phase,)),
        Inventory("c", hosts),
        run="r1",
        image="load:1",
        signals=[SignalSpec("fsync_p99_s", SignalSubject.ETCD, 1.0, "")],
        safety_gates=(FSYNC_GATE,),
    )
    for seed in range(4):
        sim = SimCluster(seed, random.Random(seed), plan, {} if fault is None else {fault: 30.0})
        code = sim.run()
        starts = [e.step for _, e in sim.history if isinstance(e, fx.StartLoad)]
        assert tuple(starts) == plan.steps[: len(starts)]
        assert fault is not None or (code, len(starts)) == (ExitCode.PASS, 16)
        at_s = itertools.accumulate((getattr(e, "at_s", 0.0) for _, e in sim.history), max)
        items = [(t, get_record_kind(kind, e), e) for t, (kind, e) in zip(at_s, sim.history, strict=True)]
        for seen in collect_evidence(build_journal(items)):
            assert [item.nodes for item in seen.steps] == [step.nodes for step in starts]
            assert evaluate_phase(seen).verdict is Verdict.UNKNOWN, "the leader was never reported"


def test_a_violation_names_its_seed_and_how_to_replay_it() -> None:
    sim = create_seeded_cluster(3)
    sim.stop_sent = True
    with pytest.raises(InvariantViolation, match=r"after the stop .*\n.*seed 3(.|\n)*STRESSOR_SIM_SEEDS=3:4"):
        sim.run()
