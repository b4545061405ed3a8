"""Parse the output of the host scripts: processes, configuration files, certificates, data directory and log.

Each frame is parsed independently. Command lines may be missing because a process's memory is locked; its threads are
still known.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from stressor.base.common.framing import ScriptFacts, parse_facts, parse_int
from stressor.safety.etcd.model.readings import (
    USER_HZ,
    Certificate,
    DeviceCounters,
    FilesystemSpace,
    MemberIdentity,
    ProcessInfo,
    ThreadState,
)
from stressor.safety.etcd.probes.flags import parse_etcd_args

_TASK = re.compile(r"/proc/\d+/task/(\d+)/(stat|wchan):(.*)")
_LOCK = re.compile(r"\d+: FLOCK +\S+ +\S+ +(\d+) ([0-9a-f]+):([0-9a-f]+):(\d+) ")
_UNIX = re.compile(r"(\d{9,11})(?:\.(\d{1,9}))?")
_HOLDER = re.compile(r"([0-9]{1,10}) (.+)")
_NO_WCHAN = ("", "0")
_K3S_PEER_PORT = 2380
"""Port 2379 proves nothing: a k3s server with `disable-etcd` has a load balancer there."""

HIDDEN_PROCESSES = "some processes could not be inspected; log in as root or use sudo, or retry if the host is busy"
"""The problem to report for a scan without `sees_all`."""


@dataclass(frozen=True, slots=True)
class ListeningSocket:
    """A listening TCP socket in the host network. `queued` is its accept queue."""

    port: int
    queued: int
    inode: str


@dataclass(frozen=True, slots=True)
class FileLock:
    """A flock(2) lock from /proc/locks: the holder, the device numbers and the inode."""

    pid: int
    device: tuple[int, int]
    inode: int


@dataclass(frozen=True, slots=True)
class ScannedEtcd:
    """A process that runs etcd. `in_host_network` is None if unknown. `environment` has only ETCD_ variables.

    `open_data_dir` is the data directory whose db the process has open; empty if it has none.
    """

    info: ProcessInfo
    threads: tuple[ThreadState, ...] = ()
    io_bytes: int | None = None
    inodes: frozenset[str] = frozenset()
    in_host_network: bool | None = None
    log_path: str = ""
    environment: tuple[str, ...] = ()
    shim: ProcessInfo | None = None
    open_data_dir: str = ""


@dataclass(frozen=True, slots=True)
class ProcessScan:
    """One scan of a host's /proc.

    `unix_s` is the host's wall clock. `psi_us` is the total full I/O stall time since boot. `disks` is keyed by major
    and minor number. If `sees_all` is False (no root, or a timeout), `etcds` may be incomplete.
    """

    unix_s: float | None
    uptime_s: float | None
    psi_us: int | None
    sockets: tuple[ListeningSocket, ...]
    locks: tuple[FileLock, ...]
    etcds: tuple[ScannedEtcd, ...]
    sees_all: bool
    apiserver: ProcessInfo | None = None
    disks: Mapping[tuple[int, int], DeviceCounters] = field(default_factory=dict)
    lock_holders: Mapping[int, str] = field(default_factory=dict)
    """The command name of each process that holds a lock, by pid."""
    has_sqlite_k3s: bool = False
    """Whether a k3s process in the host's network has its SQLite database open."""

    def list_ports(self, process: ScannedEtcd) -> frozenset[int]:
        """Return the TCP ports on which `process` listens in the host's network."""
        return frozenset(socket.port for socket in self.sockets if socket.inode in process.inodes)

    def is_serving_etcd(self, process: ScannedEtcd) -> bool:
        """Return whether a k3s process has etcd's db or peer port open."""
        return bool(process.open_data_dir) or _K3S_PEER_PORT in self.list_ports(process)


