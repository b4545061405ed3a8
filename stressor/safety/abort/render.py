"""Formats the progress, summary and JSON result of an abort, using only the standard library (I6).

Lines fit in 64 columns. Times of day are UTC and include the time remaining.
"""

import json
import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base import wire
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import PROVEN, HostProof, HostState, StopReason, Survivor
from stressor.safety.abort.console import WIDTH, AbortConsole
from stressor.safety.abort.control_client import ControlClosed, KillAcknowledged, RelayedProof, RequestAccepted
from stressor.safety.abort.kill import KillProgress
from stressor.safety.abort.race import AbortEvent, SshKillStarted, is_unanswered
from stressor.safety.abort.scope import AbortScope, InventoryCheck, describe_scope
from stressor.safety.abort.target import has_route

_MAX_LISTED = 4
NEXT = "NEXT     "
RESUME = "RESUME   "
INDENT = " " * 20


@dataclass(slots=True)
class ProgressPrinter:
    """Prints abort progress. A host's state is printed when it changes or becomes final.

    `run_hosts` are the hosts of the `known_runs`, and `other_hosts` the rest of the cluster.
    """

    console: AbortConsole
    run_hosts: frozenset[str] = frozenset()
    other_hosts: frozenset[str] = frozenset()
    known_runs: frozenset[str] = frozenset()
    _foreign_runs: set[str] = field(default_factory=set, init=False)
    _shown_states: dict[str, HostState] = field(default_factory=dict, init=False)
    _proven_hosts: set[str] = field(default_factory=set, init=False)
    _has_reported_run_hosts: bool = field(default=False, init=False)
    last_states: dict[str, tuple[HostState, str]] = field(default_factory=dict, init=False)

    def print_event(self, event: AbortEvent) -> None:
        print_line, timestamp = self.console.print_line, f"{self.console.now_s():5.1f}s"
        match event:
            case KillProgress():
                self._print_stopped_runs(event)
                self._print_progress(event)
                self._print_interim_result(event.proof)
            case InventoryCheck():
                self._add_inventory_hosts(event)
            case RequestAccepted():
                print_line(f"{timestamp} run process: abort request received")
            case ControlClosed():
                self.console.print_wrapped(f"{timestamp} run process: ", event.reason)
            case SshKillStarted():
                if event.acknowledged:
                    print_line(f"{timestamp} {event.acknowledged} guards acknowledged the kill")
                print_line(f"{timestamp} opening new SSH connections to {event.acknowledged + event.others} hosts")
            case RelayedProof():
                self._print_relayed_proof(event.proof)
            case KillAcknowledged():
                pass

    def print_kills_sent(self, total: int, killed: int) -> None:
        self.console.print_line(f"{self.console.now_s():5.1f}s kill sent on {killed} of {total} hosts; verifying")

    def _print_stopped_runs(self, progress: KillProgress) -> None:
        for stopped in progress.stopped_runs:
            if stopped.run in self.known_runs or stopped.run in self._foreign_runs:
                continue
            self._foreign_runs.add(stopped.run)
            self.console.print_wrapped(f"{progress.at_s:5.1f}s aborted run {stopped.run}, ", "started elsewhere")

    def _is_outside_runs(self, host: str) -> bool:
        """A run that was started elsewhere may have loaded any host."""
        return host in self.other_hosts and not self._foreign_runs

    def _print_relayed_proof(self, proof: HostProof) -> None:
        now_s = self.console.now_s()
        if self._shown_states.get(proof.host) is proof.state:
            return
        self._shown_states[proof.host] = proof.state
        text = f"{_format_state(proof, is_final=False):<11} guard: {proof.stopped} killed"
        self.console.print_wrapped(f"{now_s:5.1f}s {self._format_host(proof)} ", text)

    def _print_progress(self, progress: KillProgress) -> None:
        proof = progress.proof
        is_confirmation = proof.state in PROVEN and self._shown_states.get(proof.host) in PROVEN
        if progress.is_outdated and not is_confirmation:
            return
        self._shown_states[proof.host] = proof.state
        state = (proof.state, proof.detail)
        if self.last_states.get(proof.host) == state and not progress.last:
            return
        self.last_states[proof.host] = state
        head = f"{progress.at_s:5.1f}s {self._format_host(proof)} {_format_state(proof, is_final=progress.last):<11} "
        self.console.print_wrapped(head, _describe_proof(proof, is_final=progress.last))
        for survivor in proof.survivors[:_MAX_LISTED]:
            self.console.print_line(INDENT + format_survivor(survivor))
        if self._is_outside_runs(proof.host) and is_unreachable(proof):
            self.console.print_line(f"{INDENT}no known run loaded this host")
        if not progress.last:
            self.console.print_line(f"{INDENT}retrying until the budget expires")

    def _add_inventory_hosts(self, inventory: InventoryCheck) -> None:
        names = [host.name for host in inventory.missing_hosts]
        if names:
            self.other_hosts |= {host.name for host in inventory.missing_hosts if has_route(host)}
            self.console.fit_host_names(names)
            self.console.print_line(
                f"{self.console.now_s():5.1f}s adding {len(names)} hosts that only the inventory lists"
            )

    def _print_interim_result(self, proof: HostProof) -> None:
        """Say once that only hosts outside the known runs remain, so that a broken worker does not hide the result."""
        if proof.state in PROVEN:
            self._proven_hosts.add(proof.host)
        if self._has_reported_run_hosts or not self.run_hosts <= self._proven_hosts:
            return
        remaining = self.other_hosts - self._proven_hosts
        if not remaining or not remaining <= self.last_states.keys() or not all(map(self._is_outside_runs, remaining)):
            return
        self._has_reported_run_hosts = True
        self.console.print_line(
            f"SO FAR   {len(self._proven_hosts)} hosts verified, {len(remaining)} tried without proof"
        )
        self.console.print_wrapped("         no known run loaded: ", ", ".join(sorted(remaining)))
        self.console.print_line("         Ctrl-C ends the retries and prints the verdict")

    def _format_host(self, proof: HostProof) -> str:
        return f"{proof.host:<{self.console.column}.{self.console.column}}"


