"""Set up commands that reboot hosts: the cluster, its lock, a journal and the socket for `stressor abort`."""

import os
import queue
import secrets
import shlex
import shutil
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NoReturn

from stressor.access.config.settings import load_settings
from stressor.access.inventory.loader import open_inventory
from stressor.access.kube.drain import Kubectl
from stressor.access.ssh.connect import connect_with_fallback, preload_abort_modules
from stressor.access.state.lifeline import RunEntry, close_run, record_run
from stressor.access.state.protection import refuse_protected
from stressor.base.common.clock import BootClock
from stressor.base.common.process import handle_signals, print_stderr
from stressor.base.common.text import wrap_hanging
from stressor.base.errors import ConfigError, ExitCode, KubeError, RefusalError, Refused, StressorError
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller.events import Event, StopRequested
from stressor.engine.journal.reader import JournalHeader
from stressor.engine.journal.writer import JournalWriter
from stressor.load.run.control_server import ControlServer
from stressor.safety.abort.control_client import get_socket_path
from stressor.safety.abort.factory import describe_origin, get_user_name
from stressor.safety.cluster.connect import load_inventory_kubeconfig, open_pinned_cluster
from stressor.safety.cluster.identity import verify_cluster_identity
from stressor.safety.cluster.lifeline_update import list_findings, refuse_outdated_routes, update_lifeline
from stressor.safety.cluster.lock import get_lock_holder_id, verify_hosts_unlocked
from stressor.safety.etcd.cli.ansible import create_ansible_transport
from stressor.safety.etcd.diagnose.collector import connect_host, create_diagnoser
from stressor.track.psi.options import RebootOptions
from stressor.track.psi.reboot.policy import BootLoader, BootState
from stressor.track.psi.reboot.render import MaintenanceResult, format_switch_plan
from stressor.track.psi.reboot.rolling import RollingReboot, survey_hosts
from stressor.track.psi.reboot.session import JournaledSession, MaintenancePermit, SshHostOperations

_JOURNAL_FILE = "journal.jsonl"
_CLOSE_TIMEOUT_S = 2.0


@dataclass(frozen=True, slots=True)
class MaintenanceContext:
    """The cluster that a maintenance works on. `hosts` are those that it may reboot."""

    options: RebootOptions
    inventory: Inventory
    hosts: tuple[Host, ...]
    state: Path
    host_ops: SshHostOperations
    kubectl: Kubectl

    def survey_boots(self, *, on: bool | None) -> dict[Host, BootState]:
        """See `survey_hosts`. Raises Refused, or LockHeld if a run is active."""
        print_stderr(f"PSI       {self.inventory.cluster}: checking hosts, nodes and etcd")
        verify_hosts_unlocked(self.inventory.hosts, connect_with_fallback)
        return survey_hosts(self.host_ops, self.hosts, BootLoader(self.options.platform), on=on)

    def build_plan_result(self, lines: Sequence[str], *extra_args: str) -> MaintenanceResult:
        """Build the result of an unconfirmed command. `extra_args` make the confirmed command use the same plan."""
        args = [arg for arg in sys.argv[1:] if arg != "--dry-run"]
        next_command = shlex.join(("stressor", *args, *extra_args, "--confirm", self.inventory.cluster))
        message = "hosts, nodes and etcd are ready; nothing was changed"
        return MaintenanceResult(ExitCode.PASS, message, next_command, (*lines,), {"plan": lines})


@dataclass(frozen=True, slots=True)
class ActiveMaintenance:
    """A maintenance in progress. `name` identifies it for `stressor abort --run`."""

    name: str
    folder: Path
    context: MaintenanceContext
    session: JournaledSession
    permit: MaintenancePermit
    rolling: RollingReboot

    def switch_hosts(self, hosts: Sequence[Host], *, on: bool) -> None:
        """Switch PSI on each host in turn. Raises MaintenanceHalted."""
        for host in hosts:
            self.rolling.switch_psi(host, on=on)

    def record_in_lifeline(self, load_s: float) -> None:
        """Record in the lifeline file that load may run for `load_s` from now. Raises ConfigError.

        Until then, an abort also kills load that starts late.
        """
        entry = _build_run_entry(self.context, self.folder, self.session.clock.unix_s(), load_s)
        record_run(self.context.state, self.context.inventory.cluster, entry)


