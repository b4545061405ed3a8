"""A host with an imitated process list. Its files and its metrics server are real and local."""

from collections.abc import Sequence
from dataclasses import dataclass

from stressor.access.ssh.base import CommandOutcome, Completed
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Role, Route, Transport

BYSTANDER = Host("mgmt1", (Route("127.0.0.1"),), frozenset({Role.BYSTANDER}), transport=Transport.LOCAL)


@dataclass(frozen=True)
class Process:
    argv: Sequence[str]
    ports: Sequence[int] = ()
    env: Sequence[str] = ()
    exe: str = "/usr/local/bin/etcd"
    cgroup: str = "/kubepods/etcd"
    network: str = "host"


class ImitatedHost(LocalRemote):
    """`installation` holds lines of installation.sh. The processes see the same files as the host."""

    def __init__(
        self, *processes: Process, installation: Sequence[str] = (), host: Host = BYSTANDER, user: str = "root"
    ):
        super().__init__(host)
        scan, cmdlines = [f"user={user}", "net=host", "looked=yes"], []
        for pid, process in enumerate(processes, 100):
            scan += [f"etcd={pid} {process.exe}", f"stat:{pid}={pid} (etcd) S{' 1' * 20}"]
            scan += [f"cgroup:{pid}=0::{process.cgroup}", f"net:{pid}={process.network}"]
            for port in process.ports:
                scan += [f"tcp=0: 0:{port:X} 0:0 0A 0:0 0:0 0 0 0 {port}", f"owns:{pid}=socket:[{port}]"]
            cmdlines += [f"argv:{pid}={arg}" for arg in process.argv] + [f"env:{pid}={line}" for line in process.env]
        frames = {"process_scan": scan, "cmdlines": cmdlines, "installation": [*installation, "asked=yes"]}
        lines = (line for name, body in frames.items() for line in (f"stressor-facts {name}", *body, f"end {name}"))
        self.output = "\n".join(lines).encode()

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        if any("stressor-facts process_scan" in arg for arg in argv):
            return Completed(0, self.output, b"", 0.0)
        roots = ("/proc/100/root", "/proc/101/root")
        return super().run(["/proc/self/root" if arg in roots else arg for arg in argv], deadline_s=deadline_s)
