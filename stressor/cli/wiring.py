"""Assemble the components of a run and execute it."""

import getpass
import os
import queue
import secrets
import socket
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from stressor import __version__
from stressor.cli.aftercare import Aftercare, Witness
from stressor.cli.ci import job
from stressor.cli.closing import mark_runs_ended
from stressor.cli.giving_back import GivingBack, Note
from stressor.cli.holder import holder
from stressor.cli.narrate import Narrator, late_lines
from stressor.cli.readers import start_readers
from stressor.cli.requesting import build_api_driver
from stressor.cli.run_log import logged
from stressor.cli.signals import on_signals
from stressor.cli.wiring_ssh import create_ssh_killer, describe_origin
from stressor.core.effects import Finish
from stressor.core.needs import Continued
from stressor.core.nodes import match_nodes
from stressor.core.quorum import etcd_hosts
from stressor.core.setups import Setup, written
from stressor.engine.abort_script import list_manual_abort_commands
from stressor.engine.accounts import Accounts
from stressor.engine.clock import BootClock
from stressor.engine.control import get_socket_path
from stressor.engine.control_server import Control
from stressor.engine.etcdctl import Etcdctl
from stressor.engine.fleet import GuardPool
from stressor.engine.gateway import EtcdGateway
from stressor.engine.gateway_load import GatewayLoadDriver
from stressor.engine.host_load import EtcdctlLoadDriver
from stressor.engine.image_looks import ImagePullCollector
from stressor.engine.leadership import Leadership
from stressor.engine.lock import ClusterLock
from stressor.engine.looks import MemoryCollector, RunObserver
from stressor.engine.loop import EventQueue, Loop
from stressor.engine.network_looks import NetworkCollector
from stressor.engine.perform import Performer
from stressor.engine.results import Results
from stressor.engine.sampler import Sampler
from stressor.engine.start import Starter
from stressor.errors import ExitCode, StressorError
from stressor.guard.script import build_guard_command
from stressor.journal import Header, JournalWriter
from stressor.kube.base import Kube
from stressor.kube.login import KubeLogin
from stressor.kube.readyz import load_credentials
from stressor.lifeline import RunEntry, get_journal_path, get_state_dir, record_run
from stressor.log import Log, Screen, Silent
from stressor.model import Inventory, Plan, Role, Taint
from stressor.remote.connect import connect, connect_with_fallback, preload_abort_modules
from stressor.report.facts import RecoveryFact
from stressor.report.verdict import RULES_KIND, RULES_VERSION, VERDICT_KIND, RunVerdict

JOURNAL_CLOSE_S = 5.0
CONTROL_CLOSE_S = 0.5


@dataclass(frozen=True, slots=True)
class Api:
    """The API client, its credentials, and the kubeconfig files and context that they came from."""

    kube: Kube
    login: KubeLogin
    kubeconfig_paths: str
    context: str


@dataclass(frozen=True, slots=True)
class Request:
    """Everything needed to execute a planned run.

    `hostnames` maps inventory names to kubernetes.io/hostname labels. `screen` must never block. `etcdctls` cover the
    hosts with non-pod load, and all members if the plan transfers leadership. `hypervisors` are as Nova reports them.
    `versions` lists each node's component versions.
    """

    plan: Plan
    inventory: Inventory
    api: Api
    hostnames: Mapping[str, str]
    slow_fsync_s: float
    reason: str
    screen: Screen
    hang_after_s: float | None = None
    log: Log = field(default_factory=Silent)
    etcdctls: Mapping[str, Etcdctl] = field(default_factory=dict)
    gateways: Mapping[str, EtcdGateway] = field(default_factory=dict)
    continued: Continued | None = None
    seats: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    versions: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    setup: Setup = ()
    taints: Mapping[str, tuple[Taint, ...]] = field(default_factory=dict)
    """By hostname label."""


def new_run() -> str:
    """Return a random name that is short enough to type on a phone."""
    return f"r{secrets.token_hex(3)}"


def execute(request: Request) -> tuple[Finish, RecoveryFact | None]:
    """Run to completion. Return the final effect, and the etcd recovery outcome if quorum was in doubt."""
    state = get_state_dir(os.environ)
    clock = BootClock.start()
    started_unix_s = clock.unix_s()
    plan = request.plan
    path = get_journal_path(state, plan.run)
    path.parent.mkdir(parents=True, mode=0o700)
    journal = JournalWriter(path, _header(request, clock), clock=clock.now_s, aside=True)

    def note(topic: str, text: str) -> None:
        journal.append("note.Text", clock.now_s(), {"topic": topic, "text": text})

    _record_inputs(request, clock, journal)
    control = Control(plan.run, clock, queue.SimpleQueue())
    witness = Witness()
    try:
        lock = ClusterLock.take(request.api.kube, holder(), plan.run, note)
        try:
            deaf = control.listen(get_socket_path(path))
            if deaf is not None:
                note("control", f"no control socket; abort will use new SSH connections: {deaf}")
            record_run(state, plan.cluster, _entry(request, path, started_unix_s))
            finish = _drive(request, clock, journal, note, control, witness)
            control.close(CONTROL_CLOSE_S)
            # Keep the lock, so that no other run loads an etcd that is being recovered.
            recovery = _look_after(request, clock, journal, control.events, witness, finish)
            _give_back(request, clock, journal, finish)
        finally:
            control.close(CONTROL_CLOSE_S)
            lock.release()
    except (Exception, KeyboardInterrupt) as error:
        journal.append(VERDICT_KIND, clock.now_s(), _convert_error(error))
        raise
    finally:
        journal.close(JOURNAL_CLOSE_S)
    return finish, recovery


