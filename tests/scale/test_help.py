"""The time of each command's `--help` against that of `abort`: `make experiment NAME=help`."""

import subprocess
import sys
import time
from statistics import median

import pytest

from stressor.main import COMMANDS

ROUNDS, MAX_RATIO = 9, 2.0


def time_help_s(command):
    started_s = time.monotonic()
    subprocess.run((sys.executable, "-m", "stressor", command, "--help"), stdout=subprocess.DEVNULL, check=True)
    return time.monotonic() - started_s


@pytest.mark.evidence
@pytest.mark.timeout(900)
def test_evidence_help(record):
    """A subcommand's help loads the same module as that of its group."""
    rounds = [{command: time_help_s(command) for command in COMMANDS} for _ in range(ROUNDS)]
    medians_s = {command: round(median(times_s[command] for times_s in rounds), 3) for command in COMMANDS}
    record({"rounds": ROUNDS, "median_s": medians_s})
    assert [command for command, time_s in medians_s.items() if time_s > MAX_RATIO * medians_s["abort"]] == []
