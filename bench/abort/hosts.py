"""Benchmark hosts: real sshd processes on loopback addresses.

They share one kernel, so each has separate PID and mount namespaces and /run, to isolate its guard's scans and
tombstones. sshd is PID 1. Network, CPU and disk are shared.

A guard raises its CPU weight during load. Here one cgroup would give that weight to all guards, and 16 of them kept 800
killed processes from exiting for 2 s. So hosts see no CPU cgroups unless weights are being measured.
"""

import contextlib
import signal
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.abort.processes import ProcessHandle, ResourceLog, list_descendants, poll_until
from stressor.base.model.hosts import Host, Route, Transport

UNIFIED = Path("/sys/fs/cgroup/unified")
PORT = 4022
LIFE_S = 5400
"""A host exits after this long, whatever happens to the benchmark."""
_PER_BLOCK = 200
_START = """\
[ "$2" = weights ] || umount --lazy /sys/fs/cgroup/cpu 2>/dev/null
mount -t tmpfs -o mode=755 bench /run && mkdir -m 755 /run/sshd /run/stressor || exit 1
exec /usr/sbin/sshd -D -e -f "$1"
"""
KILL_SCRIPT = """\
echo 1 >"$BENCH_CGROUP/cgroup.kill" && echo "done $BENCH_NAME"
"""
"""What other tools run on a host: the fastest possible kill, with the cgroup path given."""


@dataclass(frozen=True, slots=True)
class BenchHost:
    """One host. `init` is its process 1; `tree` the cgroup that its load lives in."""

    name: str
    address: str
    host_key: str
    init: ProcessHandle
    tree: Path

    @property
    def enter_argv(self) -> tuple[str, ...]:
        """The prefix that runs a command on this host."""
        return ("nsenter", "--target", str(self.init.pid), "--mount", "--pid", "--ipc")

    def to_inventory_host(self, transport: Transport, key_path: Path) -> Host:
        route = Route(self.address, PORT, "root", str(key_path), host_key=self.host_key)
        return Host(self.name, (route,), transport=transport)


@dataclass(frozen=True, slots=True)
class BenchCluster:
    """The hosts, and the files that clients need to reach them."""

    folder: Path
    resources: ResourceLog
    group: Path
    hosts: tuple[BenchHost, ...]

    @property
    def key_path(self) -> Path:
        return self.folder / "client"

    @property
    def config_path(self) -> Path:
        """An ssh_config that knows every host by name: fast key exchange, no DNS."""
        return self.folder / "ssh_config"

    @property
    def known_hosts_path(self) -> Path:
        return self.folder / "known_hosts"

    @property
    def kill_path(self) -> Path:
        return self.folder / "kill"


def get_address(index: int) -> str:
    """The loopback address of host number `index`."""
    return f"127.0.{20 + index // _PER_BLOCK}.{index % _PER_BLOCK + 1}"


@contextlib.contextmanager
def run_hosts(folder: Path, count: int, *, weights: bool = False) -> Iterator[BenchCluster]:
    """Run `count` hosts for the duration of the block. `weights` lets guards raise their CPU weight."""
    folder.mkdir(parents=True, exist_ok=True)
    resources, group = ResourceLog(folder), UNIFIED / f"stressor-{folder.name}"
    resources.create_cgroup(group)
    client_key = make_key(folder / "client")
    (folder / "authorized").write_text(client_key + "\n")
    (folder / "kill").write_text(KILL_SCRIPT)
    launchers: list[subprocess.Popen[bytes]] = []
    weights_mode = "weights" if weights else "no weights"
    try:
        hosts = tuple(_start_host(folder, resources, group, i, launchers, weights_mode) for i in range(count))
        bed = BenchCluster(folder, resources, group, hosts)
        _write_client_files(bed)
        for host in hosts:
            _await_port(host)
            require_isolation(host.init.pid)
        yield bed
    finally:
        for launcher in launchers:
            launcher.kill()
            launcher.wait()