def open_maintenance_context(
    options: RebootOptions, *, excluded_roles: frozenset[Role] = frozenset()
) -> MaintenanceContext:
    """Open the inventory and cluster. Bystanders and hosts with `excluded_roles` are never rebooted.

    Raises ConfigError, or Refused if the API cannot confirm the cluster's identity.
    """
    resolved = load_settings(os.environ, inventory_flag=options.inventory)
    inventory = open_inventory(resolved.inventory_path)
    if inventory.workers_only:
        # A maintenance learns of an abort from another machine through the control-plane hosts.
        raise Refused(
            f"REFUSED: {inventory.cluster} is in workers-only mode, where stressor does not reboot nodes."
            " Set kernel arguments in the provider's node pool or node image instead.",
            code="workers-only-reboot",
        )
    if options.confirm not in (None, inventory.cluster):
        raise ConfigError((f"--confirm {options.confirm}: the cluster is {inventory.cluster}",))
    if options.confirm is not None:
        refuse_protected(inventory.cluster, inventory.hosts)
    hosts = select_hosts(inventory, options.names, excluded_roles | {Role.BYSTANDER})
    program, config = shutil.which("kubectl"), load_inventory_kubeconfig(inventory)
    if program is None:
        raise ConfigError(("kubectl is not on PATH. Install it: it is needed to drain nodes",))
    try:
        kube = open_pinned_cluster(inventory)
        if options.confirm is not None:
            verify_cluster_identity(resolved.state_dir, inventory, kube)
    except KubeError as error:
        reason = f"cannot verify the cluster's identity: {error}"
        raise Refused(f"{reason}. Next: stressor diagnose", code="cluster-identity-unknown") from error
    playbook_runner = create_ansible_transport(str(resolved.inventory_path)) if options.via == "ansible" else None
    local_boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    host_ops = SshHostOperations(
        inventory.hosts, connect_host, kube, create_diagnoser(False).diagnose, local_boot_id, playbook_runner
    )
    kubectl = Kubectl(program, config.paths, config.context.name, options.empty_dirs)
    return MaintenanceContext(options, inventory, hosts, resolved.state_dir, host_ops, kubectl)


def select_hosts(inventory: Inventory, names: Sequence[str], excluded_roles: frozenset[Role]) -> tuple[Host, ...]:
    """Return the hosts to reboot. A dedicated etcd host has no kubelet, so it must be named."""
    eligible = [host for host in inventory.hosts if not host.roles & excluded_roles]
    if invalid := sorted({*names} - {host.name for host in eligible}):
        roles = " or ".join(sorted(excluded_roles))
        raise ConfigError((f"--host {', '.join(invalid)}: not in the inventory, or {roles}",))
    if names:
        return tuple(host for host in eligible if host.name in names)
    return tuple(host for host in eligible if not host.is_dedicated_etcd)


def map_psi_by_host(boots: Mapping[Host, BootState]) -> dict[str, bool | None]:
    """Return each host's PSI state by name."""
    return {host.name: boot.psi for host, boot in boots.items()}


def switch_psi(options: RebootOptions, *, on: bool) -> MaintenanceResult:
    """Run `psi enable` or `psi disable`. Raises ConfigError, Refused or LockHeld before any change."""
    context = open_maintenance_context(options)
    boots = context.survey_boots(on=on)
    if options.confirm is None:
        return context.build_plan_result([*format_switch_plan(map_psi_by_host(boots), on=on)])

    def switch_all(maintenance: ActiveMaintenance) -> MaintenanceResult:
        maintenance.switch_hosts([*boots], on=on)
        message = f"psi={on:d} on {', '.join(map_psi_by_host(boots))}"
        return MaintenanceResult(ExitCode.PASS, message, "stressor psi status")

    return run_maintenance(context, switch_all)


def run_maintenance(
    context: MaintenanceContext, work: Callable[[ActiveMaintenance], MaintenanceResult]
) -> MaintenanceResult:
    """Run `work` under the cluster lock, and report leftovers however it ends.

    Raises ConfigError or JournalError before any change.
    """
    with _start_maintenance(context) as maintenance:
        try:
            maintenance.permit.acquire(context.hosts)
            maintenance.record_in_lifeline(0.0)
            result = work(maintenance)
        except StressorError as error:
            facts = {"code": error.code} if isinstance(error, RefusalError) else {}
            result = MaintenanceResult(error.exit_code, str(error), "stressor psi status", facts=facts)
        maintenance.session.record_note("", f"finished with exit code {result.exit_code:d}")
        if result.exit_code is ExitCode.NOT_PROVEN_DEAD:
            result = replace(result, next_command="stressor abort")
        else:
            _close_lifeline_entry(maintenance)
    leftovers = {host: notes for host, notes in maintenance.rolling.leftovers.items() if notes}
    return replace(result, leftovers=leftovers, rebooted=(*maintenance.rolling.rebooted,))


