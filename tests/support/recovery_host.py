"""Simulated recovery hosts on this machine, with real processes.

Each has a fake etcd that listens and locks its db under a shim, a systemctl that acts like KillMode=process, and a
systemd-run whose timers can be shortened. Every process is ended by its pid.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from stressor.access.ssh.base import CommandOutcome
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Transport
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro, Listener, ProcessInfo
from stressor.safety.etcd.recover.model import SCRIPT_PATH
from tests.support import etcd_clusters
from tests.support.sshd import free_port

ETCD = """\
import fcntl, signal, socket, sys, time
lock = open(sys.argv[1], "a")
fcntl.flock(lock, fcntl.LOCK_EX)
doors = [socket.create_server(("127.0.0.1", int(port))) for port in sys.argv[2].split(",")]
if "deaf" in sys.argv: signal.signal(signal.SIGTERM, signal.SIG_IGN)
print("ready", flush=True)
while "chatty" in sys.argv: print("x" * 4095, file=sys.stderr, flush=True)
if "disk" in sys.argv:
    # The parent of a vfork waits in D, as for a disk, until its child has ended.
    import ctypes, os
    if ctypes.CDLL(None).vfork() == 0:
        for one in (lock, *doors): os.close(one.fileno())
time.sleep(600)
"""
SHIM = """\
import subprocess, sys, time
subprocess.call(sys.argv[1:])
time.sleep(600)
"""
SYSTEMCTL = """\
#!/bin/sh
echo "$*" >>"$SITE/systemctl.log"
for unit; do :; done
case $1 in
    is-active)
        case $unit in
            stressor-*) kill -0 "$(cat "$SITE/$unit.timer")" && echo active ;;
            *) cat "$SITE/unit" ;;
        esac ;;
    stop)
        case $unit in
            *.timer) kill -9 "-$(cat "$SITE/$unit")" 2>/dev/null ;;
            *) echo inactive >"$SITE/unit" ;;
        esac ;;
    show) cat "$SITE/main" 2>/dev/null ;;
    start) echo active >"$SITE/unit"; "$SITE/bin/kubelet" ;;
esac
exit 0
"""
SYSTEMD_RUN = """\
#!/bin/sh
unit='' delay=0
while :; do
    case $1 in
        --unit=*) unit=${1#*=} ;;
        --on-active=*) delay=${TIMER_S:-${1#*=}} ;;
        --*) ;;
        *) break ;;
    esac
    shift
done
setsid sh -c 'echo $$ >"$SITE/$0.timer"; echo $$ >>"$SITE/groups"; sleep "$1"; shift; exec "$@"' \\
    "$unit" "$delay" "$@" >/dev/null 2>&1 </dev/null &
