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
from types import MappingProxyType

from tests.disks import slow_disk, stalling_disk
from tests.etcds import Etcds, Member, running_etcds
from tests.sshd import ProcessHandle

LIMIT_S = 90
"""The longest that any load can run."""
_WELL_S = 60.0
_JOIN_S = 2.0
_NO_ANSWER = (OSError, HTTPException, ValueError)
_QUOTA = "--quota-backend-bytes=4294967296"
_BIG_KEYS, _BIG_BYTES = 60, 64 * 1024


class Kind(StrEnum):
    FSYNCS = "slow fsyncs"
    PROCESSORS = "processors taken"
    MEMORY = "memory taken"
    WRITES = "write storm"
    RANGES = "big ranges"
    CONNECTIONS = "connection flood"
    RESTART = "a member restarts"
    LEADER = "the leader moves"
    DEFRAG = "defragmentation"


BOUNDS: Mapping[Kind, tuple[float, float, str]] = MappingProxyType(
    {
        Kind.FSYNCS: (0.02, 4.0, "s at most"),
        Kind.PROCESSORS: (2, 12, "processes"),
        Kind.MEMORY: (256, 2048, "MiB"),
        Kind.WRITES: (4, 120, "keys at once"),
        Kind.RANGES: (1, 4, "readers"),
        Kind.CONNECTIONS: (100, 1500, "at once"),
        Kind.RESTART: (0.1, 6, "s after the question"),
        Kind.LEADER: (0.3, 4, "s between"),
        Kind.DEFRAG: (0.3, 4, "s between"),
    }
)
"""The minimum and maximum amount of each kind, and its unit."""
_OF_THE_MACHINE = frozenset({Kind.PROCESSORS, Kind.MEMORY, Kind.LEADER})


@dataclass(frozen=True, slots=True)
class Load:
    """An amount of one kind of load on `members` (by index), or on the machine if that is empty."""

    kind: Kind
    amount: float
    members: tuple[int, ...] = ()

    def __str__(self) -> str:
        where = "".join(f" n{number + 1}" for number in self.members)
        return f"{self.kind}{where}: {self.amount:g} {BOUNDS[self.kind][2]}"


def drawn(chance: Random, spared: frozenset[int] = frozenset()) -> tuple[Load, ...]:
    """Draw one to three concurrent loads, each on one member or on all but the `spared`."""
    kinds = [kind for kind in Kind if not spared or kind is not Kind.RESTART]
    return tuple(_load(kind, chance, spared) for kind in chance.sample(kinds, chance.randint(1, 3)))


def _load(kind: Kind, chance: Random, spared: frozenset[int]) -> Load:
    low, high, _ = BOUNDS[kind]
    # Log-uniform, so that small amounts are as likely as large ones.
    amount = low * (high / low) ** chance.random()
    able = [number for number in range(3) if number not in spared]
    count = 1 if kind is Kind.RESTART else chance.choice((1, len(able)))
    members = () if kind in _OF_THE_MACHINE else tuple(sorted(chance.sample(able, count)))
    return Load(kind, round(amount, 2) if low < 1 else round(amount), members)


@dataclass(slots=True)
class Ground:
    """A cluster to load. `disk_delay_setters` take milliseconds; `cleanup` kills restarted members."""

    etcds: Etcds
    disks: Sequence[Callable[[float], None]]
    ends: ExitStack

    def start(self, member: Member) -> None:
        """Start a stopped member, appending to its log."""
        with member.log.open("ab") as log:
            argv, none = self.etcds.argv(member), subprocess.DEVNULL
            child = subprocess.Popen(argv, stdin=none, stdout=log, stderr=log)
        member.process = ProcessHandle.from_pid(child.pid)
        self.ends.callback(child.wait)
        self.ends.callback(child.kill)

    def restart(self, member: Member) -> None:
        """Kill a member and start it again."""
        member.signal(signal.SIGKILL)
        self.start(member)

    def rest(self) -> None:
        """Wait until all members serve, then compact. Raises RuntimeError if one does not recover."""
        end_s = time.monotonic() + _WELL_S
        for member in self.etcds.members:
            while not self._serves(member):
                if time.monotonic() > end_s:
                    raise RuntimeError(f"{member.name} does not come back")
                time.sleep(0.1)
        first = self.etcds.members[0]
        with suppress(*_NO_ANSWER):
            said = self.etcds.ask(first, "/v3/maintenance/status", {})["header"]
            assert isinstance(said, dict)
            self.etcds.ask(first, "/v3/kv/compaction", {"revision": said["revision"]})

    def _serves(self, member: Member) -> bool:
        with suppress(*_NO_ANSWER):
            self.etcds.ask(member, "/v3/kv/range", {"key": "AA=="})
            return True
        return False


@contextmanager
def ground(program: Path, folder: Path) -> Iterator[Ground]:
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
            etcds.ask(etcds.members[0], "/v3/kv/put", body)
        yield Ground(etcds, disks, ends)


