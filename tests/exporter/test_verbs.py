"""`stressor exporter` and `nightly --textfile`: textfile output, and live metrics from a growing journal."""

import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from prometheus_client import CollectorRegistry, generate_latest

from stressor import lifeline
from stressor.cli import prom_file
from stressor.cli.exporter import exporter
from stressor.cli.following import CHUNK, Following
from stressor.cli.night_run import ChildRunResult
from stressor.cli.nightly import tell
from stressor.cli.page_server import AT_ONCE, PATIENCE_S, server
from stressor.cli.served_runs import ServedRuns
from stressor.core import effects as fx
from stressor.errors import ConfigError, JournalError
from stressor.journal import encode_value
from stressor.lifeline import Lifeline, RunEntry, get_journal_path
from stressor.model import Host, Route
from stressor.report.exposition import Families
from stressor.report.night import Night
from tests.cli.child import ROOT
from tests.exporter.pages import Series, read, value
from tests.report.journals import (
    HEADER,
    Item,
    build_aborted_run,
    build_armed_run,
    build_effect_item,
    build_loading_run,
    build_passed_run,
    build_sample_item,
    encode_journal,
)


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty state directory with a textfile directory in it."""
    (tmp_path / "textfile").mkdir()
    for name, place in (("STATE", tmp_path), ("CONFIG", "/dev/null")):
        monkeypatch.setenv(f"STRESSOR_{name}", str(place))
    return tmp_path


def put(state: Path, items: list[Item], run: str = HEADER.run) -> Path:
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(encode_journal(items).replace(f'"{HEADER.run}"'.encode(), f'"{run}"'.encode()))
    return path


def called(*words: object) -> Result:
    return CliRunner().invoke(exporter, [str(word) for word in words])


def test_a_file_is_whole_and_readable_by_everybody_whatever_the_umask(state: Path) -> None:
    put(state, build_passed_run())
    out = state / "textfile" / "stressor.prom"
    out.write_text("old\n")
    before = os.umask(0o077)
    try:
        with out.open() as reader:
            done = called("textfile", "--out", out)
            assert reader.read() == "old\n", "an open reader still sees the old file"
    finally:
        os.umask(before)
    assert (done.exit_code, done.output) == (0, "")
    assert out.stat().st_mode & 0o777 == 0o644
    assert [path.name for path in out.parent.iterdir()] == ["stressor.prom"]
    found = read(out.read_text())
    assert value(found, "stressor_run_exit_code", cluster="lab", suite="demo") == 0
    assert value(found, "stressor_run_end_timestamp_seconds") == 1_790_000_068.0


def test_a_file_that_cannot_be_written_leaves_the_old_one(tmp_path: Path) -> None:
    out = tmp_path / "a.prom"
    (tmp_path / "a.prom" / "in the way").mkdir(parents=True)
    with pytest.raises(OSError, match="directory"):
        prom_file.write(out, Families())
    assert [path.name for path in tmp_path.iterdir()] == ["a.prom"]


@pytest.mark.parametrize(
    ("name", "why"),
    [("a.txt", "files that end in .prom"), (".a.prom", "end in"), ("no/a.prom", "does not exist")],
)
def test_a_file_that_node_exporter_would_not_read_is_refused(state: Path, name: str, why: str) -> None:
    put(state, build_passed_run())
    done = called("textfile", "--out", state / name)
    assert isinstance(done.exception, ConfigError)
    assert why in str(done.exception)


def test_of_a_run_that_goes_on_no_file_is_written(state: Path) -> None:
    now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - HEADER.anchor_boot_s
    put(state, [*build_loading_run(), build_sample_item(now_s, 0.0)])
    done = called("textfile", "--out", state / "textfile" / "a.prom")
    assert "run 7f3a is still running" in str(done.exception)


def entry(path: Path, **changes: object) -> RunEntry:
    known = RunEntry(path.parent.name, 1.0, 2.0, str(path), "stressor-x", None, ("node1",))
    return replace(known, **changes)  # type: ignore[arg-type]


def know(state: Path, *runs: RunEntry) -> None:
    host = Host("node1", (Route("127.0.0.1", 1),))
    lifeline.write_lifeline(state, Lifeline("lab", 1.0, (host,), runs))


def test_load_counts_as_dead_once_an_abort_has_proven_it(state: Path) -> None:
    path, out = put(state, build_loading_run()), state / "textfile" / "a.prom"
    found = []
    for closed_unix_s in (None, 5.0):
        know(state, entry(path, closed_unix_s=closed_unix_s))
        assert called("textfile", "--out", out).exit_code == 0
        found.append(value(read(out.read_text()), "stressor_run_load_unproven"))
    assert found == [1, 0]


def night(state: Path, ran: ChildRunResult) -> dict[Series, float] | None:
    """Export a nightly run that was not stored, and return the file's series."""
    out = state / "textfile" / "night.prom"
    out.unlink(missing_ok=True)
    tell(out, ran, Night(ran.exit_code, ran.took_s, ran.run), time.time())
    return read(out.read_text()) if out.exists() else None