def is_unreachable(proof: HostProof) -> bool:
    """Return whether the host sent no scan result. A login that hangs is UNVERIFIED, and counts too."""
    return proof.state in (HostState.UNREACHABLE, HostState.UNVERIFIED) and is_unanswered(proof)


def _format_state(proof: HostProof, *, is_final: bool) -> str:
    """Killed processes can take a second to exit, so they are survivors only when no retry follows."""
    return "STOPPING" if proof.state is HostState.SURVIVORS and not is_final else proof.state


def _describe_proof(proof: HostProof, *, is_final: bool) -> str:
    match proof.state:
        case HostState.CLEAN:
            return "no load found"
        case HostState.STOPPED:
            return f"{_format_processes(proof.stopped)} killed, none left"
        case HostState.SURVIVORS if is_final:
            return f"{len(proof.survivors)} survived the kill"
        case HostState.SURVIVORS:
            return f"waiting for {len(proof.survivors)} to exit"
        case _:
            return proof.detail


def format_survivor(survivor: Survivor) -> str:
    """Format a surviving process with its state and wait channel."""
    wait_channel = f" in {survivor.wchan}" if survivor.wchan not in ("", "-", "0") else ""
    return f"{survivor.pid} {survivor.comm} state {survivor.state}{wait_channel}"


DEADMAN_SLACK_S = 1.5
"""Heartbeats may continue for HEAD_START_S after the abort begins, and guards check once a second."""
_RULE = "-" * 62


@dataclass(frozen=True, slots=True)
class Backstops:
    """When load will stop on an unreachable host.

    `deadman_unix_s`: the guard's heartbeat timeout; None if heartbeats may continue. `deadline_unix_s`: the deadline
    that the guard, host timer, Job, pod and entry point each enforce; None if no run is known on the host.
    """

    deadman_unix_s: float | None
    deadline_unix_s: float | None


@dataclass(frozen=True, slots=True)
class AbortSummary:
    """The final state of an abort.

    `late_unix_s`: per host, until when late-starting load is killed (in the past if it is not). `fences`: fence
    commands to print. `unknown_run`: the requested run, if neither this machine nor any host knows it; a clean scan
    then means nothing. `other_hosts`: the hosts of the cluster that are in no known run. `stopped_runs`: those
    that were killed since the abort began, by whichever path.
    """

    proofs: Mapping[str, HostProof]
    backstops: Mapping[str, Backstops]
    late_unix_s: Mapping[str, float]
    now_unix_s: float
    cleanup_command: str
    retry_command: str
    fences: tuple[str, ...] = ()
    unknown_run: str | None = None
    scope: AbortScope = field(default_factory=AbortScope)
    other_hosts: frozenset[str] = frozenset()
    stopped_runs: tuple[str, ...] = ()
    resume_command: str = ""

    @property
    def unproven(self) -> tuple[HostProof, ...]:
        return tuple(p for p in self.proofs.values() if p.state not in PROVEN)

    @property
    def late_killer_ends(self) -> tuple[float, ...]:
        """The end times of the late-start killers that are still running."""
        return tuple(end_s for end_s in self.late_unix_s.values() if end_s > self.now_unix_s)

    @property
    def late_until_unix_s(self) -> float | None:
        """When the first late-start killer ends; None if none is running."""
        return min(self.late_killer_ends, default=None)

    @property
    def code(self) -> ExitCode:
        if self.unproven or self.scope.is_uncertain:
            return ExitCode.UNVERIFIED_HOSTS
        return ExitCode.PASS if self.unknown_run is None else ExitCode.USAGE


