"""The worker reads main's pulse while main writes it."""

import subprocess

import pytest

from tests.support.paths import ROOT

_PULSE_AGE_SCRIPT = """
. "$0"
NOW=4173010 FIRST=$1 THEN=$2
line() { LINE=$FIRST FIRST=$THEN; }
pulse
echo $((NOW - LINE))
"""


@pytest.mark.parametrize(
    ("first", "then", "age_cs"),
    [
        # A torn read of 4172960 and 4173005. This stopped 2 of 16 runs on the lab.
        ("4172005 .", "4173005 .", 0),
        ("4172", "4173005 .", 0),
        ("4172005 .", "4172005 .", 1005),
        ("4172960 .", "4172960 .", 50),
    ],
)
def test_pulse_is_old_only_if_read_twice(first: str, then: str, age_cs: int) -> None:
    argv = ("sh", "-c", _PULSE_AGE_SCRIPT, str(ROOT / "stressor/safety/guard/worker.sh"), first, then)
    assert int(subprocess.check_output(argv, timeout=10)) == age_cs
