"""The load image's entry point refuses a late start, enforces the deadline and leaves stdout to the tool."""

import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.paths import ROOT

ENTRY = ROOT / "containers" / "entrypoint.sh"
SHELLS = (("dash",), ("bash",), ("busybox", "ash"))


def run_entrypoint(
    shell: tuple[str, ...],
    *argv: str,
    start_by: str | None = None,
    end_by: str | None = None,
    run_id: str | None = "abc",
) -> subprocess.CompletedProcess[str]:
    if shutil.which(shell[0]) is None:
        pytest.skip(f"{shell[0]} is not installed")
    later = str(int(time.time()) + 30)
    env = {"PATH": "/usr/bin:/bin"}
    given = {"STRESSOR_RUN": run_id, "STRESSOR_START_BY": start_by, "STRESSOR_END_BY": end_by}
    for name, value in given.items():
        if value != "":
            env[name] = later if value is None else value
    return subprocess.run([*shell, str(ENTRY), *argv], env=env, capture_output=True, text=True, timeout=20, check=False)


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_tool_output_and_exit_code_pass_through(shell: tuple[str, ...]) -> None:
    done = run_entrypoint(shell, "sh", "-c", 'echo "[$STRESSOR_RUN] $1"; exit 7', "x", "two words")
    assert (done.returncode, done.stdout, done.stderr) == (7, "[abc] two words\n", "")


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    "wrong",
    [
        {"start_by": "1000"},
        {"start_by": "soon"},
        {"start_by": ""},
        {"start_by": "-5"},
        {"end_by": "1000"},
        {"end_by": ""},
        {"end_by": "12e9"},
        {"run_id": ""},
    ],
    ids=str,
)
def test_i2_late_start_or_missing_deadline_is_refused(shell: tuple[str, ...], wrong: dict[str, str]) -> None:
    done = run_entrypoint(shell, "echo", "load", **wrong)
    assert (done.returncode, done.stdout) == (78, "")
    assert done.stderr.startswith("stressor-entry: not started: ")
    assert done.stderr.count("\n") == 1


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_no_command_is_refused(shell: tuple[str, ...]) -> None:
    assert run_entrypoint(shell).returncode == 78


@pytest.mark.slow
@pytest.mark.ci
def test_i2_deadline_kills_tool_that_ignores_sigterm_complaint_17() -> None:
    def run_until_deadline(shell: tuple[str, ...]) -> tuple[int, float]:
        start = time.monotonic()
        done = run_entrypoint(shell, "sh", "-c", "trap '' TERM; while :; do sleep 0.2; done",
                   end_by=str(int(time.time()) + 2))  # fmt: skip
        return done.returncode, time.monotonic() - start

    with ThreadPoolExecutor(len(SHELLS)) as pool:
        for code, took_s in pool.map(run_until_deadline, SHELLS):
            assert code in (137, -9)
            assert took_s < 6
