"""When a kill reports, measured with a fake clock."""

from pathlib import Path

import pytest

from tests.safety.guard.test_reading import SHELLS, run_guard_functions

pytestmark = pytest.mark.slow

CLOCK = """
T=$2
now() { NOW=$T; }
pause() { T=$((T + 5)); }
scan() { T=$((T + 6)) MARKED='' UNCLEAR=/proc/none:1 HOW=grep; [ "$T" -lt "$DIES" ] || UNCLEAR=''; }
DIR=$1
"""


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("began", "dies", "state", "least_ms", "most_ms"),
    [
        (0, 9999, "UNVERIFIED", 250, 400),
        (30, 9999, "UNVERIFIED", 1000, 1150),
        (500, 9999, "UNVERIFIED", 5000, 5800),
        (0, 20, "CLEAN", 400, 700),
        (30, 70, "CLEAN", 900, 1200),
    ],
)
def test_survivors_are_reported_at_250_ms_and_1_s(
    shell: tuple[str, ...], tmp_path: Path, began: int, dies: int, state: str, least_ms: int, most_ms: int
) -> None:
    """`began` and `dies` are the centiseconds after the command at which the scan starts and the load exits."""
    output = run_guard_functions(f"{CLOCK}\nDIES={dies}; job kill 0", shell, str(tmp_path), str(began))
    facts = dict(arg.split("=") for arg in output.splitlines()[-2].split()[1:])
    assert facts["state"] == state
    assert least_ms <= int(facts["took_ms"]) <= most_ms


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("now", "expected"),
    [
        (30, ["order kill 9 0", "REPORT_AT="]),
        (103, ["REPORT_AT=103"]),
        (199, ["REPORT_AT=199"]),
        (200, ["REPORT_AT=500"]),
        (560, ["REPORT_AT="]),
    ],
)
def test_kill_continues_immediately_after_first_report(
    shell: tuple[str, ...], tmp_path: Path, now: int, expected: list[str]
) -> None:
    """Otherwise load that dies at 300 ms would be proven dead only at 1 s, and load that dies at 1.1 s only at 5 s."""
    (tmp_path / "answer.1").write_text("proof state=SURVIVORS stopped=0\nend 1\n")
    script = (
        f"queue_job() {{ echo order $*; }}; DIR=$1 QUEUE=1:kill:9:0:0 NOW={now} TRIPPED=x KILLED_AT=0; "
        "forward_job_result 1; echo REPORT_AT=$REPORT_AT"
    )
    assert run_guard_functions(script, shell, str(tmp_path)).splitlines()[1:] == expected


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_unwritable_results_cause_no_busy_loop(shell: tuple[str, ...], tmp_path: Path) -> None:
    script = (
        "queue_job() { JOBS=$((JOBS + 1)) QUEUE=$JOBS:$1:$2:$3:$NOW; }; "
        "DIR=$1/none JOBS=0 TRIPPED=x NOW=0; "
        "queue_job kill 9 0; NOW=30; for id in 1 2 3; do forward_job_result $id; done; echo $JOBS $REPORT_AT"
    )
    assert run_guard_functions(script, shell, str(tmp_path)).splitlines()[2:] == ["2 100"]
