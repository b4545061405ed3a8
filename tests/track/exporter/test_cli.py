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

from stressor.access.net.server import CLIENT_TIMEOUT_S, MAX_CONNECTIONS, create_metrics_server
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry, get_journal_path
from stressor.base.errors import ConfigError, JournalError
from stressor.base.model.hosts import Host, Route
from stressor.engine.controller import effects as fx
from stressor.engine.journal.tail import READ_CHUNK_BYTES
from stressor.engine.journal.writer import encode_value
from stressor.load.run.child_process import ChildRunResult
from stressor.measure.report.live.state import RunStatusTail
from stressor.track.exporter.cli import exporter
from stressor.track.exporter.collector import LiveRunCollector
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.textfile import write_textfile
from stressor.track.nightly.result import NightlyResult
from stressor.track.nightly.service import export_nightly_metrics
from tests.support.child_process import ROOT
from tests.support.exposition import Series, get_value, parse_exposition
from tests.support.journals import (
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
    for name, location in (("STATE", tmp_path), ("CONFIG", "/dev/null")):
        monkeypatch.setenv(f"STRESSOR_{name}", str(location))
    return tmp_path


def write_journal(state: Path, items: list[Item], run: str = HEADER.run) -> Path:
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(encode_journal(items).replace(f'"{HEADER.run}"'.encode(), f'"{run}"'.encode()))
    return path


def invoke_exporter(*args: object) -> Result:
    return CliRunner().invoke(exporter, [str(arg) for arg in args])


def test_textfile_is_atomic_and_world_readable_despite_umask(state: Path) -> None:
    write_journal(state, build_passed_run())
    out = state / "textfile" / "stressor.prom"
    out.write_text("old\n")
    before = os.umask(0o077)
    try:
        with out.open() as reader:
            result = invoke_exporter("textfile", "--out", out)
            assert reader.read() == "old\n", "an open reader still sees the old file"
    finally:
        os.umask(before)
    assert (result.exit_code, result.output) == (0, "")
    assert out.stat().st_mode & 0o777 == 0o644
    assert [path.name for path in out.parent.iterdir()] == ["stressor.prom"]
    series = parse_exposition(out.read_text())
    assert get_value(series, "stressor_run_exit_code", cluster="lab", suite="demo") == 0
    assert get_value(series, "stressor_run_end_timestamp_seconds") == 1_790_000_068.0


def test_a_file_that_cannot_be_written_leaves_the_old_one(tmp_path: Path) -> None:
    out = tmp_path / "a.prom"
    (tmp_path / "a.prom" / "in the way").mkdir(parents=True)
    with pytest.raises(OSError, match="directory"):
        write_textfile(out, MetricFamilies())
    assert [path.name for path in tmp_path.iterdir()] == ["a.prom"]


@pytest.mark.parametrize(
    ("name", "reason"), [("a.txt", "files that end in .prom"), (".a.prom", "a dot"), ("no/a.prom", "does not exist")]
)
def test_a_file_that_node_exporter_would_not_read_is_refused(state: Path, name: str, reason: str) -> None:
    write_journal(state, build_passed_run())
    result = invoke_exporter("textfile", "--out", state / name)
    assert isinstance(result.exception, ConfigError)
    assert reason in str(result.exception)


def test_running_run_is_refused(state: Path) -> None:
    now_s = time.time() - HEADER.anchor_unix_s
    write_journal(state, [*build_loading_run(), build_sample_item(now_s, 0.0)])
    result = invoke_exporter("textfile", "--out", state / "textfile" / "a.prom")
    assert "run 7f3a is still running" in str(result.exception)


def build_entry(path: Path, **changes: object) -> RunEntry:
    base = RunEntry(path.parent.name, 1.0, 2.0, str(path), "stressor-x", None, ("node1",))
    return replace(base, **changes)  # type: ignore[arg-type]


def write_lifeline(state: Path, *runs: RunEntry) -> None:
    host = Host("node1", (Route("127.0.0.1", 1),))
    lifeline.write_lifeline(state, Lifeline("lab", 1.0, (host,), runs))


def test_load_counts_as_dead_once_an_abort_has_proven_it(state: Path) -> None:
    path, out = write_journal(state, build_loading_run()), state / "textfile" / "a.prom"
    values = []
    for closed_unix_s in (None, 5.0):
        write_lifeline(state, build_entry(path, closed_unix_s=closed_unix_s))
        assert invoke_exporter("textfile", "--out", out).exit_code == 0
        values.append(get_value(parse_exposition(out.read_text()), "stressor_run_load_unproven"))
    assert values == [1, 0]


def export_nightly(state: Path, outcome: ChildRunResult) -> dict[Series, float] | None:
    """Export a nightly run that was not stored, and return the file's series."""
    out = state / "textfile" / "night.prom"
    out.unlink(missing_ok=True)
    export_nightly_metrics(out, outcome, NightlyResult(outcome.exit_code, outcome.took_s, outcome.run), time.time())
    return parse_exposition(out.read_text()) if out.exists() else None


def test_unproven_load_is_exported_without_evaluation(state: Path) -> None:
    write_journal(state, build_aborted_run())
    series = export_nightly(state, ChildRunResult(98, "7f3a", 60.0))
    assert series is not None
    assert get_value(series, "stressor_run_load_unproven", cluster="lab", suite="demo") == 1
    assert get_value(series, "stressor_run_exit_code") == 98
    assert get_value(series, "stressor_run_verdict", verdict="unknown") == 1


def test_killed_run_is_found_by_pid(state: Path) -> None:
    write_lifeline(state, build_entry(write_journal(state, build_loading_run())))
    write_journal(state, build_passed_run(), "earlier")
    os.utime(get_journal_path(state, "earlier"), (1.0, 1.0))
    series = export_nightly(state, ChildRunResult(137, "", 60.0, HEADER.pid))
    assert series is not None
    assert get_value(series, "stressor_run_info", run="7f3a") == 1
    assert get_value(series, "stressor_run_load_unproven") == 1


def test_no_file_is_written_without_a_run(state: Path) -> None:
    write_journal(state, build_passed_run())
    assert export_nightly(state, ChildRunResult(137, "", 1.0, 4711)) is None


@pytest.mark.parametrize("outcome", [ChildRunResult(3, "7f3a", 1.0), ChildRunResult(5, "", 1.0, HEADER.pid)])
def test_refused_run_is_not_exported(state: Path, outcome: ChildRunResult) -> None:
    write_journal(state, [*build_armed_run()[:3], build_effect_item(5.0, fx.Finish(3, "refused"))])
    assert export_nightly(state, outcome) is None
    result = invoke_exporter("textfile", "--out", state / "textfile" / "a.prom")
    assert "was refused" in str(result.exception)


def test_unwritable_textfile_is_only_a_warning(state: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write_journal(state, build_passed_run())
    export_nightly_metrics(
        state / "gone" / "a.prom", ChildRunResult(0, "7f3a", 1.0), NightlyResult(0, 1.0, "7f3a"), 2.0
    )
    assert "a.prom: not written: " in capsys.readouterr().err


def test_journal_is_read_incrementally(tmp_path: Path) -> None:
    content = encode_journal(
        [*build_loading_run(), (11.6, "note.Text", {"text": "x" * 2 * READ_CHUNK_BYTES}), build_sample_item(12.0, 3.0)]
    )
    path = tmp_path / "journal.jsonl"
    tail = RunStatusTail(path)
    for cut in (0, 50):
        path.write_bytes(content[:cut])
        assert tail.poll_status() is None, "its header is not there yet"
    for cut in (len(content) // 2, len(content) - 9, len(content)):
        path.write_bytes(content[:cut])
        status = tail.poll_status()
    assert status is not None
    assert (status.header, status.report.stage) == (HEADER, "loading")
    assert status.report.signals[0].last == 3.0
    assert tail.poll_status() is status, "nothing new, nothing read"
    path.write_bytes(content + b"no JSON\n")
    for _ in range(2):
        with pytest.raises(JournalError, match="damaged"):
            tail.poll_status()


def scrape_collector() -> dict[Series, float]:
    return parse_exposition(generate_latest(LiveRunCollector()).decode())


@pytest.mark.parametrize(("items", "name"), [(build_loading_run(), "7f3a"), (build_passed_run(), "later")])
def test_newer_run_does_not_hide_unproven_load(state: Path, items: list[Item], name: str) -> None:
    """A completed run is proven even if the lifeline file was not updated."""
    write_lifeline(state, build_entry(write_journal(state, items)))
    refused = write_journal(state, [], "later")
    old, new = (str(HEADER.anchor_unix_s + more).encode() for more in (0.0, 60.0))
    refused.write_bytes(refused.read_bytes().replace(old, new))
    os.utime(get_journal_path(state, HEADER.run), (1.0, 1.0))
    series = scrape_collector()
    assert get_value(series, "stressor_run_info", run=name) == 1
    assert get_value(series, "stressor_run_load_unproven") == (1 if name == HEADER.run else None)


def test_i4_damaged_lifeline_file_makes_killed_run_unproven(state: Path) -> None:
    write_lifeline(state, build_entry(write_journal(state, build_loading_run()), closed_unix_s=5.0))
    assert get_value(scrape_collector(), "stressor_run_load_unproven") == 0
    lifeline.get_lifeline_path(state, "lab").write_text("{")
    assert get_value(scrape_collector(), "stressor_run_load_unproven") == 1


def test_damaged_journal_is_counted_as_unreadable(state: Path) -> None:
    path = write_journal(state, build_loading_run())
    path.write_bytes(path.read_bytes() + b"no JSON\n")
    assert scrape_collector() == {("stressor_unreadable_journals", frozenset()): 1}


def test_inaccessible_journal_does_not_block_other_runs(state: Path) -> None:
    """Lifeline files are copied to other machines and users."""
    path = write_journal(state, build_loading_run())
    gone, barred = (build_entry(path, run=item, journal_path=item) for item in ("/gone", f"/{'x' * 300}"))
    write_lifeline(state, build_entry(path))
    lifeline.write_lifeline(state, Lifeline("other", 1.0, (), (gone,)))
    lifeline.write_lifeline(state, Lifeline("third", 1.0, (), (barred,)))
    series = scrape_collector()
    assert get_value(series, "stressor_run_info", run=HEADER.run) == 1
    assert get_value(series, "stressor_unreadable_journals") == 1


@contextmanager
def serve_exporter(state: Path) -> Iterator[str]:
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
        return parse_exposition(answer.read().decode())


@pytest.mark.slow
def test_serve_follows_the_journal_and_writes_nothing(state: Path) -> None:
    with serve_exporter(state) as url:
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/metrics", url)
        assert get_value(scrape(url), "stressor_run_running") is None, "nothing ran from here yet"
        # The last record, at 11.5 s, is still in the future, which gives a busy machine more time.
        anchor_unix_s = time.time() - 7.0
        old, new = (str(encode_value(item)).encode() for item in (HEADER.anchor_unix_s, anchor_unix_s))
        path = write_journal(state, build_loading_run())
        path.write_bytes(path.read_bytes().replace(old, new))
        assert get_value(scrape(url), "stressor_run_running") == 1
        before = {item: item.stat().st_mtime_ns for item in state.rglob("*")}
        with path.open("ab") as file:
            file.write(encode_journal(build_aborted_run())[len(encode_journal(build_loading_run())) :])
        series = scrape(url)
        assert get_value(series, "stressor_run_running") == 0
        assert get_value(series, "stressor_run_exit_code") == 99
        changed = {item for item in state.rglob("*") if item.stat().st_mtime_ns != before.get(item)}
        assert changed == {path}


@contextmanager
def serve_empty_registry() -> Iterator[tuple[str, int]]:
    http_server = create_metrics_server("127.0.0.1", 0, CollectorRegistry())
    thread = threading.Thread(target=http_server.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield "127.0.0.1", http_server.server_port
    finally:
        http_server.shutdown()
        thread.join()
        http_server.server_close()


def test_foreign_host_header_is_rejected() -> None:
    with serve_empty_registry() as address:
        for name, status in (("localhost", 200), ("[::1]:1", 200), ("127.0.0.1.example", 421)):
            connection = HTTPConnection(*address, timeout=20.0)
            connection.request("GET", "/metrics", headers={"Host": name})
            assert connection.getresponse().status == status
            connection.close()


@pytest.mark.slow
def test_idle_clients_are_limited_and_time_out() -> None:
    before = threading.active_count()
    with serve_empty_registry() as address, ExitStack() as stack:
        idle = [
            stack.enter_context(socket.create_connection(address, 4 * CLIENT_TIMEOUT_S))
            for _ in range(3 * MAX_CONNECTIONS)
        ]
        assert threading.active_count() <= before + MAX_CONNECTIONS + 1
        assert {item.recv(1) for item in idle} == {b""}
        connection = HTTPConnection(*address, timeout=20.0)
        connection.request("GET", "/metrics")
        assert connection.getresponse().status == 200, "their slots are free again"
        connection.close()


def test_invalid_listen_address_is_refused() -> None:
    for listen in ("9000", ":9000", "localhost:x", "127.0.0.1:99999"):
        assert "for example 127.0.0.1:" in str(invoke_exporter("serve", "--listen", listen).exception)
