"""Locate etcdctl or etcd's JSON gateway for etcd load, and remove keys that an abort left."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from stressor.access.ssh.base import Remote
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.ssh.query import run_on_hosts
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.phase_change import PhaseChange, format_set_options
from stressor.base.errors import JournalError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.plans import Plan
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.rate_limit import is_gateway_client
from stressor.engine.journal.reader import open_journal, parse_journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.sections import iterate_lines, read_line
from stressor.load.plan.advised_options import FixableRefusal
from stressor.measure.report.results.phases import collect_evidence
from stressor.measure.workloads.control_plane import gateway_driver
from stressor.measure.workloads.control_plane import spec as control_plane_spec
from stressor.measure.workloads.control_plane.analysis import count_leftover_keys
from stressor.measure.workloads.control_plane.etcdctl_driver import (
    EtcdAccessProblem,
    Etcdctl,
    build_key_prefix,
    delete_keys,
    locate_etcdctl,
)
from stressor.measure.workloads.control_plane.gateway_driver import EtcdGateway
from stressor.measure.workloads.control_plane.planning import list_etcd_write_steps
from stressor.safety.etcd.model.facts import MemberFacts

ETCDCTL_CHECK = "etcdctl"
_ETCDCTL = Check(ETCDCTL_CHECK)
_USE_GATEWAY = "params.client=gateway"
_RELEVANT_RECORDS = (RecordKind.START_LOAD.encode(), RecordKind.FACT.encode())


def require_etcdctls(plan: Plan, inventory: Inventory) -> Mapping[str, Etcdctl]:
    """Locate etcdctl on each node that writes to etcd. Raises Refused if a host lacks a requirement."""
    hosts = _list_etcdctl_hosts(plan, inventory)
    clients = _map_members(hosts, locate_etcdctl)
    _refuse_if_any((client for client in clients.values() if isinstance(client, EtcdAccessProblem)), plan)
    return {name: client for name, client in clients.items() if isinstance(client, Etcdctl)}


def require_gateways(plan: Plan, inventory: Inventory) -> Mapping[str, EtcdGateway]:
    """Locate the gateway of each responding member if stressor writes to one. Raises Refused if a target has none."""
    nodes = _list_gateway_nodes(plan)
    if not nodes:
        return {}
    clients = _map_members(list_etcd_hosts(inventory.hosts), gateway_driver.locate_gateway)
    targets = [clients[node] for node in nodes]
    _refuse_if_any((client for client in targets if isinstance(client, EtcdAccessProblem)), plan)
    return {name: client for name, client in clients.items() if isinstance(client, EtcdGateway)}


def check_etcd_access(plan: Plan | None, inventory: Inventory) -> tuple[CheckFinding, ...]:
    """Check access to etcd for preflight. Empty if no load needs it."""
    if plan is None:
        return ()
    etcdctls = _map_members(_list_etcdctl_hosts(plan, inventory), locate_etcdctl)
    gateways = _map_members(
        [inventory.get_host(node) for node in _list_gateway_nodes(plan)], gateway_driver.locate_gateway
    )
    return tuple(_make_finding(host, client, plan) for host, client in (*etcdctls.items(), *gateways.items()))


def _make_finding(host: str, client: Etcdctl | EtcdGateway | EtcdAccessProblem, plan: Plan) -> CheckFinding:
    if isinstance(client, EtcdAccessProblem):
        finding = _ETCDCTL.fail(client.reason, _describe_remedy(client, plan), host, code="etcd-client-unavailable")
        return replace(finding, settings=_list_gateway_settings(client, plan))
    if isinstance(client, EtcdGateway):
        return _ETCDCTL.ok("not needed: etcd's JSON gateway responds", host)
    return _ETCDCTL.ok(f"{client.program} can reach etcd", host)


def _list_gateway_phases(problem: EtcdAccessProblem, plan: Plan) -> tuple[str, ...]:
    """List the phases that would avoid the problem by writing to etcd's gateway."""
    if not problem.can_use_gateway:
        return ()
    return tuple(dict.fromkeys(step.phase for step in list_etcd_write_steps(plan) if problem.host in step.nodes))


def _list_gateway_settings(problem: EtcdAccessProblem, plan: Plan) -> tuple[str, ...]:
    return tuple(f"{phase}.{_USE_GATEWAY}" for phase in _list_gateway_phases(problem, plan))


