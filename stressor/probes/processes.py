"""Parse the output of the host scripts: processes, configuration files, certificates, data directory and log.

Each frame is parsed independently. Command lines may be missing because a process's memory is locked; its threads are
still known.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.core.member import USER_HZ, DiskUse, Executable, Thread
from stressor.framing import Facts, parse_facts
from stressor.probes.etcd_flags import of_words

_TASK = re.compile(r"/proc/\d+/task/(\d+)/(stat|wchan):(.*)")
_LOCK = re.compile(r"\d+: FLOCK +\S+ +\S+ +(\d+) ([0-9a-f]+):([0-9a-f]+):(\d+) ")
_UNIX = re.compile(r"(\d{9,11})(?:\.(\d{1,9}))?")
_HOLDER = re.compile(r"([0-9]{1,10}) (.+)")
_NO_WCHAN = ("", "0")


@dataclass(frozen=True, slots=True)
class Socket:
    """A listening TCP socket in the host network. `queued` is its accept queue."""

    port: int
    queued: int
    inode: str


@dataclass(frozen=True, slots=True)
class Lock:
    """A flock(2) lock from /proc/locks: the holder, the device numbers and the inode."""

    pid: int
    device: tuple[int, int]
    inode: int


@dataclass(frozen=True, slots=True)
class Seen:
    """A process that runs etcd. `in_host_network` is None if unknown. `environment` has only ETCD_ variables."""

    run: Executable
    threads: tuple[Thread, ...] = ()
    io_bytes: int | None = None
    inodes: frozenset[str] = frozenset()
    in_host_network: bool | None = None
    log_path: str = ""
    environment: tuple[str, ...] = ()
    shim: Executable | None = None


@dataclass(frozen=True, slots=True)
class Look:
    """One scan of a host's /proc.

    `unix_s` is the host's wall clock; `unix_error_s` is non-zero if `date` reports whole seconds. `psi_us` is the total
    full I/O stall time since boot. `disks` is keyed by major and minor number. If `sees_all` is False (no root),
    `etcds` may be incomplete.
    """

    unix_s: float | None
    unix_error_s: float
    uptime_s: float | None
    psi_us: int | None
    sockets: tuple[Socket, ...]
    locks: tuple[Lock, ...]
    etcds: tuple[Seen, ...]
    sees_all: bool
    apiserver: Executable | None = None
    disks: Mapping[tuple[int, int], DiskUse] = field(default_factory=dict)
    lock_holders: Mapping[int, str] = field(default_factory=dict)
    """The command name of each process that holds a lock, by pid."""


def parse(text: str) -> Look | None:
    """Parse the output of look.sh and words.sh. Return None if it is incomplete."""
    facts = parse_facts("look", text)
    if facts is None or facts.one("looked") is None:
        return None
    words = parse_facts("words", text) or Facts({})
    unix_s, error_s = clock(facts.one("unix") or "")
    servers = [
        _executable(facts, words, line)
        for line in facts.all("apiserver")
        if _in_host_network(facts, line.partition(" ")[0]) is not False
    ]
    return Look(
        unix_s,
        error_s,
        _number(facts.one("uptime")),
        _psi(facts.one("psi") or ""),
        tuple(filter(None, map(_socket, facts.all("tcp")))),
        tuple(filter(None, map(_lock, facts.all("lock")))),
        tuple(_seen(facts, words, line) for line in _servers(facts, words)),
        facts.one("user") == "root" and not facts.all("hidden"),
        next(filter(None, servers), None),
        dict(_disks(facts.all("disk"), facts.all("uncounted"))),
        {int(match[1]): match[2] for match in map(_HOLDER.match, facts.all("holder")) if match},
    )


def _disks(rows: Iterable[str], uncounted: Iterable[str]) -> Iterable[tuple[tuple[int, int], DiskUse]]:
    """Yield the devices that keep I/O statistics.

    Some never report busy time (md on old kernels), and others have `/sys/block/NAME/queue/iostats` turned off.
    """
    silent = [re.escape(path.split("/")[3]) for path in uncounted if path.count("/") > 3]
    off = re.compile(rf"(?:{'|'.join(silent)})(?:p?\d+)?") if silent else None
    for row in rows:
        words = row.split()
        numbers = [int(word) for word in (*words[:2], *words[3:]) if word.isdigit()]
        if len(words) < 14 or len(numbers) != len(words) - 1 or not numbers[11]:
            continue
        if off is None or off.fullmatch(words[2]) is None:
            flushes = numbers[17] if len(numbers) > 17 else 0
            yield (numbers[0], numbers[1]), DiskUse(numbers[2], numbers[6] + flushes, numbers[10])


def _servers(facts: Facts, words: Facts) -> Iterable[str]:
    """Yield the processes that are etcd servers. k3s, its containerd and its kubectl differ only in their arguments."""
    for line in facts.all("etcd"):
        pid, _, path = line.partition(" ")
        said = " ".join(words.all(f"argv:{pid}")[:2])
        if _is_proxy(words.all(f"argv:{pid}"), words.all(f"env:{pid}")):
            continue
        if path.rpartition("/")[2] == "etcd" or re.search(r"(^|[\s/-])server(\s|$)", said):
            yield line


def _is_proxy(argv: Sequence[str], environment: Sequence[str]) -> bool:
    """Return whether an etcd executable runs as a proxy, which is not a member.

    OpenShift runs `etcd grpc-proxy` beside each member, with the member's ETCD_DATA_DIR.
    """
    if len(argv) > 1 and argv[1] in ("grpc-proxy", "gateway"):
        return True
    return of_words(argv, environment).get("proxy") in ("on", "readonly")


def _seen(facts: Facts, words: Facts, line: str) -> Seen:
    pid = line.partition(" ")[0]
    shims = [_executable(facts, words, one) for one in facts.all(f"shim:{pid}")]
    log_path = facts.one(f"stderr:{pid}") or ""
    return Seen(
        _executable(facts, words, line) or Executable(int(pid), line.partition(" ")[2], 0),
        _threads(facts.all(f"thread:{pid}")),
        _sum(facts.all(f"io:{pid}")),
        frozenset(re.findall(r"\d+", " ".join(facts.all(f"owns:{pid}")))),
        _in_host_network(facts, pid),
        log_path if log_path.startswith("/") else "",
        words.all(f"env:{pid}"),
        next(filter(None, shims), None),
    )


def _in_host_network(facts: Facts, pid: str) -> bool | None:
    """A pod network has different listeners on the same ports."""
    own, hosts = facts.one(f"net:{pid}"), facts.one("net")
    return None if own is None or hosts is None else own == hosts


def _executable(facts: Facts, words: Facts, line: str) -> Executable | None:
    """Parse `PID FILE` and add the start time. Return None if the process had already exited."""
    pid, _, path = line.partition(" ")
    stat = (facts.one(f"stat:{pid}") or "").rpartition(") ")[2].split()
    if not pid.isdigit() or len(stat) < 20:
        return None
    cgroup = _cgroup(facts.all(f"cgroup:{pid}"))
    return Executable(int(pid), path, int(stat[19]), cgroup, words.all(f"argv:{pid}"))


def _cgroup(lines: Sequence[str]) -> str:
    """Return the cgroup path, preferring systemd's hierarchy, then the unified one, then the longest."""
    parted = [line.split(":", 2) for line in lines if line.count(":") >= 2]
    ranked = sorted(parted, key=lambda one: ("systemd" in one[1], one[0] == "0", len(one[2])))
    paths = [path for *_, path in reversed(ranked) if path != "/"]
    return paths[0] if paths else ""


