"""A run can die after or within any record, and every reader must report it as unfinished.

The fixture is a passed lab run (a CPU phase on two nodes), with shorter paths and without the samples and heartbeats of
its cleanup.
"""

import gzip
import json
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import pytest
from click.testing import CliRunner, Result

from stressor.cli.history import history
from stressor.cli.live.watched import RunFollower
from stressor.cli.report import report
from stressor.cli.status import as_json, status
from stressor.cli.watch import watch
from stressor.journal import Journal, parse_journal
from stressor.lifeline import get_journal_path
from stressor.model import Verdict
from stressor.report.fold import fold
from stressor.report.screen.frame import View
from tests.lab.turns import LOAD_IS_THERE, TURNS, await_record, targets, turn_of

pytestmark = pytest.mark.timeout(300)
RUN = "r965ee5"


@cache
def lines() -> tuple[bytes, ...]:
    packed = (Path(__file__).parents[1] / "cli" / "fixtures" / "full-run.jsonl.gz").read_bytes()
    return tuple(gzip.decompress(packed).splitlines(keepends=True))


def halves(line: bytes) -> tuple[bytes, bytes]:
    return line[: len(line) // 2], line[len(line) // 2 :]


def cuts_at_turns() -> Iterator[bytes]:
    """Cut within and after the first record of each kind; never the complete journal."""
    kinds = [turn_of(line) for line in lines()]
    for at in map(kinds.index, TURNS):
        before = b"".join(lines()[:at])
        yield before + halves(lines()[at])[0]
        yield before + lines()[at].removesuffix(b"\n" if at == len(kinds) - 1 else b"")


def call(state: Path, verb: click.Command, *words: str) -> Result:
    env = {"STRESSOR_STATE": str(state), "STRESSOR_CONFIG": "/dev/null", "STRESSOR_HISTORY": None}
    return CliRunner().invoke(verb, words, env=env, catch_exceptions=False)


@pytest.mark.slow
@pytest.mark.ci
def test_i8_after_every_record_but_the_last_report_and_status_know_of_no_end() -> None:
    whole = parse_journal(b"".join(lines()), "j")
    assert fold(whole).verdict is Verdict.PASS
    for count in range(len(whole.records)):
        folded = fold(Journal(whole.header, whole.records[:count], is_truncated=count % 2 == 1))
        said = json.loads(as_json(folded, 99.0))
        assert (said["verdict"], said["exit_code"], said["state"]) == ("unknown", None, "silent")


@pytest.mark.slow
def test_i8_watch_sees_no_end_after_any_record_but_the_last_nor_within_one(tmp_path: Path) -> None:
    watched = RunFollower(tmp_path / "journal.jsonl")
    with watched.path.open("wb", buffering=0) as file:
        for half in (half for line in lines() for half in halves(line)):
            assert watched.board.finish is None
            assert "PASS" not in "".join(line.text for line in watched.render_frame(View()))
            file.write(half)
            watched.poll_journal()
    assert watched.board.finish is not None


@pytest.mark.slow
def test_i8_no_verb_takes_a_run_that_died_for_one_that_passed(tmp_path: Path) -> None:
    (path := get_journal_path(tmp_path, RUN)).parent.mkdir(parents=True)
    for cut in (*cuts_at_turns(), whole := b"".join(lines())):
        path.write_bytes(cut)
        wanted = ("pass", 0) if cut == whole else ("unknown", None)
        said = [json.loads(call(tmp_path, verb, "-o", "json").stdout) for verb in (report, status)]
        assert call(tmp_path, watch, "--once").exit_code == 0
        imported = call(tmp_path, history, "import")
        assert imported.exit_code == (0 if b"\n" in cut else 6), imported.stdout
        if imported.exit_code == 0:
            said += json.loads(call(tmp_path, history, "list", "-o", "json").stdout)["runs"]
        assert {(one["verdict"], one["exit_code"]) for one in said} == {wanted}


def test_the_lab_kills_a_run_upon_every_kind_of_its_records() -> None:
    others = {turn_of(line) for line in lines()} ^ set(TURNS)
    assert others == {"event.SampleTaken", "note.Versions", "note.ByHand"}
    assert 20 <= len(set(targets())) <= 24


def test_a_record_is_awaited_until_it_is_whole(tmp_path: Path) -> None:
    path, pieces = tmp_path / "j", (half for line in lines()[:9] for half in halves(line))

    def writes() -> bool:
        with path.open("ab") as file:
            return bool(file.write(next(pieces, b"")))

    assert await_record(path, "effect.ArmGuards", writes, 30.0) == (4, "effect.ArmGuards")
    assert path.read_bytes() == b"".join(lines()[:5])
    assert await_record(path, 6, writes, 30.0) == (6, "event.SampleTaken")
    assert await_record(path, LOAD_IS_THERE, writes, 30.0) is None