def is_unknown_run(proofs: Iterable[HostProof]) -> bool:
    """Return whether every host reports that the run never had a guard or load there."""
    return all(p.other_runs is not None and not p.stopped and not p.survivors for p in proofs)


def list_guarded_runs(proofs: Iterable[HostProof]) -> tuple[str, ...]:
    """Return the runs that have a guard on these hosts."""
    return tuple(dict.fromkeys(run for proof in proofs for run in proof.other_runs or ()))


def compute_backstops(lifeline: Lifeline, entry: RunEntry | None, host: str, silent_unix_s: float | None) -> Backstops:
    """Compute the backstops of `host` for `entry`, or for all open runs.

    `silent_unix_s` is when heartbeats stopped, or None if unknown.
    """
    runs = (entry,) if entry is not None else lifeline.open_runs
    runs = tuple(run for run in runs if host in run.hosts)
    if not runs:
        return Backstops(None, None)
    deadline_s = max(run.deadline_unix_s for run in runs)
    if silent_unix_s is None:
        return Backstops(None, deadline_s)
    heartbeat_timeout_s = max(run.beat_timeout_s for run in runs)
    return Backstops(min(deadline_s, silent_unix_s + heartbeat_timeout_s + DEADMAN_SLACK_S), deadline_s)


def format_time_of_day(unix_s: float, now_unix_s: float) -> str:
    """Format a time as `03:14:10Z (in 74 s)`."""
    stamp = time.strftime("%H:%M:%SZ", time.gmtime(unix_s))
    ahead_s = unix_s - now_unix_s
    if ahead_s <= 0:
        return f"{stamp} (passed)"
    if ahead_s < 120:
        return f"{stamp} (in {ahead_s:.0f} s)"
    if ahead_s < 7200:
        return f"{stamp} (in {ahead_s / 60:.0f} min)"
    return f"{stamp} (in {ahead_s / 3600:.1f} h)"


def format_summary(summary: AbortSummary, column: int) -> Iterator[tuple[str, str]]:
    """Yield the summary as (heading, text) pairs for `print_wrapped`."""
    yield _RULE, ""
    if summary.unproven:
        clean = len(summary.proofs) - len(summary.unproven)
        yield f"PARTIAL  {clean} hosts proven clean, {len(summary.unproven)} not:", ""
        yield from _format_unproven_hosts(summary, column)
        yield from _format_partial_kill(summary)
        yield from _format_scope(summary)
        yield from _format_earlier_kills(summary)
        yield from _format_late_killers(summary)
        yield from ((line, "") for line in summary.fences)
        retry = f"{summary.retry_command}        (safe to repeat)"
        yield NEXT, retry if len(NEXT + retry) <= WIDTH else summary.retry_command
        return
    if summary.unknown_run is not None:
        yield "UNKNOWN  no host ever had a guard or load for ", f"run {summary.unknown_run}"
        guarded_runs = ", ".join(list_guarded_runs(summary.proofs.values())[:_MAX_LISTED])
        yield "         runs with a guard on these hosts: ", guarded_runs or "none"
        yield from _format_scope(summary)
        yield NEXT, summary.retry_command
        return
    if summary.scope.is_uncertain:
        yield f"PARTIAL  {len(summary.proofs)} hosts proven clean;", ""
        yield "         other hosts may have load and were not checked", ""
        yield from _format_partial_kill(summary)
        yield from _format_scope(summary)
        yield from _format_late_killers(summary)
        yield NEXT, summary.retry_command
        return
    if summary.stopped_runs:
        verdict = f"STOPPED  {_format_runs(summary.stopped_runs)}"
    elif any(proof.stopped for proof in summary.proofs.values()):
        verdict = "STOPPED  the load"
    else:
        verdict = "CLEAN    nothing to stop"
    yield f"{verdict}; ", f"all {len(summary.proofs)} hosts proven clean"
    yield from _format_killed_processes(summary)
    yield from _format_scope(summary)
    yield from _format_earlier_kills(summary)
    yield from _format_late_killers(summary)
    yield f"NEXT     {summary.cleanup_command}", ""
    if summary.resume_command:
        yield RESUME, summary.resume_command


