"""Leader transfers by the real controller in simulated clusters with faults."""

import itertools
import random
from dataclasses import replace
from functools import partial

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core import schedule
from stressor.core.leadership import CHANGES, MOST_S, SETTLE_S
from stressor.errors import ExitCode
from stressor.journal import kind_of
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
from stressor.report.evidence import evidence
from stressor.report.phases import results
from stressor.testing.sim import SimCluster
from stressor.testing.simhost import Fault
from stressor.testing.story import FSYNC, HOSTS
from tests.report.journals import journal

CHANGE = Gate(CHANGES, Comparison.ABOVE, 1.0, window_s=300.0)


def led(blocks: int = 2) -> Plan:
    hosts = tuple(Host(name, (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url="u") for name in HOSTS)
    asked = BlockDesign(blocks, 5, {}, move_leader=True)
    one = Phase("p", "cpu", HOSTS[:1], 3.0, 20.0, cool_down_s=1.0, turns=asked)
    return schedule.plan(
        Suite("s", 2.0, (one,)),
        Inventory("c", hosts),
        run="r1",
        image="load:1",
        signals=[SignalSpec(name, SignalSubject.ETCD, 1.0, "") for name in ("fsync_p99_s", CHANGES)],
        safety_gates=(FSYNC, CHANGE),
    )


class Led(SimCluster):
    """Transfers fail at `failure_rate` and after the first `transfers_allowed`, by refusal or by silence."""

    leader: str = "n1"
    stubborn: float = 0.0
    willing: int = 999

    def _act_further(self, effect: fx.Effect) -> None:
        if not isinstance(effect, fx.MoveLeader):
            super()._act_further(effect)
            return
        if self.stop_sent or any(host.loaded(self.at_s) for host in self._hosts.values()):
            self._fail("the leader was moved under load, or after a stop")
        self.willing -= 1
        refused = self.willing < 0 or self.rng.random() < self.stubborn
        if refused and self.rng.random() < 0.5:
            return
        self._later(self.rng.uniform(0.2, 3.0), partial(self._follow, effect.to, refused))

    def _follow(self, to: str, refused: bool) -> None:
        was, self.leader = self.leader, self.leader if refused else to
        if was != self.leader:
            for member in HOSTS:
                self._tell(ev.SampleTaken(self.at_s, Sample(self.at_s, CHANGES, member, 1.0)))
        problem = "refused" if refused else ""
        self._tell(ev.LeaderMoved(self.at_s, to, was, self.leader, problem))


def test_every_turn_has_its_leader_and_the_first_one_gets_it_back() -> None:
    for seed in range(4):
        sim = Led(seed, random.Random(seed), led())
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
        faults = {one: rng.uniform(0.0, 90.0) for one in rng.sample(tuple(Fault), seed % 3)}
        sim = Led(seed, rng, led(), faults)
        sim.stubborn = 0.15
        code = sim.run()
        if code == ExitCode.PASS:
            assert sim.leader == "n1"


def test_what_was_refused_is_in_the_report() -> None:
    sim = Led(1, random.Random(1), led())
    sim.willing = 3
    assert sim.run() == ExitCode.INCONCLUSIVE
    at_s = itertools.accumulate((getattr(e, "at_s", 0.0) for _, e in sim.history), max)
    told = [(t, kind_of(kind, e), e) for t, (kind, e) in zip(at_s, sim.history, strict=True)]
    found = journal([(0.0, "note.Plan", sim.plan), *told])
    (result,) = results(found)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[-1].startswith("only 3 of 8 steps began: ")
    assert "etcd leader transfer to " in result.reasons[-1]
    (seen,) = evidence(found)
    assert all(one.leader and one.idle and one.idle.length_s >= SETTLE_S for one in seen.steps)


def test_the_worst_case_end_has_room_for_every_move() -> None:
    """One before each step, and one to restore the leader."""
    steps = led(1).steps
    still = schedule.worst_case_end_s(0.0, [replace(step, leader="") for step in steps])
    moves_s = (len(steps) + 1) * MOST_S
    assert schedule.worst_case_end_s(0.0, steps) == pytest.approx(still + moves_s)
