"""Seeded random load under which a healthy etcd looks unhealthy.

Each load is bounded in size and time, and every member recovers when it ends.
"""

import base64
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum
from http.client import HTTPException
from pathlib import Path
from random import Random

from tests.support.etcd_cluster import EtcdCluster, EtcdMember, running_etcds
from tests.support.faulty_disks import slow_disk, stalling_disk
from tests.support.load_tools import build_image_command
from tests.support.sshd import ProcessHandle

LIMIT_S = 90
"""The longest that any load can run."""
_RECOVERY_S = 60.0
_JOIN_S = 2.0
_REQUEST_ERRORS = (OSError, HTTPException, ValueError)
_QUOTA = "--quota-backend-bytes=4294967296"
_BIG_KEYS, _BIG_BYTES = 60, 64 * 1024


class LoadKind(StrEnum):
    FSYNCS = "slow fsyncs"
    PROCESSORS = "processors taken"
    MEMORY = "memory taken"
    WRITES = "write storm"
    RANGES = "big ranges"
    CONNECTIONS = "connection flood"
    RESTART = "a member restarts"
    LEADER = "the leader moves"
    DEFRAG = "defragmentation"


BOUNDS: Mapping[LoadKind, tuple[float, float, str]] = frozendict(
    {
        LoadKind.FSYNCS: (0.02, 4.0, "s at most"),
        LoadKind.PROCESSORS: (2, 12, "processes"),
        LoadKind.MEMORY: (256, 2048, "MiB"),
        LoadKind.WRITES: (4, 120, "keys at once"),
        LoadKind.RANGES: (1, 4, "readers"),
        LoadKind.CONNECTIONS: (100, 1500, "at once"),
        LoadKind.RESTART: (0.1, 6, "s after the question"),
        LoadKind.LEADER: (0.3, 4, "s between"),
        LoadKind.DEFRAG: (0.3, 4, "s between"),
    }
)
"""The minimum and maximum amount of each kind, and its unit."""
_MACHINE_WIDE = frozenset({LoadKind.PROCESSORS, LoadKind.MEMORY, LoadKind.LEADER})


@dataclass(frozen=True, slots=True)
class EtcdLoad:
    """An amount of one kind of load on `members` (by index), or on the machine if that is empty."""

    kind: LoadKind
    amount: float
    members: tuple[int, ...] = ()

    def __str__(self) -> str:
        targets = "".join(f" n{number + 1}" for number in self.members)
        return f"{self.kind}{targets}: {self.amount:g} {BOUNDS[self.kind][2]}"


def draw_loads(rng: Random, spared: frozenset[int] = frozenset()) -> tuple[EtcdLoad, ...]:
    """Draw one to three concurrent loads, each on one member or on all but the `spared`."""
    kinds = [kind for kind in LoadKind if not spared or kind is not LoadKind.RESTART]
    return tuple(_draw_load(kind, rng, spared) for kind in rng.sample(kinds, rng.randint(1, 3)))


def _draw_load(kind: LoadKind, rng: Random, spared: frozenset[int]) -> EtcdLoad:
    low, high, _ = BOUNDS[kind]
    # Log-uniform, so that small amounts are as likely as large ones.
    amount = low * (high / low) ** rng.random()
    eligible = [number for number in range(3) if number not in spared]
    count = 1 if kind is LoadKind.RESTART else rng.choice((1, len(eligible)))
    members = () if kind in _MACHINE_WIDE else tuple(sorted(rng.sample(eligible, count)))
    return EtcdLoad(kind, round(amount, 2) if low < 1 else round(amount), members)


