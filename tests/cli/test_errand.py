"""Running a subcommand as a child: streamed stderr, interrupts and time limits."""

import os
import signal
import time

import pytest

from stressor.cli import errand
from stressor.cli.errand import Said, follow


def sh(script: str, limit_s: float = 20.0) -> tuple[Said, list[str]]:
    heard: list[str] = []
    return follow(("sh", "-c", script), limit_s, heard.append), heard


def test_its_words_and_its_answer_come_apart() -> None:
    said, heard = sh("echo one >&2; echo '{}'; echo; echo two >&2; exit 7")
    assert heard == ["one", "two"]
    assert said == Said(7, b"{}\n\n", "two")


def test_ctrl_c_is_meant_for_the_child() -> None:
    """This process survives, and its handler is restored."""
    before = signal.getsignal(signal.SIGINT)
    script = f"trap 'echo bye >&2; exit 130' INT; kill -INT {os.getpid()}; while :; do sleep 0.05; done"
    said, heard = sh(script)
    assert (said.exit_code, said.interrupted, heard) == (130, True, ["bye"])
    assert signal.getsignal(signal.SIGINT) is before


def test_sigterm_ends_it_in_the_same_way() -> None:
    script = f"trap 'exit 130' INT; kill -TERM {os.getpid()}; while :; do sleep 0.05; done"
    assert sh(script)[0].exit_code == 130


@pytest.mark.slow
def test_past_its_time_it_is_interrupted() -> None:
    said, _ = sh("while :; do sleep 0.05; done", limit_s=0.1)
    assert (said.exit_code, said.interrupted) == (None, True)


@pytest.mark.slow
def test_a_child_that_hears_nothing_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(errand, "BACK_S", 0.2)
    began_s = time.monotonic()
    deaf = "trap '' INT; echo $$ >&2; while :; do sleep 0.05; done"
    heard: list[str] = []

    def interrupt(line: str) -> None:
        heard.append(line)
        os.kill(os.getpid(), signal.SIGINT)

    assert follow(("sh", "-c", deaf), 60.0, interrupt).exit_code is None
    assert time.monotonic() - began_s < 30.0
    assert _gone(int(heard[0]))


def _gone(pid: int) -> bool:
    end_s = time.monotonic() + 5.0
    while time.monotonic() < end_s:
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            return True
        time.sleep(0.02)
    return False


@pytest.mark.slow
def test_what_it_leaves_behind_is_not_waited_for() -> None:
    began_s = time.monotonic()
    said, _ = sh("sleep 60 & echo $!")
    os.kill(int(said.stdout), signal.SIGKILL)
    assert said.exit_code == 0
    assert time.monotonic() - began_s < 30.0


def test_a_program_that_is_not_there_is_an_error() -> None:
    with pytest.raises(OSError, match="No such file"):
        follow(("/nowhere/python",), 1.0, lambda _: None)
