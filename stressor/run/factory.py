"""Assemble the components of a run and execute it."""

import getpass
import os
import queue
import secrets
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from stressor import __version__
from stressor.abort.control_client import get_socket_path
from stressor.abort.factory import create_ssh_killer, describe_origin
from stressor.abort.manual_commands import list_manual_abort_commands
from stressor.cluster.api_servers import ApiServers
from stressor.cluster.config_snapshot import ConfigSnapshot, serialize_snapshot
from stressor.cluster.lock import ClusterLock, get_lock_holder_id
from stressor.cluster.reservation import Reservation
from stressor.common.ci import detect_ci_job
from stressor.common.clock import BootClock
from stressor.common.log import Logger, NullLogger, TextStream
from stressor.controller.dependencies import ResumedRun
from stressor.controller.effects import Finish
from stressor.controller.events import EventQueue, Tick
from stressor.controller.parts import expand_parts
from stressor.controller.quorum import list_etcd_hosts
from stressor.errors import ExitCode, StressorError
from stressor.guard.pool import GuardPool
from stressor.guard.script import build_guard_command
from stressor.journal.packing import PackingJournal
from stressor.journal.reader import PACKED_SCHEMA, JournalHeader
from stressor.journal.summarizing import SoakHold
from stressor.journal.writer import JournalWriter
from stressor.kube.model import Kube
from stressor.kube.pull_secret import PullSecret
from stressor.model import Inventory, Plan, StopReason, Taint
from stressor.plan.soak_runs import SOAK_KIND, SoakInputs
from stressor.report.model import RecoveryFact
from stressor.report.request_lines import MISSES_TOPIC
from stressor.report.verdict import RULES_KIND, RULES_VERSION, VERDICT_KIND, RunVerdict
from stressor.run.control_server import ControlServer
from stressor.run.early_verdict import EarlyVerdict, open_early_verdict
from stressor.run.event_log import EventLogger
from stressor.run.executor import EffectExecutor
from stressor.run.job_watcher import JobWatcher
from stressor.run.latency_probe import LatencyProbe, open_latency_probe
from stressor.run.launcher import LoadLauncher
from stressor.run.leader_transfer import EtcdLeaderMover
from stressor.run.loop import EventLoop, install_signal_handlers
from stressor.run.miss_progress import MissReporter
from stressor.run.monitors import ServerStatsRecorder, start_monitors
from stressor.run.notifier import RunNotifier
from stressor.run.paced_step import PacerContext
from stressor.run.pod_pacer import PodPacer
from stressor.run.post_run import EtcdHealthObserver, PostRunRecovery, SpaceReclaimer
from stressor.run.progress import ProgressPrinter, describe_late_load_killers
from stressor.run.subcommand import SubcommandResult, run_subcommand
from stressor.signals.sampler import Sampler
from stressor.ssh.connect import connect, connect_with_fallback, preload_abort_modules
from stressor.ssh.dialer import try_start_thread
from stressor.state.lifeline import RunEntry, get_journal_path, get_state_dir, record_run
from stressor.state.mark_ended import mark_runs_ended
from stressor.workloads.api.driver import build_api_driver
from stressor.workloads.base.driver import FactRecorder, RunObserver
from stressor.workloads.control_plane.etcdctl_driver import Etcdctl, EtcdctlLoadDriver
from stressor.workloads.control_plane.gateway_driver import EtcdGateway, GatewayLoadDriver
from stressor.workloads.density.collector import ImagePullCollector
from stressor.workloads.memory.collector import MemoryCollector
from stressor.workloads.network.collector import NetworkCollector
from stressor.workloads.registry import SOAK_KINDS, TRAITS_BY_KIND, get_workload
from stressor.workloads.soak.events_collector import SoakEventCollector

JOURNAL_CLOSE_S = 5.0
CONTROL_CLOSE_S = 0.5


