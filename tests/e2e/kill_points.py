"""The journal records at which a test kills a run, and a way to wait for them."""

import json
import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from stressor.engine.journal.records import PACKED_KINDS, JournalRecord
from stressor.engine.journal.unpacking import RowDecoder

SEED = 20261201
LOAD_SEEN = "event.LoadSeen with load"
"""The guards' first scans find no process yet."""
RECORD_KINDS = (
    "header",
    "note.Plan",
    "effect.ArmGuards",
    "event.GuardArmed",
    "event.GuardAcknowledged",
    "effect.StartLoad",
    "event.LoadCreated",
    "effect.WatchLoad",
    "event.LoadSeen",
    "note.Fact",
    LOAD_SEEN,
    "event.LoadFinished",
    "effect.ProveClean",
    "event.HostProven",
    "effect.CleanUp",
    "event.GuardTripped",
    "event.CleanupDone",
    "effect.Disarm",
    "effect.Finish",
)
"""Every record kind of a passing run without the latency probe, except samples and the plan's notes."""
PROBE_RECORD_KINDS = ("effect.GrantProbe", "event.ProbeMeasured", "effect.StopProbe")
SEEDED = 3
MIN_RECORDS = 900
"""A lower bound for such a run on the lab, which had 966 records six seconds before its end."""
POLL_S = 0.002


def list_kill_points() -> tuple[str | int, ...]:
    """Return each record kind, and one seeded record number from each part of the run."""
    seeded, part = random.Random(SEED), MIN_RECORDS // SEEDED
    numbers = (at + seeded.randrange(part) for at in range(0, MIN_RECORDS, part))
    return (*RECORD_KINDS, *PROBE_RECORD_KINDS, *numbers)


def classify_record(line: bytes) -> str:
    record = json.loads(line)
    has_load = record["kind"] == "event.LoadSeen" and record["data"]["processes"]
    return LOAD_SEEN if has_load else str(record["kind"])


def await_record(
    journal: Path, target: str | int, is_running: Callable[[], bool], limit_s: float
) -> tuple[int, str] | None:
    """Wait for the record, and return its number (header: 0) and kind. None if the run ends first."""
    for number, line in enumerate(_follow_journal(journal, is_running, time.monotonic() + limit_s)):
        if target in (number, kind := classify_record(line)):
            return number, kind
    return None


def _follow_journal(journal: Path, is_running: Callable[[], bool], end_s: float) -> Iterator[bytes]:
    """Yield a line for each record, also for those in packed rows."""
    offset, decoder = 0, RowDecoder()
    while is_running():
        assert time.monotonic() < end_s, f"{journal}: the run neither ends nor gets there"
        if journal.exists():
            with journal.open("rb") as file:
                file.seek(offset)
                *lines, _ = file.read().split(b"\n")
            offset += sum(len(line) + 1 for line in lines)
            for line in lines:
                if (document := json.loads(line))["kind"] not in PACKED_KINDS:
                    yield line
                    continue
                for record in decoder.unpack_line(JournalRecord(**document)):
                    yield json.dumps({"kind": record.kind, "data": record.data}).encode()
        time.sleep(POLL_S)
