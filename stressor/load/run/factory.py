"""Assemble the components of a run from its request. `execution` starts and stops them."""

import os
import queue
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.model import Kube
from stressor.access.kube.pull_secret import PullSecret
from stressor.access.ssh.connect import connect, connect_with_fallback
from stressor.access.ssh.dialer import try_start_thread
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.clock import BootClock
from stressor.base.common.log import Logger, NullLogger, TextStream
from stressor.base.model.hosts import Inventory, Taint
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Plan
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.events import EventQueue, Tick
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.journal.packing import PackingJournal
from stressor.engine.journal.records import MISSES_TOPIC
from stressor.engine.journal.summarizing import SoakHold
from stressor.engine.signals.health_reader import HealthReader
from stressor.engine.signals.sampler import Sampler
from stressor.load.plan.silence import compute_keepalive_count
from stressor.load.plan.soak_runs import SoakInputs
from stressor.load.run.cleanup_process import build_cleanup_command
from stressor.load.run.control_server import ControlServer
from stressor.load.run.counter_collector import CounterCollector
from stressor.load.run.detach import DETACHED_VARIABLE, ArmingReporter
from stressor.load.run.early_verdict import EarlyVerdict
from stressor.load.run.event_log import EventLogger
from stressor.load.run.executor import EffectExecutor
from stressor.load.run.job_watcher import JobWatcher
from stressor.load.run.latency_probe import LatencyProbe
from stressor.load.run.launcher import LoadLauncher
from stressor.load.run.loop import EventLoop
from stressor.load.run.monitors import ServerStatsRecorder
from stressor.load.run.notifier import RunNotifier
from stressor.load.run.pacing.paced_step import PacerContext
from stressor.load.run.pacing.pod_pacer import PodPacer
from stressor.load.run.pacing.slow_cleanup import CleanupObserver
from stressor.load.run.post_run import EtcdHealthObserver
from stressor.load.run.progress import MissReporter, ProgressPrinter
from stressor.load.run.recorder import PrintingRecorder, RunRecorder
from stressor.load.run.stage_judge import StageJudge
from stressor.load.run.step_profiler import StepProfiler
from stressor.load.run.subcommand import SubcommandResult, run_subcommand
from stressor.load.run.work_reader import build_work_reader
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.model import ClusterFacts, Requirements
from stressor.measure.soak.events_collector import SoakEventCollector
from stressor.measure.workloads.api.driver import ApiLoadDriver, build_api_driver
from stressor.measure.workloads.base.driver import FactRecorder, RunObserver
from stressor.measure.workloads.control_plane.etcdctl_driver import Etcdctl, EtcdctlLoadDriver
from stressor.measure.workloads.control_plane.gateway_driver import EtcdGateway, GatewayLoadDriver
from stressor.measure.workloads.density.collector import ImagePullCollector
from stressor.measure.workloads.memory.collector import MemoryCollector
from stressor.measure.workloads.network.collector import NetworkCollector
from stressor.measure.workloads.service_traffic.collector import TrafficPolicyCollector
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.kill import SshKiller
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.config_snapshot import ConfigSnapshot
from stressor.safety.cluster.lock import get_lock_holder_id
from stressor.safety.cluster.reservation import Reservation
from stressor.safety.guard.pool import GuardPool
from stressor.safety.guard.script import build_guard_command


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
    hosts with non-pod load. `hypervisors` are as Nova reports them.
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
    requirements: Requirements | None = None
    hypervisors: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    versions: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    config_snapshot: ConfigSnapshot = ()
    cluster_facts: ClusterFacts | None = None
    taints: Mapping[str, tuple[Taint, ...]] = field(default_factory=dict)
    """By hostname label."""
    boot_ids: Mapping[str, str] = field(default_factory=dict)
    """By host name: the boot ID that the host's node reports."""
    pull_secret: PullSecret | None = None
    reservation: Reservation | None = None
    """Of the run that may follow this one."""
    saved_plan_args: tuple[str, ...] = ()
    health_readers: tuple[HealthReader, ...] = ()
    events: EventQueue = field(default_factory=queue.SimpleQueue)
    observer: EtcdHealthObserver = field(default_factory=EtcdHealthObserver)
    cleanup: CleanupObserver = field(default_factory=CleanupObserver)
    notifier: RunNotifier = field(default_factory=RunNotifier)
    verbose: bool = False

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


