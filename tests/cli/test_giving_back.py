"""Reclaiming etcd space after a run."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import pytest

from stressor.cli.errand import Said
from stressor.cli.etcd import etcd
from stressor.cli.giving_back import GivingBack
from stressor.core.effects import Finish
from stressor.errors import RemoteError
from stressor.model import ParamValue
from stressor.remote.deadline import Overrun
from stressor.testing.story import a_plan, one_step

STATUS = {"members": [{"host": "n1", "db_size_bytes": 13, "db_in_use_bytes": 12}]}


@dataclass(slots=True)
class Verbs:
    """Subcommands that exit with 0, except for `failing`."""

    bad: str = ""
    asked: list[str] = field(default_factory=list)
    notes: list[tuple[int, str, Mapping[str, object]]] = field(default_factory=list)
    said: list[str] = field(default_factory=list)

    def follow(self, argv: tuple[str, ...], limit_s: float, hear: Callable[[str], None]) -> Said:
        at = argv.index("etcd")
        etcd.commands[argv[at + 1]].make_context("etcd", list(argv[at + 2 :]))
        assert argv[at + 2 : at + 4] == ("--cluster", "c")
        self.asked.append(" ".join((argv[at + 1], *argv[at + 4 : -2])))
        if self.bad == "raises":
            raise RemoteError("no child")
        if self.bad == "hangs":
            raise Overrun
        code = 3 if argv[at + 1] == self.bad else 0
        return Said(code, json.dumps(STATUS).encode())

    def after(self, exit_code: int, **params: ParamValue) -> "Verbs":
        plan = a_plan(one_step(kind="control_plane", nodes=("n1",), params=params))
        note = lambda *fact: self.notes.append(fact)  # noqa: E731
        GivingBack(plan, note, self.said.append, self.follow).attend(Finish(exit_code, ""))
        return self


def test_etcd_is_compacted_first_and_its_files_are_measured_at_the_end() -> None:
    done = Verbs().after(0, defrag=True)
    assert done.asked == ["compact --confirm c", "defrag --confirm c", "status"]
    sizes = {"member": "n1", "size_bytes": 13, "in_use_bytes": 12}
    assert done.notes == [(0, "etcd_db_given_back", {"members": [sizes]})]


@pytest.mark.parametrize("exit_code", [3, 6, 98, 99, 130])
def test_after_a_run_that_was_stopped_nobody_works_on_etcd(exit_code: int) -> None:
    assert Verbs().after(exit_code, defrag=True).asked == []


def test_only_where_the_phase_file_says_so() -> None:
    assert Verbs().after(0).asked == []
    assert Verbs().after(0, defrag=False).asked == []


def test_what_did_not_come_to_its_end_is_said_and_nothing_follows_on_it() -> None:
    done = Verbs("compact").after(0, defrag=True)
    assert (done.asked, done.notes) == (["compact --confirm c"], [])
    assert done.said == ["compact did not finish; run stressor etcd compact"]
    assert "no child" in Verbs("raises").after(0, defrag=True).said[0]
    assert Verbs("hangs").after(0, defrag=True).said == ["space was not reclaimed: Overrun"]