@dataclass(frozen=True, slots=True)
class ApiConnection:
    """The API client, the individual API servers, and the kubeconfig files and context that they came from."""

    kube: Kube
    servers: ApiServers
    kubeconfig_paths: str
    context: str


@dataclass(frozen=True, slots=True)
class RunRequest:
    """Everything needed to execute a planned run.

    `hostnames` maps inventory names to kubernetes.io/hostname labels. `screen` must never block. `etcdctls` cover the
    hosts with non-pod load, and all members if the plan transfers leadership. `hypervisors` are as Nova reports them.
    `versions` lists each node's component versions.
    """

    plan: Plan
    inventory: Inventory
    api: ApiConnection
    hostnames: Mapping[str, str]
    slow_fsync_s: float
    reason: str
    screen: TextStream
    hang_after_s: float | None = None
    log: Logger = field(default_factory=NullLogger)
    etcdctls: Mapping[str, Etcdctl] = field(default_factory=dict)
    gateways: Mapping[str, EtcdGateway] = field(default_factory=dict)
    resumed_from: ResumedRun | None = None
    soak_inputs: SoakInputs | None = None
    hypervisors: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    versions: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    config_snapshot: ConfigSnapshot = ()
    taints: Mapping[str, tuple[Taint, ...]] = field(default_factory=dict)
    """By hostname label."""
    boot_ids: Mapping[str, str] = field(default_factory=dict)
    """By host name: the boot ID that the host's node reports."""
    pull_secret: PullSecret | None = None
    reservation: Reservation | None = None
    """Of the run that may follow this one."""
    saved_plan_args: tuple[str, ...] = ()
    events: EventQueue = field(default_factory=queue.SimpleQueue)
    observer: EtcdHealthObserver = field(default_factory=EtcdHealthObserver)
    notifier: RunNotifier = field(default_factory=RunNotifier)

    def was_stop_requested(self) -> bool:
        """Return whether the finished run got a signal or an abort, even one too late to change its exit code."""
        while not self.events.empty():
            self.observer.record_event(self.events.get(), ())
        return bool(self.observer.reasons)

    def run_child(self, argv: tuple[str, ...], limit_s: float, on_line: Callable[[str], None]) -> SubcommandResult:
        """Run a subcommand after the load. It takes over the signals, so its interruption counts as a stop request."""
        result = run_subcommand(argv, limit_s, on_line)
        if result.interrupted:
            self.observer.reasons.add(StopReason.OPERATOR)
        return result


def generate_run_name() -> str:
    """Return a random name that is short enough to type on a phone."""
    return f"r{secrets.token_hex(3)}"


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
    state_path = get_state_dir(os.environ)
    clock = BootClock.start()
    started_unix_s = clock.unix_s()
    plan = request.plan
    path = get_journal_path(state_path, plan.run)
    path.parent.mkdir(parents=True, mode=0o700)
    header = _build_journal_header(request, clock)
    journal = JournalWriter(path, header, clock=clock.now_s, use_subprocess=True)

    def record_note(topic: str, text: str) -> None:
        journal.append("note.Text", clock.now_s(), {"topic": topic, "text": text})
        request.log.info("note recorded", topic=topic, text=text)

    _record_inputs(request, clock, journal)
    control = ControlServer(plan.run, clock, request.events)
    observer = request.observer
    try:
        lock = ClusterLock.acquire(request.api.kube, get_lock_holder_id(), plan.run, record_note)
        try:
            request.log.info("cluster lock acquired", journal=path)
            listen_error = control.listen(get_socket_path(path))
            if listen_error is not None:
                record_note("control", f"no control socket; abort will use new SSH connections: {listen_error}")
            record_run(state_path, plan.cluster, _build_run_entry(request, path, started_unix_s))
            request.notifier.begin_run(header, plan.deadline_s)
            finish = _run_event_loop(request, clock, journal, record_note, control, probe, verdict)
            control.close(CONTROL_CLOSE_S)
            # Keep the lock, so that no other run loads an etcd that is being recovered.
            recovery = _check_etcd_after_run(request, clock, journal, control.events, observer, finish)
            probe.delete_unused_namespace()
            print_line = _build_etcd_line_printer(request, clock)
            record_fact = _build_fact_recorder(clock, journal)
            SpaceReclaimer(plan, record_fact, print_line, request.run_child).reclaim_space(finish)
        finally:
            control.close(CONTROL_CLOSE_S)
            lock.release()
    except (Exception, KeyboardInterrupt) as error:
        journal.append(VERDICT_KIND, clock.now_s(), _convert_error(error))
        raise
    finally:
        journal.close(JOURNAL_CLOSE_S)
    return finish, recovery


