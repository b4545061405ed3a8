"""Lose the quorum on the lab, and recover with `stressor recover` or with a typical rolling playbook.

Recovery time is measured independently, up to the first linearizable read from inside a node.
"""

import json
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from stressor.lab import host as hosting
from stressor.lab import paths
from stressor.lab.components import Component, LabNode
from stressor.lab.launch import signal_process
from stressor.lab.state import LabState
from tests.e2e.harness import LabHarness

KEY = "stressor-evidence"
RECOVER_LIMIT_S = 240.0
PATIENCE_S = 60.0
"""How long the playbook's `systemctl start` is waited for on one host."""
SETTLING_S = 60.0
"""How long its quorum is waited for after the last host."""
End = Callable[[LabHarness], tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Recovered:
    """The timing of one recovery. The field names are stored in evidence files.

    `quorum_s` runs from the command to the first successful read, and is None without one. `own_s` is the part until
    the last host command finished; the rest is etcd's own start-up.
    """

    quorum_s: float | None
    own_s: float | None
    rungs: tuple[str, ...]


@dataclass(slots=True)
class QuorumProbe:
    """Polls every member with a linearizable read until one succeeds."""

    sites: Sequence[LabNode]
    began_s: float = field(default_factory=time.monotonic)
    back_s: float | None = field(default=None, init=False)
    _over: threading.Event = field(default_factory=threading.Event, init=False)
    _asking: list[threading.Thread] = field(default_factory=list, init=False)

    def __enter__(self) -> QuorumProbe:
        self._asking = [threading.Thread(target=self._ask, args=(item,)) for item in self.sites]
        for thread in self._asking:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        for thread in self._asking:
            thread.join()

    def _ask(self, site: LabNode) -> None:
        while not self._over.is_set() and self.back_s is None:
            if can_read(site):
                self.back_s = self.back_s or round(time.monotonic() - self.began_s, 1)
            self._over.wait(0.2)


def can_read(site: LabNode) -> bool:
    """Return whether this member serves a linearizable read."""
    get = (*site.state.layout.etcdctl, "--command-timeout=2s", "get", KEY)
    argv = (*hosting.build_enter_prefix(site.state, site.host), *get)
    return subprocess.run(argv, capture_output=True, timeout=30, check=False).returncode == 0


def list_nodes() -> tuple[LabNode, ...]:
    """Return the nodes of the running lab."""
    places = paths.resolve_lab_paths()
    ledger = LabState.load(places.state_file)
    assert ledger is not None, "no lab is up"
    nodes = (host for host in paths.list_default_hosts(ledger.record.nodes) if host.is_node)
    return tuple(LabNode(ledger, places, node) for node in nodes)


def run_lab(bed: LabHarness, *args: str) -> None:
    """Run a `stressor lab` subcommand and assert that it succeeds."""
    done = bed.stressor("lab", *args, timeout_s=600)
    assert done.returncode == 0, done.stderr


def etcdctl(site: LabNode, *args: str) -> str:
    return hosting.run_in_host(site.state, site.host, [*site.state.layout.etcdctl, *args])


def get_data_inodes(nodes: Sequence[LabNode]) -> list[int]:
    """Return the inodes of the members' data directories, which change if a directory is replaced."""
    data = (site.paths.slow_disk_backing / site.host.name / "etcd" / "member" for site in nodes)
    return [path.stat().st_ino for path in data]


def get_data_hashes(nodes: Sequence[LabNode]) -> set[int]:
    """Return the distinct data hashes at one revision."""
    now = json.loads(etcdctl(nodes[0], "endpoint", "status", "-w", "json"))
    revision = str(now[0]["Status"]["header"]["revision"])
    ask = ("endpoint", "hashkv", "--cluster", "--rev", revision, "-w", "json")
    return {item["HashKV"]["hash"] for item in json.loads(etcdctl(nodes[0], *ask))}


def list_units(site: LabNode) -> list[str]:
    """Return the node's Kubernetes units."""
    return sorted({unit for item in Component if (unit := site.get_unit(item))})


def cause_incident(bed: LabHarness) -> None:
    """Stall the members and stop the units that manage them."""
    run_lab(bed, "break", "quorum-loss")


def kill_all_members(_: LabHarness) -> None:
    """Stop the units and kill every etcd."""
    nodes = list_nodes()
    for site in nodes:
        hosting.run_in_host(site.state, site.host, ["systemctl", "stop", *list_units(site)])
    for process in (item for site in nodes for item in site.find_processes(Component.ETCD)):
        signal_process(process, signal.SIGKILL)


def delete_data(nodes: Sequence[LabNode]) -> None:
    """Each etcd serves from its deleted files for up to 30 s, exits, and is started again on the empty disk."""
    for node in nodes:
        hosting.run_in_host(node.state, node.host, ["rm", "-rf", f"{node.state.layout.etcd_data}/member"])


def delete_data_at_once(nodes: Sequence[LabNode]) -> None:
    """The members crash together. Otherwise one that still runs could refill another that has restarted."""
    with crash_members(nodes):
        delete_data(nodes)


@contextmanager
def crash_members(nodes: Sequence[LabNode]) -> Iterator[None]:
    """Freeze the members during the block, and kill them after it."""
    processes = [process for node in nodes for process in node.find_processes(Component.ETCD)]
    for process in processes:
        signal_process(process, signal.SIGSTOP)
    yield
    for process in processes:
        signal_process(process, signal.SIGKILL)


def freeze_all_members(bed: LabHarness) -> None:
    """Suspend every etcd, so that it keeps its ports and its lock but answers nothing."""
    run_lab(bed, "break", "etcd", "all", "--frozen")


def measure_recovery(bed: LabHarness, lose: Callable[[LabHarness], None], end: End, value: str) -> Recovered:
    """Lose the quorum, recover it with `end`, heal the lab, and assert that no data was lost."""
    nodes = list_nodes()
    etcdctl(nodes[0], "put", KEY, value)
    before = get_data_inodes(nodes)
    try:
        lose(bed)
        assert not any(map(can_read, nodes)), "the quorum was not lost"
        with QuorumProbe(nodes) as quorum:
            rungs = end(bed)
        result = Recovered(quorum.back_s, _read_last_step_s() if rungs else None, rungs)
    finally:
        run_lab(bed, "heal")
        start_units(nodes)
        kill_log_readers(nodes)
        run_lab(bed, "up")
    assert value in etcdctl(nodes[0], "get", KEY)
    assert len(get_data_hashes(nodes)) == 1
    assert get_data_inodes(nodes) == before
    return result


def start_units(nodes: Sequence[LabNode]) -> None:
    """Start every unit on the nodes."""
    for site in nodes:
        argv = ["systemctl", "start", "--no-block", *list_units(site)]
        hosting.run_in_host(site.state, site.host, argv)


def kill_log_readers(nodes: Sequence[LabNode]) -> None:
    """Kill the log readers that a recovery left, so that the incident can be reproduced again.

    `systemctl stop` would wait 90 s, because systemd gets no empty-cgroup notification here.
    """
    for site in nodes:
        argv = ["systemctl", "kill", "--signal=KILL", "stressor-drain-*.service"]
        hosting.run_in_host(site.state, site.host, argv)


def recover_with_stressor(bed: LabHarness) -> tuple[str, ...]:
    """Run `stressor recover` and return the levels that it applied."""
    args = ("recover", "--cluster", "lab", "--confirm", "lab", "--hold", "5", "-o", "json")
    done = bed.stressor(*args, timeout_s=RECOVER_LIMIT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return tuple(item["plan"]["rung"] for item in json.loads(done.stdout)["performed"])


def recover_with_rolling_restart(bed: LabHarness) -> tuple[str, ...]:
    """Stop, kill and start one host at a time, like a play with `serial: 1`."""
    nodes = list_nodes()
    for site in nodes:
        bed.ssh(site.host.name, "systemctl", "stop", *list_units(site), deadline_s=60)
        for process in site.find_processes(Component.ETCD):
            signal_process(process, signal.SIGKILL)
        patient = ("timeout", f"{PATIENCE_S:.0f}", "systemctl", "start", *list_units(site))
        bed.ssh(site.host.name, *patient, deadline_s=PATIENCE_S + 30)
    until_s = time.monotonic() + SETTLING_S
    while not any(map(can_read, nodes)) and time.monotonic() < until_s:
        time.sleep(0.5)
    return ()


def _read_last_step_s() -> float:
    """Return when the last modifying step finished, from the newest recovery journal."""
    folder = paths.resolve_lab_paths().state.parent / "recover" / "lab"
    newest = max(folder.glob("*.jsonl"), key=lambda path: path.stat().st_mtime)
    records = [json.loads(line) for line in newest.read_text().splitlines()[1:]]
    acts: list[float] = [
        item["t"]
        for item in records
        if item["kind"] == "event.StepEnded" and item["data"]["step"]["action"] not in FINAL_ACTIONS
    ]
    return round(max(acts), 1)


FINAL_ACTIONS = ("read", "release")
"""Steps that only verify the quorum and release the hosts."""
