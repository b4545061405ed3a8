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

from stressor.access.state.lifeline import get_journal_path
from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.reader import Journal, parse_journal
from stressor.load.run.watch.cli import watch
from stressor.load.run.watch.terminal import RunFollower
from stressor.measure.report.builder import build_report
from stressor.measure.report.cli import report_command, status_command
from stressor.measure.report.live.status import render_status_json
from stressor.measure.report.live.tui.render import Viewport
from stressor.track.history.cli import history
from tests.e2e.kill_points import LOAD_SEEN, RECORD_KINDS, await_record, classify_record, list_kill_points
from tests.support.paths import FIXTURE_DIR

pytestmark = pytest.mark.timeout(300)
RUN = "r965ee5"


@cache
def read_passed_run() -> tuple[bytes, ...]:
    packed = (FIXTURE_DIR / "cli" / "full-run.jsonl.gz").read_bytes()
    return tuple(gzip.decompress(packed).splitlines(keepends=True))


def split_in_half(line: bytes) -> tuple[bytes, bytes]:
    return line[: len(line) // 2], line[len(line) // 2 :]


def iter_truncated_journals() -> Iterator[bytes]:
    """Cut within and after the first record of each kind; never the complete journal."""
    kinds = [classify_record(line) for line in read_passed_run()]
    for index in map(kinds.index, RECORD_KINDS):
        before = b"".join(read_passed_run()[:index])
        yield before + split_in_half(read_passed_run()[index])[0]
        yield before + read_passed_run()[index].removesuffix(b"\n" if index == len(kinds) - 1 else b"")


def invoke_command(state: Path, command: click.Command, *args: str) -> Result:
    env = {"STRESSOR_STATE": str(state), "STRESSOR_CONFIG": "/dev/null", "STRESSOR_HISTORY": None}
    return CliRunner().invoke(command, args, env=env, catch_exceptions=False)


@pytest.mark.slow
@pytest.mark.ci
def test_i8_truncated_journal_has_no_verdict_in_report_or_status() -> None:
    complete = parse_journal(b"".join(read_passed_run()), "j")
    assert build_report(complete).verdict is Verdict.PASS
    for count in range(len(complete.records)):
        run_report = build_report(Journal(complete.header, complete.records[:count], is_truncated=count % 2 == 1))
        status_json = json.loads(render_status_json(run_report, 99.0))
        assert (status_json["verdict"], status_json["exit_code"], status_json["state"]) == ("unknown", None, "silent")


@pytest.mark.slow
def test_i8_watch_shows_no_end_before_last_record_is_complete(tmp_path: Path) -> None:
    watched = RunFollower(tmp_path / "journal.jsonl")
    with watched.path.open("wb", buffering=0) as file:
        for half in (half for line in read_passed_run() for half in split_in_half(line)):
            assert watched.dashboard.finish is None
            assert "PASS" not in "".join(line.text for line in watched.render_frame(Viewport()))
            file.write(half)
            watched.poll_journal()
    assert watched.dashboard.finish is not None


@pytest.mark.slow
def test_i8_no_command_reports_a_killed_run_as_passed(tmp_path: Path) -> None:
    (path := get_journal_path(tmp_path, RUN)).parent.mkdir(parents=True)
    for cut in (*iter_truncated_journals(), complete := b"".join(read_passed_run())):
        path.write_bytes(cut)
        expected = ("pass", 0) if cut == complete else ("unknown", None)
        documents = [
            json.loads(invoke_command(tmp_path, command, "-o", "json").stdout)
            for command in (report_command, status_command)
        ]
        assert invoke_command(tmp_path, watch, "--once").exit_code == 0
        imported = invoke_command(tmp_path, history, "import")
        assert imported.exit_code == (0 if b"\n" in cut else 6), imported.stdout
        if imported.exit_code == 0:
            documents += json.loads(invoke_command(tmp_path, history, "list", "-o", "json").stdout)["runs"]
        assert {(item["verdict"], item["exit_code"]) for item in documents} == {expected}


def test_lab_kill_points_cover_every_record_kind() -> None:
    others = {classify_record(line) for line in read_passed_run()} ^ set(RECORD_KINDS)
    assert others == {"event.SampleTaken", "note.Versions", "note.ByHand"}
    assert 20 <= len(set(list_kill_points())) <= 27


def test_await_record_waits_for_complete_line(tmp_path: Path) -> None:
    path, pieces = tmp_path / "j", (half for line in read_passed_run()[:9] for half in split_in_half(line))

    def append_piece() -> bool:
        with path.open("ab") as file:
            return bool(file.write(next(pieces, b"")))

    assert await_record(path, "effect.ArmGuards", append_piece, 30.0) == (4, "effect.ArmGuards")
    assert path.read_bytes() == b"".join(read_passed_run()[:5])
    assert await_record(path, 6, append_piece, 30.0) == (6, "event.SampleTaken")
    assert await_record(path, LOAD_SEEN, append_piece, 30.0) is None
