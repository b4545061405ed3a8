"""The records of a journal upon which a run is killed, and the wait for one of them."""

import json
import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

SEED = 20261201
LOAD_IS_THERE = "event.LoadSeen with load"
"""The first looks of the guards find no process yet."""
TURNS = (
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
    LOAD_IS_THERE,
    "event.LoadFinished",
    "effect.ProveClean",
    "event.HostProven",
    "effect.CleanUp",
    "event.GuardTripped",
    "event.CleanupDone",
    "effect.Disarm",
    "effect.Finish",
)
"""Each kind of record of a run that passes, but for samples and the notes that come with the
plan."""
SEEDED = 3
FEWEST = 900
"""Records of such a run on the lab: it had 966 after 15 s, six seconds before its end."""
LOOK_S = 0.002


def targets() -> tuple[str | int, ...]:
    """The first record of each turn, and one by its number from each part of the run, the same in
    every process."""
    seeded, part = random.Random(SEED), FEWEST // SEEDED
    return (*TURNS, *(at + seeded.randrange(part) for at in range(0, FEWEST, part)))


def turn_of(line: bytes) -> str:
    """The kind of the record."""
    record = json.loads(line)
    there = record["kind"] == "event.LoadSeen" and record["data"]["processes"]
    return LOAD_IS_THERE if there else str(record["kind"])


def await_record(journal: Path, target: str | int, lives: Callable[[], bool], limit_s: float) -> tuple[int, str] | None:
    """Number and kind of the record, as soon as it is in the file; the header is number 0. None:
    the run has ended without it."""
    for number, line in enumerate(_growing(journal, lives, time.monotonic() + limit_s)):
        if target in (number, turn := turn_of(line)):
            return number, turn
    return None


def _growing(journal: Path, lives: Callable[[], bool], end_s: float) -> Iterator[bytes]:
    done = 0
    while lives():
        assert time.monotonic() < end_s, f"{journal}: the run neither ends nor gets there"
        if journal.exists():
            with journal.open("rb") as file:
                file.seek(done)
                *whole, _ = file.read().split(b"\n")
            done += sum(len(line) + 1 for line in whole)
            yield from whole
        time.sleep(LOOK_S)