def _close_lifeline_entry(maintenance: ActiveMaintenance) -> None:
    context = maintenance.context
    try:
        close_run(context.state, context.inventory.cluster, maintenance.name, maintenance.session.clock.unix_s())
    except ConfigError as error:
        print_stderr(f"stressor: {error}")


def run_and_exit(command: Callable[[], MaintenanceResult], output: str) -> NoReturn:
    """Run `command`, print its result and exit with its code."""
    try:
        result = command()
    except Refused as refusal:
        result = MaintenanceResult(ExitCode.REFUSED, f"{refusal}\nnothing was changed", facts={"code": refusal.code})
    sys.stdout.write(result.render_json() if output == "json" else result.render_text())
    sys.exit(int(result.exit_code))


@contextmanager
def _start_maintenance(context: MaintenanceContext) -> Iterator[ActiveMaintenance]:
    name, clock = f"m{secrets.token_hex(3)}", BootClock.start()
    path = context.state / "maintenance" / name / _JOURNAL_FILE
    inventory, stops = context.inventory, queue.SimpleQueue[Event]()
    preload_abort_modules()
    refuse_outdated_routes(list_findings(update_lifeline(context.state, inventory)))
    with ExitStack() as stack:
        journal = JournalWriter(
            path, _build_journal_header(name, context, clock), clock=clock.now_s, use_subprocess=True
        )
        stack.callback(journal.close, _CLOSE_TIMEOUT_S)
        control = ControlServer(name, clock, stops)
        if (reason := control.listen(get_socket_path(path))) is not None:
            raise ConfigError((f"{path.parent}: cannot listen for `stressor abort`: {reason}",))
        stack.callback(control.close, _CLOSE_TIMEOUT_S)
        session = JournaledSession(clock, stops, journal, lambda line: print_stderr("\n".join(wrap_hanging(line, 22))))
        stack.enter_context(_handle_signals(session))
        print_stderr(f"journal   {path}\nto stop   Ctrl-C, or on this machine: stressor abort")
        loader, timeout_s = BootLoader(context.options.platform), context.options.timeout_s
        control_plane = inventory.list_hosts_with_role(Role.CONTROL_PLANE)
        permit = MaintenancePermit(
            name, get_lock_holder_id(), context.host_ops.kube, context.host_ops, control_plane, session.record_note
        )
        stack.callback(permit.release)
        rolling = RollingReboot(context.host_ops, context.kubectl, session, loader, timeout_s, permit.check_permit)
        yield ActiveMaintenance(name, path.parent, context, session, permit, rolling)


def _handle_signals(session: JournaledSession) -> AbstractContextManager[None]:
    """Stop between steps on SIGINT or SIGTERM. Ignore SIGHUP, so that a lost terminal leaves no node half done."""

    def request_stop(number: int, _frame: object) -> None:
        reason = StopReason.TERMINATED if number == signal.SIGTERM else StopReason.OPERATOR
        session.stops.put(StopRequested(session.now_s(), reason, signal.Signals(number).name))

    return handle_signals({signal.SIGINT: request_stop, signal.SIGTERM: request_stop, signal.SIGHUP: lambda *_: None})


def _build_journal_header(name: str, context: MaintenanceContext, clock: BootClock) -> JournalHeader:
    return JournalHeader(
        run=name,
        cluster=context.inventory.cluster,
        suite="maintenance",
        anchor_unix_s=clock.anchor_unix_s,
        anchor_boot_s=clock.anchor_s,
        user=get_user_name(os.environ),
        host=os.uname().nodename,
        argv=tuple(sys.argv),
        reason="psi",
        pid=os.getpid(),
        origin=describe_origin(os.environ),
    )


def _build_run_entry(context: MaintenanceContext, folder: Path, now_unix_s: float, load_s: float) -> RunEntry:
    return RunEntry(
        run=folder.name,
        started_unix_s=now_unix_s,
        deadline_unix_s=now_unix_s + load_s,
        # This journal can be silent for minutes, which watchers would mistake for a dead run.
        journal_path=os.devnull,
        namespace="",
        kubeconfig_path=os.pathsep.join(context.kubectl.kubeconfigs),
        context=context.kubectl.context,
        hosts=tuple(host.name for host in context.inventory.hosts),
        control_path=str(get_socket_path(folder / _JOURNAL_FILE)),
    )