def _record_inputs(request: Request, clock: BootClock, journal: JournalWriter) -> None:
    journal.append("note.Plan", clock.now_s(), request.plan)
    journal.append(RULES_KIND, clock.now_s(), {"version": RULES_VERSION})
    journal.append("note.Versions", clock.now_s(), {"nodes": request.versions})
    journal.append("note.Setup", clock.now_s(), written(request.setup))
    if request.continued is not None:
        journal.append("note.Continued", clock.now_s(), request.continued)
    commands = [line for host in request.inventory.hosts for line in list_manual_abort_commands(host)]
    journal.append("note.ByHand", clock.now_s(), {"commands": commands})


def _convert_error(error: BaseException) -> RunVerdict:
    """The verdict of a run that ends with `error`, with the exit code that `main` gives it."""
    if isinstance(error, StressorError):
        return RunVerdict(int(error.exit_code), " ".join(str(error).split()))
    if isinstance(error, KeyboardInterrupt):
        return RunVerdict(int(ExitCode.INTERRUPTED), "interrupted")
    return RunVerdict(int(ExitCode.INTERNAL), f"{type(error).__name__}: {error}")


def _look_after(
    request: Request,
    clock: BootClock,
    journal: JournalWriter,
    events: EventQueue,
    witness: Witness,
    finish: Finish,
) -> RecoveryFact | None:
    """Mark the run as closed, so that a recovery has no load to stop, then check etcd quorum."""
    plan, hangs = request.plan, False
    if finish.exit_code != ExitCode.NOT_PROVEN_DEAD:
        hangs = mark_runs_ended(get_state_dir(os.environ), plan.cluster, plan.run) is None
    while not events.empty():
        # Events after the last decision, such as a Ctrl-C.
        witness.see(events.get(), ())
    anchor_unix_s = clock.unix_s() - clock.now_s()
    narrator = Narrator(anchor_unix_s, sys.stderr.isatty(), request.screen)
    aftercare = Aftercare(
        plan,
        request.inventory,
        clock.now_s,
        lambda kind, data: journal.append(kind, clock.now_s(), data),
        lambda line: narrator.say(clock.now_s(), f"etcd   {line}"),
        request.screen.write,
        disk_hangs=hangs,
    )
    fact = aftercare.attend(finish, witness)
    if fact is not None:
        log = request.log.bind(run=plan.run)
        log.warning("etcd quorum checked after run", quorum=fact.quorum, verdict=fact.verdict)
    return fact


def _header(request: Request, clock: BootClock) -> Header:
    made_by = job(os.environ)
    return Header(
        run=request.plan.run,
        cluster=request.plan.cluster,
        suite=request.plan.suite,
        anchor_unix_s=clock.unix_s(),
        anchor_boot_s=clock.anchor_s,
        who=getpass.getuser(),
        host=socket.gethostname(),
        argv=tuple(sys.argv),
        reason=request.reason,
        pid=os.getpid(),
        whence=describe_origin(os.environ),
        version=__version__,
        revision=made_by.revision,
        build_url=made_by.build_url,
    )


def _entry(request: Request, journal: Path, started_unix_s: float) -> RunEntry:
    return RunEntry(
        run=request.plan.run,
        started_unix_s=started_unix_s,
        deadline_unix_s=started_unix_s + request.plan.deadline_s,
        journal_path=str(journal),
        namespace=request.plan.namespace,
        kubeconfig_path=request.api.kubeconfig_paths,
        context=request.api.context,
        hosts=request.plan.guarded,
        beat_timeout_s=request.plan.beat_timeout_s,
        control_path=str(get_socket_path(journal)),
    )