until [ -s "$SITE/$unit.timer" ]; do sleep 0.01; done
"""
KUBELET = """\
#!/bin/sh
# Starts an etcd where none lives, as a kubelet does.
[ -s "$SITE/etcd.pid" ] && readlink "/proc/$(cat "$SITE/etcd.pid")/exe" >/dev/null && exit
db=$SITE/db/member/snap/db
setsid "$SITE/bin/etcd" -S -c "$ETCD" "$db" "$PORTS" </dev/null >/dev/null 2>&1 &
echo $! >"$SITE/etcd.pid"
echo $! >>"$SITE/groups"
"""


CURL = """\
# Etcd's gateway, as far as there is an etcd.
kill -0 "$(cat "$SITE/etcd.pid")" && echo '{"header":{},"count":"0"}'
"""


def get_free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def read_process_info(pid: int) -> ProcessInfo:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return ProcessInfo(pid, str(Path(f"/proc/{pid}/exe").readlink()), int(fields[19]))


def get_parent_pid(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[1])


def wait_until(test: Any, limit_s: float = 20.0) -> None:
    """Wait until `test` returns true."""
    end = time.monotonic() + limit_s
    while not test():
        assert time.monotonic() < end, "it did not happen in time"
        time.sleep(0.02)


@dataclass
class SimulatedHost:
    """One simulated host in `folder`. `shell` runs the script, and `env` configures the fake programs."""

    folder: Path
    name: str = "n1"
    shell: Sequence[str] = ("sh",)
    env: dict[str, str] = field(default_factory=dict)
    ports: list[int] = field(default_factory=lambda: get_free_ports(2))
    started: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def __post_init__(self) -> None:
        (self.folder / "db/member/snap").mkdir(parents=True)
        (self.folder / "bin").mkdir()
        (self.folder / "unit").write_text("active\n")
        (self.folder / "groups").touch()
        fakes = {"systemctl": SYSTEMCTL, "systemd-run": SYSTEMD_RUN, "kubelet": KUBELET}
        for name, text in fakes.items():
            (self.folder / "bin" / name).write_text(text)
            (self.folder / "bin" / name).chmod(0o755)
        python = Path(sys.executable).resolve()
        shutil.copy(python, self.folder / "bin/etcd")
        for name in ("containerd-shim-runc-v2", "kube-apiserver"):
            os.link(self.folder / "bin/etcd", self.folder / "bin" / name)
        ports = ",".join(map(str, self.ports))
        home = {"PYTHONHOME": sys.base_prefix, "ETCD": ETCD, "PORTS": ports}
        path = f"{self.folder}/bin:{os.environ['PATH']}"
        self.env = {"SITE": str(self.folder), "PATH": path, **home, **self.env}

    @property
    def host(self) -> Host:
        return Host(self.name, (), transport=Transport.LOCAL)

    def start_etcd(self, *args: str, db: str = "db", ports: Sequence[int] = ()) -> int:
        """Start a fake etcd under a shim and return its pid."""
        folder = self.folder / db / "member/snap"
        folder.mkdir(parents=True, exist_ok=True)
        port_list = ",".join(map(str, ports or self.ports))
        binary = str(self.folder / "bin/etcd")
        inner = (binary, "-S", "-c", ETCD, str(folder / "db"), port_list, *args)
        shim = self.spawn("containerd-shim-runc-v2", "-S", "-c", SHIM, *inner)
        assert shim.stdout is not None
        assert shim.stdout.readline() == b"ready\n"
        pid = int(Path(f"/proc/{shim.pid}/task/{shim.pid}/children").read_text().split()[0])
        with (self.folder / "groups").open("a") as groups:
            groups.write(f"{pid}\n")
        if db == "db":
            (self.folder / "etcd.pid").write_text(f"{pid}\n")
        return pid

    def spawn(self, name: str, *args: str) -> subprocess.Popen[bytes]:
        argv = (str(self.folder / "bin" / name), *args)
        pipe = subprocess.PIPE
        child = subprocess.Popen(argv, stdout=pipe, stderr=pipe, env={**os.environ, **self.env}, start_new_session=True)
        self.started.append(child)
        return child

    def build_facts(self, pid: int, **changes: Any) -> MemberFacts:
        """Return the facts of a stopped RKE2 member, with this host's real processes."""
        client, peer = self.ports
        real = {
            "data_dir": str(self.folder / "db"),
            "unit": "rke2-server.service",
            "client_port": client,
            "peer_port": peer,
            "processes": (read_process_info(pid),),
            "listeners": (Listener(client, 0, pid), Listener(peer, 0, pid)),
            "queued_again": (Listener(client, 4, pid), Listener(peer, 9, pid)),
            "lock_owner": pid,
            "shim": read_process_info(get_parent_pid(pid)),
            "apiserver": None,
        }
        return etcd_clusters.stopped(self.name, Distro.RKE2, **{**real, **changes})

    def hide_program(self, program: str) -> None:
        """Make `program` appear to be missing."""
        self.install_program(program, "exit 127")

    def install_program(self, name: str, text: str) -> None:
        """Install a fake program ahead of the real one."""
        (self.folder / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.folder / "bin" / name).chmod(0o755)

    def read_unit_state(self) -> str:
        return (self.folder / "unit").read_text().strip()

    def read_systemctl_log(self) -> list[str]:
        log = self.folder / "systemctl.log"
        return log.read_text().splitlines() if log.exists() else []

    def stop_all(self) -> None:
        """Kill every process that this host started."""
        for line in (self.folder / "groups").read_text().split():
            with contextlib.suppress(OSError):
                marker = f"SITE={self.folder}".encode()
                if marker in Path(f"/proc/{line}/environ").read_bytes():
                    os.killpg(os.getpgid(int(line)), signal.SIGKILL)
        for child in self.started:
            with contextlib.suppress(OSError):
                os.killpg(child.pid, signal.SIGKILL)
            child.communicate()


PRIVATE_DIRS = (str(Path(SCRIPT_PATH).parent), "/etc/systemd/system")
"""Directories that are redirected into each host's folder."""


class SimulatedRemote(LocalRemote):
    """Runs commands locally with the simulated host's programs and directories."""

    def __init__(self, site: SimulatedHost) -> None:
        super().__init__(site.host)
        self._site = site

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        site = self._site
        args = [f"{site.folder}{word}" if word.startswith(PRIVATE_DIRS) else word for word in argv]
        if argv[:2] == ("sh", SCRIPT_PATH):
            args[:1] = site.shell
        env = [f"{name}={value}" for name, value in site.env.items()]
        return super().run(("env", *env, *args), deadline_s=deadline_s, stdin=stdin)
