"""A guard accepts commands only on its channel."""

import os
import stat
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.guard.script import Shell
from tests.guard.client import guard
from tests.guard.trees import fresh_run

pytestmark = pytest.mark.slow
NOBODY = 65534


def session(leader: int) -> list[int]:
    found = []
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(ProcessLookupError):
            found += [int(path.name)] if os.getsid(int(path.name)) == leader else []
    return found


def descriptors(pids: list[int]) -> dict[str, str]:
    """Map each descriptor's /proc path to its target."""
    found = {}
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            for path in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(FileNotFoundError, ProcessLookupError):
                    found[str(path)] = str(path.readlink())
    return found


def test_another_user_of_the_host_has_no_way_to_it(state: Path, shell: Shell) -> None:
    with guard(state, shell) as client:
        client.arm(fresh_run())
        held = descriptors(session(client.process.pid))
        pipes = [path for path, to in held.items() if to.startswith(("pipe:", str(state)))]
        assert any(held[path].endswith("/events") for path in pipes), held
        # The guard inherits the test's stderr, which may be a socket.
        told = os.readlink("/proc/self/fd/2")
        assert [to for to in held.values() if to.startswith("socket:") and to != told] == []
        modes = {}
        for path in (state, *state.rglob("*")):
            with suppress(FileNotFoundError):
                modes[path.name] = stat.S_IMODE(path.stat().st_mode)
        assert {name: mode for name, mode in modes.items() if mode & 0o077} == {}
        script = 'for way; do echo "9 quit" >"$way" && echo "$way"; done; echo tried'
        tried = subprocess.run(
            ("sh", "-c", script, "sh", *pipes),
            user=NOBODY,
            cwd="/",
            capture_output=True,
            timeout=20,
            check=False,
        )
        assert tried.stdout == b"tried\n"
        assert client.ask("2 beat") == "2 ok beat"
