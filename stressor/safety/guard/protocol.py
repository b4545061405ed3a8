"""The guard's line protocol: parses replies and formats trip limits.

Lines come from an overloaded host, through a login shell that may print anything. A line that does not match exactly is
Noise, which is never evidence (I5). Missing required fields get no defaults.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from stressor.base.common.metrics_url import find_metrics_problem, is_tls_url
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN, HostProof, HostState, Survivor
from stressor.base.model.plans import RUN_ID_PATTERN
from stressor.base.model.signals import Trip, TripLimit

PROOF_STATES = frozenset({HostState.CLEAN, HostState.STOPPED, HostState.SURVIVORS, HostState.UNVERIFIED})
_ANSWER = re.compile(r"(\d{1,9}) (ok|err) ([a-z-]+)(?: (.*))?")
_REPORT = re.compile(r"! (watch|survivor|proof) (\d{1,9}) (.+)")
_TRIPPED = re.compile(r"! tripped ([\w.:+/-]+)", re.ASCII)
_BEFORE = re.compile(r"! before ([\w.:+/@-]+)", re.ASCII)
_LATE = re.compile(r"! late n=(\d{1,9})")
_LATE_KILLER = re.compile(r"! late left_s=(\d{1,9}|none)")
_HELLO = re.compile(r"! hello kill (\S+) boot=\S+")
_NEVER_ARMED = re.compile(rf"! never-armed guards=(-|{RUN_ID_PATTERN}(?:,{RUN_ID_PATTERN})*)")
_STOPPED_RUN = re.compile(rf"! stopped ({RUN_ID_PATTERN}) processes=(\d{{1,9}}|-) age_ms=(\d{{1,12}})")
_MIN_SCANS = 2
"""A proof needs at least this many full scans of the host."""
_FACT = re.compile(r"([a-z0-9_]+)=(\S+)")


@dataclass(frozen=True, slots=True)
class Ack:
    """The guard executed or started a command. `facts` are key=value pairs."""

    sequence: int
    command: str
    facts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class GuardRefusal:
    """The guard rejected a command."""

    sequence: int
    command: str
    reason: str


@dataclass(frozen=True, slots=True)
class GuardSample:
    """The reply to `sample`: uptime in seconds and PSI stall totals in microseconds (None if unavailable)."""

    sequence: int
    boot_s: float
    cpu_some_us: int | None
    io_some_us: int | None
    io_full_us: int | None
    memory_some_us: int | None
    memory_full_us: int | None


@dataclass(frozen=True, slots=True)
class WatchReport:
    """The result of a scan for the run's load. The counts are None if the scan failed."""

    sequence: int
    processes: int | None
    cgroups: int | None
    commands: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SurvivorLine:
    """A marked process that survived the kill. A proof line with the same sequence number follows."""

    sequence: int
    survivor: Survivor


@dataclass(frozen=True, slots=True)
class ProofLine:
    """A kill result. `took_s` is measured on the host from the command. `uptime_s` is the time of the last scan."""

    sequence: int
    state: HostState
    stopped: int
    took_s: float
    detail: str
    uptime_s: float | None = None


@dataclass(frozen=True, slots=True)
class Tripped:
    """The guard killed the load without a command."""

    reason: str


@dataclass(frozen=True, slots=True)
class LateLoadKilled:
    """Processes that started after the kill were killed too."""

    processes: int


@dataclass(frozen=True, slots=True)
class LateKillerActive:
    """The host keeps killing late-starting load for `left_s` after a one-shot kill (0: not at all)."""

    left_s: float


@dataclass(frozen=True, slots=True)
class EarlierKill:
    """The run was already killed on this host. `reason` is that of the first kill."""

    reason: str


@dataclass(frozen=True, slots=True)
class StoppedRun:
    """A run that was first killed on this host `age_s` ago. This is not proof.

    `processes` is what was killed since, by whichever path. It is None in the report that precedes the first scan.
    """

    run: str
    processes: int | None
    age_s: float


@dataclass(frozen=True, slots=True)
class Noise:
    """An unrecognised line."""

    text: str


GuardMessage = (
    Ack
    | GuardRefusal
    | GuardSample
    | WatchReport
    | SurvivorLine
    | ProofLine
    | Tripped
    | LateLoadKilled
    | LateKillerActive
    | EarlierKill
    | Noise
)