def test_a_night_whose_load_may_be_alive_says_so_without_a_judgement(state: Path) -> None:
    put(state, build_aborted_run())
    found = night(state, ChildRunResult(98, "7f3a", 60.0))
    assert found is not None
    assert value(found, "stressor_run_load_unproven", cluster="lab", suite="demo") == 1
    assert value(found, "stressor_run_exit_code") == 98
    assert value(found, "stressor_run_verdict", verdict="unknown") == 1


def test_a_run_that_was_killed_is_known_by_its_process(state: Path) -> None:
    know(state, entry(put(state, build_loading_run())))
    put(state, build_passed_run(), "earlier")
    os.utime(get_journal_path(state, "earlier"), (1.0, 1.0))
    found = night(state, ChildRunResult(137, "", 60.0, HEADER.pid))
    assert found is not None
    assert value(found, "stressor_run_info", run="7f3a") == 1
    assert value(found, "stressor_run_load_unproven") == 1


def test_a_night_without_a_run_leaves_the_file_of_the_last_one(state: Path) -> None:
    put(state, build_passed_run())
    assert night(state, ChildRunResult(137, "", 1.0, 4711)) is None


@pytest.mark.parametrize("ran", [ChildRunResult(3, "7f3a", 1.0), ChildRunResult(5, "", 1.0, HEADER.pid)])
def test_a_run_that_was_refused_is_no_night_though_it_has_a_journal(state: Path, ran: ChildRunResult) -> None:
    put(state, [*build_armed_run()[:3], build_effect_item(5.0, fx.Finish(3, "refused"))])
    assert night(state, ran) is None
    done = called("textfile", "--out", state / "textfile" / "a.prom")
    assert "was refused" in str(done.exception)


