"""The journal records at which a test kills a run, and a way to wait for them."""

import json
import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

SEED = 20261201
LOAD_IS_THERE = "event.LoadSeen with load"
"""The guards' first scans find no process yet."""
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
"""Every record kind of a passing run, except samples and the plan's notes."""
SEEDED = 3
FEWEST = 900
"""A lower bound for such a run on the lab, which had 966 records six seconds before its end."""
LOOK_S = 0.002


def targets() -> tuple[str | int, ...]:
    """Return each record kind, and one seeded record number from each part of the run."""
    seeded, part = random.Random(SEED), FEWEST // SEEDED
    return (*TURNS, *(at + seeded.randrange(part) for at in range(0, FEWEST, part)))


def turn_of(line: bytes) -> str:
    record = json.loads(line)
    there = record["kind"] == "event.LoadSeen" and record["data"]["processes"]
    return LOAD_IS_THERE if there else str(record["kind"])


def await_record(journal: Path, target: str | int, lives: Callable[[], bool], limit_s: float) -> tuple[int, str] | None:
    """Wait for the record, and return its number (header: 0) and kind. None if the run ends first."""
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
