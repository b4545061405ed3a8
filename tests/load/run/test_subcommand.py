"""Running a subcommand as a child: streamed stderr, interrupts and time limits."""

import os
import signal
import time

import pytest

from stressor.load.run import subcommand
from stressor.load.run.subcommand import SubcommandResult, run_subcommand


def run_shell(script: str, limit_s: float = 20.0) -> tuple[SubcommandResult, list[str]]:
    lines: list[str] = []
    return run_subcommand(("sh", "-c", script), limit_s, lines.append), lines


def test_stderr_lines_and_stdout_are_separated() -> None:
    result, lines = run_shell("echo one >&2; echo '{}'; echo; echo two >&2; exit 7")
    assert lines == ["one", "two"]
    assert result == SubcommandResult(7, b"{}\n\n", "two")


def test_sigint_is_forwarded_to_the_child() -> None:
    """This process survives, and its handler is restored."""
    before = signal.getsignal(signal.SIGINT)
    script = f"trap 'echo bye >&2; exit 130' INT; kill -INT {os.getpid()}; while :; do sleep 0.05; done"
    result, lines = run_shell(script)
    assert (result.exit_code, result.interrupted, lines) == (130, True, ["bye"])
    assert signal.getsignal(signal.SIGINT) is before


def test_sigterm_interrupts_the_child() -> None:
    script = f"trap 'exit 130' INT; kill -TERM {os.getpid()}; while :; do sleep 0.05; done"
    assert run_shell(script)[0].exit_code == 130


@pytest.mark.slow
def test_child_is_interrupted_after_its_limit() -> None:
    result, _ = run_shell("while :; do sleep 0.05; done", limit_s=0.1)
    assert (result.exit_code, result.interrupted) == (None, True)


@pytest.mark.slow
def test_child_that_ignores_sigint_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subcommand, "INTERRUPT_GRACE_S", 0.2)
    began_s = time.monotonic()
    script = "trap '' INT; echo $$ >&2; while :; do sleep 0.05; done"
    lines: list[str] = []

    def interrupt(line: str) -> None:
        lines.append(line)
        os.kill(os.getpid(), signal.SIGINT)

    assert run_subcommand(("sh", "-c", script), 60.0, interrupt).exit_code is None
    assert time.monotonic() - began_s < 30.0
    assert _wait_until_gone(int(lines[0]))


def _wait_until_gone(pid: int) -> bool:
    end_s = time.monotonic() + 5.0
    while time.monotonic() < end_s:
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            return True
        time.sleep(0.02)
    return False


@pytest.mark.slow
def test_descendants_are_not_waited_for() -> None:
    began_s = time.monotonic()
    result, _ = run_shell("sleep 60 & echo $!")
    os.kill(int(result.stdout), signal.SIGKILL)
    assert result.exit_code == 0
    assert time.monotonic() - began_s < 30.0


def test_missing_program_raises_os_error() -> None:
    with pytest.raises(OSError, match="No such file"):
        run_subcommand(("/nowhere/python",), 1.0, lambda _: None)