@dataclass(frozen=True, slots=True)
class RunComponents:
    """The event loop, and the components that are started before it or stopped after it."""

    loop: EventLoop
    output: PrintingRecorder
    guards: GuardPool
    api_driver: ApiLoadDriver
    job_watcher: JobWatcher
    server_stats: ServerStatsRecorder
    packer: PackingJournal
    sampler: Sampler
    profiler: StepProfiler


def build_components(
    request: RunRequest, recorder: RunRecorder, control: ControlServer, probe: LatencyProbe, verdict: EarlyVerdict
) -> RunComponents:
    """Build the components and connect them to each other, without starting any."""
    plan, clock, events = request.plan, recorder.clock, request.events
    output = PrintingRecorder(recorder, create_printer(request, clock))
    killer = create_ssh_killer()
    guards = _build_guard_pool(request, clock, killer)
    launcher = _build_launcher(request, recorder, output, guards)
    api_driver = _connect_request_drivers(request, launcher, output.record_fact)
    profiler = StepProfiler(plan, request.inventory, request.api.servers, request.api.kube, launcher.halted)
    soak_events = _build_soak_collector(request, clock, output.record_fact)
    job_watcher = _connect_job_watcher(launcher, output, profiler, soak_events)
    executor = _build_executor(request, output, guards, launcher, killer, probe)
    probe.attach(clock, launcher, partial(output.record_note, "probe"))
    verdict.sync_journal, verdict.print_line = recorder.journal.sync, output.print_line
    server_stats = ServerStatsRecorder(clock.now_s, output.record_fact)
    packer = PackingJournal(recorder.journal, SoakHold(plan, SOAK_KINDS))
    work_reader = partial(build_work_reader, request.api.servers, request.api.kube, clock.now_s, launcher.halted)
    # The loop calls the observers in this order.
    observers = (
        lambda _, event, __: packer.flush_if_due(event.at_s) if isinstance(event, Tick) else None,
        server_stats.observe_event,
        output.printer.observe_event,
        ArmingReporter(request.screen, is_detached=DETACHED_VARIABLE in os.environ).observe_event,
        EventLogger(request.log).observe_event,
        control.observe_event,
        request.observer.observe_event,
        request.cleanup.observe_event,
        soak_events.observe_event,
        _build_miss_observer(request, output),
        request.notifier.observe_event,
        verdict.observe_event,
        probe.observe_event,
        *_build_node_observers(request, clock, output.record_fact, launcher),
        job_watcher.monitor.observe_event,
        CounterCollector(plan, request.inventory, connect_with_fallback, output.record_fact, work_reader).observe_event,
        profiler.observe_event,
    )
    loop = EventLoop(plan, clock, events, executor, packer, observers, request.hang_after_s)
    sampler = Sampler(clock, events)
    return RunComponents(loop, output, guards, api_driver, job_watcher, server_stats, packer, sampler, profiler)


def create_printer(request: RunRequest, clock: BootClock) -> ProgressPrinter:
    return ProgressPrinter(clock.unix_s() - clock.now_s(), sys.stderr.isatty(), request.screen, request.verbose)


def _build_guard_pool(request: RunRequest, clock: BootClock, killer: SshKiller) -> GuardPool:
    return GuardPool(
        request.plan.run,
        clock,
        request.events,
        partial(connect, keepalive_count=compute_keepalive_count(request.plan)),
        killer.verify_abort_route,
        build_guard_command(),
        get_lock_holder_id(),
        killer.dialer,
        node_boot_ids=request.boot_ids,
    )


