"""Leader transfers by the real controller in simulated clusters with faults."""

import itertools
import random
from dataclasses import replace
from functools import partial

import pytest

from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller import schedule
from stressor.controller.leader_transfer import LEADER_CHANGES_SIGNAL, LEADER_SETTLE_S, MAX_TRANSFER_S
from stressor.errors import ExitCode
from stressor.journal.writer import get_record_kind
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.scenarios import FSYNC_GATE, HOSTS
from stressor.model import (
    BlockDesign,
    Comparison,
    Gate,
    Host,
    Inventory,
    Phase,
    Plan,
    Role,
    Sample,
    SignalSpec,
    SignalSubject,
    Suite,
    Verdict,
)
from stressor.report.phases import collect_evidence, evaluate_phases
from tests.support.journals import build_journal

CHANGE = Gate(LEADER_CHANGES_SIGNAL, Comparison.ABOVE, 1.0, window_s=300.0)


def build_leader_plan(blocks: int = 2) -> Plan:
    hosts = tuple(Host(name, (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url="u") for name in HOSTS)
    rounds = BlockDesign(blocks, 5, {}, move_leader=True)
    phase = Phase("p", "cpu", HOSTS[:1], 3.0, 20.0, cool_down_s=1.0, turns=rounds)
    return schedule.build_plan(
        Suite("s", 2.0, (phase,)),
        Inventory("c", hosts),
        run="r1",
        image="load:1",
        signals=[SignalSpec(name, SignalSubject.ETCD, 1.0, "") for name in ("fsync_p99_s", LEADER_CHANGES_SIGNAL)],
        safety_gates=(FSYNC_GATE, CHANGE),
    )


class LeaderCluster(SimCluster):
    """Transfers fail at `failure_rate` and after the first `transfers_allowed`, by refusal or by silence."""

    leader: str = "n1"
    failure_rate: float = 0.0
    transfers_allowed: int = 999

    def _apply_other_effect(self, effect: fx.Effect) -> None:
        if not isinstance(effect, fx.MoveLeader):
            super()._apply_other_effect(effect)
            return
        if self.stop_sent or any(host.has_load(self.at_s) for host in self._hosts.values()):
            self._raise_violation("the leader was moved under load, or after a stop")
        self.transfers_allowed -= 1
        refused = self.transfers_allowed < 0 or self.rng.random() < self.failure_rate
        if refused and self.rng.random() < 0.5:
            return
        self._schedule(self.rng.uniform(0.2, 3.0), partial(self._apply_transfer, effect.to, refused))

    def _apply_transfer(self, to: str, refused: bool) -> None:
        previous, self.leader = self.leader, self.leader if refused else to
        if previous != self.leader:
            for member in HOSTS:
                self._dispatch_event(ev.SampleTaken(self.at_s, Sample(self.at_s, LEADER_CHANGES_SIGNAL, member, 1.0)))
        problem = "refused" if refused else ""
        self._dispatch_event(ev.LeaderMoved(self.at_s, to, previous, self.leader, problem))


def test_every_step_gets_its_leader_and_the_original_is_restored() -> None:
    for seed in range(4):
        sim = LeaderCluster(seed, random.Random(seed), build_leader_plan())
        assert sim.run() == ExitCode.PASS
        assert sim.leader == "n1"
        starts = [e.step for _, e in sim.history if isinstance(e, fx.StartLoad)]
        assert tuple(starts) == sim.plan.steps
        assert sim.at_s < sim.plan.deadline_s


@pytest.mark.parametrize("first", range(0, 100, 20))
@pytest.mark.slow
@pytest.mark.ci
def test_i3_no_seed_moves_a_leader_under_load_or_after_a_stop(first: int) -> None:
    for seed in range(first, first + 20):
        rng = random.Random(seed)
        faults = {item: rng.uniform(0.0, 90.0) for item in rng.sample(tuple(SimFault), seed % 3)}
        sim = LeaderCluster(seed, rng, build_leader_plan(), faults)
        sim.failure_rate = 0.15
        code = sim.run()
        if code == ExitCode.PASS:
            assert sim.leader == "n1"


def test_refused_transfer_appears_in_the_report() -> None:
    sim = LeaderCluster(1, random.Random(1), build_leader_plan())
    sim.transfers_allowed = 3
    assert sim.run() == ExitCode.INCONCLUSIVE
    at_s = itertools.accumulate((getattr(e, "at_s", 0.0) for _, e in sim.history), max)
    items = [(t, get_record_kind(kind, e), e) for t, (kind, e) in zip(at_s, sim.history, strict=True)]
    run_journal = build_journal([(0.0, "note.Plan", sim.plan), *items])
    (result,) = evaluate_phases(run_journal)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[-1].startswith("only 3 of 8 steps started: ")
    assert "etcd leader transfer to " in result.reasons[-1]
    (seen,) = collect_evidence(run_journal)
    assert all(item.leader and item.idle and item.idle.length_s >= LEADER_SETTLE_S for item in seen.steps)


def test_run_deadline_includes_every_transfer() -> None:
    """One before each step, and one to restore the leader."""
    steps = build_leader_plan(1).steps
    still = schedule.compute_run_deadline_s(0.0, [replace(step, leader="") for step in steps])
    moves_s = (len(steps) + 1) * MAX_TRANSFER_S
    assert schedule.compute_run_deadline_s(0.0, steps) == pytest.approx(still + moves_s)
