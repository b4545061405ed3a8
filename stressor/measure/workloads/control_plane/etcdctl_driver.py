"""Drive etcd write load with etcdctl on a member's host, outside any pod.

It runs in a transient systemd scope named after the run, which guards recognise and kill as a whole. `timeout`,
RuntimeMaxSec, the guard's deadline and the host timer each end it independently (I2). The SSH session returns its
output; if that breaks, the guards still see and stop the load.
"""

import contextlib
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from stressor.access.kube.job import validate_run_id
from stressor.access.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.access.ssh.query import (
    QueryFailure,
    get_value,
    run_query,
)
from stressor.base import wire
from stressor.base.common.clock import Clock
from stressor.base.common.framing import HostQuery, build_script_query, format_host_port
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.schedule import compute_load_bounds_unix_s
from stressor.measure.workloads.base.driver import FactRecorder, identify_api_servers
from stressor.measure.workloads.base.tool_output import describe_early_end
from stressor.measure.workloads.control_plane import parse, spec
from stressor.measure.workloads.control_plane.analysis import KEYS_TOPIC
from stressor.measure.workloads.control_plane.spec import DbSize
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.tls import resolve_host_paths
from stressor.safety.guard.script import STATE_DIR

# Finding and running etcdctl. If the host has none, the static binary in etcd's container is run from the host; anyone
# who can change it already controls the cluster. It never joins the container's mount namespace, because a guard would
# then take etcd for load (guard/marks.sh).

LOCATE_TIMEOUT_S = 20.0
"""An SSH login, plus 5 s for each command that may hang."""
QUERY_TIMEOUT_S = 8
"""For one query on the host. Each unresponsive member costs 2 s."""
DELETE_TIMEOUT_S = 30
"""The same as etcdctl allows for deleting the keys of `check perf`."""
ETCDCTL_ENVIRONMENT = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "ETCDCTL_API=3")
"""A clean environment: etcdctl fails if ETCDCTL_ENDPOINTS is set beside the flag."""

_SAME_PROCESS_FUNCTION = """\
same() { [ "$(sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20)" = "$2" ]; }
"""
_CONTAINER_EXEC_SCRIPT = f"""\
{_SAME_PROCESS_FUNCTION}
if ! same "$1" "$2"; then
    echo "stressor: the etcd process has changed" >&2
    exit 127
fi
shift 2
exec "$@"
"""
"""The start time is checked because any pod could reuse etcd's pid and supply a program at that path."""
_LOCATE_SCRIPT = (
    _SAME_PROCESS_FUNCTION
    + """\
for program in etcdctl "/proc/$1/root/usr/local/bin/etcdctl" "/proc/$1/root/usr/bin/etcdctl"; do
    case $program in /proc/*) same "$1" "$2" || break ;; esac
    path=$(command -v "$program") || continue
    timeout -s KILL 5 env ETCDCTL_API=3 "$path" version >/dev/null 2>&1 </dev/null || continue
    echo "etcdctl=$path"
    break
done
if ! command -v systemd-run >/dev/null 2>&1; then
    echo 'scope=systemd-run is not installed'
elif said=$(timeout -s KILL 5 systemd-run --quiet --collect --scope \\
    --property=RuntimeMaxSec=5 true 2>&1 </dev/null); then
    echo scope=yes
else
    echo "scope=$(printf '%s\\n' "${said:-systemd-run does not answer}" | tail -n 1)"
fi
"""
)


@dataclass(frozen=True, slots=True)
class Etcdctl:
    """The etcdctl command for the member on `host`, with its endpoint and certificates."""

    host: Host
    argv: tuple[str, ...]

    @property
    def program(self) -> str:
        """The path of the binary."""
        return [arg for arg in self.argv if not arg.startswith("--")][-1]


@dataclass(frozen=True, slots=True)
class EtcdAccessProblem:
    """Why a host's etcd cannot be accessed, and what to do about it."""

    host: str
    reason: str
    remedy: str
    can_use_gateway: bool = False

    def __str__(self) -> str:
        return f"{self.host}: {self.reason}: {self.remedy}"


