"""Poll the tested hosts over SSH for OOM kills, restarts and the loaded nodes' state: one login per host and poll."""

import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.access.ssh.base import Remote
from stressor.access.ssh.dialer import try_start_thread
from stressor.access.ssh.query import QueryFailure, query_host
from stressor.base.common.clock import Clock
from stressor.base.common.framing import ScriptFacts, build_script_query, parse_unsigned_int
from stressor.base.model.hosts import Host, Role
from stressor.measure.soak.events_model import Cause, CoverageGap, HostScope, Poll, PolledEvent, clamp_time
from stressor.measure.soak.kernel_limits import KERNEL_LIMITS_SCRIPT, LimitUsage, parse_kernel_limits
from stressor.measure.soak.node_state import NodeRecorder, list_restarts
from stressor.measure.workloads.base import kernel_log
from stressor.measure.workloads.base.driver import API_PROCESS_SCRIPT, PROCESS_QUERY_TIMEOUT_S
from stressor.measure.workloads.base.leftovers import LEFTOVERS_SCRIPT, Leftover
from stressor.measure.workloads.base.process_counters import (
    PROCESSES_ARGS,
    PROCESSES_SCRIPT,
    HostCounters,
    parse_counter_facts,
)

MAX_LOGINS = 16
"""At the same time. Key exchanges share a core with the controller."""
SUBJECT = "OOM kills and restarts"
SCRIPT_NAME = "soak"
_COUNTERS_SCRIPT = """\
sed 's/[. ].*//; s/^/uptime=/' /proc/uptime </dev/null
sed -n 's/^oom_kill /kills=/p' /proc/vmstat </dev/null
"""
_SCRIPT = _COUNTERS_SCRIPT + kernel_log.READ_LOG_SCRIPT
_CAUSES_BY_LIMIT = {
    kernel_log.OomLimit.NODE: Cause.NODE_OOM_KILL,
    kernel_log.OomLimit.OWN: Cause.LIMIT_OOM_KILL,
    None: Cause.UNIDENTIFIED_OOM_KILL,
}
_TICKS_PER_S = 100
"""USER_HZ, the unit of a process's start time."""


@dataclass(frozen=True, slots=True)
class _OomKill:
    uptime_s: float | None
    cause: Cause
    victim: str


@dataclass(frozen=True, slots=True)
class _HostReading:
    """`kill_count` counts from `boot_s`. Each of the `api_servers` is a pid and a start time.

    Only a loaded or control-plane node has `counters`, and only one with churn has `leftovers`.
    `limits` is None unless they were due.
    """

    at_s: float
    boot_s: float
    kill_count: int
    kills: tuple[_OomKill, ...]
    api_servers: tuple[str, ...]
    counters: HostCounters | None
    leftovers: set[Leftover] | None
    limits: list[LimitUsage] | None

    def get_kill_time(self, kill: _OomKill) -> float | None:
        return None if kill.uptime_s is None else self.boot_s + kill.uptime_s


