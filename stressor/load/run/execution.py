"""Execute a prepared run: open its journal, lock the cluster, run the event loop, then check etcd and clean up."""

import getpass
import os
import socket
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from stressor import __version__
from stressor.access.ssh.connect import preload_abort_modules
from stressor.access.state.lifeline import RunEntry, get_journal_path, get_state_dir, record_run
from stressor.access.state.mark_ended import mark_runs_ended
from stressor.base.common.ci import detect_ci_job
from stressor.base.common.clock import BootClock
from stressor.base.errors import COMPLETED_CODES, ExitCode, StressorError
from stressor.engine.controller.effects import Finish
from stressor.engine.controller.parts import expand_parts
from stressor.engine.journal.notes import ManualAbort, RunVerdict
from stressor.engine.journal.reader import PACKED_SCHEMA, JournalHeader
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.writer import JournalWriter
from stressor.engine.signals.health_reader import THREADS_PER_CHECK
from stressor.load.run.control_server import ControlServer
from stressor.load.run.early_verdict import EarlyVerdict, open_early_verdict
from stressor.load.run.factory import RunComponents, RunRequest, build_components, create_printer
from stressor.load.run.latency_probe import LatencyProbe, open_latency_probe
from stressor.load.run.loop import install_signal_handlers
from stressor.load.run.monitors import start_monitors
from stressor.load.run.pacing.slow_cleanup import has_paced_pods, repeat_cleanup
from stressor.load.run.post_run import PostRunRecovery, SpaceReclaimer
from stressor.load.run.progress import describe_late_load_killers
from stressor.load.run.recorder import RunRecorder
from stressor.load.run.soak_resume import build_soak_resume_command
from stressor.load.run.step_profiler import StepProfiler
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.model import RecoveryFact
from stressor.safety.abort.control_client import get_socket_path
from stressor.safety.abort.factory import describe_origin
from stressor.safety.abort.manual_commands import list_manual_abort_commands
from stressor.safety.cluster.config_snapshot import serialize_snapshot
from stressor.safety.cluster.lock import ClusterLock, get_lock_holder_id

JOURNAL_CLOSE_S = 5.0
CONTROL_CLOSE_S = 0.5
RULES_VERSION = 4
"""A run records this for releases up to 0.4, which choose their rules by it. This version has one set of rules."""


def execute_run(request: RunRequest) -> tuple[Finish, RecoveryFact | None]:
    """Run to completion. Return the final effect, and the etcd recovery outcome if quorum was in doubt."""
    journal = get_journal_path(get_state_dir(os.environ), request.plan.run)
    with closing(request.api.servers) as servers, open_early_verdict(journal) as verdict:
        # This may log in to hosts, so it comes before the run's clock starts.
        servers.prepare(request.plan, TRAITS_BY_KIND)
        with open_latency_probe(request.plan, request.inventory, servers) as probe:
            try:
                return _execute_with_journal(request, probe, verdict)
            finally:
                request.notifier.end_silence()


def _execute_with_journal(
    request: RunRequest, probe: LatencyProbe, verdict: EarlyVerdict
) -> tuple[Finish, RecoveryFact | None]:
    plan = request.plan
    path = get_journal_path(get_state_dir(os.environ), plan.run)
    clock = BootClock.start()
    started_unix_s = clock.unix_s()
    path.parent.mkdir(parents=True, mode=0o700)
    header = _build_journal_header(request, clock)
    journal = JournalWriter(path, header, clock=clock.now_s, use_subprocess=True)
    recorder = RunRecorder(clock, journal, request.log)
    _record_inputs(request, clock, journal)
    control = ControlServer(plan.run, clock, request.events)
    try:
        lock = ClusterLock.acquire(request.api.kube, get_lock_holder_id(), plan.run, recorder.record_note)
        try:
            request.log.info("cluster lock acquired", journal=path)
            _register_for_abort(request, recorder, control, path, started_unix_s)
            request.notifier.begin_run(header, plan.deadline_s)
            finish, profiler = _run_event_loop(request, recorder, control, probe, verdict)
            control.close(CONTROL_CLOSE_S)
            # Keep the lock, so that no other run loads an etcd that is being recovered.
            recovery = _check_etcd_after_run(request, clock, journal, finish)
            # With load that may be alive, or a scheduler's grace period running, the exit code must not wait.
            if finish.exit_code not in (ExitCode.NOT_PROVEN_DEAD, ExitCode.TERMINATED):
                profiler.store_profiles(path, recorder.record_fact, is_stopped=finish.exit_code not in COMPLETED_CODES)
            _clean_up_after_run(request, recorder, probe, finish)
        finally:
            control.close(CONTROL_CLOSE_S)
            lock.release()
    except (Exception, KeyboardInterrupt) as error:
        journal.append(RecordKind.VERDICT, clock.now_s(), _convert_error(error))
        raise
    finally:
        journal.close(JOURNAL_CLOSE_S)
    return finish, recovery