def _threads(lines: Iterable[str]) -> tuple[Thread, ...]:
    states: dict[int, str] = {}
    waits: dict[int, str] = {}
    for line in lines:
        match = _TASK.match(line)
        if match is None:
            continue
        tid = int(match[1])
        if match[2] == "wchan":
            waits[tid] = "" if match[3] in _NO_WCHAN else match[3]
        else:
            states[tid] = match[3].rpartition(") ")[2][:1]
    return tuple(Thread(tid, state, waits.get(tid, "")) for tid, state in states.items() if state)


def _socket(row: str) -> Socket | None:
    """Parse a /proc/net/tcp row. For a listener, the receive queue counts connections (proc(5))."""
    words = row.split()
    try:
        port, queued = int(words[1].rpartition(":")[2], 16), int(words[4].partition(":")[2], 16)
        return Socket(port, queued, words[9])
    except (IndexError, ValueError):
        return None


def _lock(row: str) -> Lock | None:
    match = _LOCK.match(row)
    if match is None:
        return None
    return Lock(int(match[1]), (int(match[2], 16), int(match[3], 16)), int(match[4]))


def clock(text: str) -> tuple[float | None, float]:
    """Parse `date +%s.%N` into a time and its error. busybox has no nanoseconds, which gives an error of 0.5 s."""
    match = _UNIX.match(text)
    if match is None:
        return None, 0.0
    return float(f"{match[1]}.{match[2] or '5'}"), 0.0 if match[2] else 0.5


def _psi(line: str) -> int | None:
    found = re.search(r"\btotal=(\d+)$", line)
    return int(found[1]) if found else None


def _sum(lines: Sequence[str]) -> int | None:
    """Return read plus written bytes, or None unless both are present."""
    found = [int(line.rpartition(" ")[2]) for line in lines if line.rpartition(" ")[2].isdigit()]
    return sum(found) if len(found) == 2 else None


def _number(text: str | None) -> float | None:
    try:
        return None if text is None else float(text)
    except ValueError:
        return None


def ticks(uptime_s: float | None) -> int | None:
    """Convert seconds since boot to USER_HZ ticks."""
    return None if uptime_s is None else int(uptime_s * USER_HZ)
