"""Defragmentation of fake hosts, one member at a time, and the conditions that stop it."""

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from stressor.core.ladder import NotNeeded, Plan, Refusal
from stressor.core.member import MemberFacts, Storage
from stressor.core.upkeep import Chore
from stressor.engine.recover_crew import StepState
from stressor.engine.upkeep import LOOKS, Kept, keep
from tests.engine.test_recover import Cluster
from tests.recovery import clusters as c

WELL = tuple(c.healthy(host, storage=Storage(free_bytes=2**30)) for host in c.HOSTS)
ILL = (*WELL[:2], c.stopped("n3"))


class Ward:
    """Fake members that are observed as `observations` in order. The last one repeats."""

    def __init__(self, folder: Path, *looks: Sequence[MemberFacts], **words: str) -> None:
        said = {(host, "defrag"): word for host, word in words.items()}
        self.cluster, self.looks = Cluster(folder, dict(said)), list(looks)
        self.begun: list[str] = []

    def observe(self, _thorough: bool) -> Sequence[MemberFacts]:
        return self.looks.pop(0) if len(self.looks) > 1 else self.looks[0]

    def defrag(self, loaded: Callable[[], bool] = lambda: False) -> Kept:
        climber = self.cluster.climber()
        climber.observe = self.observe
        return keep(climber, Chore.DEFRAG, lambda plan: self.begun.extend(plan.hosts), loaded)

    def asked(self, verb: str) -> list[str]:
        return [host for host in c.HOSTS for one in self.cluster.did(host) if one == verb]


def test_all_of_them_and_the_leader_last(tmp_path: Path) -> None:
    ward = Ward(tmp_path, WELL)
    assert ward.defrag().decision == NotNeeded("every member is defragmented")
    assert ward.begun == ["n2", "n3", "n1"]
    assert len(ward.asked("read")) == 9


@pytest.mark.parametrize("word", ["failed no answer to the defragmentation", "held by recovery r9"])
def test_who_does_not_say_done_is_not_done_and_ends_it(tmp_path: Path, word: str) -> None:
    ward = Ward(tmp_path, WELL, n3=word)
    kept = ward.defrag()
    assert isinstance(kept.decision, Plan)
    assert [one.whole for one in kept.performed] == [True, False]
    assert kept.performed[1].ended[0].state is not StepState.DONE
    assert ward.asked("defrag") == ["n2", "n3"]


def test_a_member_that_falls_ill_between_two_turns_ends_it(tmp_path: Path) -> None:
    ward = Ward(tmp_path, WELL, ILL)
    kept = ward.defrag()
    assert isinstance(kept.decision, Refusal)
    assert kept.decision.reasons[0].startswith("n3: wedged")
    assert ward.begun == ["n2"]


def test_an_election_between_two_turns_does_not(tmp_path: Path) -> None:
    votes = tuple(c.leaderless(host) for host in c.HOSTS)
    ward = Ward(tmp_path, WELL, *[votes] * (LOOKS - 1), WELL)
    assert isinstance(ward.defrag().decision, NotNeeded)


def test_a_run_that_begins_meanwhile_ends_it(tmp_path: Path) -> None:
    ward = Ward(tmp_path, WELL)
    kept = ward.defrag(loaded=lambda: len(ward.begun) == 2)
    assert isinstance(kept.decision, Refusal)
    assert kept.decision.code == "load-running"
    assert ward.begun == ["n2", "n3"]
