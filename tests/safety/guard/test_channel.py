"""A guard accepts commands only on its channel."""

import os
import stat
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import start_guard
from tests.safety.guard.trees import new_run_id

pytestmark = pytest.mark.slow
NOBODY = 65534


def list_session_pids(leader: int) -> list[int]:
    result = []
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(ProcessLookupError):
            result += [int(path.name)] if os.getsid(int(path.name)) == leader else []
    return result


def read_descriptors(pids: list[int]) -> dict[str, str]:
    """Map each descriptor's /proc path to its target."""
    result = {}
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            for path in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(FileNotFoundError, ProcessLookupError):
                    result[str(path)] = str(path.readlink())
    return result


def test_other_user_cannot_reach_guard(state: Path, shell: GuardShell) -> None:
    with start_guard(state, shell) as client:
        client.arm(new_run_id())
        held = read_descriptors(list_session_pids(client.process.pid))
        pipes = [path for path, to in held.items() if to.startswith(("pipe:", str(state)))]
        assert any(held[path].endswith("/events") for path in pipes), held
        # The guard inherits the test's stderr, which may be a socket.
        test_stderr = os.readlink("/proc/self/fd/2")
        assert [to for to in held.values() if to.startswith("socket:") and to != test_stderr] == []
        modes = {}
        for path in (state, *state.rglob("*")):
            with suppress(FileNotFoundError):
                modes[path.name] = stat.S_IMODE(path.stat().st_mode)
        assert {name: mode for name, mode in modes.items() if mode & 0o077} == {}
        script = 'for way; do echo "9 quit" >"$way" && echo "$way"; done; echo tried'
        tried = subprocess.run(
            ("sh", "-c", script, "sh", *pipes), user=NOBODY, cwd="/", capture_output=True, timeout=20, check=False
        )
        assert tried.stdout == b"tried\n"
        assert client.request("2 beat") == "2 ok beat"