def _record_inputs(request: RunRequest, clock: BootClock, journal: JournalWriter) -> None:
    journal.append("note.Plan", clock.now_s(), request.plan)
    journal.append(RULES_KIND, clock.now_s(), {"version": RULES_VERSION})
    if request.soak_inputs is not None:
        # `list_soak_runs` reads a journal only this far.
        journal.append(SOAK_KIND, clock.now_s(), request.soak_inputs)
    journal.append("note.Versions", clock.now_s(), {"nodes": request.versions})
    journal.append("note.Setup", clock.now_s(), serialize_snapshot(request.config_snapshot))
    if request.resumed_from is not None:
        journal.append("note.Continued", clock.now_s(), request.resumed_from)
    commands = [line for host in request.inventory.hosts for line in list_manual_abort_commands(host)]
    journal.append("note.ByHand", clock.now_s(), {"commands": commands})


def _convert_error(error: BaseException) -> RunVerdict:
    """The verdict of a run that ends with `error`, with the exit code that `main` gives it."""
    if isinstance(error, StressorError):
        return RunVerdict(int(error.exit_code), " ".join(str(error).split()))
    if isinstance(error, KeyboardInterrupt):
        return RunVerdict(int(ExitCode.INTERRUPTED), "interrupted")
    return RunVerdict(int(ExitCode.INTERNAL), f"{type(error).__name__}: {error}")


def _check_etcd_after_run(
    request: RunRequest,
    clock: BootClock,
    journal: JournalWriter,
    events: EventQueue,
    observer: EtcdHealthObserver,
    finish: Finish,
) -> RecoveryFact | None:
    """Mark the run as closed, so that a recovery has no load to stop, then check etcd quorum."""
    plan, disk_hangs = request.plan, False
    if finish.exit_code != ExitCode.NOT_PROVEN_DEAD:
        disk_hangs = mark_runs_ended(get_state_dir(os.environ), plan.cluster, plan.run) is None
    while not events.empty():
        # Events after the last decision, such as a Ctrl-C.
        observer.record_event(events.get(), ())
    post_run = PostRunRecovery(
        plan,
        request.inventory,
        clock.now_s,
        lambda kind, data: journal.append(kind, clock.now_s(), data),
        _build_etcd_line_printer(request, clock),
        request.screen.write,
        disk_hangs=disk_hangs,
    )
    recovery = post_run.check_quorum(finish, observer)
    if recovery is not None:
        request.log.warning("etcd quorum checked after run", quorum=recovery.quorum, verdict=recovery.verdict)
    return recovery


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
    )