def _build_launcher(
    request: RunRequest, recorder: RunRecorder, output: PrintingRecorder, guards: GuardPool
) -> LoadLauncher:
    plan, clock, events = request.plan, recorder.clock, request.events
    members = list_etcd_hosts(request.inventory.hosts)
    host_load = EtcdctlLoadDriver(
        plan, clock, events, request.etcdctls, members, connect_with_fallback, recorder.record_fact
    )
    return LoadLauncher(
        plan,
        clock,
        events,
        recorder.journal,
        guards,
        request.api.kube,
        request.hostnames.__getitem__,
        get_lock_holder_id(),
        host_load=host_load,
        taints=request.taints,
        pull_secret=request.pull_secret,
        notify=partial(output.record_note, "admission"),
    )


def _connect_request_drivers(request: RunRequest, launcher: LoadLauncher, record_fact: FactRecorder) -> ApiLoadDriver:
    """Give the launcher the drivers that send requests from this process. Return the one for the API servers."""
    plan, clock, events = launcher.plan, launcher.clock, launcher.events
    api_driver = build_api_driver(plan, request.api.servers, clock, events, record_fact)
    api_driver.object_metadata = request.inventory.object_metadata
    launcher.api_load = api_driver
    launcher.etcd_write_load = GatewayLoadDriver(
        plan, clock, events, request.gateways, connect_with_fallback, record_fact
    )
    return api_driver


def _connect_job_watcher(
    launcher: LoadLauncher, output: PrintingRecorder, profiler: StepProfiler, soak_events: SoakEventCollector
) -> JobWatcher:
    """Build the job watcher, and give the launcher the parts that depend on its pod lists."""
    shared = (launcher.plan, launcher.clock, launcher.events, launcher.kube, launcher.hostname)
    reporters = (profiler.profile_second_half, soak_events.add_ended_pod)
    pacer = PodPacer(PacerContext(*shared, output.record_fact, launcher.halted, try_start_thread, *reporters))
    job_watcher = JobWatcher(*shared, output.record_note, output.record_fact, pacer.add_list, pacer.add_watched_pod)
    launcher.pod_pacer = pacer
    launcher.open_watch = job_watcher.startup_watcher.open_watch
    return job_watcher


def _build_executor(
    request: RunRequest,
    output: PrintingRecorder,
    guards: GuardPool,
    launcher: LoadLauncher,
    killer: SshKiller,
    probe: LatencyProbe,
) -> EffectExecutor:
    plan, clock, events = launcher.plan, launcher.clock, launcher.events
    journal = get_journal_path(get_state_dir(os.environ), plan.run)
    return EffectExecutor(
        plan,
        {host.name: host for host in request.inventory.hosts},
        clock,
        events,
        guards,
        launcher,
        killer,
        partial(build_cleanup_command, plan.run),
        output.printer.print_warning,
        probe,
        StageJudge(journal, launcher.journal.sync, clock, events, launcher.halted),
    )


def _build_soak_collector(request: RunRequest, clock: BootClock, record_fact: FactRecorder) -> SoakEventCollector:
    hosts = {host.name: host for host in request.inventory.hosts}
    return SoakEventCollector(
        hosts, request.hostnames, request.api.kube, connect_with_fallback, clock, record_fact, SOAK_KINDS
    )


def _build_miss_observer(request: RunRequest, output: PrintingRecorder) -> RunObserver:
    record_misses = partial(output.record_note, MISSES_TOPIC)
    return MissReporter(request.notifier.requests, output.printer.anchor_unix_s, record_misses).observe_event


def _build_node_observers(
    request: RunRequest, clock: BootClock, record_fact: FactRecorder, launcher: LoadLauncher
) -> tuple[RunObserver, ...]:
    """Build the collectors of node data that some workloads need for their analysis."""
    plan, kube, hostname = request.plan, request.api.kube, request.hostnames.__getitem__
    hosts = {host.name: host for host in request.inventory.hosts}
    memory = MemoryCollector(hosts, hostname, kube, connect_with_fallback, record_fact, clock, request.events)
    images = ImagePullCollector(plan, hostname, kube, record_fact)
    network = NetworkCollector(
        plan, hosts, hostname, kube, connect_with_fallback, record_fact, launcher.halted, request.hypervisors
    )
    policies = TrafficPolicyCollector(plan.namespace, kube, record_fact)
    return memory.observe_event, images.observe_event, network.observe_event, policies.observe_event