def parse_process_scan(text: str) -> ProcessScan | None:
    """Parse the output of process_scan.sh and cmdlines.sh. Return None if it is incomplete."""
    facts = parse_facts("process_scan", text)
    if facts is None or facts.get_last("looked") is None:
        return None
    cmdlines = parse_facts("cmdlines", text) or ScriptFacts({})
    unix_s, _ = parse_host_clock(facts.get_last("unix") or "")
    servers = [
        _parse_process_info(facts, cmdlines, line)
        for line in facts.get_all("apiserver")
        if _is_in_host_network(facts, line.partition(" ")[0]) is not False
    ]
    sockets = tuple(filter(None, map(_parse_socket, facts.get_all("tcp"))))
    listening = frozenset(socket.inode for socket in sockets)
    processes = [_parse_etcd_process(facts, cmdlines, line, listening) for line in facts.get_all("etcd")]
    sqlite_users = [process for process in processes if facts.get_all(f"sqlite:{process.info.pid}")]
    scan = ProcessScan(
        unix_s,
        _parse_float(facts.get_last("uptime")),
        _parse_psi_total(facts.get_last("psi") or ""),
        sockets,
        tuple(filter(None, map(_parse_lock, facts.get_all("lock")))),
        (),
        _has_seen_all_processes(facts, cmdlines),
        next(filter(None, servers), None),
        dict(_parse_diskstats(facts.get_all("disk"), facts.get_all("uncounted"))),
        {int(match[1]): match[2] for match in map(_HOLDER.match, facts.get_all("holder")) if match},
        any(process.in_host_network is not False for process in sqlite_users),
    )
    etcds = (process for process in processes if _is_etcd_server(process, scan, uses_sqlite=process in sqlite_users))
    return replace(scan, etcds=tuple(etcds))


def _has_seen_all_processes(facts: ScriptFacts, cmdlines: ScriptFacts) -> bool:
    if facts.get_last("user") != "root" or facts.get_all("hidden"):
        return False
    # Only its command line shows a k3s server that is still starting. If those were cut off, etcd would look absent.
    has_k3s = any(not line.endswith("/etcd") for line in facts.get_all("etcd"))
    return bool(cmdlines.values) or not has_k3s


def _parse_diskstats(rows: Iterable[str], uncounted: Iterable[str]) -> Iterable[tuple[tuple[int, int], DeviceCounters]]:
    """Yield the devices that keep I/O statistics.

    Some never report busy time (md on old kernels), and others have `/sys/block/NAME/queue/iostats` turned off.
    """
    disabled = [re.escape(path.split("/")[3]) for path in uncounted if path.count("/") > 3]
    disabled_pattern = re.compile(rf"(?:{'|'.join(disabled)})(?:p?\d+)?") if disabled else None
    for row in rows:
        columns = row.split()
        numbers = [int(column) for column in (*columns[:2], *columns[3:]) if column.isdigit()]
        if len(columns) < 14 or len(numbers) != len(columns) - 1 or not numbers[11]:
            continue
        if disabled_pattern is None or disabled_pattern.fullmatch(columns[2]) is None:
            flushes = numbers[17] if len(numbers) > 17 else 0
            yield (numbers[0], numbers[1]), DeviceCounters(numbers[2], numbers[6] + flushes, numbers[10])


def _is_etcd_server(process: ScannedEtcd, scan: ProcessScan, *, uses_sqlite: bool) -> bool:
    """Return whether a process of the etcd or k3s executable is an etcd server.

    k3s, its containerd and its kubectl are one file. Some releases give a server the title `k3s agent` (k3s #10622), so
    what the process holds open decides. The title counts only for a server that has opened no datastore yet.
    """
    argv = process.info.argv
    if process.info.exe.rpartition("/")[2] == "etcd":
        return not _is_proxy(argv, process.environment)
    if scan.is_serving_etcd(process):
        return True
    return not uses_sqlite and re.search(r"(^|[\s/-])server(\s|$)", " ".join(argv[:2])) is not None


