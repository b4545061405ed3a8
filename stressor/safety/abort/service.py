"""Runs an abort: the kill, Job suspension and the verdict. Imported only after the first line is printed."""

import os
import queue
import shlex
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.ssh.dialer import try_start_thread
from stressor.access.state.lifeline import get_state_dir
from stressor.access.state.mark_ended import mark_runs_ended
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.safety.abort import factory, fencing, render
from stressor.safety.abort.console import DRAIN_S, WIDTH, AbortConsole
from stressor.safety.abort.control_client import KillAcknowledged
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.race import AbortRace, AfterKillTrigger, SshKillStarted
from stressor.safety.abort.scope import AbortScope, InventoryCheck, check_inventory, evaluate_scope
from stressor.safety.abort.target import AbortTarget, compute_remaining_s, resolve_target_hosts
from stressor.safety.guard.script import build_known_run_args

SUSPEND_WAIT_S = 2.0
"""How long to wait for Job suspension after the kill. It never changes the verdict."""
MAX_SUSPENDED_RUNS = 4
"""Each child costs 100 MB and a second of CPU. A cluster has one run at a time, so older open runs are left over from
crashes, and their Jobs have reached their deadline."""
SUSPEND_AFTER_S = 3.0
"""Responsive hosts have received the kill by then, so Job suspension stops waiting for the others."""
INVENTORY_AFTER_S = 1.0
"""Reading the inventory competes with the logins for CPU, so it waits this long for the kills to be sent."""


@dataclass(slots=True)
class JobSuspender:
    """Suspends the Jobs of each known run in a child process, after the kill is sent. Does nothing with --host."""

    target: AbortTarget
    started_count: int = field(default=0, init=False)
    _exit_codes: queue.SimpleQueue[int] = field(default_factory=queue.SimpleQueue, init=False)
    _started_s: float = field(default=0.0, init=False)

    def start(self) -> None:
        """Start the children from threads, because exec can block on a disk. A failure to start is not fatal."""
        for entry in self.target.list_runs()[-MAX_SUSPENDED_RUNS:]:
            self.started_count += try_start_thread(partial(self._suspend_run, entry.run), "suspend")
        self._started_s = time.monotonic()

    def _suspend_run(self, run: str) -> None:
        try:
            self._exit_codes.put(factory.start_job_suspension(run).wait())
        except OSError:
            self._exit_codes.put(-1)

    def wait(self, console: AbortConsole) -> bool | None:
        """Return whether suspension succeeded, or None if there is no result within SUSPEND_WAIT_S of its start."""
        if not self.started_count:
            return None
        end_s = self._started_s + SUSPEND_WAIT_S
        try:
            codes = [
                self._exit_codes.get(timeout=max(0.0, end_s - time.monotonic())) for _ in range(self.started_count)
            ]
        except queue.Empty:
            console.print_line("api    still suspending jobs in the background (up to 20 s)")
            return None
        success = "api    jobs suspended"
        console.print_line("api    jobs not suspended: run `stressor cleanup` later" if any(codes) else success)
        return not any(codes)


def run_abort(console: AbortConsole, target: AbortTarget) -> None:
    """Run the abort and exit with the verdict's code."""
    suspender = JobSuspender(target)
    race, killed, killer = _kill_load(console, target, suspender.start)
    _report_and_exit(console, target, race, killed, killer, suspender)