@dataclass(slots=True)
class EtcdTestbed:
    """A cluster to load. `disk_delay_setters` take milliseconds; `cleanup` kills restarted members."""

    etcds: EtcdCluster
    disk_delay_setters: Sequence[Callable[[float], None]]
    cleanup: ExitStack

    def start(self, member: EtcdMember) -> None:
        """Start a stopped member, appending to its log."""
        with member.log.open("ab") as log:
            argv, none = self.etcds.build_command(member), subprocess.DEVNULL
            child = subprocess.Popen(argv, stdin=none, stdout=log, stderr=log)
        member.process = ProcessHandle.from_pid(child.pid)
        self.cleanup.callback(child.wait)
        self.cleanup.callback(child.kill)

    def restart(self, member: EtcdMember) -> None:
        """Kill a member and start it again."""
        member.signal(signal.SIGKILL)
        self.start(member)

    def wait_recovered(self) -> None:
        """Wait until all members serve, then compact. Raises RuntimeError if one does not recover."""
        end_s = time.monotonic() + _RECOVERY_S
        for member in self.etcds.members:
            while not self._is_serving(member):
                if time.monotonic() > end_s:
                    raise RuntimeError(f"{member.name} does not come back")
                time.sleep(0.1)
        first = self.etcds.members[0]
        with suppress(*_REQUEST_ERRORS):
            response = self.etcds.request(first, "/v3/maintenance/status", {})["header"]
            assert isinstance(response, dict)
            self.etcds.request(first, "/v3/kv/compaction", {"revision": response["revision"]})

    def _is_serving(self, member: EtcdMember) -> bool:
        with suppress(*_REQUEST_ERRORS):
            self.etcds.request(member, "/v3/kv/range", {"key": "AA=="})
            return True
        return False


@contextmanager
def run_testbed(program: Path, folder: Path) -> Iterator[EtcdTestbed]:
    """Run three members on separate slow disks. Writers to the second one wait in state D."""
    folder.mkdir(parents=True)
    with ExitStack() as stack:
        disks = (
            stack.enter_context(slow_disk(folder / "n1")),
            stack.enter_context(stalling_disk(folder / "n2", size_mib=4096)),
            stack.enter_context(slow_disk(folder / "n3")),
        )
        etcds = stack.enter_context(running_etcds(program, folder, _QUOTA))
        ends = stack.enter_context(ExitStack())
        value = base64.b64encode(Random(folder.name).randbytes(_BIG_BYTES)).decode()
        for number in range(_BIG_KEYS):
            body = {"key": _b64(f"big-{number:03}"), "value": value}
            etcds.request(etcds.members[0], "/v3/kv/put", body)
        yield EtcdTestbed(etcds, disks, ends)


@contextmanager
def apply_loads(testbed: EtcdTestbed, loads: Sequence[EtcdLoad]) -> Iterator[None]:
    """Apply `loads` concurrently, along with light background writes."""
    stopped = threading.Event()
    tasks: list[Callable[[], None]] = [lambda: _write_in_background(testbed, stopped)]
    for load in loads:
        for number in load.members or (0,):
            tasks.append(_bind_load(testbed, load, number, stopped))
    threads = [threading.Thread(target=task, daemon=True) for task in tasks]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopped.set()
        end_s = time.monotonic() + _JOIN_S
        # A thread that still waits for a response adds no load, and exits when it arrives.
        for thread in threads:
            thread.join(max(0.0, end_s - time.monotonic()))


LoadFunction = Callable[[EtcdTestbed, int, float, threading.Event], None]


def _bind_load(testbed: EtcdTestbed, load: EtcdLoad, number: int, stopped: threading.Event) -> Callable[[], None]:
    return lambda: _APPLY[load.kind](testbed, number, load.amount, stopped)


def _write_in_background(testbed: EtcdTestbed, stopped: threading.Event) -> None:
    while not stopped.wait(0.2):
        for member in testbed.etcds.members:
            with suppress(*_REQUEST_ERRORS):
                testbed.etcds.request(member, "/v3/kv/put", {"key": "AAAA", "value": "AAAA"})
                break