def _is_proxy(argv: Sequence[str], environment: Sequence[str]) -> bool:
    """Return whether an etcd executable runs as a proxy, which is not a member.

    OpenShift runs `etcd grpc-proxy` beside each member, with the member's ETCD_DATA_DIR.
    """
    if len(argv) > 1 and argv[1] in ("grpc-proxy", "gateway"):
        return True
    return parse_etcd_args(argv, environment).get("proxy") in ("on", "readonly")


def _parse_etcd_process(facts: ScriptFacts, cmdlines: ScriptFacts, line: str, listening: frozenset[str]) -> ScannedEtcd:
    pid = line.partition(" ")[0]
    shims = [_parse_process_info(facts, cmdlines, shim_line) for shim_line in facts.get_all(f"shim:{pid}")]
    log_path = facts.get_last(f"stderr:{pid}") or ""
    exited = ProcessInfo(parse_int(pid) or 0, line.partition(" ")[2], 0, argv=cmdlines.get_all(f"argv:{pid}"))
    return ScannedEtcd(
        _parse_process_info(facts, cmdlines, line) or exited,
        _parse_threads(facts.get_all(f"thread:{pid}")),
        _sum_io_bytes(facts.get_all(f"io:{pid}")),
        listening.intersection(re.findall(r"\d+", " ".join(facts.get_all(f"owns:{pid}")))),
        _is_in_host_network(facts, pid),
        log_path if log_path.startswith("/") else "",
        cmdlines.get_all(f"env:{pid}"),
        next(filter(None, shims), None),
        (facts.get_last(f"db:{pid}") or "").removesuffix("/member/snap/db"),
    )


def _is_in_host_network(facts: ScriptFacts, pid: str) -> bool | None:
    """A pod network has different listeners on the same ports."""
    namespace, host_namespace = facts.get_last(f"net:{pid}"), facts.get_last("net")
    return None if namespace is None or host_namespace is None else namespace == host_namespace


def _parse_process_info(facts: ScriptFacts, cmdlines: ScriptFacts, line: str) -> ProcessInfo | None:
    """Parse `PID FILE` and add the start time. Return None if the process had already exited."""
    pid, _, path = line.partition(" ")
    stat = (facts.get_last(f"stat:{pid}") or "").rpartition(") ")[2].split()
    if not pid.isdigit() or len(stat) < 20:
        return None
    cgroup = _choose_cgroup_path(facts.get_all(f"cgroup:{pid}"))
    return ProcessInfo(int(pid), path, int(stat[19]), cgroup, cmdlines.get_all(f"argv:{pid}"))


def _choose_cgroup_path(lines: Sequence[str]) -> str:
    """Return the cgroup path, preferring systemd's hierarchy, then the unified one, then the longest."""
    entries = [line.split(":", 2) for line in lines if line.count(":") >= 2]
    ranked = sorted(entries, key=lambda entry: ("systemd" in entry[1], entry[0] == "0", len(entry[2])))
    paths = [path for *_, path in reversed(ranked) if path != "/"]
    return paths[0] if paths else ""


def _parse_threads(lines: Iterable[str]) -> tuple[ThreadState, ...]:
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
    return tuple(ThreadState(tid, state, waits.get(tid, "")) for tid, state in states.items() if state)


def _parse_socket(row: str) -> ListeningSocket | None:
    """Parse a /proc/net/tcp row. For a listener, the receive queue counts connections (proc(5))."""
    columns = row.split()
    try:
        port, queued = int(columns[1].rpartition(":")[2], 16), int(columns[4].partition(":")[2], 16)
        return ListeningSocket(port, queued, columns[9])
    except IndexError, ValueError:
        return None


def _parse_lock(row: str) -> FileLock | None:
    match = _LOCK.match(row)
    if match is None:
        return None
    return FileLock(int(match[1]), (int(match[2], 16), int(match[3], 16)), int(match[4]))


def parse_host_clock(text: str) -> tuple[float | None, float]:
    """Parse `date +%s.%N` into a time and its error. busybox has no nanoseconds, which gives an error of 0.5 s."""
    match = _UNIX.match(text)
    if match is None:
        return None, 0.0
    return float(f"{match[1]}.{match[2] or '5'}"), 0.0 if match[2] else 0.5