@dataclass(slots=True)
class HostPoller:
    """Compares each host with its last reading. Counters and start times persist, so a poll covers failed ones.

    After the first poll, `wait_turns` comes before each login, and takes the number of other hosts to wait for.
    """

    hosts: Sequence[Host]
    connect: Callable[[Host], Remote]
    clock: Clock
    started_s: float
    nodes: NodeRecorder = field(default_factory=NodeRecorder)
    wait_turns: Callable[[int], object] = lambda _count: None
    _readings: dict[str, _HostReading] = field(default_factory=dict, init=False)
    _explained_counts: dict[str, int] = field(default_factory=dict, init=False)
    _has_polled: bool = field(default=False, init=False)

    def poll(self, is_cancelled: Callable[[], bool]) -> Poll:
        at_s = self.clock.now_s()
        answers = self._read_hosts(is_cancelled)
        events: list[PolledEvent] = []
        lost, pending = [], []
        for host in self.hosts:
            name = host.name
            previous, reading = self._readings.get(name), answers.get(name, "the host was not queried")
            since_s = self.started_s if previous is None else previous.at_s
            if isinstance(reading, str):
                pending.append(CoverageGap(SUBJECT, name, since_s, at_s, reading))
                continue
            if problem := self._explain_lost_kills(previous, reading):
                lost.append(CoverageGap(SUBJECT, name, since_s, reading.at_s, problem))
            restarts = (*self._find_restart(previous, reading), *self._find_node_restarts(previous, reading))
            for event_s, cause, text in (*self._find_kills(name, reading), *restarts):
                events.append(
                    PolledEvent(clamp_time(event_s, since_s, reading.at_s), cause, HostScope.TESTED, name, text)
                )
            self._readings[name] = reading
            self.nodes.add_reading(name, reading.at_s, reading.counters, reading.leftovers)
            if reading.limits is not None:
                self.nodes.record_limits(name, reading.limits)
        self.nodes.record_memory()
        self._has_polled = True
        server_count = sum(bool(reading.api_servers) for reading in self._readings.values())
        return Poll(at_s, tuple(events), lost=tuple(lost), pending=tuple(pending), api_server_count=server_count)

    def _read_hosts(self, is_cancelled: Callable[[], bool]) -> dict[str, _HostReading | str]:
        """Daemon threads do the logins, because a thread pool would delay the exit after a stop."""
        answers: dict[str, _HostReading | str] = {}
        finished = threading.Semaphore(0)

        def read_group(first: int) -> None:
            try:
                for place in range(first, len(self.hosts), MAX_LOGINS):
                    if self._has_polled:
                        self.wait_turns(first if place == first else MAX_LOGINS)
                    if not is_cancelled():
                        answers[self.hosts[place].name] = self._read_host(self.hosts[place])
            finally:
                finished.release()

        thread_count = 0
        for first in range(min(MAX_LOGINS, len(self.hosts))):
            thread_count += try_start_thread(partial(read_group, first), "soak-host")
        for _ in range(thread_count):
            finished.acquire()
        return answers

    def _read_host(self, host: Host) -> _HostReading | str:
        """Return the reading, or why there is none."""
        has_limits = host.name in self.nodes.limits_due
        scripts = {
            _SCRIPT: True,
            API_PROCESS_SCRIPT: host.apiserver_url is not None,
            PROCESSES_SCRIPT: bool(self.nodes.list_programs(host.name)),
            LEFTOVERS_SCRIPT: host.name in self.nodes.with_churn,
            KERNEL_LIMITS_SCRIPT: has_limits,
        }
        body = "".join(script for script, is_needed in scripts.items() if is_needed)
        parse = partial(self._parse_reading, host, has_limits=has_limits)
        query = build_script_query(SCRIPT_NAME, body, *PROCESSES_ARGS, parse=parse)
        reading = query_host(self.connect, host, query, PROCESS_QUERY_TIMEOUT_S)
        return "the host did not respond" if isinstance(reading, QueryFailure) else reading

    def _parse_reading(self, host: Host, facts: ScriptFacts, *, has_limits: bool) -> _HostReading | str:
        has_programs, has_churn = bool(self.nodes.list_programs(host.name)), host.name in self.nodes.with_churn
        uptime_s = parse_unsigned_int(facts.get_last("uptime") or "")
        kill_count = parse_unsigned_int(facts.get_last("kills") or "")
        if uptime_s is None or kill_count is None:
            return "the kernel reports no uptime or no oom_kill counter"
        counters = parse_counter_facts(facts) if has_programs else None
        if has_programs and counters is None:
            return "the host's list of processes is malformed"
        now_s, kills = self.clock.now_s(), tuple(_parse_kills(host, facts.get_all(kernel_log.LOG_KEY)))
        api_servers = facts.get_all("apiserver")
        leftovers = self.nodes.find_leftovers(host.name, facts) if has_churn else None
        limits = parse_kernel_limits(host.name, facts) if has_limits else None
        return _HostReading(now_s, now_s - uptime_s, kill_count, kills, api_servers, counters, leftovers, limits)

    def _explain_lost_kills(self, previous: _HostReading | None, reading: _HostReading) -> str:
        if previous is not None:
            has_rebooted = reading.boot_s > previous.at_s or reading.kill_count < previous.kill_count
            return "the host rebooted" if has_rebooted else ""
        if not self._has_polled:
            return ""
        # Without a counter from before the load, the log must have every kill since then.
        times_s = [at_s for at_s in map(reading.get_kill_time, reading.kills) if at_s is not None]
        if len(times_s) >= reading.kill_count or any(at_s < self.started_s for at_s in times_s):
            return ""
        return "the first poll failed, and the kernel log is incomplete"

    def _find_kills(self, host: str, reading: _HostReading) -> Iterator[tuple[float | None, Cause, str]]:
        previous = self._readings.get(host)
        if previous is None:
            kills = [kill for kill in reading.kills if self._is_since_start(reading.get_kill_time(kill), reading)]
            explained_count = reading.kill_count
        else:
            earlier = {(kill.uptime_s, kill.victim) for kill in previous.kills}
            kills = [kill for kill in reading.kills if (kill.uptime_s, kill.victim) not in earlier]
            if previous.kill_count and not previous.kills:
                # The last poll may have failed to read the log, so only their times can show that these kills are new.
                kills = [kill for kill in kills if (reading.get_kill_time(kill) or 0.0) >= previous.at_s]
            # A running total, because a kill during a poll is in that poll's log, but in the next poll's counter.
            explained_count = self._explained_counts[host] + len(kills)
        for kill in kills:
            reason = "because the node was out of memory" if kill.cause is Cause.NODE_OOM_KILL else "at a memory limit"
            yield reading.get_kill_time(kill), kill.cause, f"{kill.victim} was OOM-killed {reason}"
        if reading.kill_count > explained_count:
            text = f"the kernel log lacks {reading.kill_count - explained_count} of the OOM kills since the last poll"
            yield None, Cause.UNIDENTIFIED_OOM_KILL, text
        self._explained_counts[host] = max(explained_count, reading.kill_count)

    def _is_since_start(self, at_s: float | None, reading: _HostReading) -> bool:
        # The uptime is in whole seconds.
        return at_s is not None and self.started_s <= at_s <= reading.at_s + 1

    def _find_restart(
        self, previous: _HostReading | None, reading: _HostReading
    ) -> Iterator[tuple[float | None, Cause, str]]:
        earlier = set(previous.api_servers if previous else ())
        start_s = None
        for process in sorted(set(reading.api_servers) - earlier):
            ticks = parse_unsigned_int(process.partition(" ")[2])
            if ticks is not None:
                start_s = reading.boot_s + ticks / _TICKS_PER_S
        has_exited = not earlier.issubset(reading.api_servers)
        if has_exited or (previous is None and self._is_since_start(start_s, reading)):
            text = "the API server had exited" if start_s is None else "the API server restarted"
            yield start_s, Cause.API_SERVER_RESTART, text

    def _find_node_restarts(
        self, previous: _HostReading | None, reading: _HostReading
    ) -> Iterator[tuple[float | None, Cause, str]]:
        if reading.counters is None:
            return
        for name, ticks in list_restarts(previous.counters if previous else None, reading.counters):
            start_s = None if ticks is None else reading.boot_s + ticks / _TICKS_PER_S
            if previous is not None or self._is_since_start(start_s, reading):
                text = f"{name} had exited" if start_s is None else f"{name} restarted"
                yield start_s, Cause.NODE_PROGRAM_RESTART, text


def is_control_plane_or_etcd(host: Host) -> bool:
    return bool(host.roles & {Role.CONTROL_PLANE, Role.ETCD}) or host.etcd_metrics_url is not None


def _parse_kills(host: Host, lines: Iterable[str]) -> Iterator[_OomKill]:
    for kill in kernel_log.parse_kills(lines):
        cause = _CAUSES_BY_LIMIT[kill.limit]
        # On a worker, these names are those of applications.
        is_control_plane = kill.program in kernel_log.CONTROL_PLANE_PROGRAMS and is_control_plane_or_etcd(host)
        if cause is not Cause.NODE_OOM_KILL and is_control_plane:
            cause = Cause.CONTROL_PLANE_OOM_KILL
        yield _OomKill(kill.uptime_s, cause, kill.victim)