def _build_journal_header(request: RunRequest, clock: BootClock) -> JournalHeader:
    ci_job = detect_ci_job(os.environ)
    return JournalHeader(
        run=request.plan.run,
        cluster=request.plan.cluster,
        suite=request.plan.suite,
        schema=PACKED_SCHEMA,
        anchor_unix_s=clock.unix_s(),
        anchor_boot_s=clock.anchor_s,
        user=getpass.getuser(),
        host=socket.gethostname(),
        argv=tuple(sys.argv),
        reason=request.reason,
        pid=os.getpid(),
        origin=describe_origin(os.environ),
        version=__version__,
        revision=ci_job.revision,
        build_url=ci_job.build_url,
        saved_plan_args=request.saved_plan_args,
    )


def _record_inputs(request: RunRequest, clock: BootClock, journal: JournalWriter) -> None:
    journal.append(RecordKind.PLAN, clock.now_s(), request.plan)
    journal.append(RecordKind.VERDICT_RULES, clock.now_s(), {"version": RULES_VERSION})
    if request.soak_inputs is not None:
        # `list_soak_runs` reads a journal only this far.
        journal.append(RecordKind.SOAK, clock.now_s(), request.soak_inputs)
    journal.append(RecordKind.VERSIONS, clock.now_s(), {"nodes": request.versions})
    journal.append(RecordKind.CONFIG_SNAPSHOT, clock.now_s(), serialize_snapshot(request.config_snapshot))
    if request.cluster_facts is not None:
        journal.append(RecordKind.CLUSTER, clock.now_s(), request.cluster_facts)
    if request.resumed_from is not None:
        journal.append(RecordKind.CONTINUED, clock.now_s(), request.resumed_from)
    if request.requirements is not None:
        journal.append(RecordKind.REQUIREMENTS, clock.now_s(), request.requirements)
    commands = [line for host in request.inventory.hosts for line in list_manual_abort_commands(host)]
    journal.append(RecordKind.MANUAL_ABORT, clock.now_s(), ManualAbort(tuple(commands)))


def _register_for_abort(
    request: RunRequest, recorder: RunRecorder, control: ControlServer, journal: Path, started_unix_s: float
) -> None:
    """Open the control socket and add the run to the lifeline file, so that `stressor abort` finds it."""
    listen_error = control.listen(get_socket_path(journal))
    if listen_error is not None:
        recorder.record_note("control", f"no control socket; abort will use new SSH connections: {listen_error}")
    record_run(get_state_dir(os.environ), request.plan.cluster, _build_run_entry(request, journal, started_unix_s))


def _build_run_entry(request: RunRequest, journal: Path, started_unix_s: float) -> RunEntry:
    loaded = {node for load in expand_parts(request.plan.steps) for node in load.nodes}
    return RunEntry(
        run=request.plan.run,
        started_unix_s=started_unix_s,
        deadline_unix_s=started_unix_s + request.plan.deadline_s,
        journal_path=str(journal),
        namespace=request.plan.namespace,
        kubeconfig_path=request.api.kubeconfig_paths,
        context=request.api.context,
        hosts=tuple(sorted(request.plan.guarded, key=lambda host: host not in loaded)),
        beat_timeout_s=request.plan.beat_timeout_s,
        control_path=str(get_socket_path(journal)),
        resume_command=build_soak_resume_command(request.plan, sys.argv),
    )


