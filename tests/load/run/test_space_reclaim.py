"""Reclaiming etcd space after a run."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import pytest

from stressor.base.common.concurrency import DeadlineExceeded
from stressor.base.errors import RemoteError
from stressor.base.model.plans import ParamValue
from stressor.engine.controller.effects import Finish
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.post_run import SpaceReclaimer
from stressor.load.run.subcommand import SubcommandResult
from stressor.safety.etcd.cli.maintenance import etcd

STATUS = {"members": [{"host": "n1", "db_size_bytes": 13, "db_in_use_bytes": 12}]}


@dataclass(slots=True)
class FakeSubcommands:
    """Subcommands that exit with 0, except for `failing`."""

    failing: str = ""
    commands: list[str] = field(default_factory=list)
    notes: list[tuple[int, str, Mapping[str, object]]] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)

    def run_child(self, argv: tuple[str, ...], limit_s: float, on_line: Callable[[str], None]) -> SubcommandResult:
        index = argv.index("etcd")
        etcd.commands[argv[index + 1]].make_context("etcd", list(argv[index + 2 :]))
        assert argv[index + 2 : index + 4] == ("--cluster", "c")
        self.commands.append(" ".join((argv[index + 1], *argv[index + 4 : -2])))
        if self.failing == "raises":
            raise RemoteError("no child")
        if self.failing == "hangs":
            raise DeadlineExceeded
        code = 3 if argv[index + 1] == self.failing else 0
        return SubcommandResult(code, json.dumps(STATUS).encode())

    def reclaim_after(self, exit_code: int, **params: ParamValue) -> FakeSubcommands:
        plan = make_plan(make_step(kind="control_plane", nodes=("n1",), params=params))
        note = lambda *fact: self.notes.append(fact)  # noqa: E731
        SpaceReclaimer(plan, note, self.lines.append, self.run_child).reclaim_space(Finish(exit_code, ""))
        return self


def test_etcd_is_compacted_defragmented_then_measured() -> None:
    done = FakeSubcommands().reclaim_after(0, defrag=True)
    assert done.commands == ["compact --confirm c", "defrag --confirm c", "status"]
    sizes = {"member": "n1", "size_bytes": 13, "in_use_bytes": 12}
    assert done.notes == [(0, "etcd_db_given_back", {"members": [sizes]})]


@pytest.mark.parametrize("exit_code", [3, 6, 98, 99, 130])
def test_stopped_run_does_not_touch_etcd(exit_code: int) -> None:
    assert FakeSubcommands().reclaim_after(exit_code, defrag=True).commands == []


def test_space_is_reclaimed_only_with_defrag_enabled() -> None:
    assert FakeSubcommands().reclaim_after(0).commands == []
    assert FakeSubcommands().reclaim_after(0, defrag=False).commands == []


def test_failed_operation_is_reported_and_stops_the_rest() -> None:
    done = FakeSubcommands("compact").reclaim_after(0, defrag=True)
    assert (done.commands, done.notes) == (["compact --confirm c"], [])
    assert done.lines == ["compact did not finish; run `stressor etcd compact`"]
    assert "no child" in FakeSubcommands("raises").reclaim_after(0, defrag=True).lines[0]
    assert FakeSubcommands("hangs").reclaim_after(0, defrag=True).lines == ["space was not reclaimed: DeadlineExceeded"]