def _format_runs(runs: tuple[str, ...]) -> str:
    return f"{'run' if len(runs) == 1 else 'runs'} {', '.join(runs)}"


def _format_partial_kill(summary: AbortSummary) -> Iterator[tuple[str, str]]:
    if summary.stopped_runs:
        yield "aborted  ", _format_runs(summary.stopped_runs)
    yield from _format_killed_processes(summary)


def _format_killed_processes(summary: AbortSummary) -> Iterator[tuple[str, str]]:
    """List the hosts where most was killed, and add up the rest."""
    proofs = [proof for proof in summary.proofs.values() if proof.stopped]
    proofs.sort(key=lambda proof: -proof.stopped)
    if not proofs and summary.stopped_runs and not summary.unproven:
        yield "killed   no host reported a killed process", ""
    head = "killed   "
    for proof in proofs[:_MAX_LISTED]:
        yield f"{head}{_format_processes(proof.stopped)} on ", proof.host
        head = " " * len(head)
    if rest := proofs[_MAX_LISTED:]:
        hosts = rest[0].host if len(rest) == 1 else f"{len(rest)} other hosts"
        yield f"{head}{_format_processes(sum(proof.stopped for proof in rest))} on ", hosts


def _format_processes(count: int) -> str:
    return "1 process" if count == 1 else f"{count} processes"


def _format_unproven_hosts(summary: AbortSummary, column: int) -> Iterator[tuple[str, str]]:
    """List the hosts that are likely to have load, then the unreachable ones that no known run loaded."""
    others = []
    for proof in summary.unproven:
        if proof.host in summary.other_hosts and is_unreachable(proof):
            others.append(proof)
        else:
            yield from _format_unproven_host(proof, summary, column)
    if others:
        yield f"OTHER    {len(others)} unreachable hosts that no known run loaded:", ""
    for proof in others:
        yield from _format_unproven_host(proof, summary, column)


def _format_unproven_host(proof: HostProof, summary: AbortSummary, column: int) -> Iterator[tuple[str, str]]:
    yield f"  {proof.host:<{column}.{column}} {proof.state}: ", _format_detail(proof)
    for line in explain_host_state(proof, summary):
        yield "    " + line, ""


def _format_scope(summary: AbortSummary) -> Iterator[tuple[str, str]]:
    for text in describe_scope(summary.scope):
        yield "scope    ", text


def _format_earlier_kills(summary: AbortSummary) -> Iterator[tuple[str, str]]:
    """Report what had already killed the load, other than this abort acting through the run's process."""
    causes = Counter(proof.cause for proof in summary.proofs.values())
    for cause, hosts in causes.items():
        if cause not in ("", StopReason.ABORTED_ELSEWHERE):
            yield f"before   already killed on {hosts} hosts: ", cause


def _format_detail(proof: HostProof) -> str:
    if proof.state is not HostState.SURVIVORS:
        return proof.detail
    stuck = sum(survivor.state == "D" for survivor in proof.survivors)
    suffix = f", {stuck} in D" if stuck else ""
    return f"{len(proof.survivors)} survived the kill{suffix}"


def _format_late_killers(summary: AbortSummary) -> Iterator[tuple[str, str]]:
    until = summary.late_until_unix_s
    if until is not None:
        yield "late     new load is killed until ", format_time_of_day(until, summary.now_unix_s)
        others = [host for host in summary.proofs if summary.late_unix_s.get(host, 0.0) <= summary.now_unix_s]
        if others:
            more = f" and {len(others) - _MAX_LISTED} more" if others[_MAX_LISTED:] else ""
            yield "         except on ", ", ".join(others[:_MAX_LISTED]) + more
    elif summary.late_unix_s:
        yield "late     load that starts later will not be killed", ""
    else:
        yield "late     no host confirmed that it will kill later load", ""


