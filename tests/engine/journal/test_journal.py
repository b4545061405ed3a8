"""The journal stays valid when truncated at any byte, never blocks the run, and reports damage."""

import fcntl
import os
import resource
import stat
import subprocess
import sys
import threading
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.errors import JournalError
from stressor.base.model.outcomes import HostProof, HostState, StopReason
from stressor.base.model.signals import Sample
from stressor.engine.controller.effects import StopLoad
from stressor.engine.controller.events import HostProven, SampleTaken, Tick
from stressor.engine.journal.reader import JournalHeader, parse_journal, read_journal
from stressor.engine.journal.writer import JournalWriter, encode_value, get_record_kind
from tests.support.faulty_disks import frozen_disk

HEADER = JournalHeader(
    run="7f3a",
    cluster="lab",
    suite="demo",
    anchor_unix_s=1_790_000_000.123456,
    anchor_boot_s=4242.5,
    user="ops",
    host="desk",
    argv=("stressor", "run", "p.yaml"),
    reason="före: \N{SNOWMAN}",
    pid=7,
)
EVENTS = (
    Tick(1.0, 0.0),
    SampleTaken(1.5, Sample(1.4, "etcd_wal_fsync_p99_s", "node1", 0.0123456789, 9)),
    SampleTaken(2.0, Sample(1.9, "etcd_wal_fsync_p99_s", "node1", None, detail="timed\nout ☃")),
    HostProven(3.0, HostProof("node1", HostState.STOPPED, 4, took_s=0.25)),
)


@dataclass(slots=True)
class FakeClock:
    now_s: float = 0.0

    def __call__(self) -> float:
        return self.now_s


def write_journal(path: Path, *, use_subprocess: bool = False) -> bytes:
    writer = JournalWriter(path, HEADER, clock=FakeClock(), use_subprocess=use_subprocess)
    for event in EVENTS:
        writer.append(get_record_kind("event", event), event.at_s, event)
    writer.append("effect.StopLoad", 4.0, StopLoad(StopReason.OPERATOR, "Ctrl-C"))
    assert writer.close(5.0)
    return path.read_bytes()


def test_appended_records_are_read_back(tmp_path: Path) -> None:
    path = tmp_path / "runs" / "j.jsonl"
    write_journal(path)
    journal = read_journal(path)
    assert journal.header == HEADER
    assert not journal.is_truncated
    assert [r.kind for r in journal.records] == [
        "event.Tick",
        "event.SampleTaken",
        "event.SampleTaken",
        "event.HostProven",
        "effect.StopLoad",
    ]
    assert journal.records[2].data["sample"] == {
        "at_s": 1.9,
        "signal": "etcd_wal_fsync_p99_s",
        "source": "node1",
        "value": None,
        "n": None,
        "detail": "timed\nout ☃",
    }
    assert journal.records[3].data["proof"] == encode_value(EVENTS[3].proof)
    assert journal.records[4].data == {"reason": "operator", "detail": "Ctrl-C", "breach": None}


def test_i8_journal_truncated_at_any_byte_keeps_complete_lines(tmp_path: Path) -> None:
    raw = write_journal(tmp_path / "j.jsonl")
    complete = parse_journal(raw, "j")
    for end in range(len(raw) + 1):
        journal = parse_journal(raw[:end], "j")
        lines = raw.count(b"\n", 0, end)
        assert (journal.header is None) == (lines == 0)
        assert journal.records == complete.records[: max(0, lines - 1)]
        assert journal.is_truncated == (end == 0 or raw[end - 1 : end] != b"\n")


def test_damage_before_the_last_line_names_its_line(tmp_path: Path) -> None:
    lines = write_journal(tmp_path / "j.jsonl").split(b"\n")
    invalid_times = [b'{"t":%s,"kind":"x","data":{}}' % t for t in (b"NaN", b"1" * 400)]
    records = ((3, b""), (3, b"7"), (4, b'{"t":1}'), *((4, item) for item in invalid_times))
    for number, bad in ((1, b"{}"), (2, lines[1][:-3]), *records):
        damaged = [*lines[: number - 1], bad, *lines[number:]]
        with pytest.raises(JournalError, match=f"^j:{number}: damaged"):
            parse_journal(b"\n".join(damaged), "j")


def test_a_newer_schema_is_refused_and_unknown_kinds_are_kept(tmp_path: Path) -> None:
    raw = write_journal(tmp_path / "j.jsonl")
    with pytest.raises(JournalError, match="schema 5 is newer"):
        parse_journal(raw.replace(b'"schema":1', b'"schema":5'), "j")
    more = raw + b'{"t":9,"kind":"event.Unheard","data":{"x":1}}\n'
    assert parse_journal(more, "j").records[-1].kind == "event.Unheard"


