"""Set up commands that reboot hosts: the cluster, its lock, a journal and the socket for `stressor abort`."""

import os
import queue
import secrets
import shlex
import shutil
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NoReturn

from stressor.cli.by_ansible import create_ansible_transport
from stressor.cli.clusters import load_inventory_kubeconfig
from stressor.cli.holder import get_lock_holder_id
from stressor.cli.identity import verify_cluster_identity
from stressor.cli.inventories import open_inventory
from stressor.cli.lifeline_update import list_findings, refuse_outdated_routes, update_lifeline
from stressor.cli.night_run import print_warning
from stressor.cli.protection import refuse_protected
from stressor.cli.psi_cluster import pinned
from stressor.cli.psi_options import Aim
from stressor.cli.wiring_etcd import connect_host, create_diagnoser
from stressor.cli.wiring_ssh import describe_origin, get_user_name
from stressor.config.settings import settings
from stressor.core import events as ev
from stressor.core.reboots import Boot, Loader
from stressor.engine.clock import BootClock
from stressor.engine.control import get_socket_path
from stressor.engine.control_server import ControlServer
from stressor.engine.lock import verify_hosts_unlocked
from stressor.engine.maintenance.course import RealCourse
from stressor.engine.maintenance.mandate import Mandate
from stressor.engine.maintenance.rolling import Rolling, survey
from stressor.engine.maintenance.site import RealSite
from stressor.errors import ConfigError, ExitCode, KubeError, Refused, StressorError
from stressor.journal import JournalHeader, JournalWriter
from stressor.kube.kubectl import Kubectl
from stressor.lifeline import RunEntry, close_run, record_run
from stressor.model import Host, Inventory, Role, StopReason
from stressor.remote.connect import connect_with_fallback, preload_abort_modules
from stressor.report.lines import folded
from stressor.report.maintenance import Ending, turns

_JOURNAL = "journal.jsonl"
_CLOSE_S = 2.0


@dataclass(frozen=True, slots=True)
class Ground:
    """The cluster that a maintenance works on. `hosts` are those that it may reboot."""

    aim: Aim
    inventory: Inventory
    hosts: tuple[Host, ...]
    state: Path
    site: RealSite
    kubectl: Kubectl

    def survey(self, *, on: bool | None) -> dict[Host, Boot]:
        """See `survey_hosts`. Raises Refused, or LockHeld if a run is active."""
        print_warning(f"PSI       {self.inventory.cluster}: checking hosts, nodes and etcd")
        verify_hosts_unlocked(self.inventory.hosts, connect_with_fallback)
        return survey(self.site, self.hosts, Loader(self.aim.platform), on=on)

    def planned(self, lines: Sequence[str], *more: str) -> Ending:
        """Build the result of an unconfirmed command. `extra_args` make the confirmed command use the same plan."""
        words = [word for word in sys.argv[1:] if word != "--dry-run"]
        following = shlex.join(("stressor", *words, *more, "--confirm", self.inventory.cluster))
        told = "hosts, nodes and etcd are ready; nothing was changed"
        return Ending(ExitCode.PASS, told, following, (*lines,), {"plan": lines})


@dataclass(frozen=True, slots=True)
class Maintenance:
    """A maintenance in progress. `name` identifies it for `stressor abort --run`."""

    name: str
    folder: Path
    ground: Ground
    course: RealCourse
    mandate: Mandate
    rolling: Rolling

    def switch(self, hosts: Sequence[Host], *, on: bool) -> None:
        """Switch PSI on each host in turn. Raises MaintenanceHalted."""
        for host in hosts:
            self.rolling.switch(host, on=on)

    def announce(self, load_s: float) -> None:
        """Record in the lifeline file that load may run for `load_s` from now. Raises ConfigError.

        Until then, an abort also kills load that starts late.
        """
        entry = _entry(self.ground, self.folder, self.course.clock.unix_s(), load_s)
        record_run(self.ground.state, self.ground.inventory.cluster, entry)