def _kill_load(
    console: AbortConsole, target: AbortTarget, suspend_jobs: Callable[[], None]
) -> tuple[AbortRace, frozenset[str], SshKiller]:
    """Kill the load, print progress, and return the results, the hosts that reported a kill, and the killer.

    `suspend_jobs` is called once, after the kill is sent.
    """
    hosts, default_proofs = resolve_target_hosts(target)
    console.fit_host_names(default_proofs)
    left_s = target.remaining_s(time.time())
    names = frozenset(host.name for host in hosts)
    run_hosts = frozenset(target.list_run_hosts()).intersection(default_proofs)
    printer = render.ProgressPrinter(console, run_hosts, _list_other_hosts(target, names), _list_known_runs(target))
    kills_sent = threading.Event()

    def on_kills_sent(count: int) -> None:
        # The count can include hosts that the inventory has added.
        printer.print_kills_sent(max(len(hosts), count), count)
        kills_sent.set()

    def check_inventory_after_kills() -> InventoryCheck:
        kills_sent.wait(min(INVENTORY_AFTER_S, target.budget_s / 10))
        return check_inventory(target)

    killer, proof_queue = factory.create_cluster_killer(hosts, console.now_s, target.budget_s, on_kills_sent)
    killer = replace(killer, extra_args=_build_run_args(target, time.time()))
    kill_hosts = partial(killer.run, run=target.run, reason=target.reason, left_s=left_s)
    requests = factory.build_abort_requests(target.list_runs(), target.reason, target.budget_s)
    race = AbortRace(
        kill_hosts,
        requests,
        console.now_s,
        target.budget_s,
        trust_relayed=target.entry is not None,
        guarded_hosts=run_hosts,
        other_hosts_budget_s=target.other_hosts_budget_s,
        check_inventory=check_inventory_after_kills if target.needs_inventory_check else None,
    )
    factory.preload_backends(hosts)
    _install_signal_handlers(race.interrupt)
    trigger = AfterKillTrigger(suspend_jobs, names, console.now_s, SUSPEND_AFTER_S)
    for event in race.run(hosts):
        if isinstance(event, SshKillStarted) and event.acknowledged:
            # The run is on this machine, and its guards have had their head start.
            proof_queue.first_logins.release_all()
        if isinstance(event, KillAcknowledged):
            killer.killer.acknowledged.add(event.host)
        printer.print_event(event)
        trigger.observe_event(event)
    trigger.fire_once()
    return race, proof_queue.list_killed_hosts(), killer.killer


def _build_run_args(target: AbortTarget, now_unix_s: float) -> dict[str, tuple[str, ...]]:
    """Return, by host, the arguments that give each known run its tombstone and deadline in a kill of all runs.

    Only a run's own hosts get them, because `cleanup` removes its files from no other.
    """
    args_by_host: dict[str, tuple[str, ...]] = {}
    if target.run == "all":
        for entry in target.list_runs():
            run_args = build_known_run_args({entry.run: compute_remaining_s(entry, now_unix_s)})
            for name in entry.hosts:
                args_by_host[name] = args_by_host.get(name, ()) + run_args
    return args_by_host


def _list_known_runs(target: AbortTarget) -> frozenset[str]:
    return frozenset(entry.run for entry in target.lifeline.runs)


def _list_stopped_runs(target: AbortTarget, race: AbortRace) -> tuple[str, ...]:
    """Return the runs that the hosts named. If no new login worked, a run whose guards acknowledged the kill counts."""
    only_run = target.find_only_run(time.time())
    if not race.stopped_runs and race.acknowledged and only_run is not None:
        return (only_run.run,)
    return tuple(sorted(race.stopped_runs))


def _list_other_hosts(target: AbortTarget, names: Iterable[str]) -> frozenset[str]:
    """Return the hosts that are in no known run, in an abort of the whole cluster."""
    if target.cluster is None or target.run != "all":
        return frozenset()
    return frozenset(names).difference(target.list_run_hosts())


def _list_fence_exclusions(target: AbortTarget, race: AbortRace) -> dict[str, str]:
    """Return why hosts must not be fenced. Contacting a host in case it has load is no reason to cut its power."""
    only_run = target.find_only_run(time.time())
    exclusions = {}
    for host in target.lifeline.hosts:
        if target.inventory_path is not None:
            exclusions[host.name] = "an inventory selected it, so its route may be untested"
        elif race.inventory.has_name_conflict:
            exclusions[host.name] = "the inventory describes another cluster of this name"
        elif only_run is not None and host.name not in only_run.hosts:
            exclusions[host.name] = f"it is not a host of run {only_run.run}"
        elif host.name in race.relayed_proofs:
            exclusions[host.name] = "its guard answered"
    return exclusions