def _run_event_loop(
    request: RunRequest,
    clock: BootClock,
    journal: JournalWriter,
    note: Callable[[str, str], None],
    control: ControlServer,
    probe: LatencyProbe,
    verdict: EarlyVerdict,
) -> Finish:
    preload_abort_modules()
    plan, events = request.plan, control.events
    printer, killer = _create_printer(request, clock), create_ssh_killer()
    print_line = partial(printer.print_now, clock)
    guards = GuardPool(
        plan.run,
        clock,
        events,
        connect,
        killer.verify_abort_route,
        build_guard_command(),
        get_lock_holder_id(),
        killer.dialer,
        node_boot_ids=request.boot_ids,
    )
    hostname = request.hostnames.__getitem__
    kube, on_hosts = request.api.kube, _build_host_loads(request, clock, events, journal)
    note_and_print = _wrap_note_with_output(note, print_line)
    launcher = LoadLauncher(
        plan,
        clock,
        events,
        journal,
        guards,
        kube,
        hostname,
        get_lock_holder_id(),
        host_load=on_hosts,
        taints=request.taints,
        pull_secret=request.pull_secret,
        notify=partial(note_and_print, "admission"),
    )
    record_fact = _build_fact_recorder(clock, journal, printer)
    requesting = build_api_driver(plan, request.api.servers, clock, events, record_fact)
    requesting.object_metadata = request.inventory.object_metadata
    launcher.api_load = requesting
    launcher.etcd_write_load = GatewayLoadDriver(
        plan, clock, events, request.gateways, connect_with_fallback, record_fact
    )
    job_watcher = _connect_job_watcher(launcher, note_and_print, record_fact)
    hosts = {host.name: host for host in request.inventory.hosts}
    components = (guards, launcher, killer, partial(_build_cleanup_command, plan.run), printer.print_warning)
    leader_mover = _build_leader_mover(request, clock, events, journal, launcher)
    executor = EffectExecutor(plan, hosts, clock, events, *components, leader_mover, probe)
    probe.attach(clock, launcher, partial(note_and_print, "probe"))
    verdict.sync_journal, verdict.print_line = journal.sync, print_line
    recorder, packer = (
        ServerStatsRecorder(clock.now_s, record_fact),
        PackingJournal(journal, SoakHold(plan, SOAK_KINDS)),
    )
    observers = (
        lambda _, event, __: packer.flush_if_due(event.at_s) if isinstance(event, Tick) else None,
        recorder.observe_event,
        printer.observe_event,
        EventLogger(request.log).observe_event,
        control.observe_event,
        request.observer.observe_event,
        _build_soak_observer(request, clock, record_fact),
        MissReporter(
            request.notifier.requests, printer.anchor_unix_s, partial(note_and_print, MISSES_TOPIC)
        ).observe_event,
        request.notifier.observe_event,
        verdict.observe_event,
        probe.observe_event,
        _add_node_collectors(request, clock, record_fact, launcher, lambda *_: None),
        job_watcher.monitor.observe_event,
    )
    loop = EventLoop(plan, clock, events, executor, packer, observers, request.hang_after_s)
    sampler = Sampler(clock, events)
    install_signal_handlers(clock, events, printer.leave_screen)
    guards.start()
    monitored = (host for host in hosts.values() if host.name in plan.guarded)
    start_monitors(
        monitored,
        request.api.servers.get_probes(plan),
        request.slow_fsync_s,
        sampler,
        recorder,
        requesting.observe_queues,
    )
    job_watcher.start()
    try:
        finish = loop.run()
        for text in describe_late_load_killers(guards.late_s, clock.unix_s()):
            note("late", text)
            print_line(f"late   {text}")
        return finish
    finally:
        sampler.stop()
        job_watcher.stop()
        guards.close()
        packer.flush()


def _connect_job_watcher(
    launcher: LoadLauncher, note: Callable[[str, str], None], record_fact: FactRecorder
) -> JobWatcher:
    """Build the job watcher, and give the launcher the parts that depend on its pod lists."""
    shared = (launcher.plan, launcher.clock, launcher.events, launcher.kube, launcher.hostname)
    pacer = PodPacer(PacerContext(*shared, record_fact, launcher.halted, try_start_thread))
    job_watcher = JobWatcher(*shared, note, record_fact, pacer.add_list)
    launcher.pod_pacer = pacer
    launcher.open_watch = job_watcher.startup_watcher.open_watch
    return job_watcher


