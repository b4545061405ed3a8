"""Locate etcdctl or etcd's JSON gateway for etcd load and leader transfers, and remove keys that an abort left."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import TypeVar

from stressor.checks.base import Finding, Level
from stressor.core.member import MemberFacts
from stressor.core.quorum import etcd_hosts
from stressor.core.write_capacity import by_gateway
from stressor.engine import api_load, gateway
from stressor.engine.etcdctl import Etcdctl, Lack, emptied, locate
from stressor.engine.gateway import Gateway
from stressor.engine.host_load import flaws, on_hosts, prefix, writing
from stressor.errors import JournalError, Refused
from stressor.findings.etcd_room import left_keys
from stressor.journal import parse
from stressor.model import Host, Inventory, Plan
from stressor.remote.base import Remote
from stressor.remote.connect import connect_any
from stressor.report.evidence import evidence
from stressor.workloads import control_plane

T = TypeVar("T")

NAME = "etcdctl"
_TELLING = (b"effect.StartLoad", b"note.Fact")


def etcdctls_for(plan: Plan, inventory: Inventory) -> Mapping[str, Etcdctl]:
    """Locate etcdctl on each node that writes to etcd, and on all members if the plan moves the leader.

    Raises Refused if a host lacks a requirement, including those for API load.
    """
    _refuse(api_load.flaws(plan, inventory))
    hosts = _hosts(plan, inventory)
    if not hosts:
        return {}
    _refuse(flaws(plan, inventory))
    found = located(hosts, _loaded(plan))
    _refuse(str(one) for one in found.values() if isinstance(one, Lack))
    return {name: one for name, one in found.items() if isinstance(one, Etcdctl)}


def gateways_for(plan: Plan, inventory: Inventory) -> Mapping[str, Gateway]:
    """Locate the gateway of each responding member if stressor writes to one. Raises Refused if a target has none."""
    nodes = _written_to(plan)
    if not nodes:
        return {}
    _refuse(flaws(plan, inventory))
    found = _each(etcd_hosts(inventory.hosts), gateway.locate)
    _refuse(str(found[node]) for node in nodes if isinstance(found[node], Lack))
    return {name: one for name, one in found.items() if isinstance(one, Gateway)}


def findings(plan: Plan | None, inventory: Inventory) -> tuple[Finding, ...]:
    """Check access to etcd for preflight. Empty if no load needs it."""
    if plan is None:
        return ()
    ctls = located(_hosts(plan, inventory), _loaded(plan))
    gateways = _each([inventory.host(node) for node in _written_to(plan)], gateway.locate)
    return tuple(map(_finding, (*ctls.items(), *gateways.items())))


def _finding(one: tuple[str, Etcdctl | Gateway | Lack]) -> Finding:
    host, found = one
    if isinstance(found, Lack):
        return Finding(NAME, host, Level.FAIL, found.why, found.remedy, code="etcd-client-unavailable")
    if isinstance(found, Gateway):
        return Finding(NAME, host, Level.PASS, "not needed: etcd's JSON gateway responds")
    return Finding(NAME, host, Level.PASS, f"{found.program} can reach etcd")


def _hosts(plan: Plan, inventory: Inventory) -> list[Host]:
    names = dict.fromkeys((*_loaded(plan), *plan.members))
    return [inventory.host(name) for name in names]


def _loaded(plan: Plan) -> tuple[str, ...]:
    return tuple(dict.fromkeys(node for step in on_hosts(plan) for node in step.nodes))


def _written_to(plan: Plan) -> tuple[str, ...]:
    """List the nodes whose etcd gateway stressor writes to."""
    steps = (step for step in writing(plan) if by_gateway(step.params))
    return tuple(dict.fromkeys(node for step in steps for node in step.nodes))


def remove_keys(run: str, journal: Path, hosts: Sequence[Host]) -> tuple[str, ...]:
    """Remove the keys that the journal says may remain in etcd, because an abort itself never writes to etcd.

    Returns a line for each host where keys remain or may remain.
    """
    nodes = _owed(journal)
    owed = [host for host in hosts if host.name in nodes]
    below = prefix(run)
    lines = []

    def way(remote: Remote, own: MemberFacts) -> Etcdctl | Gateway | Lack:
        return gateway.locate(remote, own) if nodes[remote.host.name] else locate(remote, own)

    for name, ctl in _each(owed, way).items():
        if isinstance(ctl, Lack):
            lines.append(f"etcd: keys under {below} may remain: {ctl}")
        elif (left := _emptied(ctl, below)) != 0:
            count = "an unknown number of" if left is None else left
            lines.append(f"etcd: {count} keys remain under {below} on {name}")
    return tuple(lines)


def _owed(journal: Path) -> Mapping[str, bool]:
    """Map nodes whose keys are not confirmed deleted to whether they used the gateway. Empty without a journal."""
    try:
        # Skip the samples, which make up most of a journal.
        header, *lines = journal.read_bytes().splitlines(keepends=True)
        wanted = (line for line in lines if any(kind in line for kind in _TELLING))
        phases = evidence(parse(b"".join((header, *wanted)), str(journal)))
    except (JournalError, OSError, ValueError):
        return {}
    steps = (step for phase in phases if phase.kind == control_plane.KIND for step in phase.steps)
    owing = (step for step in steps if left_keys(step) != 0)
    return {node: by_gateway(step.params) for step in owing for node in step.nodes}


def _emptied(ctl: Etcdctl | Gateway, below: str) -> int | None:
    remote = connect_any(ctl.host)
    try:
        if isinstance(ctl, Gateway):
            return gateway.emptied(remote, ctl, below)
        return emptied(remote, ctl, below)
    finally:
        remote.close()


def located(hosts: Sequence[Host], loaded: Collection[str]) -> dict[str, Etcdctl | Lack]:
    """Locate etcdctl on each host, or report what is missing. `loaded` hosts have more requirements."""
    return _each(hosts, lambda remote, own: locate(remote, own, loads=remote.host.name in loaded))


def _each(hosts: Sequence[Host], find: Callable[[Remote, MemberFacts], T]) -> dict[str, T]:
    """Call `find` on each host with the facts of its etcd member."""
    if not hosts:
        return {}
    # Imported here so that other runs do not load the diagnosis code.
    from stressor.cli.wiring_etcd import diagnoser

    def on(host: Host, own: MemberFacts) -> T:
        with closing(connect_any(host)) as remote:
            return find(remote, own)

    facts = diagnoser(False).ask(hosts)
    with ThreadPoolExecutor(max_workers=len(hosts)) as pool:
        found = pool.map(on, hosts, facts)
        return {host.name: one for host, one in zip(hosts, found, strict=True)}


def _refuse(reasons: Iterator[str]) -> None:
    lines = [f"  {reason}" for reason in reasons]
    if lines:
        raise Refused(
            "\n".join(("REFUSED: the plan needs etcd access that is not available. Nothing was started.", *lines))
        )