def _run_event_loop(
    request: RunRequest, recorder: RunRecorder, control: ControlServer, probe: LatencyProbe, verdict: EarlyVerdict
) -> tuple[Finish, StepProfiler]:
    preload_abort_modules()
    components = build_components(request, recorder, control, probe, verdict)
    _start_components(request, recorder.clock, components)
    try:
        finish = components.loop.run()
        for text in describe_late_load_killers(components.guards.late_s, recorder.clock.unix_s()):
            components.output.record_note("late", text)
        return finish, components.profiler
    finally:
        components.sampler.stop()
        components.job_watcher.stop()
        components.guards.close()
        components.packer.flush()


def _start_components(request: RunRequest, clock: BootClock, components: RunComponents) -> None:
    # The handlers come first, so that a signal during the start becomes a stop request.
    install_signal_handlers(clock, request.events, components.output.printer.leave_screen)
    components.guards.start()
    start_monitors(
        (host for host in request.inventory.hosts if host.name in request.plan.guarded),
        request.api.servers.get_probes(request.plan),
        request.slow_fsync_s,
        components.sampler,
        components.server_stats,
        components.api_driver.observe_queues,
        request.plan.periods_s,
    )
    for reader in request.health_readers:
        components.sampler.start_in_turns(f"health-{reader.check.name}", reader.read, THREADS_PER_CHECK)
    components.job_watcher.start()


def _check_etcd_after_run(
    request: RunRequest, clock: BootClock, journal: JournalWriter, finish: Finish
) -> RecoveryFact | None:
    """Mark the run as closed, so that a recovery has no load to stop, then check etcd quorum."""
    plan, events, observer = request.plan, request.events, request.observer
    disk_hangs = False
    if finish.exit_code != ExitCode.NOT_PROVEN_DEAD:
        state, has_completed = get_state_dir(os.environ), finish.exit_code in COMPLETED_CODES
        disk_hangs = mark_runs_ended(state, plan.cluster, plan.run, has_completed=has_completed) is None
    while not events.empty():
        # Events after the last decision, such as a Ctrl-C.
        observer.record_event(events.get(), ())
    post_run = PostRunRecovery(
        plan,
        request.inventory,
        clock.now_s,
        lambda kind, data: journal.append(kind, clock.now_s(), data),
        _build_line_printer(request, clock, "etcd"),
        request.screen.write,
        disk_hangs=disk_hangs,
    )
    recovery = post_run.check_quorum(finish, observer)
    if recovery is not None:
        request.log.warning("etcd quorum checked after run", quorum=recovery.quorum, verdict=recovery.verdict)
    return recovery


def _clean_up_after_run(request: RunRequest, recorder: RunRecorder, probe: LatencyProbe, finish: Finish) -> None:
    probe.delete_unused_namespace()
    _finish_slow_cleanup(request, recorder)
    print_line = _build_line_printer(request, recorder.clock, "etcd")
    SpaceReclaimer(request.plan, recorder.record_fact, print_line, request.run_child).reclaim_space(finish)


def _finish_slow_cleanup(request: RunRequest, recorder: RunRecorder) -> None:
    if not request.cleanup.is_unfinished or not has_paced_pods(request.plan) or request.was_stop_requested():
        return
    print_line = _build_line_printer(request, recorder.clock, "api")
    cleanup = repeat_cleanup(request.plan.run, request.run_child, print_line)
    data = {"ok": cleanup.ok, "detail": cleanup.detail}
    recorder.journal.append(RecordKind.CLEANUP_REPEATED, recorder.clock.now_s(), data)


def _build_line_printer(request: RunRequest, clock: BootClock, subject: str) -> Callable[[str], None]:
    """The steps after a run print even if a second Ctrl-C has closed the run's display."""
    printer = create_printer(request, clock)
    return lambda line: printer.print_line(clock.now_s(), f"{subject:<6} {line}")


def _convert_error(error: BaseException) -> RunVerdict:
    """The verdict of a run that ends with `error`, with the exit code that `main` gives it."""
    if isinstance(error, StressorError):
        return RunVerdict(int(error.exit_code), " ".join(str(error).split()))
    if isinstance(error, KeyboardInterrupt):
        return RunVerdict(int(ExitCode.INTERRUPTED), "interrupted")
    return RunVerdict(int(ExitCode.INTERNAL), f"{type(error).__name__}: {error}")