def _slow_fsyncs(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    """Vary the fsync delay, up to `amount` seconds."""
    rng = Random(f"{number} {amount}")
    while not stopped.is_set():
        testbed.disk_delay_setters[number](1000.0 * amount * rng.uniform(0.2, 1.0))
        stopped.wait(0.5)
    testbed.disk_delay_setters[number](0.0)


def _load_cpu(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    _run_stress_ng(stopped, "--cpu", f"{amount:.0f}")


def _load_memory(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    _run_stress_ng(stopped, "--vm", "2", "--vm-bytes", f"{amount:.0f}m")


def _run_stress_ng(stopped: threading.Event, *args: str) -> None:
    argv = build_image_command(("stress-ng", "--temp-path=/tmp", *args, "--timeout", f"{LIMIT_S}s"))
    none = subprocess.DEVNULL
    with subprocess.Popen(argv, stdin=none, stdout=none, stderr=none) as child:
        stopped.wait(LIMIT_S)
        # stress-ng then stops its workers.
        child.terminate()


def _send_transactions(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    """Send transactions of `amount` keys, one at a time."""
    keys = [{"key": _b64(f"storm-{n}"), "value": _b64("x" * 500)} for n in range(int(amount))]
    body = {"success": [{"requestPut": item} for item in keys]}
    _repeat_request(testbed, number, "/v3/kv/txn", body, stopped, 0.005)


def _read_large_ranges(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    """Each response is about 5 MB."""
    body = {"key": _b64("big-"), "range_end": _b64("big.")}
    path = "/v3/kv/range"
    threads = [
        threading.Thread(target=_repeat_request, args=(testbed, number, path, body, stopped, 0.01), daemon=True)
        for _ in range(int(amount))
    ]
    for thread in threads:
        thread.start()


def _flood_connections(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    """Hold `amount` idle connections to the client and peer ports."""
    member = testbed.etcds.members[number]
    while not stopped.is_set():
        with ExitStack() as held:
            for count in range(int(amount)):
                port = (member.client_port, member.peer_port)[count % 2]
                with suppress(OSError):
                    held.enter_context(socket.create_connection(("127.0.0.1", port), 1.0))
                if stopped.is_set():
                    break
            stopped.wait(3.0)


def _restart_member(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    if not stopped.wait(amount):
        testbed.restart(testbed.etcds.members[number])


def _move_leader_repeatedly(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    rng = Random(amount)
    while not stopped.wait(amount):
        with suppress(*_REQUEST_ERRORS):
            transfer_leadership(testbed.etcds, rng)


def transfer_leadership(etcds: EtcdCluster, rng: Random, spared: str = "") -> None:
    """Move leadership to a random member other than `spared`. Raises OSError if the request fails."""
    path = "/v3/maintenance/status"
    ids: dict[str, EtcdMember] = {}
    leader = ""
    for member in etcds.members:
        with suppress(*_REQUEST_ERRORS):
            response = etcds.request(member, path, {})
            header = response["header"]
            assert isinstance(header, dict)
            ids[str(header["member_id"])] = member
            leader = str(response.get("leader", leader))
    others = sorted(ids.keys() - {leader} - {i for i, item in ids.items() if item.name == spared})
    if leader in ids and others:
        body = {"targetID": rng.choice(others)}
        etcds.request(ids[leader], "/v3/maintenance/transfer-leadership", body)


def _defragment_repeatedly(testbed: EtcdTestbed, number: int, amount: float, stopped: threading.Event) -> None:
    """The member does not serve while it defragments."""
    _repeat_request(testbed, number, "/v3/maintenance/defragment", {}, stopped, amount)


def _repeat_request(
    testbed: EtcdTestbed, number: int, path: str, body: object, stopped: threading.Event, pause_s: float
) -> None:
    member = testbed.etcds.members[number]
    while not stopped.wait(pause_s):
        with suppress(*_REQUEST_ERRORS):
            testbed.etcds.request(member, path, body)


def _b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


_APPLY: Mapping[LoadKind, LoadFunction] = frozendict(
    {
        LoadKind.FSYNCS: _slow_fsyncs,
        LoadKind.PROCESSORS: _load_cpu,
        LoadKind.MEMORY: _load_memory,
        LoadKind.WRITES: _send_transactions,
        LoadKind.RANGES: _read_large_ranges,
        LoadKind.CONNECTIONS: _flood_connections,
        LoadKind.RESTART: _restart_member,
        LoadKind.LEADER: _move_leader_repeatedly,
        LoadKind.DEFRAG: _defragment_repeatedly,
    }
)