def ground_of(aim: Aim, *, spared: frozenset[Role] = frozenset()) -> Ground:
    """Open the inventory and cluster. Bystanders and hosts with `excluded_roles` are never rebooted.

    Raises ConfigError, or Refused if the API cannot confirm the cluster's identity.
    """
    chosen = settings(os.environ, inventory_flag=aim.inventory)
    inventory = open_inventory(chosen.inventory_path)
    if aim.confirm not in (None, inventory.cluster):
        raise ConfigError((f"--confirm {aim.confirm}: the cluster is {inventory.cluster}",))
    if aim.confirm is not None:
        refuse_protected(inventory.cluster, inventory.hosts)
    hosts = select_hosts(inventory, aim.names, spared | {Role.BYSTANDER})
    program, config = shutil.which("kubectl"), load_inventory_kubeconfig(inventory)
    if program is None:
        raise ConfigError(("kubectl is not on PATH. Install it: it is needed to drain nodes",))
    try:
        kube = pinned(inventory)
        if aim.confirm is not None:
            verify_cluster_identity(chosen.state_dir, inventory, kube)
    except KubeError as error:
        why = f"cannot verify the cluster's identity: {error}"
        raise Refused(f"{why}. Next: stressor diagnose") from error
    hand = create_ansible_transport(str(chosen.inventory_path)) if aim.via == "ansible" else None
    here = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    site = RealSite(inventory.hosts, connect_host, kube, create_diagnoser(False).diagnose, here, hand)
    kubectl = Kubectl(program, config.paths, config.context.name, aim.empty_dirs)
    return Ground(aim, inventory, hosts, chosen.state_dir, site, kubectl)


def select_hosts(inventory: Inventory, names: Sequence[str], spared: frozenset[Role]) -> tuple[Host, ...]:
    """Return the hosts to reboot. A dedicated etcd host has no kubelet, so it must be named."""
    able = [host for host in inventory.hosts if not host.roles & spared]
    if wrong := sorted({*names} - {host.name for host in able}):
        roles = " or ".join(sorted(spared))
        raise ConfigError((f"--host {', '.join(wrong)}: not in the inventory, or {roles}",))
    if names:
        return tuple(host for host in able if host.name in names)
    return tuple(host for host in able if not host.is_dedicated_etcd)


def has_psi(boots: Mapping[Host, Boot]) -> dict[str, bool | None]:
    """Return each host's PSI state by name."""
    return {host.name: boot.psi for host, boot in boots.items()}


def switch(aim: Aim, *, on: bool) -> Ending:
    """Run `psi enable` or `psi disable`. Raises ConfigError, Refused or LockHeld before any change."""
    ground = ground_of(aim)
    boots = ground.survey(on=on)
    if aim.confirm is None:
        return ground.planned([*turns(has_psi(boots), on=on)])

    def work(maintenance: Maintenance) -> Ending:
        maintenance.switch([*boots], on=on)
        told = f"psi={on:d} on {', '.join(has_psi(boots))}"
        return Ending(ExitCode.PASS, told, "stressor psi status")

    return maintain(ground, work)


def maintain(ground: Ground, work: Callable[[Maintenance], Ending]) -> Ending:
    """Run `work` under the cluster lock, and report leftovers however it ends.

    Raises ConfigError or JournalError before any change.
    """
    with _begun(ground) as one:
        try:
            one.mandate.take(ground.hosts)
            one.announce(0.0)
            ending = work(one)
        except StressorError as error:
            ending = Ending(error.exit_code, str(error), "stressor psi status")
        one.course.note("", f"finished with exit code {ending.exit_code:d}")
        if ending.exit_code is ExitCode.NOT_PROVEN_DEAD:
            ending = replace(ending, next_command="stressor abort")
        else:
            _close(one)
    left = {host: told for host, told in one.rolling.left.items() if told}
    return replace(ending, left=left, rebooted=(*one.rolling.rebooted,))