@contextmanager
def under(whole: Ground, loads: Sequence[Load]) -> Iterator[None]:
    """Apply `loads` concurrently, along with light background writes."""
    over = threading.Event()
    chores: list[Callable[[], None]] = [lambda: _trickle(whole, over)]
    for load in loads:
        for number in load.members or (0,):
            chores.append(_chore(whole, load, number, over))
    threads = [threading.Thread(target=chore, daemon=True) for chore in chores]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        end_s = time.monotonic() + _JOIN_S
        # A thread that still waits for a response adds no load, and exits when it arrives.
        for thread in threads:
            thread.join(max(0.0, end_s - time.monotonic()))


Apply = Callable[[Ground, int, float, threading.Event], None]


def _chore(whole: Ground, load: Load, number: int, over: threading.Event) -> Callable[[], None]:
    return lambda: _APPLY[load.kind](whole, number, load.amount, over)


def _trickle(whole: Ground, over: threading.Event) -> None:
    while not over.wait(0.2):
        for member in whole.etcds.members:
            with suppress(*_NO_ANSWER):
                whole.etcds.ask(member, "/v3/kv/put", {"key": "AAAA", "value": "AAAA"})
                break


def _fsyncs(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    """Vary the fsync delay, up to `amount` seconds."""
    chance = Random(f"{number} {amount}")
    while not over.is_set():
        whole.disks[number](1000.0 * amount * chance.uniform(0.2, 1.0))
        over.wait(0.5)
    whole.disks[number](0.0)


def _processors(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    _stress(over, "--cpu", f"{amount:.0f}")


def _memory(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    _stress(over, "--vm", "2", "--vm-bytes", f"{amount:.0f}m")


def _stress(over: threading.Event, *words: str) -> None:
    argv, none = ("stress-ng", *words, "--timeout", f"{LIMIT_S}s"), subprocess.DEVNULL
    with subprocess.Popen(argv, stdin=none, stdout=none, stderr=none) as child:
        over.wait(LIMIT_S)
        # stress-ng then stops its workers.
        child.terminate()


def _writes(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    """Send transactions of `amount` keys, one at a time."""
    keys = [{"key": _b64(f"storm-{n}"), "value": _b64("x" * 500)} for n in range(int(amount))]
    body = {"success": [{"requestPut": one} for one in keys]}
    _again_and_again(whole, number, "/v3/kv/txn", body, over, 0.005)


def _ranges(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    """Each response is about 5 MB."""
    body = {"key": _b64("big-"), "range_end": _b64("big.")}
    path = "/v3/kv/range"
    threads = [
        threading.Thread(target=_again_and_again, args=(whole, number, path, body, over, 0.01), daemon=True)
        for _ in range(int(amount))
    ]
    for thread in threads:
        thread.start()


def _connections(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    """Hold `amount` idle connections to the client and peer ports."""
    member = whole.etcds.members[number]
    while not over.is_set():
        with ExitStack() as held:
            for count in range(int(amount)):
                port = (member.client_port, member.peer_port)[count % 2]
                with suppress(OSError):
                    held.enter_context(socket.create_connection(("127.0.0.1", port), 1.0))
                if over.is_set():
                    break
            over.wait(3.0)


def _restart(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    if not over.wait(amount):
        whole.restart(whole.etcds.members[number])


def _leader(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    chance = Random(amount)
    while not over.wait(amount):
        with suppress(*_NO_ANSWER):
            hand_over(whole.etcds, chance)


def hand_over(etcds: Etcds, chance: Random, spared: str = "") -> None:
    """Move leadership to a random member other than `spared`. Raises OSError if the request fails."""
    path = "/v3/maintenance/status"
    ids: dict[str, Member] = {}
    leader = ""
    for member in etcds.members:
        with suppress(*_NO_ANSWER):
            said = etcds.ask(member, path, {})
            header = said["header"]
            assert isinstance(header, dict)
            ids[str(header["member_id"])] = member
            leader = str(said.get("leader", leader))
    others = sorted(ids.keys() - {leader} - {i for i, one in ids.items() if one.name == spared})
    if leader in ids and others:
        body = {"targetID": chance.choice(others)}
        etcds.ask(ids[leader], "/v3/maintenance/transfer-leadership", body)


def _defrag(whole: Ground, number: int, amount: float, over: threading.Event) -> None:
    """The member does not serve while it defragments."""
    _again_and_again(whole, number, "/v3/maintenance/defragment", {}, over, amount)


def _again_and_again(
    whole: Ground, number: int, path: str, body: object, over: threading.Event, pause_s: float
) -> None:
    member = whole.etcds.members[number]
    while not over.wait(pause_s):
        with suppress(*_NO_ANSWER):
            whole.etcds.ask(member, path, body)


def _b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


_APPLY: Mapping[Kind, Apply] = MappingProxyType(
    {
        Kind.FSYNCS: _fsyncs,
        Kind.PROCESSORS: _processors,
        Kind.MEMORY: _memory,
        Kind.WRITES: _writes,
        Kind.RANGES: _ranges,
        Kind.CONNECTIONS: _connections,
        Kind.RESTART: _restart,
        Kind.LEADER: _leader,
        Kind.DEFRAG: _defrag,
    }
)