def locate_etcdctl(remote: Remote, member: MemberFacts) -> Etcdctl | EtcdAccessProblem:
    """Find a working etcdctl on the member's host, and check that it can run in a systemd scope."""
    files, gateway, port = member.client_files, member.gateway, member.client_port
    if files is None or gateway is None or port is None:
        reason = member.problem or "no client certificate for etcd was found"
        return EtcdAccessProblem(member.host, reason, "stressor diagnose")
    process = member.process
    etcd = ("none", "none") if process is None else (str(process.pid), str(process.start_ticks))
    query = build_script_query("etcdctl", _LOCATE_SCRIPT, *etcd, parse=lambda facts: facts)
    facts = run_query(remote, query, LOCATE_TIMEOUT_S)
    if isinstance(facts, QueryFailure):
        return EtcdAccessProblem(member.host, "the search for etcdctl failed", "try again")
    path, scope = facts.get_last("etcdctl"), facts.get_last("scope")
    if path is None:
        version = member.status[-1].version if member.status else "(same version as etcd)"
        remedy = f"install etcdctl {version} in /usr/local/bin"
        return EtcdAccessProblem(
            member.host, "no etcdctl on the host or in the etcd container", remedy, can_use_gateway=True
        )
    if scope != "yes":
        remedy = "install systemd 244 or newer"
        return EtcdAccessProblem(
            member.host, f"cannot create a systemd scope with a time limit: {scope}", remedy, can_use_gateway=True
        )
    url = f"https://{format_host_port(gateway.address, port)}"
    ca, cert, key = resolve_host_paths(files, member.distro)
    tls_flags = (f"--cacert={ca}", f"--cert={cert}", f"--key={key}")
    wrapper = ("sh", "-c", _CONTAINER_EXEC_SCRIPT, "etcdctl", *etcd) if path.startswith("/proc/") else ()
    ctl = Etcdctl(remote.host, (*wrapper, path, f"--endpoints={url}", *tls_flags))
    if not query_db_sizes(remote, ctl, ()):
        return EtcdAccessProblem(member.host, f"{path} got no response from {url}", "stressor diagnose")
    return ctl


def query_db_sizes(remote: Remote, ctl: Etcdctl, hosts: tuple[Host, ...]) -> tuple[DbSize, ...]:
    """Return the database size of each member that answers, named after `hosts`."""
    args = ("endpoint", "status", "--cluster", "--command-timeout=2s")
    endpoints = _query_etcdctl(remote, ctl, QUERY_TIMEOUT_S, args, parse.parse_endpoint_sizes) or ()
    names = {route.address: host.name for host in hosts for route in host.routes}
    return tuple(
        replace(endpoint.size, member=names.get(endpoint.address, endpoint.address or endpoint.size.member))
        for endpoint in endpoints
    )


def delete_keys(
    remote: Remote, ctl: Etcdctl, prefix: str, is_stopped: Callable[[], bool] = lambda: False
) -> int | None:
    """Delete all keys under `prefix` unless the run is stopped. Return how many remain by a quorum read, or None if
    unknown. `check perf` deletes its keys unless it is interrupted."""
    remaining = _count_keys(remote, ctl, prefix)
    if not remaining or is_stopped():
        return remaining
    args = ("del", prefix, "--prefix", f"--command-timeout={DELETE_TIMEOUT_S}s")
    _query_etcdctl(remote, ctl, DELETE_TIMEOUT_S, args, str)
    return _count_keys(remote, ctl, prefix)


def _count_keys(remote: Remote, ctl: Etcdctl, prefix: str) -> int | None:
    args = ("get", prefix, "--prefix", "--keys-only", "--limit=1")
    return _query_etcdctl(remote, ctl, QUERY_TIMEOUT_S, args, parse.parse_key_count)


def _query_etcdctl[T](
    remote: Remote, ctl: Etcdctl, timeout_s: int, args: tuple[str, ...], parse_output: Callable[[str], T | None]
) -> T | None:
    """Return the parsed stdout, or None if it is unknown. Unreachable members appear only in stderr."""
    timeout = ("timeout", "-s", "KILL", str(timeout_s))
    argv = (*ETCDCTL_ENVIRONMENT, *timeout, *ctl.argv, "--write-out=json", *args)
    return get_value(run_query(remote, HostQuery(argv, parse_output), timeout_s + 2.0))


# The driver.

SSH_SLACK_S = 5.0
"""Added to the load's deadline, for the SSH login and the final output."""
_MAY_HAVE_STARTED = frozenset({UnreachableReason.LOST, UnreachableReason.SILENT, UnreachableReason.PROTOCOL})
"""The host may have received the command without a process yet, so a proof could pass too early. Such load has ended
only once it can no longer start and the guards see none."""

ENTRY_SCRIPT = """\
refuse() {
    echo "stressor: $*" >&2
    exit 78
}
folder=$1 start_by=$2 end_by=$3
shift 3
[ -s "$folder/guard.pid" ] || refuse "no guard is running for this run on this host"
[ -e "$folder/tombstone" ] && refuse "the run was stopped on this host"
now=$(date +%s) || refuse "the clock cannot be read"
[ "$now" -le "$start_by" ] || refuse "$((now - start_by)) s too late"
left=$((end_by - now))
[ "$left" -gt 0 ] || refuse "the deadline has passed"
exec timeout -s KILL "$left" "$@" </dev/null
"""
# This runs inside the scope. A kill writes its tombstone before it looks for load, so either the kill finds this shell
# or this shell finds the tombstone.


def build_key_prefix(run: str) -> str:
    """Return the only prefix under which a run writes. Raise ValueError for an invalid run id, because everything under
    the prefix is deleted."""
    return f"/stressor/{validate_run_id(run)}/"


def build_db_fact(plan: Plan, sizes: Iterable[DbSize]) -> Mapping[str, object]:
    return {"cluster": plan.cluster, "run": plan.run, "members": [wire.to_dict(size) for size in sizes]}


