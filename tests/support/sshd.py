"""Real sshd processes on loopback, each with separate keys and a separate directory."""

import contextlib
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.base.model.hosts import Host, Route, Transport

_START_S = 10.0
_WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
_WORKER_COUNT = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
_OWN_PORTS = range(15_000 + _WORKER, 30_000, _WORKER_COUNT)
"""No two parallel workers share a port. One would take that of a server which the other is about to restart."""
_PORTS = iter(random.sample(_OWN_PORTS, len(_OWN_PORTS)))
"""Each port is handed out once. Random draws would repeat in 1 of 400 sets of nine."""


@dataclass(frozen=True, slots=True)
class ProcessHandle:
    """A process by pid and start time, so that nothing else is ever signalled."""

    pid: int
    start_ticks: int

    @classmethod
    def from_pid(cls, pid: int) -> ProcessHandle:
        return cls(pid, start_ticks(pid))

    def signal(self, number: int) -> None:
        """Signal it, if it is still the same process."""
        with contextlib.suppress(ProcessLookupError, FileNotFoundError):
            if start_ticks(self.pid) == self.start_ticks:
                os.kill(self.pid, number)


def start_ticks(pid: int) -> int:
    """Field 22 of /proc/PID/stat, proc(5)."""
    stat = Path(f"/proc/{pid}/stat").read_text()
    return int(stat.rpartition(")")[2].split()[19])


def is_alive(pid: int) -> bool:
    """Return whether any thread is still running. A thread blocked on a disk keeps the process's ports and locks."""
    states = list[str]()
    # The process, or one of its threads, may exit at any point.
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
            with contextlib.suppress(OSError):
                states.append(stat.read_text().rpartition(") ")[2][0])
    return any(state not in "ZX" for state in states)


def list_descendants(pid: int) -> tuple[int, ...]:
    """The pids below `pid`, at any depth."""
    try:
        text = Path(f"/proc/{pid}/task/{pid}/children").read_text()
    except FileNotFoundError, ProcessLookupError:
        return ()
    direct = tuple(int(arg) for arg in text.split())
    return tuple(descendant for child in direct for descendant in (child, *list_descendants(child)))


@dataclass(frozen=True, slots=True)
class Sshd:
    """One running sshd."""

    started: ProcessHandle
    port: int
    host_key: str
    key_path: str

    def route(self, **changes: object) -> Route:
        """A route to it, pinned."""
        route = Route("127.0.0.1", self.port, "root", self.key_path, self.host_key)
        return replace(route, **changes)  # type: ignore[arg-type]

    def host(self, transport: Transport, **changes: object) -> Host:
        """A host behind it."""
        return Host("loop", (self.route(**changes),), transport=transport)

    def list_sessions(self) -> tuple[ProcessHandle, ...]:
        """The processes of its open connections, whatever they run included."""
        result: list[ProcessHandle] = []
        for pid in list_descendants(self.started.pid):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                result.append(ProcessHandle.from_pid(pid))
        return tuple(result)

    @contextlib.contextmanager
    def frozen(self, *, whole: bool = False) -> Iterator[None]:
        """Stop all sessions while TCP keeps acknowledging, like a hung machine. `whole` also stops the listener."""
        stopped = (self.started, *self.list_sessions()) if whole else self.list_sessions()
        for process in stopped:
            process.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in stopped:
                process.signal(signal.SIGCONT)


def make_key(path: Path) -> str:
    """A new ed25519 key pair; the public key as `type base64`."""
    argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path)]
    subprocess.run(argv, check=True, timeout=20, stdin=subprocess.DEVNULL)
    return " ".join(path.with_suffix(".pub").read_text().split()[:2])


@contextlib.contextmanager
def running_sshd(folder: Path, *options: str, keys: Sequence[Path] = ()) -> Iterator[Sshd]:
    """Start an sshd with new host and client keys.

    `options` precede the defaults, because the first value wins. `keys` replaces the generated host key.
    """
    Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
    folder.mkdir(parents=True, exist_ok=True)
    host_key, client_key = make_key(folder / "host"), make_key(folder / "client")
    (folder / "authorized").write_text(client_key + "\n")
    (folder / "authorized").chmod(0o600)
    port = free_port()
    host_keys = keys or [folder / "host"]
    (folder / "config").write_text(_format_config(folder, port, options, host_keys))
    log = (folder / "log").open("wb")
    argv = ["/usr/sbin/sshd", "-D", "-e", "-f", str(folder / "config")]
    with log, subprocess.Popen(argv, stderr=log, stdin=subprocess.DEVNULL) as process:
        started = ProcessHandle.from_pid(process.pid)
        sshd = Sshd(started, port, host_key, str(folder / "client"))
        try:
            _wait_for_listener(port, process, folder / "log")
            yield sshd
        finally:
            for each in (*sshd.list_sessions(), started):
                each.signal(signal.SIGKILL)


def free_port() -> int:
    """Return a free loopback port below the ephemeral range (32768), so that a restarted server can rebind it."""
    for port in _PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise RuntimeError("all ports were given away")


def _format_config(folder: Path, port: int, options: tuple[str, ...], keys: Sequence[Path]) -> str:
    lines = [
        *options,
        f"Port {port}",
        "ListenAddress 127.0.0.1",
        *(f"HostKey {key}" for key in keys),
        f"AuthorizedKeysFile {folder / 'authorized'}",
        f"SetEnv HOME={folder}",
        "UsePAM no",
        "UseDNS no",
        "PasswordAuthentication no",
        "KbdInteractiveAuthentication no",
        "StrictModes no",
        "PidFile none",
        "PermitRootLogin prohibit-password",
        # Of this option the last value wins, and not the first.
        "" if any(option.startswith("MaxStartups") for option in options) else "MaxStartups 100",
        "PerSourcePenalties no" if _supports_penalties() else "",
    ]
    return "\n".join(lines) + "\n"


def _supports_penalties() -> bool:
    argv = ["/usr/sbin/sshd", "-T", "-f", "/dev/null", "-h", "/dev/null"]
    output = subprocess.run(argv, capture_output=True, timeout=20, check=False)
    return b"persourcepenalties" in output.stdout


def _wait_for_listener(port: int, process: subprocess.Popen[bytes], log: Path) -> None:
    end_s = time.monotonic() + _START_S
    while time.monotonic() < end_s and process.poll() is None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return
        time.sleep(0.02)
    raise RuntimeError(f"sshd did not start: {log.read_text()}")