def _drive(
    request: Request,
    clock: BootClock,
    journal: JournalWriter,
    note: Callable[[str, str], None],
    control: Control,
    witness: Witness,
) -> Finish:
    preload_abort_modules()
    plan, events = request.plan, control.events
    anchor_unix_s = clock.unix_s() - clock.now_s()
    narrator = Narrator(anchor_unix_s, sys.stderr.isatty(), request.screen)
    killer = create_ssh_killer()
    fleet = GuardPool(
        plan.run,
        clock,
        events,
        connect,
        killer.verify_abort_route,
        build_guard_command(),
        holder(),
        killer.dialer,
    )
    hostname = request.hostnames.__getitem__
    kube, on_hosts = request.api.kube, _on_hosts(request, clock, events, journal)
    starter = Starter(
        plan,
        clock,
        events,
        journal,
        fleet,
        kube,
        hostname,
        holder(),
        on_hosts=on_hosts,
        taints=request.taints,
    )
    fact = _fact_noter(clock, journal)
    requesting = build_api_driver(plan, request.inventory, request.api.login, clock, events, fact)
    starter.requesting = requesting
    starter.writing = GatewayLoadDriver(plan, clock, events, request.gateways, connect_with_fallback, fact)
    aloud = _aloud(note, lambda text: narrator.say(clock.now_s(), text))
    results = Results(plan, clock, events, kube, hostname, aloud, fact)
    hosts = {host.name: host for host in request.inventory.hosts}
    ends = (fleet, starter, killer, partial(_cleanup_argv, plan.run), narrator.warn)
    lead = _leadership(request, clock, events, journal, starter)
    performer = Performer(plan, hosts, clock, events, *ends, lead)
    watch = witness.watched(control.watched(logged(request.log, plan.run, narrator.watch)))
    accounts = Accounts(clock.now_s, fact)
    watch = accounts.watched(_looking(request, fact, starter, watch))
    watch = results.monitor.wrap(watch)
    loop = Loop(plan, clock, events, performer, journal, watch, request.hang_after_s)
    sampler = Sampler(clock, events)
    on_signals(clock, events, narrator.leave)
    fleet.start()
    asked = (host for host in hosts.values() if host.name in plan.guarded)
    login = load_credentials(request.api.login)
    start_readers(asked, login, request.slow_fsync_s, sampler, accounts, requesting.observe_queues)
    results.start()
    try:
        code = loop.run()
        for text in late_lines(fleet.late_s, clock.unix_s()):
            note("late", text)
            narrator.say(clock.now_s(), f"late   {text}")
        return code
    finally:
        sampler.stop()
        results.stop()
        fleet.close()


def _looking(request: Request, fact: Note, by: Starter, watch: RunObserver) -> RunObserver:
    """Extend `observe` with the collectors of node data that some workloads need for their analysis."""
    plan, kube, hostname = request.plan, request.api.kube, request.hostnames.__getitem__
    hosts = {host.name: host for host in request.inventory.hosts}
    watch = MemoryCollector(hosts, hostname, kube, connect_with_fallback, fact).wrap_observer(watch)
    watch = ImagePullCollector(plan, hostname, kube, fact).wrap_observer(watch)
    network = NetworkCollector(plan, hosts, hostname, kube, connect_with_fallback, fact, by.halted, request.seats)
    return network.wrap_observer(watch)


def _aloud(note: Callable[[str, str], None], say: Callable[[str], None]) -> Callable[[str, str], None]:
    """Also print the notes that explain why a run stalls: unreadable results (once) and pods that do not start."""
    unsaid = {"results"}

    def both(topic: str, text: str) -> None:
        note(topic, text)
        if topic in unsaid:
            unsaid.remove(topic)
            say(f"api    cannot read results, retrying: {text}")
        elif topic == "waiting":
            say(f"api    pod is not starting on {text}")

    return both


def _on_hosts(request: Request, clock: BootClock, events: EventQueue, journal: JournalWriter) -> EtcdctlLoadDriver:
    members = etcd_hosts(request.inventory.hosts)
    known = (request.plan, clock, events, request.etcdctls, members)
    return EtcdctlLoadDriver(*known, connect_with_fallback, _fact_noter(clock, journal))


def _leadership(
    request: Request, clock: BootClock, events: EventQueue, journal: JournalWriter, by: Starter
) -> Leadership:
    members = {name: request.etcdctls[name] for name in request.plan.members}
    return Leadership(clock, events, journal, members, connect_with_fallback, by.halted)


def _fact_noter(clock: BootClock, journal: JournalWriter) -> Note:
    def note(step: int, topic: str, data: Mapping[str, object]) -> None:
        journal.append("note.Fact", clock.now_s(), {"step": step, "topic": topic, "data": data})

    return note


def _give_back(request: Request, clock: BootClock, journal: JournalWriter, finish: Finish) -> None:
    anchor_unix_s = clock.unix_s() - clock.now_s()
    narrator = Narrator(anchor_unix_s, sys.stderr.isatty(), request.screen)

    def say(line: str) -> None:
        narrator.say(clock.now_s(), f"etcd   {line}")

    GivingBack(request.plan, _fact_noter(clock, journal), say).attend(finish)


def _cleanup_argv(run: str, suspend_only: bool) -> tuple[str, ...]:
    argv = (sys.executable, "-m", "stressor", "cleanup", "--run", run)
    how = ("--suspend", "--timeout", "20") if suspend_only else ("--keep-lock", "--timeout", "30")
    return (*argv, *how)


def hostnames(inventory: Inventory, kube: Kube, deadline_s: float) -> dict[str, str]:
    """Return the kubernetes.io/hostname label of each host that is a node, matched by address or name."""
    hosts = (host for host in inventory.hosts if host.roles & {Role.CONTROL_PLANE, Role.WORKER})
    found = match_nodes(hosts, kube.list_nodes(deadline_s=deadline_s))
    return {name: node.hostname for name, node in found.items()}
