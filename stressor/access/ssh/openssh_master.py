"""The processes and files of the OpenSSH backend: a route's temporary directory and its ControlMaster connections."""

import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.ssh.base import SshError, UnreachableReason, list_hops, require_usable_addresses
from stressor.access.ssh.credentials import LoginContext, build_ssh_env
from stressor.access.ssh.host_keys import require_trusted_keys
from stressor.access.ssh.openssh_config import (
    CONNECT_TIMEOUT_S,
    KNOWN_HOSTS_SCRIPT,
    TARGET_ALIAS,
    format_authority_config,
    format_fingerprint_config,
    format_known_hosts,
    format_ssh_config,
    get_fingerprint_file_name,
)
from stressor.access.ssh.openssh_log import classify_log_error, find_proxy_message, reclassify_unknown_key
from stressor.access.ssh.process import ChildProcess, kill_child
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Route

STANDBY_VARIABLE = "_STRESSOR_STANDBY"
"""Set by a run for itself and its child processes. See `ssh.standby`."""

_MASTER_SCRIPT = """\
folder=$1
shift
exec 3<&0 </dev/null
{ read -r word <&3 || rm -rf -- "$folder"; kill -KILL 0; } &
exec "$@" 3<&-
"""
"""Execs the master and leaves a watcher on stdin, which kills the process group: the master, its jump connections and
its proxy command. If stdin closes without a line, stressor has died, and the watcher also removes the directory."""

_TMPFS = "/dev/shm"
_POLL_S = 0.005


def find_tmpfs_dir() -> str | None:
    """Return /dev/shm if it is usable and TMPDIR is unset, because /tmp may be on a hung disk."""
    usable = "TMPDIR" not in os.environ and os.access(_TMPFS, os.W_OK | os.X_OK)
    return _TMPFS if usable else None


class SshWorkDir:
    """The temporary directory of one route: config, known_hosts, control socket and logs."""

    def __init__(self, route: Route, keepalive_count: int | None = None) -> None:
        self.path = Path(tempfile.mkdtemp(prefix="stressor-ssh-", dir=find_tmpfs_dir()))
        try:
            write_route_files(route, self.path, keepalive_count)
        except SshError:
            self.remove()
            raise

    def create_log(self) -> Path:
        """Create an empty log file for one ssh process."""
        descriptor, name = tempfile.mkstemp(prefix="log-", dir=self.path)
        os.close(descriptor)
        return Path(name)

    def remove(self) -> None:
        shutil.rmtree(self.path, ignore_errors=True)