def parse_guard_line(line: str) -> GuardMessage:
    """Parse one line from the guard or the kill script. Never raises."""
    if match := _ANSWER.fullmatch(line):
        return _parse_reply(int(match[1]), match[2], match[3], match[4] or "") or Noise(line)
    if match := _REPORT.fullmatch(line):
        return _parse_report(match[1], int(match[2]), _parse_facts(match[3])) or Noise(line)
    if match := _TRIPPED.fullmatch(line):
        return Tripped(match[1])
    if match := _LATE.fullmatch(line):
        return LateLoadKilled(int(match[1]))
    if match := _LATE_KILLER.fullmatch(line):
        return LateKillerActive(0.0 if match[1] == "none" else float(match[1]))
    if match := _BEFORE.fullmatch(line):
        return EarlierKill(match[1])
    return Noise(line)


def parse_kill_output(host: str, lines: Iterable[str], run: str | None = None) -> HostProof | None:
    """Return the last proof in the kill script's output, or None if there is none or it is for another run.

    The script uses sequence number 0. Lines with other numbers are ignored.
    """
    survivors: list[Survivor] = []
    proof, cause, late_s = None, "", None
    for line in lines:
        message = parse_guard_line(line)
        if (hello := _HELLO.fullmatch(line)) and run not in (None, hello[1]):
            return None
        if isinstance(message, EarlierKill):
            cause = message.reason
        if isinstance(message, LateKillerActive):
            late_s = message.left_s
        if isinstance(message, SurvivorLine) and message.sequence == 0:
            survivors.append(message.survivor)
        if isinstance(message, ProofLine) and message.sequence == 0:
            proof = build_host_proof(host, message, tuple(survivors))
            survivors = []
    if proof is None:
        return None
    proof = replace(proof, cause=cause, late_s=late_s)
    return _downgrade_proof(proof, tuple(survivors)) if survivors else proof


def parse_late_kill_seconds(ack: Ack) -> float | None:
    """Return how long the host keeps killing late-starting load after `quit`, or None if there was no kill."""
    value = _parse_facts(" ".join(ack.facts)).get("late_s")
    return None if value is None else float(_parse_count(value) or 0)


def find_boot_id_problem(arm_facts: Iterable[str], node_boot_id: str) -> str | None:
    """Return why the guard that sent `ok arm` may not be on the node with `node_boot_id`, or None if it is."""
    boot_id = _parse_facts(" ".join(arm_facts)).get("boot_id") or "-"
    # A missing boot ID is never a match (I11).
    if boot_id == "-":
        problem = "the guard could not read the host's boot ID"
    elif not node_boot_id:
        problem = "the API reports no boot ID for its node"
    elif boot_id != node_boot_id:
        problem = f"its boot ID is {boot_id}, but its node reports {node_boot_id}: it rebooted or is another machine"
    else:
        return None
    return f"{problem}; run `stressor preflight --only boot-id`"


def parse_never_armed(lines: Iterable[str]) -> tuple[str, ...] | None:
    """If the target run was never armed on the host, return the runs that have a guard there. Else return None."""
    match = next(filter(None, map(_NEVER_ARMED.fullmatch, lines)), None)
    if match is None:
        return None
    return () if match[1] == "-" else tuple(match[1].split(","))


def parse_stopped_runs(output: bytes) -> tuple[StoppedRun, ...]:
    """Return the last report of each run in the kill script's output."""
    runs = {}
    for line in output.decode("utf-8", "replace").splitlines():
        if match := _STOPPED_RUN.fullmatch(line):
            runs[match[1]] = StoppedRun(match[1], _parse_count(match[2]), int(match[3]) / 1000)
    return tuple(runs.values())


def build_host_proof(host: str, line: ProofLine, survivors: tuple[Survivor, ...]) -> HostProof:
    """Build a HostProof from a proof line and the survivors listed before it."""
    proof = HostProof(host, line.state, line.stopped, survivors, line.took_s, line.detail, uptime_s=line.uptime_s)
    return _downgrade_proof(proof, survivors) if survivors else proof


def _downgrade_proof(proof: HostProof, survivors: tuple[Survivor, ...]) -> HostProof:
    """Downgrade a clean proof to UNVERIFIED, because the host also reported survivors."""
    if proof.state not in PROVEN:
        return proof
    detail = f"{proof.state} reported with {len(survivors)} survivors"
    return replace(proof, state=HostState.UNVERIFIED, survivors=survivors, detail=detail)


def _parse_reply(sequence: int, status: str, command: str, rest: str) -> GuardMessage | None:
    if status == "err":
        return GuardRefusal(sequence, command, rest)
    if command == "sample":
        return _parse_sample(sequence, _parse_facts(rest))
    return Ack(sequence, command, tuple(rest.split()))