def test_a_night_ends_as_it_did_though_its_file_cannot_be_written(
    state: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    put(state, build_passed_run())
    tell(state / "gone" / "a.prom", ChildRunResult(0, "7f3a", 1.0), Night(0, 1.0, "7f3a"), 2.0)
    assert "a.prom: not written: " in capsys.readouterr().err


def test_a_journal_is_read_on_from_where_it_was_read_to(tmp_path: Path) -> None:
    whole = encode_journal(
        [*build_loading_run(), (11.6, "note.Text", {"text": "x" * 2 * CHUNK}), build_sample_item(12.0, 3.0)]
    )
    path = tmp_path / "journal.jsonl"
    following = Following(path)
    for cut in (0, 50):
        path.write_bytes(whole[:cut])
        assert following.stand() is None, "its header is not there yet"
    for cut in (len(whole) // 2, len(whole) - 9, len(whole)):
        path.write_bytes(whole[:cut])
        stand = following.stand()
    assert stand is not None
    assert (stand.header, stand.report.stage) == (HEADER, "loading")
    assert stand.report.signals[0].last == 3.0
    assert following.stand() is stand, "nothing new, nothing read"
    path.write_bytes(whole + b"no JSON\n")
    for _ in range(2):
        with pytest.raises(JournalError, match="damaged"):
            following.stand()


def shown() -> dict[Series, float]:
    return read(generate_latest(ServedRuns()).decode())


@pytest.mark.parametrize(("items", "name"), [(build_loading_run(), "7f3a"), (build_passed_run(), "later")])
def test_a_newer_run_hides_none_whose_load_may_be_alive(state: Path, items: list[Item], name: str) -> None:
    """A completed run is proven even if the lifeline file was not updated."""
    know(state, entry(put(state, items)))
    refused = put(state, [], "later")
    old, new = (str(HEADER.anchor_unix_s + more).encode() for more in (0.0, 60.0))
    refused.write_bytes(refused.read_bytes().replace(old, new))
    os.utime(get_journal_path(state, HEADER.run), (1.0, 1.0))
    found = shown()
    assert value(found, "stressor_run_info", run=name) == 1
    assert value(found, "stressor_run_load_unproven") == (1 if name == HEADER.run else None)


def test_i4_where_the_lifeline_file_is_damaged_nobody_has_proven_a_killed_run_over(
    state: Path,
) -> None:
    know(state, entry(put(state, build_loading_run()), closed_unix_s=5.0))
    assert value(shown(), "stressor_run_load_unproven") == 0
    lifeline.get_lifeline_path(state, "lab").write_text("{")
    assert value(shown(), "stressor_run_load_unproven") == 1


def test_of_a_damaged_journal_it_is_said_that_its_run_is_not_shown(state: Path) -> None:
    path = put(state, build_loading_run())
    path.write_bytes(path.read_bytes() + b"no JSON\n")
    assert shown() == {("stressor_unreadable_journals", frozenset()): 1}


def test_a_journal_elsewhere_keeps_nobody_from_the_others(state: Path) -> None:
    """Lifeline files are copied to other machines and users."""
    path = put(state, build_loading_run())
    gone, barred = (entry(path, run=one, journal_path=one) for one in ("/gone", f"/{'x' * 300}"))
    know(state, entry(path))
    lifeline.write_lifeline(state, Lifeline("other", 1.0, (), (gone,)))
    lifeline.write_lifeline(state, Lifeline("third", 1.0, (), (barred,)))
    found = shown()
    assert value(found, "stressor_run_info", run=HEADER.run) == 1
    assert value(found, "stressor_unreadable_journals") == 1


@contextmanager
def served(state: Path) -> Iterator[str]:
    """Run `stressor exporter serve` during the block, and yield its URL."""
    argv = (sys.executable, "-m", "stressor", "exporter", "serve", "--listen", "127.0.0.1:0")
    env = {**os.environ, "STRESSOR_STATE": str(state), "PYTHONPATH": str(ROOT)}
    with subprocess.Popen(argv, env=env, stderr=subprocess.PIPE, text=True) as child:
        try:
            assert child.stderr is not None
            yield child.stderr.readline().strip()
            assert os.getpriority(os.PRIO_PROCESS, child.pid) == 19
        finally:
            child.terminate()
    assert child.returncode == -signal.SIGTERM


def scrape(url: str) -> dict[Series, float]:
    with urllib.request.urlopen(url, timeout=20.0) as answer:
        return read(answer.read().decode())


@pytest.mark.slow
def test_a_page_follows_the_run_and_writes_nothing(state: Path) -> None:
    with served(state) as url:
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/metrics", url)
        assert value(scrape(url), "stressor_run_running") is None, "nothing ran from here yet"
        # The last record, at 11.5 s, is still in the future, which gives a busy machine more time.
        anchor_boot_s = time.clock_gettime(time.CLOCK_BOOTTIME) - 7.0
        old, new = (str(encode_value(one)).encode() for one in (HEADER.anchor_boot_s, anchor_boot_s))
        path = put(state, build_loading_run())
        path.write_bytes(path.read_bytes().replace(old, new))
        assert value(scrape(url), "stressor_run_running") == 1
        before = {one: one.stat().st_mtime_ns for one in state.rglob("*")}
        with path.open("ab") as file:
            file.write(encode_journal(build_aborted_run())[len(encode_journal(build_loading_run())) :])
        found = scrape(url)
        assert value(found, "stressor_run_running") == 0
        assert value(found, "stressor_run_exit_code") == 99
        changed = {one for one in state.rglob("*") if one.stat().st_mtime_ns != before.get(one)}
        assert changed == {path}


@contextmanager
def answering() -> Iterator[tuple[str, int]]:
    one = server("127.0.0.1", 0, CollectorRegistry())
    thread = threading.Thread(target=one.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield "127.0.0.1", one.server_port
    finally:
        one.shutdown()
        thread.join()
        one.server_close()


def test_a_page_of_the_web_cannot_ask_under_its_own_name() -> None:
    with answering() as address:
        for name, status in (("localhost", 200), ("[::1]:1", 200), ("127.0.0.1.example", 421)):
            asked = HTTPConnection(*address, timeout=20.0)
            asked.request("GET", "/metrics", headers={"Host": name})
            assert asked.getresponse().status == status
            asked.close()


@pytest.mark.slow
def test_whoever_asks_takes_few_threads_and_none_for_long() -> None:
    before = threading.active_count()
    with answering() as address, ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(address, 4 * PATIENCE_S)) for _ in range(3 * AT_ONCE)]
        assert threading.active_count() <= before + AT_ONCE + 1
        assert {one.recv(1) for one in idle} == {b""}
        asked = HTTPConnection(*address, timeout=20.0)
        asked.request("GET", "/metrics")
        assert asked.getresponse().status == 200, "their slots are free again"
        asked.close()


def test_an_address_that_is_none_is_refused() -> None:
    for listen in ("9000", ":9000", "localhost:x", "127.0.0.1:99999"):
        assert "for example 127.0.0.1:" in str(called("serve", "--listen", listen).exception)