def test_the_file_is_private_and_never_an_existing_one(tmp_path: Path) -> None:
    path = tmp_path / "j.jsonl"
    write_journal(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    with pytest.raises(JournalError, match="cannot be written: File exists"):
        JournalWriter(path, HEADER, clock=FakeClock())


def test_sync_makes_records_readable_before_close(tmp_path: Path) -> None:
    path = tmp_path / "j.jsonl"
    writer = JournalWriter(path, HEADER, clock=FakeClock())
    assert read_journal(path).header == HEADER
    writer.append("event.Tick", 1.0, EVENTS[0])
    assert writer.sync(5.0)
    assert len(read_journal(path).records) == 1
    assert writer.get_write_lag_s(100.0) == 0.0
    assert writer.close(5.0)
    assert writer.close(5.0)
    writer.append("event.Tick", 2.0, EVENTS[0])
    assert writer.dropped == 1


def open_full_pipe() -> tuple[int, int]:
    """Return both ends of a full pipe, which behaves like a stalled disk."""
    reader, end = os.pipe()
    os.set_blocking(end, False)
    size = fcntl.fcntl(end, fcntl.F_SETPIPE_SZ, 4096)
    assert os.write(end, b"x" * size) == size
    os.set_blocking(end, True)
    return reader, end


def test_stalled_disk_shows_as_lag_and_drops_without_blocking(tmp_path: Path) -> None:
    clock = FakeClock(10.0)
    writer = JournalWriter(tmp_path / "j", HEADER, clock=clock, queue_limit=3)
    reader, end = open_full_pipe()
    os.dup2(end, writer._fd)
    os.close(end)
    for _ in range(50):
        writer.append("event.Tick", 1.0, EVENTS[0])
    assert writer.dropped >= 50 - 2 * 3
    assert not writer.sync(0.05)
    assert writer.get_write_lag_s(12.5) == 2.5
    assert not writer.close(0.05)
    os.close(reader)
    writer._thread.join(5.0)
    assert writer.failure is not None


def test_disk_error_is_reported_and_later_records_are_dropped(tmp_path: Path) -> None:
    clock = FakeClock()
    writer = JournalWriter(tmp_path / "j", HEADER, clock=clock)
    full = os.open("/dev/full", os.O_WRONLY)
    os.dup2(full, writer._fd)
    os.close(full)
    writer.append("event.Tick", 1.0, EVENTS[0])
    assert not writer.sync(5.0)
    assert writer.failure == f"{tmp_path / 'j'}: No space left on device"
    writer.append("event.Tick", 1.0, EVENTS[0])
    assert writer.dropped == 1
    assert writer.get_write_lag_s(9.0) == 9.0
    assert not writer.close(5.0)


def test_many_threads_append_whole_lines(tmp_path: Path) -> None:
    path = tmp_path / "j"
    writer = JournalWriter(path, HEADER, clock=FakeClock())

    def append_many() -> None:
        for _ in range(200):
            writer.append("event.Tick", 1.0, EVENTS[0])

    threads = [threading.Thread(target=append_many) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(5.0)
    assert writer.close(5.0)
    assert len(read_journal(path).records) == 800


class Colour(StrEnum):
    RED = "red"


def test_encode_returns_json_data_and_rejects_other_values() -> None:
    given_value = frozendict({"a": (1, True, None, Colour.RED), "b": frozenset({"y", "x"})})
    assert encode_value(given_value) == {"a": [1, True, None, "red"], "b": ["x", "y"]}
    assert type(encode_value(Colour.RED)) is str
    assert encode_value(1_790_000_000.12345678) == 1_790_000_000.123457
    assert encode_value(0.000000123456789012) == 0.000000123456789
    for bad in (float("nan"), float("inf"), -float("inf"), object(), b"bytes", Colour):
        with pytest.raises(JournalError):
            encode_value(bad)
    with pytest.raises(JournalError, match="must be a mapping"):
        JournalWriter.append(JournalWriter.__new__(JournalWriter), "note.X", 0.0, (1,))


@given(st.text(), st.floats(allow_nan=False, allow_infinity=False), st.integers(-1000, 1000))
def test_encoding_preserves_any_text_and_number(text: str, value: float, n: int) -> None:
    sample = encode_value(Sample(1.0, text, text, value, n, text))
    assert isinstance(sample, dict)
    assert sample["signal"] == text
    assert sample["value"] == pytest.approx(value, rel=1e-6, abs=1e-300)


# --- with a writer process, as in a run


def test_writer_process_produces_the_same_bytes(tmp_path: Path) -> None:
    assert write_journal(tmp_path / "a", use_subprocess=True) == write_journal(tmp_path / "b")


def test_writer_process_reports_disk_errors(tmp_path: Path) -> None:
    """The file size limit leaves no space after the header."""
    writer = JournalWriter(tmp_path / "j", HEADER, clock=FakeClock(), use_subprocess=True)
    assert writer._process is not None
    pid, size = writer._process._child.pid, (tmp_path / "j").stat().st_size
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, size))
    writer.append("event.Tick", 1.0, EVENTS[0])
    assert not writer.sync(10.0)
    assert writer.failure == f"{tmp_path / 'j'}: File too large"
    assert not writer.close(5.0)


EXIT_SCRIPT = """\
import sys, time
from pathlib import Path
from stressor.engine.journal.writer import JournalWriter
from tests.engine.journal.test_journal import EVENTS, HEADER
writer = JournalWriter(Path(sys.argv[1]), HEADER, clock=time.monotonic, use_subprocess=True)
writer.append("event.Tick", 1.0, EVENTS[0])
print(writer.sync(20.0), flush=True)
sys.stdin.readline()
writer.append("event.Tick", 2.0, EVENTS[0])
print(writer.close(0.5), flush=True)
sys.exit(98)
"""


@pytest.mark.ssh
@pytest.mark.timeout(180)
def test_run_exits_with_its_code_while_the_journal_disk_hangs(tmp_path: Path) -> None:
    with frozen_disk(tmp_path / "disk") as freeze:
        path = tmp_path / "disk" / "j"
        with subprocess.Popen(
            (sys.executable, "-c", EXIT_SCRIPT, str(path)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "True\n"
            freeze()
            output, _ = process.communicate("go\n", timeout=40)
        assert (output, process.returncode) == ("False\n", 98)