def _parse_psi_total(line: str) -> int | None:
    match = re.search(r"\btotal=(\d+)$", line)
    return int(match[1]) if match else None


def _sum_io_bytes(lines: Sequence[str]) -> int | None:
    """Return read plus written bytes, or None unless both are present."""
    values = [int(line.rpartition(" ")[2]) for line in lines if line.rpartition(" ")[2].isdigit()]
    return sum(values) if len(values) == 2 else None


def _parse_float(text: str | None) -> float | None:
    try:
        return None if text is None else float(text)
    except ValueError:
        return None


def convert_to_ticks(uptime_s: float | None) -> int | None:
    """Convert seconds since boot to USER_HZ ticks."""
    return None if uptime_s is None else int(uptime_s * USER_HZ)


LOG_SPAN_S = 900.0
"""Maximum age of a log line: three times the kubelet's longest restart back-off of 5 min."""
_STAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?")
_LOG_METADATA_KEYS = frozenset({"level", "ts", "logger", "caller", "msg", "stacktrace"})
_JSON_FIELD = re.compile(r'"([\w-]+)":"((?:[^"\\]|\\.)*)"')
_CRI = re.compile(r"^\S+ std(?:out|err) [FP] ")


@dataclass(frozen=True, slots=True)
class DataDirInfo:
    """The data directory. `db` is the device and inode of the file that etcd locks; `replacing` is set during a
    replacement."""

    storage: FilesystemSpace
    db: tuple[int, int] | None = None
    replacing: MemberIdentity | None = None
    has_db: bool | None = None
    has_wal: bool | None = None
    db_path: str = ""
    db_size_bytes: int | None = None


def parse_files(text: str, paths: Sequence[str]) -> dict[str, str]:
    """Return file contents by path. Unreadable files are omitted."""
    facts = parse_facts("read_files", text)
    if facts is None:
        return {}
    texts = {path: "\n".join(facts.get_all(str(n))) for n, path in enumerate(paths, 1)}
    return {path: content for path, content in texts.items() if content}


def extract_config_text(text: str) -> str:
    """Return the first file with its YAML indentation, which `parse_facts` would strip."""
    has_started, lines = False, []
    for line in text.splitlines():
        has_started = has_started or line == "stressor-facts read_files"
        if has_started and line.startswith("1="):
            lines.append(line[2:])
    return "\n".join(lines)


def parse_certificates(path: str, pem: str) -> tuple[Certificate, ...]:
    """Return the certificates in a PEM text; empty if it is invalid."""
    # Imported late to keep --help fast.
    from cryptography import x509

    try:
        # Certificate fields are parsed lazily, so reading them can also raise.
        return tuple(
            Certificate(
                path,
                certificate.not_valid_before_utc.timestamp(),
                certificate.not_valid_after_utc.timestamp(),
                certificate.subject.rfc4514_string(),
            )
            for certificate in x509.load_pem_x509_certificates(pem.encode())
        )
    except ValueError, x509.InvalidVersion:
        return ()


def parse_data_dir_info(text: str) -> DataDirInfo | None:
    """Parse the output of data_dir.sh. Return None if it is incomplete or has no data on the directory."""
    facts = parse_facts("data_dir", text)
    if facts is None:
        return None
    is_db_unknown = facts.get_last("db_unknown") is not None
    has_wal = {"yes": True, "no": False}.get(facts.get_last("wal") or "")
    if facts.get_last("missing") is not None and not is_db_unknown:
        return DataDirInfo(FilesystemSpace(), has_db=False, has_wal=has_wal)
    if facts.get_last("folder") is None:
        return None
    device, free_kib = parse_df_row(facts.get_all("k"))
    _, free_inodes = parse_df_row(facts.get_all("i"))
    device_text, _, remainder = (facts.get_last("db") or "").partition(":")
    inode_text, _, size_text = remainder.partition(":")
    device_number, inode = parse_int(device_text), parse_int(inode_text)
    if device_number is not None and not 0 <= device_number < 2**63:
        device_number = None  # Not a valid dev_t: major(3) would raise.
    return DataDirInfo(
        FilesystemSpace(None if free_kib is None else free_kib * 1024, free_inodes, device),
        None if device_number is None or inode is None else (device_number, inode),
        _parse_replacement_marker(facts.get_last("replacing")),
        True if inode is not None else None if is_db_unknown or free_kib is None else False,
        has_wal,
        f"{facts.get_last('folder')}/member/snap/db",
        parse_int(size_text),
    )