def _install_signal_handlers(interrupt: Callable[[], None]) -> None:
    """Make Ctrl-C and SIGTERM print the verdict immediately. Kills that were already sent continue."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda _signal, _frame: interrupt())


def _report_and_exit(
    console: AbortConsole,
    target: AbortTarget,
    race: AbortRace,
    killed: frozenset[str],
    killer: SshKiller,
    suspender: JobSuspender,
) -> None:
    # Hosts that only the inventory lists need a proof, but take no part in fencing or its quorum count.
    hosts = resolve_target_hosts(target)[0]
    default_proofs = resolve_target_hosts(target, race.inventory.missing_hosts)[1]
    default_proofs |= {name: HostProof(name, HostState.UNVERIFIED, detail="kill sent, no proof yet") for name in killed}
    proofs = race.collect_proofs(default_proofs)
    excluded = _list_fence_exclusions(target, race)
    blockers = fencing.collect_fence_blockers(hosts, proofs, race, killer, console.print_line, excluded)
    proofs = fencing.apply_fencing(target.fence, hosts, proofs, console.print_line, blockers)
    suspended = suspender.wait(console)
    stopped_runs = target.list_stopped_runs(proofs)
    if stopped_runs and target.cluster is not None:
        mark_runs_ended(get_state_dir(os.environ), target.cluster, *stopped_runs)
    console.print_log_error()
    summary = _build_summary(console, target, race, proofs, blockers)
    for head, text in render.format_summary(summary, console.column):
        if head in (render.NEXT, render.RESUME):
            console.print_command(head + text)
        else:
            console.print_wrapped(head, text)
    took_s = console.now_s()
    console.print_line(f"exit {int(summary.code)}   {took_s:.1f} s")
    if console.as_json:
        command = _choose_next_command(target, summary)
        result = render.AbortResult(
            summary.code,
            target.cluster,
            _get_reported_run(target, summary.stopped_runs),
            proofs,
            took_s,
            suspended,
            command,
            summary.late_until_unix_s,
            summary.scope,
            _list_other_hosts(target, proofs),
            summary.stopped_runs,
        )
        console.print_json(render.format_abort_json(result))
    console.drain(max(DRAIN_S, target.budget_s - console.now_s()))
    sys.exit(int(summary.code))


def _build_summary(
    console: AbortConsole, target: AbortTarget, race: AbortRace, proofs: dict[str, HostProof], blockers: dict[str, str]
) -> render.AbortSummary:
    now_unix_s = time.time()
    began_unix_s = now_unix_s - console.now_s()
    # Heartbeats stop once the run accepts the request or one of its guards finds the tombstone.
    proven_hosts = {name for name, proof in race.direct_proofs.items() if proof.state in PROVEN}
    reached = race.accepted or not proven_hosts.isdisjoint(target.list_run_hosts())
    silent_unix_s = began_unix_s if reached else None
    backstops = {name: render.compute_backstops(target.lifeline, target.entry, name, silent_unix_s) for name in proofs}
    late_unix_s = {name: began_unix_s + until_s for name, until_s in race.late_until_s.items()}
    stopped_runs = _list_stopped_runs(target, race)
    has_foreign_run = not _list_known_runs(target).issuperset(stopped_runs)
    cleanup_run = _choose_cleanup_run(target, stopped_runs)
    hint = "" if cleanup_run in _list_known_runs(target) else "   where the run started"
    is_unknown = target.entry is None and target.run != "all" and render.is_unknown_run(proofs.values())
    scope = evaluate_scope(target, race.inventory, now_unix_s)
    if is_unknown:
        retry = _suggest_other_run(target, render.list_guarded_runs(proofs.values()))
    else:
        retry = _suggest_other_cluster(scope) or _format_retry_command(target)
    commands = (_format_cleanup_command(cleanup_run) + hint, retry)
    fences = _format_fence_commands(target, proofs, blockers)
    name = target.run if is_unknown else None
    # A run that was started elsewhere may have loaded any host.
    other_hosts = frozenset() if has_foreign_run else _list_other_hosts(target, proofs)
    return render.AbortSummary(
        proofs,
        backstops,
        late_unix_s,
        now_unix_s,
        *commands,
        fences,
        name,
        scope,
        other_hosts,
        stopped_runs,
        _find_resume_command(target, cleanup_run, proofs),
    )


def _get_reported_run(target: AbortTarget, stopped_runs: tuple[str, ...]) -> str:
    """Return the named run, else the only stopped or open one, else "all". Scripts pass it on to `cleanup`."""
    if len(stopped_runs) == 1:
        return stopped_runs[0]
    only_run = target.find_only_run(time.time())
    return target.run if only_run is None else only_run.run


def _suggest_other_cluster(scope: AbortScope) -> str | None:
    """Return the command for another cluster that the operator may mean."""
    inventory = scope.inventory
    if inventory.other_cluster is not None and not scope.is_uncertain:
        return None  # The operator chose this cluster, so a retry must stay on it.
    if inventory.path is not None and scope.run is None and (scope.is_uncertain or inventory.has_name_conflict):
        return f"stressor abort --inventory {shlex.quote(inventory.path)}"
    if scope.is_uncertain and scope.skipped_clusters and inventory.problem is None:
        return scope.skipped_clusters[0].command
    return None


def _choose_next_command(target: AbortTarget, summary: render.AbortSummary) -> str:
    """Return a runnable command for the JSON result."""
    if summary.unproven or summary.scope.is_uncertain:
        return _suggest_other_cluster(summary.scope) or render.format_current_command()
    if summary.unknown_run is None:
        return _format_cleanup_command(_choose_cleanup_run(target, summary.stopped_runs))
    return summary.retry_command if target.cluster is not None else render.format_command_without_run(target.run)


def _suggest_other_run(target: AbortTarget, guarded_runs: tuple[str, ...]) -> str:
    """Suggest a command when the requested run is unknown."""
    if target.cluster is None:
        return "repeat without the run to stop all runs"
    run_option = f" --run {guarded_runs[0]}" if len(guarded_runs) == 1 else ""
    if target.inventory_path is not None:
        return f"stressor abort --inventory {shlex.quote(target.inventory_path)}{run_option}"
    return f"stressor abort --cluster {target.cluster}{run_option}"


def _format_fence_commands(
    target: AbortTarget, proofs: dict[str, HostProof], blockers: dict[str, str]
) -> tuple[str, ...]:
    lines: list[str] = []
    hosts = resolve_target_hosts(target)[0]
    fencing.print_fence_commands(target.fence, hosts, proofs, lines.append, blockers)
    return tuple(lines)


def _format_retry_command(target: AbortTarget) -> str:
    """Return the retry command. One with fingerprints would not fit, and is in the shell history anyway."""
    if target.cluster is None:
        return "run the same command again"
    command = render.format_current_command()
    if len(command) <= WIDTH - 32:
        return command
    # Without the options that select the target, the command would have another scope.
    has_selection = target.run != "all" or target.is_cluster_named or target.inventory_path is not None
    return "run the same command again" if has_selection else "stressor abort"


def _choose_cleanup_run(target: AbortTarget, stopped_runs: tuple[str, ...]) -> str:
    runs = target.lifeline.runs
    run = _get_reported_run(target, stopped_runs)
    if run == "all":
        run = runs[-1].run if runs else "RUN"
    return run


def _format_cleanup_command(run: str) -> str:
    return f"stressor cleanup --run {run}"


def _find_resume_command(target: AbortTarget, cleanup_run: str, proofs: dict[str, HostProof]) -> str:
    """Return the command that resumes the run to clean up, or ""."""
    runs = target.lifeline.runs
    # A later run may have resumed it already.
    if not runs or runs[-1].run != cleanup_run:
        return ""
    # A new run would add to load that may be alive (I5).
    proven_hosts = {name for name, proof in proofs.items() if proof.state in PROVEN}
    return runs[-1].resume_command if proven_hosts.issuperset(runs[-1].hosts) else ""