def _close(one: Maintenance) -> None:
    ground = one.ground
    try:
        close_run(ground.state, ground.inventory.cluster, one.name, one.course.clock.unix_s())
    except ConfigError as error:
        print_warning(f"stressor: {error}")


def conclude(verb: Callable[[], Ending], output: str) -> NoReturn:
    """Run `command`, print its result and exit with its code."""
    try:
        ending = verb()
    except Refused as refusal:
        ending = Ending(ExitCode.REFUSED, f"{refusal}\nnothing was changed")
    sys.stdout.write(ending.as_json() if output == "json" else ending.text())
    sys.exit(int(ending.exit_code))


@contextmanager
def _begun(ground: Ground) -> Iterator[Maintenance]:
    name, clock = f"m{secrets.token_hex(3)}", BootClock.start()
    path = ground.state / "maintenance" / name / _JOURNAL
    inventory, stops = ground.inventory, queue.SimpleQueue[ev.Event]()
    preload_abort_modules()
    refuse_outdated_routes(list_findings(update_lifeline(ground.state, inventory)))
    with ExitStack() as stack:
        journal = JournalWriter(path, _header(name, ground, clock), clock=clock.now_s, use_subprocess=True)
        stack.callback(journal.close, _CLOSE_S)
        control = ControlServer(name, clock, stops)
        if (why := control.listen(get_socket_path(path))) is not None:
            raise ConfigError((f"{path.parent}: cannot listen for `stressor abort`: {why}",))
        stack.callback(control.close, _CLOSE_S)
        course = RealCourse(clock, stops, journal, lambda line: print_warning("\n".join(folded(line, 22))))
        stack.enter_context(_signals(course))
        print_warning(f"journal   {path}\nto stop   Ctrl-C, or on this machine: stressor abort")
        loader, limit_s = Loader(ground.aim.platform), ground.aim.timeout_s
        plane = inventory.list_hosts_with_role(Role.CONTROL_PLANE)
        mandate = Mandate(name, get_lock_holder_id(), ground.site.kube, ground.site, plane, course.note)
        stack.callback(mandate.release)
        rolling = Rolling(ground.site, ground.kubectl, course, loader, limit_s, mandate.doubts)
        yield Maintenance(name, path.parent, ground, course, mandate, rolling)


@contextmanager
def _signals(course: RealCourse) -> Iterator[None]:
    """Stop between steps on SIGINT or SIGTERM. Ignore SIGHUP, so that a lost terminal leaves no node half done."""

    def stop(number: int, _frame: object) -> None:
        reason = StopReason.TERMINATED if number == signal.SIGTERM else StopReason.OPERATOR
        course.stops.put(ev.StopRequested(course.now_s(), reason, signal.Signals(number).name))

    before = {one: signal.signal(one, stop) for one in (signal.SIGINT, signal.SIGTERM)}
    before[signal.SIGHUP] = signal.signal(signal.SIGHUP, lambda _number, _frame: None)
    try:
        yield
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)


def _header(name: str, ground: Ground, clock: BootClock) -> JournalHeader:
    return JournalHeader(
        run=name,
        cluster=ground.inventory.cluster,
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


def _entry(ground: Ground, folder: Path, now_unix_s: float, load_s: float) -> RunEntry:
    return RunEntry(
        run=folder.name,
        started_unix_s=now_unix_s,
        deadline_unix_s=now_unix_s + load_s,
        # This journal can be silent for minutes, which watchers would mistake for a dead run.
        journal_path=os.devnull,
        namespace="",
        kubeconfig_path=os.pathsep.join(ground.kubectl.kubeconfigs),
        context=ground.kubectl.context,
        hosts=tuple(host.name for host in ground.inventory.hosts),
        control_path=str(get_socket_path(folder / _JOURNAL)),
    )