def _build_soak_observer(request: RunRequest, clock: BootClock, record_fact: FactRecorder) -> RunObserver:
    hosts = {host.name: host for host in request.inventory.hosts}
    collector = SoakEventCollector(
        hosts, request.hostnames, request.api.kube, connect_with_fallback, clock, record_fact, SOAK_KINDS
    )
    return collector.observe_event


def _add_node_collectors(
    request: RunRequest, clock: BootClock, record_fact: FactRecorder, launcher: LoadLauncher, observe: RunObserver
) -> RunObserver:
    """Extend `observe` with the collectors of node data that some workloads need for their analysis."""
    plan, kube, hostname = request.plan, request.api.kube, request.hostnames.__getitem__
    hosts = {host.name: host for host in request.inventory.hosts}
    memory = MemoryCollector(
        hosts, hostname, kube, connect_with_fallback, record_fact, get_workload, clock, request.events
    )
    observe = memory.wrap_observer(observe)
    observe = ImagePullCollector(plan, hostname, kube, record_fact).wrap_observer(observe)
    network = NetworkCollector(
        plan, hosts, hostname, kube, connect_with_fallback, record_fact, launcher.halted, request.hypervisors
    )
    return network.wrap_observer(observe)


def _wrap_note_with_output(
    note: Callable[[str, str], None], print_line: Callable[[str], None]
) -> Callable[[str, str], None]:
    """Also print the notes on unreadable results (once), pods that do not start and skipped dry runs."""
    unreported = {"results"}

    def note_and_print(topic: str, text: str) -> None:
        note(topic, text)
        if topic in unreported:
            unreported.remove(topic)
            print_line(f"api    cannot read results, retrying: {text}")
        elif topic == "waiting":
            print_line(f"api    pod is not starting on {text}")
        elif topic == MISSES_TOPIC:
            print_line(f"MISSED {text}")
        elif topic == "admission":
            print_line(f"api    {text}")
        elif topic == "probe":
            print_line(f"probe  {text}")

    return note_and_print


def _build_host_loads(
    request: RunRequest, clock: BootClock, events: EventQueue, journal: JournalWriter
) -> EtcdctlLoadDriver:
    members = list_etcd_hosts(request.inventory.hosts)
    args = (request.plan, clock, events, request.etcdctls, members)
    return EtcdctlLoadDriver(*args, connect_with_fallback, _build_fact_recorder(clock, journal))


def _build_leader_mover(
    request: RunRequest, clock: BootClock, events: EventQueue, journal: JournalWriter, launcher: LoadLauncher
) -> EtcdLeaderMover:
    members = {name: request.etcdctls[name] for name in request.plan.members}
    return EtcdLeaderMover(clock, events, journal, members, connect_with_fallback, launcher.halted)


def _build_fact_recorder(
    clock: BootClock, journal: JournalWriter, printer: ProgressPrinter | None = None
) -> FactRecorder:
    def record_fact(step: int, topic: str, data: Mapping[str, object]) -> None:
        journal.append("note.Fact", clock.now_s(), {"step": step, "topic": topic, "data": data})
        if printer is not None:
            printer.observe_fact(step, topic, data, clock.now_s())

    return record_fact


def _create_printer(request: RunRequest, clock: BootClock) -> ProgressPrinter:
    return ProgressPrinter(clock.unix_s() - clock.now_s(), sys.stderr.isatty(), request.screen)


def _build_etcd_line_printer(request: RunRequest, clock: BootClock) -> Callable[[str], None]:
    """The steps after a run print even if a second Ctrl-C has closed the run's display."""
    printer = _create_printer(request, clock)
    return lambda line: printer.print_line(clock.now_s(), f"etcd   {line}")


def _build_cleanup_command(run: str, suspend_only: bool) -> tuple[str, ...]:
    argv = (sys.executable, "-m", "stressor", "cleanup", "--run", run)
    flags = ("--suspend", "--timeout", "20") if suspend_only else ("--keep-lock", "--timeout", "30")
    return (*argv, *flags)
