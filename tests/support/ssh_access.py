"""A real ssh-agent, certificates and a proxy command, for logins to the sshd fixture."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.support.sshd import ProcessHandle

_PROXY_SCRIPT = """\
#!/bin/bash
echo $$ >>"$0.pids"
exec 3<>"/dev/tcp/127.0.0.1/$1" || exit 1
cat <&3 2>/dev/null &
exec cat >&3
"""


@dataclass(frozen=True, slots=True)
class RunningAgent:
    socket_path: str
    process: subprocess.Popen[bytes]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(10)

    def freeze(self) -> None:
        ProcessHandle.from_pid(self.process.pid).signal(signal.SIGSTOP)


@contextlib.contextmanager
def running_agent(*keys: str) -> Iterator[RunningAgent]:
    """Start an agent that holds `keys`, and any certificates beside them."""
    with tempfile.TemporaryDirectory(prefix="agent-") as folder:  # pytest's paths are too long for a socket.
        path = f"{folder}/socket"
        agent = RunningAgent(path, subprocess.Popen(["ssh-agent", "-D", "-a", path], stdout=subprocess.DEVNULL))
        try:
            assert wait_for(lambda: _is_listening(path))
            for key in keys:
                _run("ssh-add", "-q", key, SSH_AUTH_SOCK=path)
            yield agent
        finally:
            agent.kill()


def _is_listening(path: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(path) == 0


def copy_with_passphrase(key: str, path: Path) -> str:
    shutil.copy(key, path)
    _run("ssh-keygen", "-q", "-p", "-a", "1", "-P", "", "-N", "passphrase", "-f", str(path))
    return str(path)


def sign_key(authority: Path, key: Path, principal: str, *options: str) -> Path:
    """Sign `key`.pub, and return the certificate's path."""
    _run("ssh-keygen", "-q", "-s", str(authority), "-I", "test", "-n", principal, *options, f"{key}.pub")
    return Path(f"{key}-cert.pub")


def write_proxy(path: Path, script: str = _PROXY_SCRIPT) -> str:
    """Write a proxy command. The default one takes a loopback port, and appends its pid to PATH.pids."""
    path.write_text(script)
    path.chmod(0o700)
    return str(path)


def list_proxy_pids(proxy: str) -> list[int]:
    path = Path(f"{proxy}.pids")
    return [int(pid) for pid in path.read_text().split()] if path.exists() else []


def wait_for(condition: Callable[[], object], timeout_s: float = 10.0) -> bool:
    end_s = time.monotonic() + timeout_s
    while not condition() and time.monotonic() < end_s:
        time.sleep(0.01)
    return bool(condition())


def _run(*argv: str, **env: str) -> None:
    subprocess.run(argv, check=True, timeout=20, stdin=subprocess.DEVNULL, capture_output=True, env=os.environ | env)