def _parse_replacement_marker(marker: str | None) -> MemberIdentity | None:
    fields = (marker or "").split()
    return MemberIdentity(fields[0], fields[1], tuple(fields[2].split(","))) if len(fields) == 3 else None


def parse_df_row(lines: Sequence[str]) -> tuple[str, int | None]:
    """Return the device and the free units from the last line of `df -P`.

    The first and last columns may contain spaces, so the number is located by the percent sign. btrfs reports no inode
    count.
    """
    columns = lines[-1].split() if len(lines) > 1 else []
    for index, column in enumerate(columns):
        if index and column.endswith("%") and (free := parse_int(columns[index - 1])) is not None:
            return columns[0], free if free >= 0 else None
    return (columns[0] if columns else ""), None


@dataclass(frozen=True, slots=True)
class LogTail:
    """The tail of etcd's log, and the container's restart count if the file name has it."""

    lines: tuple[str, ...]
    restarts: int | None = None


def parse_log_tail(text: str, *, since_unix_s: float | None, now_unix_s: float | None) -> LogTail | None:
    """Parse the output of log.sh. Return None if no log was found.

    Lines older than LOG_SPAN_S or from before `since_unix_s`, the start of the current process, are dropped. Lines
    without a timestamp are kept. Both times are on the host's clock.
    """
    facts = parse_facts("log", text)
    source = None if facts is None else facts.get_last("source")
    if facts is None or source is None:
        return None
    oldest = max(0.0 if now_unix_s is None else now_unix_s - LOG_SPAN_S, since_unix_s or 0.0)
    tail = facts.get_all("log")
    # Why an earlier process exited matters only while none is running.
    earlier = facts.get_all("earlier") if since_unix_s is None else ()
    logged = (*(line for line in earlier if line not in tail), *tail)
    lines = (_format_log_line(_CRI.sub("", line)) for line in _filter_recent_lines(logged, oldest))
    count = re.fullmatch(r".*/etcd/(\d+)\.log", source)
    return LogTail(tuple(lines), parse_int(count[1]) if count else None)


def _format_log_line(line: str) -> str:
    """Format a JSON log line as time, message and fields."""
    try:
        data = json.loads(line)
    except ValueError, RecursionError:
        # A fatal line ends in a stack trace and is cut off. The fields before that are complete.
        is_fatal = line.startswith(('{"level":"fatal"', '{"level":"panic"'))
        data = dict(_JSON_FIELD.findall(line)) if is_fatal else None
    if not isinstance(data, dict) or "msg" not in data:
        return line
    details = (f"{k}={v}" for k, v in data.items() if k not in _LOG_METADATA_KEYS)
    level = f"{data['level']}: " if data.get("level") in ("fatal", "panic") else ""
    return " ".join((str(data.get("ts", ""))[11:19], f"{level}{data['msg']}", *details)).strip()


def _filter_recent_lines(lines: Iterable[str], oldest_unix_s: float) -> Iterable[str]:
    for line in lines:
        stamp = _STAMP.search(line[:120])
        at_s = None if stamp is None else _parse_timestamp(stamp[0])
        if at_s is None or at_s >= oldest_unix_s:
            yield line


def _parse_timestamp(stamp: str) -> float | None:
    """Parse a timestamp, assuming UTC if it has no zone. Return None if it is invalid."""
    try:
        moment = datetime.fromisoformat(stamp)
    except ValueError:
        return None
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