def _describe_remedy(problem: EtcdAccessProblem, plan: Plan) -> str:
    settings = _list_gateway_settings(problem, plan)
    return f"{problem.remedy}, or add {format_set_options(settings)}" if settings else problem.remedy


def _list_etcdctl_hosts(plan: Plan, inventory: Inventory) -> list[Host]:
    steps = (step for step in list_etcd_write_steps(plan) if not is_gateway_client(step.params))
    names = dict.fromkeys(node for step in steps for node in step.nodes)
    return [inventory.get_host(name) for name in names]


def _list_gateway_nodes(plan: Plan) -> tuple[str, ...]:
    """List the nodes whose etcd gateway stressor writes to."""
    steps = (step for step in list_etcd_write_steps(plan) if is_gateway_client(step.params))
    return tuple(dict.fromkeys(node for step in steps for node in step.nodes))


def remove_leftover_keys(run: str, journal: Path, hosts: Sequence[Host]) -> tuple[str, ...]:
    """Remove the keys that the journal says may remain in etcd, because an abort itself never writes to etcd.

    Returns a line for each host where keys remain or may remain.
    """
    nodes = _find_nodes_with_keys(journal)
    pending_hosts = [host for host in hosts if host.name in nodes]
    key_prefix = build_key_prefix(run)
    lines = []

    def locate_client(remote: Remote, member: MemberFacts) -> Etcdctl | EtcdGateway | EtcdAccessProblem:
        return (
            gateway_driver.locate_gateway(remote, member) if nodes[remote.host.name] else locate_etcdctl(remote, member)
        )

    for name, client in _map_members(pending_hosts, locate_client).items():
        if isinstance(client, EtcdAccessProblem):
            lines.append(f"etcd: keys under {key_prefix} may remain: {client}")
        elif (remaining := _delete_prefix(client, key_prefix)) != 0:
            count = "an unknown number of" if remaining is None else remaining
            lines.append(f"etcd: {count} keys remain under {key_prefix} on {name}")
    return tuple(lines)


def _find_nodes_with_keys(journal: Path) -> Mapping[str, bool]:
    """Map nodes whose keys are not confirmed deleted to whether they used the gateway. Empty without a journal."""
    try:
        with open_journal(journal) as file:
            header = read_line(file)
            # Skip the samples, which make up most of a journal.
            relevant = [line for line in iterate_lines(file) if any(kind in line for kind in _RELEVANT_RECORDS)]
        phases = collect_evidence(parse_journal(b"".join((header, *relevant)), str(journal)))
    except JournalError, ValueError:
        return {}
    steps = (step for phase in phases if phase.kind == control_plane_spec.KIND for step in phase.steps)
    unclean = (step for step in steps if count_leftover_keys(step) != 0)
    return {node: is_gateway_client(step.params) for step in unclean for node in step.nodes}


def _delete_prefix(client: Etcdctl | EtcdGateway, key_prefix: str) -> int | None:
    with closing(connect_with_fallback(client.host)) as remote:
        if isinstance(client, EtcdGateway):
            return gateway_driver.delete_gateway_keys(remote, client, key_prefix)
        return delete_keys(remote, client, key_prefix)


def _map_members[T](hosts: Sequence[Host], find: Callable[[Remote, MemberFacts], T]) -> dict[str, T]:
    """Call `find` on each host with the facts of its etcd member."""
    if not hosts:
        return {}
    # Imported here so that other runs do not load the diagnosis code.
    from stressor.safety.etcd.diagnose.collector import create_diagnoser

    members = dict(zip(hosts, create_diagnoser(False).collect_facts(hosts), strict=True))

    def find_on_host(host: Host) -> T:
        with closing(connect_with_fallback(host)) as remote:
            return find(remote, members[host])

    return run_on_hosts(find_on_host, hosts, len(hosts))


def _refuse_if_any(problems: Iterable[EtcdAccessProblem], plan: Plan) -> None:
    lines: list[str] = []
    changes: list[PhaseChange] = []
    for problem in problems:
        lines.append(f"  {replace(problem, remedy=_describe_remedy(problem, plan))}")
        for phase in _list_gateway_phases(problem, plan):
            changes.append(PhaseChange(phase, (_USE_GATEWAY,)))
    if lines:
        message = "\n".join(("REFUSED: the plan needs etcd access that is not available. Nothing was started.", *lines))
        phases = dict.fromkeys(step.phase for step in list_etcd_write_steps(plan))
        raise FixableRefusal(message, changes, code="etcd-access-missing", phases=phases)