def explain_host_state(proof: HostProof, summary: AbortSummary) -> Iterator[str]:
    """Explain what an unproven host state means for the operator."""
    backstops = summary.backstops.get(proof.host, Backstops(None, None))
    match proof.state:
        case HostState.CLEAN | HostState.STOPPED:
            return
        case HostState.SURVIVORS:
            yield from (format_survivor(survivor) for survivor in proof.survivors[:_MAX_LISTED])
            yield from _explain_survivors(proof, backstops, summary.now_unix_s)
            return
        case HostState.UNVERIFIED if "unseen-load" in proof.detail:
            yield "a pod may be running that scans cannot see: check"
            yield "crictl pods, then rm /run/stressor/RUN/unverified"
        case HostState.UNVERIFIED:
            yield "no proof from the host: load may be running"
        case HostState.KEY_CHANGED:
            yield "host reinstalled or connection intercepted: check the"
            yield "fingerprint on its console; no command was sent"
        case HostState.UNREACHABLE:
            pass
    yield from _format_backstops(backstops, summary.now_unix_s)


def _explain_survivors(proof: HostProof, backstops: Backstops, now_unix_s: float) -> Iterator[str]:
    if any(survivor.state == "D" for survivor in proof.survivors):
        yield "state D: blocked on storage I/O, so SIGKILL is pending;"
        yield "the process exits when the storage responds"
    if backstops.deadline_unix_s is not None:
        yield f"the deadline cannot end it: {format_time_of_day(backstops.deadline_unix_s, now_unix_s)}"


def _format_backstops(backstops: Backstops, now_unix_s: float) -> Iterator[str]:
    if backstops.deadman_unix_s is not None:
        yield f"guard should stop the load by {format_time_of_day(backstops.deadman_unix_s, now_unix_s)}"
    if backstops.deadline_unix_s is None:
        yield "no known run on this host, so no known deadline"
    else:
        yield f"load deadline {format_time_of_day(backstops.deadline_unix_s, now_unix_s)}"


SCHEMA_VERSION = 1


@dataclass(frozen=True, slots=True)
class AbortResult:
    """The data of an abort's JSON result.

    `cluster` is None with --host. `jobs_suspended` is None if the API was not asked or timed out. `late_until_unix_s`
    is None if no host confirmed that it kills late-starting load.
    """

    code: ExitCode
    cluster: str | None
    run: str
    proofs: Mapping[str, HostProof]
    took_s: float
    jobs_suspended: bool | None
    next_command: str
    late_until_unix_s: float | None = None
    scope: AbortScope = field(default_factory=AbortScope)
    other_hosts: frozenset[str] = frozenset()
    stopped_runs: tuple[str, ...] = ()


_OPTIONS_WITHOUT_VALUE = ("--", "--sudo", "--fence", "--fence-quorum")


def format_current_command() -> str:
    """Return the command line that started this abort."""
    return shlex.join(("stressor", *sys.argv[1:]))


def format_command_without_run(run: str) -> str:
    """Return the same command line without `run`, whether it was the argument or the value of --run."""
    args = sys.argv[1:]
    remaining = []
    for previous, arg in zip(("", *args), args, strict=False):
        is_option_value = re.fullmatch(r"-o|--[a-z-]*", previous) and previous not in _OPTIONS_WITHOUT_VALUE
        is_run = arg == run and (previous == "--run" or not is_option_value)
        if not is_run and arg not in ("--run", f"--run={run}"):
            remaining.append(arg)
    return shlex.join(("stressor", *remaining))


def format_abort_json(result: AbortResult) -> str:
    """Format the result as JSON.

    The verdict is `fail` with survivors, `pass` with exit code 0, else `unknown`. `run` is the named run, or the
    only one that was open or stopped, else null. `scope` says what was checked.
    """
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": _compute_verdict(result),
        "exit_code": int(result.code),
        "next_command": result.next_command,
        "cluster": result.cluster,
        "run": None if result.run == "all" else result.run,
        "stopped_runs": result.stopped_runs,
        "took_s": round(result.took_s, 3),
        "jobs_suspended": result.jobs_suspended,
        "late_until_unix_s": result.late_until_unix_s,
        "scope": {
            "all_runs": result.scope.run is None,
            "hosts": result.scope.hosts,
            "hosts_without_known_run": sorted(result.other_hosts),
            "unchecked_cluster": result.scope.inventory.other_cluster,
            "skipped_clusters": [skipped.name for skipped in result.scope.skipped_clusters],
            "inventory_error": result.scope.inventory.problem,
        },
        "hosts": [{**wire.to_dict(p), "proven": p.state in PROVEN} for p in result.proofs.values()],
    }
    return json.dumps(document, indent=2) + "\n"


def _compute_verdict(result: AbortResult) -> str:
    states = {proof.state for proof in result.proofs.values()}
    if HostState.SURVIVORS in states:
        return "fail"
    if result.code is ExitCode.USAGE or result.scope.is_uncertain:
        return "unknown"
    return "pass" if states and states <= PROVEN else "unknown"