def write_route_files(route: Route, folder: Path, keepalive_count: int | None = None) -> Path:
    """Write the route's ssh_config and host keys into an empty `folder`. Return the config's path. Raises SshError."""
    chain = list_hops(route)
    require_usable_addresses(chain)
    trusts = tuple(require_trusted_keys(hop) for hop in chain)
    overrides = format_authority_config(chain, trusts) + format_fingerprint_config(trusts, folder)
    if keepalive_count is not None:
        # ssh uses the first value that it reads. Unlike `-o`, the file also applies to jump hosts.
        overrides += f"Host *\n  ServerAliveCountMax {keepalive_count}\n"
    texts = {
        "config": overrides + format_ssh_config(chain, folder),
        "known_hosts": format_known_hosts(chain, trusts),
        "known.sh": KNOWN_HOSTS_SCRIPT,
    }
    for index, trust in enumerate(trusts):
        texts[get_fingerprint_file_name(index)] = "".join(f"{pin}\n" for pin in trust.pinned_fingerprints)
    for name, text in texts.items():
        descriptor = os.open(folder / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
    return folder / "config"


class ControlMaster:
    """One ControlMaster process. It starts to log in immediately."""

    def __init__(self, work_dir: SshWorkDir, login: LoginContext) -> None:
        self._work_dir = work_dir
        self._start_login(login)

    def _start_login(self, login: LoginContext) -> None:
        work_dir = self._work_dir
        self._login, self.env = login, login.env
        self._login_deadline = Deadline.after(CONNECT_TIMEOUT_S)
        self.socket = Path(tempfile.mktemp(prefix="mux-", dir=work_dir.path))  # noqa: S306 (private directory)
        self.log = work_dir.create_log()
        ssh = build_ssh_command(work_dir, self.log, self.socket, "-M", "-N")
        argv = ["sh", "-c", _MASTER_SCRIPT, "stressor-master", str(work_dir.path), *ssh]
        with self.log.open("ab") as stderr:
            self.child = spawn_ssh(argv, subprocess.PIPE, subprocess.DEVNULL, stderr.fileno(), self.env)

    def is_alive(self) -> bool:
        return self.child.poll() is None

    def is_ready(self) -> bool:
        return self.is_alive() and self.socket.exists()

    def is_logging_in(self) -> bool:
        """Return whether the login is in progress and within its time limit."""
        return self.is_alive() and not self.socket.exists() and not self._login_deadline.is_expired()

    def wait_until_ready(self, deadline: Deadline) -> None:
        """Wait until the master accepts sessions. After a rejection, try the other agent once. Raises SshError."""
        wait_until(lambda: not self.is_logging_in(), deadline)
        if self.is_ready():
            self._login.record_success()
            return
        has_exited = not self.is_alive()
        log = self.log.read_bytes().decode("utf-8", "replace")
        error = classify_log_error(log) if has_exited else SshError(UnreachableReason.SILENT, "login timed out")
        is_rejected = error.reason is UnreachableReason.AUTH
        second_login = self._login.switch_agents(deadline.remaining_s()) if is_rejected else None
        if second_login is None:
            raise self._login.explain_failure(reclassify_unknown_key(error), find_proxy_message(log))
        self.close()
        self._start_login(second_login)
        self.wait_until_ready(deadline)

    def close(self) -> None:
        """Terminate the master without waiting for the peer."""
        if self.child.stdin is not None and not self.child.stdin.closed:
            with contextlib.suppress(OSError):
                self.child.stdin.write(b"closed\n")
        kill_child(self.child)


@dataclass(frozen=True, slots=True)
class SharedMaster:
    """A ControlMaster that another Remote or process owns."""

    socket: Path
    log: Path
    env: Mapping[str, str] = field(default_factory=lambda: build_ssh_env(os.environ), repr=False)

    def is_ready(self) -> bool:
        return self.socket.exists()

    def close(self) -> None:
        """Leave the connection to its owner."""


def encode_shared_masters(masters: Mapping[Route, SharedMaster]) -> str:
    """Return the value of STANDBY_VARIABLE."""
    paths = {_compute_route_id(route): (str(master.socket), str(master.log)) for route, master in masters.items()}
    return json.dumps(paths)


def find_shared_master(route: Route, env: Mapping[str, str]) -> SharedMaster | None:
    """Return the run's standby connection for `route`, if it is still open."""
    try:
        socket_path, log_path = json.loads(env[STANDBY_VARIABLE])[_compute_route_id(route)]
        master = SharedMaster(Path(socket_path), Path(log_path))
    except KeyError, TypeError, ValueError:
        return None
    return master if master.is_ready() else None


def _compute_route_id(route: Route) -> str:
    endpoints = [(hop.user, hop.address, hop.port, hop.proxy_command) for hop in list_hops(route)]
    return hashlib.sha256(json.dumps(endpoints).encode()).hexdigest()[:16]


def build_ssh_command(work_dir: SshWorkDir, log: Path, mux: Path | None, *options: str) -> list[str]:
    control = "none" if mux is None else str(mux)
    return [
        "ssh", "-F", str(work_dir.path / "config"), "-E", str(log), "-S", control, "-T",
        *options, TARGET_ALIAS,
    ]  # fmt: skip


def spawn_ssh(argv: list[str], stdin: int, stdout: int, stderr: int, env: Mapping[str, str]) -> ChildProcess:
    with convert_start_errors():
        return subprocess.Popen(
            argv, stdin=stdin, stdout=stdout, stderr=stderr, start_new_session=True, bufsize=0, env=env
        )


@contextlib.contextmanager
def convert_start_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        detail = f"cannot start ssh: {error.strerror}"
        raise SshError(UnreachableReason.PROTOCOL, detail) from error


def wait_until(condition: Callable[[], bool], deadline: Deadline) -> bool:
    """Poll `condition`. Return False if the deadline passes first."""
    while not condition():
        if deadline.is_expired():
            return False
        time.sleep(_POLL_S)
    return True