def _parse_sample(sequence: int, facts: Mapping[str, str]) -> GuardMessage | None:
    boot_s = _parse_seconds(facts.get("boot"))
    if boot_s is None:
        return None
    return GuardSample(
        sequence,
        boot_s,
        cpu_some_us=_parse_count(facts.get("psi_cpu_some_us")),
        io_some_us=_parse_count(facts.get("psi_io_some_us")),
        io_full_us=_parse_count(facts.get("psi_io_full_us")),
        memory_some_us=_parse_count(facts.get("psi_memory_some_us")),
        memory_full_us=_parse_count(facts.get("psi_memory_full_us")),
    )


def _parse_report(kind: str, sequence: int, facts: Mapping[str, str]) -> GuardMessage | None:
    if kind == "watch":
        commands = facts.get("comms", "-")
        names = () if commands == "-" else tuple(commands.split(","))
        processes, cgroups = _parse_count(facts.get("processes")), _parse_count(facts.get("cgroups"))
        return WatchReport(sequence, processes, cgroups, names)
    return _parse_survivor(sequence, facts) if kind == "survivor" else _parse_proof(sequence, facts)


def _parse_survivor(sequence: int, facts: Mapping[str, str]) -> GuardMessage | None:
    pid = _parse_count(facts.get("pid"))
    if pid is None:
        return None
    fields = (facts.get("comm", "-"), facts.get("state", "-"), facts.get("wchan", "-"))
    age_s = _parse_seconds(facts.get("age_s"))
    return SurvivorLine(sequence, Survivor(pid, *fields, 0.0 if age_s is None else age_s))


def _parse_proof(sequence: int, facts: Mapping[str, str]) -> GuardMessage | None:
    stopped, took_ms = _parse_count(facts.get("stopped")), _parse_count(facts.get("took_ms"))
    states = {str(state): state for state in PROOF_STATES}
    state = states.get(facts.get("state", ""))
    if state is None or stopped is None or took_ms is None:
        return None
    if state in PROVEN and (_parse_count(facts.get("scans")) or 0) < _MIN_SCANS:
        return None
    detail, uptime_s = facts.get("detail", "-"), _parse_seconds(facts.get("uptime_s"))
    detail = "" if detail == "-" else detail
    return ProofLine(sequence, state, stopped, took_ms / 1000, detail, uptime_s)


def _parse_facts(text: str) -> Mapping[str, str]:
    matches = (_FACT.fullmatch(token) for token in text.split(" "))
    return {match[1]: match[2] for match in matches if match is not None}


def _parse_count(text: str | None) -> int | None:
    return int(text) if text is not None and re.fullmatch(r"[0-9]{1,18}", text) else None


def _parse_seconds(text: str | None) -> float | None:
    return float(text) if text is not None and re.fullmatch(r"[0-9]{1,12}(\.[0-9]{1,6})?", text) else None


FSYNC_BUCKETS_S = tuple(0.001 * 2**n for n in range(14))
"""The bounds of etcd's fsync histogram: 1 ms to 8.192 s, doubling (etcd's wal/metrics.go)."""


_CERTIFICATE_PATH = re.compile(r"/[A-Za-z0-9./_@+-]{1,400}")
"""What limits.sh accepts. Three such paths fit in a command line."""


def format_etcd_source(host: Host) -> str | None:
    """Return the metrics URL and its certificates as the guard takes them, or None if it cannot use them."""
    url = host.etcd_metrics_url
    if url is None or find_metrics_problem(host) is not None:
        return None
    paths = [path for path in (host.etcd_ca_file, host.etcd_cert_file, host.etcd_key_file) if path and is_tls_url(url)]
    return ",".join((url, *paths)) if all(map(_CERTIFICATE_PATH.fullmatch, paths)) else None


def format_limit_args(limits: Iterable[TripLimit], etcd_source: str | None) -> tuple[str, ...]:
    """Format the limits as `arm` arguments for one host.

    The etcd fsync limit needs the result of `format_etcd_source`, and is rounded up to the next histogram bucket bound.
    """
    return tuple(arg for limit in limits for arg in _format_limit(limit, etcd_source))


def _format_limit(limit: TripLimit, source: str | None) -> Iterator[str]:
    if limit.above is None:
        return
    if limit.trip is Trip.FLUSH:
        yield f"flush={limit.above * 1000:.0f}:{limit.window_s:g}"
    elif limit.trip is not Trip.ETCD_FSYNC:
        yield f"{limit.trip}={limit.above * 100:.0f}:{limit.window_s:g}"
    elif source is not None:
        bound = next((bucket_s for bucket_s in FSYNC_BUCKETS_S if bucket_s >= limit.above), None)
        if bound is not None:
            yield f"etcd_fsync={bound:g}:{limit.window_s:g}:{source}"