def _start_host(
    folder: Path,
    resources: ResourceLog,
    group: Path,
    index: int,
    launchers: list[subprocess.Popen[bytes]],
    weights_mode: str,
) -> BenchHost:
    name = f"h{index + 1:03}"
    home, tree = folder / name, group / name
    home.mkdir()
    resources.create_cgroup(tree)
    host_key = make_key(home / "host")
    config = _render_sshd_config(folder, home, name, get_address(index), tree)
    (home / "sshd_config").write_text(config)
    argv = [
        *("unshare", "--mount", "--pid", "--ipc", "--fork", "--kill-child=KILL", "--mount-proc"),
        *("--propagation", "private", "sh", "-c", _START, "sh", str(home / "sshd_config"), weights_mode),
    ]
    with (home / "log").open("wb") as log:
        launcher = subprocess.Popen(
            ["timeout", "-s", "KILL", str(LIFE_S), *argv],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    launchers.append(launcher)
    resources.record_process(ProcessHandle.from_pid(launcher.pid))
    if not poll_until(lambda: len(list_descendants(launcher.pid)) >= 2, within_s=10):
        raise RuntimeError(f"{name} did not start: {(home / 'log').read_text()}")
    init = ProcessHandle.from_pid(list_descendants(launcher.pid)[1])
    resources.record_process(init)
    return BenchHost(name, get_address(index), host_key, init, tree)


def _render_sshd_config(folder: Path, home: Path, name: str, listen_address: str, tree: Path) -> str:
    # SHLVL: bash reads root's .bashrc in an sshd session only at level 1, which would slow every cold and warm client.
    lines = [
        f"Port {PORT}",
        f"ListenAddress {listen_address}",
        f"HostKey {home / 'host'}",
        f"AuthorizedKeysFile {folder / 'authorized'}",
        f"SetEnv SHLVL=3 BENCH_NAME={name} BENCH_CGROUP={tree}",
        *("UsePAM no", "UseDNS no", "StrictModes no", "PidFile none", "PrintMotd no"),
        *("PasswordAuthentication no", "KbdInteractiveAuthentication no", "LogLevel ERROR"),
        *("PermitRootLogin prohibit-password", "MaxStartups 1000", "MaxSessions 10"),
    ]
    return "\n".join(lines) + "\n"


def make_key(path: Path) -> str:
    """A new ed25519 key pair; the public key as `type base64`."""
    argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path)]
    subprocess.run(argv, check=True, timeout=20, stdin=subprocess.DEVNULL)
    return " ".join(path.with_suffix(".pub").read_text().split()[:2])


def _write_client_files(bed: BenchCluster) -> None:
    known = "".join(f"[{h.address}]:{PORT} {h.host_key}\n" for h in bed.hosts)
    bed.known_hosts_path.write_text(known)
    blocks = "".join(f"Host {h.name}\n  HostName {h.address}\n" for h in bed.hosts)
    common = {
        "Port": str(PORT),
        "User": "root",
        "IdentityFile": str(bed.key_path),
        "IdentitiesOnly": "yes",
        "IdentityAgent": "none",
        "UserKnownHostsFile": str(bed.known_hosts_path),
        "GlobalKnownHostsFile": "/dev/null",
        "StrictHostKeyChecking": "yes",
        "CheckHostIP": "no",
        "UpdateHostKeys": "no",
        "BatchMode": "yes",
        "PreferredAuthentications": "publickey",
        "GSSAPIAuthentication": "no",
        "CanonicalizeHostname": "no",
        "ConnectTimeout": "30",
        "LogLevel": "ERROR",
        "KexAlgorithms": "curve25519-sha256",
        "ServerAliveInterval": "1",
        "ServerAliveCountMax": "3",
    }
    options = "".join(f"  {name} {value}\n" for name, value in common.items())
    bed.config_path.write_text(f"{blocks}Host *\n{options}")


def _await_port(host: BenchHost) -> None:
    def is_listening() -> bool:
        with contextlib.suppress(OSError), socket.create_connection((host.address, PORT), 1):
            return True
        return False

    if not poll_until(is_listening, within_s=30):
        raise RuntimeError(f"{host.name} does not answer on {host.address}")


def require_isolation(init_pid: int) -> None:
    """Raise RuntimeError if the host shares this machine's /proc or /run: a kill finds its targets through them."""
    for path in ("/proc", "/run"):
        if Path(f"/proc/{init_pid}/root{path}").samefile(path):
            raise RuntimeError(f"a host shares {path} with this machine. Check that `unshare --mount --pid` works.")


def kill_leftovers(bed: BenchCluster) -> None:
    """Kill everything but sshd. A guard of an interrupted client would otherwise hold its host until its deadline."""
    for host in bed.hosts:
        for pid in list_descendants(host.init.pid):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                ProcessHandle.from_pid(pid).signal(signal.SIGKILL)


@contextlib.contextmanager
def freeze_host(host: BenchHost) -> Iterator[None]:
    """Suspend sshd and its sessions, as on a hung machine whose kernel still accepts connections."""
    stopped = [host.init]
    for pid in list_descendants(host.init.pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            stopped.append(ProcessHandle.from_pid(pid))
    for process in stopped:
        process.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for process in stopped:
            process.signal(signal.SIGCONT)