@dataclass(frozen=True, slots=True)
class EtcdctlLoadDriver:
    """Runs the etcdctl steps of one plan."""

    plan: Plan
    clock: Clock
    events: EventQueue
    etcdctls: Mapping[str, Etcdctl]
    members: tuple[Host, ...]
    connect: Callable[[Host], Remote]
    record_fact: FactRecorder
    state_dir: str = STATE_DIR

    def start(self, step: Step, node: str, halted: threading.Event, requested_unix_s: float) -> str | None:
        """Start the load in a thread that ends with LoadFinished, or return an error message.

        Nothing is sent to the host after `halted` is set. The latest start and the end count from `requested_unix_s`,
        when the controller requested the load.
        """
        if node not in self.etcdctls:
            return f"no etcd endpoint is known for {node}"
        work = partial(self._run_step, step, node, halted, requested_unix_s)
        return None if try_start_thread(work, f"load-{node}") else NO_THREAD

    def _run_step(self, step: Step, node: str, halted: threading.Event, requested_unix_s: float) -> None:
        ctl = self.etcdctls[node]
        with contextlib.closing(self.connect(ctl.host)) as remote:
            self._record_state(remote, ctl, step, "before")
            if halted.is_set():
                return
            timeout_s = step.deadline_s + SSH_SLACK_S
            outcome = remote.run(self._build_command(step, ctl, requested_unix_s), deadline_s=timeout_s)
            if isinstance(outcome, Unreachable) and outcome.reason in _MAY_HAVE_STARTED:
                start_by, _ = compute_load_bounds_unix_s(requested_unix_s, step.deadline_s)
                halted.wait(max(0.0, start_by + 1.0 - self.clock.unix_s()))
            result = _build_result(step, node, outcome)
            # The load may have been killed to protect etcd, so delete keys only after a clean end.
            if result.verdict is Verdict.PASS and not halted.is_set():
                # If no thread can be started, `stressor cleanup` checks the keys later.
                with contextlib.suppress(RuntimeError):
                    self._delete_run_keys(remote, ctl, step, halted)
            self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, result))

    def _build_command(self, step: Step, ctl: Etcdctl, requested_unix_s: float) -> tuple[str, ...]:
        start_by, end_by = compute_load_bounds_unix_s(requested_unix_s, step.deadline_s)
        runtime_s = max(1, end_by - int(self.clock.unix_s()))
        run = self.plan.run
        scope = ("systemd-run", "--quiet", "--collect", "--scope", f"--unit=stressor-{run}_{step.index}")
        properties = (f"--property=RuntimeMaxSec={runtime_s}", *ETCDCTL_ENVIRONMENT, f"STRESSOR_RUN={run}")
        entry = ("sh", "-c", ENTRY_SCRIPT, "stressor-load", f"{self.state_dir}/{run}")
        times = (str(start_by), str(end_by))
        _, *tool_args = spec.build_command(step.params, step.warm_up_s + step.hold_s)
        return (*scope, *properties, *entry, *times, *ctl.argv, *tool_args, f"--prefix={build_key_prefix(run)}")

    def _delete_run_keys(self, remote: Remote, ctl: Etcdctl, step: Step, halted: threading.Event) -> None:
        """Delete the run's keys. The space that they used remains allocated."""
        key_prefix = build_key_prefix(self.plan.run)
        remaining = delete_keys(remote, ctl, key_prefix, halted.is_set)
        self.record_fact(step.index, KEYS_TOPIC, {"prefix": key_prefix, "left": remaining})
        if not halted.is_set():
            self._record_state(remote, ctl, step, "after")

    def _record_state(self, remote: Remote, ctl: Etcdctl, step: Step, when: str) -> None:
        """Record the database sizes and the API server processes."""
        db_sizes = query_db_sizes(remote, ctl, self.members)
        self.record_fact(step.index, f"etcd_db_{when}", build_db_fact(self.plan, db_sizes))
        self.record_fact(step.index, f"apiserver_starts_{when}", identify_api_servers(self.members, self.connect))


def _build_result(step: Step, node: str, outcome: CommandOutcome) -> LoadResult:
    match outcome:
        case Completed():
            return _parse_completed(step, node, outcome)
        case TimedOut():
            problem = f"no exit status was received within {outcome.after_s:.0f} s"
        case Unreachable():
            problem = f"its output was lost: {outcome.reason}: {outcome.detail}"
    return LoadResult(node, Verdict.UNKNOWN, {}, (problem,))


def _parse_completed(step: Step, node: str, completed: Completed) -> LoadResult:
    """Signals are reported as 128 + N, as in a shell. Complete output after too short a time means an interrupt."""
    code = 128 - completed.returncode if completed.returncode < 0 else completed.returncode
    text = b"\n".join((completed.stdout, completed.stderr)).decode("utf-8", "replace")
    requested_s = step.warm_up_s + step.hold_s
    result = spec.parse_result(text, code, requested_s, node)
    if result.verdict is Verdict.PASS and (problems := describe_early_end(completed.took_s, requested_s)):
        return LoadResult(node, Verdict.UNKNOWN, result.metrics, problems)
    return result
