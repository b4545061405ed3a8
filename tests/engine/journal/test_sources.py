"""A journal is read from a file, a gzipped file or a pipe, and anything else is refused within limits."""

import gzip
import os
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.base.errors import JournalError
from stressor.engine.journal import reader, sections, writer
from stressor.engine.journal.reader import read_journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.status_reader import read_status
from tests.scale.controller_cost import measure_cost
from tests.support.journals import build_passed_run, encode_journal

pytestmark = pytest.mark.slow
SOAK = Path(__file__).parents[2] / "compat/6897d6e3/state/runs/r59153a/journal.jsonl.gz"
PASSED = encode_journal(build_passed_run())


@contextmanager
def open_pipe(*argv):
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as child:
        yield Path(f"/dev/fd/{child.stdout.fileno()}")


@pytest.mark.parametrize("program", [None, "cat", "zcat"])
def test_gzipped_or_piped_journal_reads_like_its_file(tmp_path, program):
    (plain := tmp_path / "j").write_bytes(gzip.decompress(SOAK.read_bytes()))
    with open_pipe(program or "true", SOAK) as pipe:
        path = pipe if program else SOAK
        (status, _), (expected, _) = read_status(path), read_status(plain)
        assert (status.report, status.misses, status.gates) == (expected.report, expected.misses, expected.gates)
        assert build_report(read_journal(path, max_in_memory_bytes=0)) == build_report(read_journal(plain))


@pytest.mark.parametrize(("program", "problem"), [("true", "the pipe is empty"), ("yes", "a pipe is limited")])
def test_empty_or_endless_pipe_is_refused(monkeypatch, program, problem):
    monkeypatch.setattr(reader, "MAX_PIPED_BYTES", 2**20)
    with open_pipe(program) as pipe, pytest.raises(JournalError, match=problem):
        read_status(pipe)


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"some notes", "not a journal header"),
        (b'{"apiVersion":"v1"}', "not a journal header"),
        (gzip.compress(PASSED, mtime=0)[:-20], "cannot be decompressed"),
        (PASSED + b'{"t":1,"kind":"note.Fact","data":{"running_s":NaN}}\n', "damaged: not JSON"),
    ],
    ids=["text", "json", "cut gzip", "nan"],
)
def test_other_content_is_refused(tmp_path, content, problem):
    (path := tmp_path / "j").write_bytes(content)
    with pytest.raises(JournalError, match=problem):
        read_journal(path)


@pytest.mark.parametrize("read", [read_journal, read_status])
@pytest.mark.parametrize("start", [b"", PASSED], ids=["header", "record"])
def test_line_above_the_limit_is_refused_with_its_position(tmp_path, monkeypatch, read, start):
    monkeypatch.setattr(sections, "MAX_LINE_BYTES", 2**20)
    (path := tmp_path / "j").write_bytes(start)
    os.truncate(path, 2**21)
    with pytest.raises(JournalError, match=f"line at byte {len(start)} is longer than the limit"):
        read(path)


def test_line_above_the_limit_is_never_written(monkeypatch):
    monkeypatch.setattr(writer, "MAX_LINE_BYTES", 100)
    with pytest.raises(JournalError, match="the limit is"):
        writer.format_record("note.Text", 0.0, {"text": "x" * 100})


def test_line_limit_is_far_above_a_soak_on_10000_hosts(tmp_path):
    longest = {}
    for hosts in (4, 8):
        measure_cost(hosts, 700, path := tmp_path / str(hosts))
        longest[hosts] = max(path.read_bytes().splitlines(), key=len)
    assert b'"summary":{"series":' in longest[8]
    bytes_per_host = (len(longest[8]) - len(longest[4])) / 4
    assert 0 < 10_000 * bytes_per_host < sections.MAX_LINE_BYTES / 10
