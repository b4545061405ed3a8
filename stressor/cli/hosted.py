"""Load outside of pods, and an etcd whose leadership is moved: what they need of the hosts, found
before anything is armed; and what an abort has left of such load in etcd."""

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
    """How etcd is reached on each node that writes to it, and on all of its members where the plan
    says who leads; none where it asks for neither. Raises Refused with what the hosts lack, for API
    load, too."""
    _refuse(api_load.flaws(plan, inventory))
    hosts = _hosts(plan, inventory)
    if not hosts:
        return {}
    _refuse(flaws(plan, inventory))
    found = located(hosts, _loaded(plan))
    _refuse(str(one) for one in found.values() if isinstance(one, Lack))
    return {name: one for name, one in found.items() if isinstance(one, Etcdctl)}


def gateways_for(plan: Plan, inventory: Inventory) -> Mapping[str, Gateway]:
    """The gateways of all members that answer, where the run itself writes to one; else none.
    Raises Refused where that one does not."""
    nodes = _written_to(plan)
    if not nodes:
        return {}
    _refuse(flaws(plan, inventory))
    found = _each(etcd_hosts(inventory.hosts), gateway.locate)
    _refuse(str(found[node]) for node in nodes if isinstance(found[node], Lack))
    return {name: one for name, one in found.items() if isinstance(one, Gateway)}


def findings(plan: Plan | None, inventory: Inventory) -> tuple[Finding, ...]:
    """The same for preflight; nothing where no load needs it."""
    if plan is None:
        return ()
    ctls = located(_hosts(plan, inventory), _loaded(plan))
    gateways = _each([inventory.host(node) for node in _written_to(plan)], gateway.locate)
    return tuple(map(_finding, (*ctls.items(), *gateways.items())))


def _finding(one: tuple[str, Etcdctl | Gateway | Lack]) -> Finding:
    host, found = one
    if isinstance(found, Lack):
        return Finding(NAME, host, Level.FAIL, found.why, found.remedy)
    if isinstance(found, Gateway):
        return Finding(NAME, host, Level.PASS, "none is needed: its etcd's JSON gateway answers")
    return Finding(NAME, host, Level.PASS, f"{found.program} reaches its etcd")


def _hosts(plan: Plan, inventory: Inventory) -> list[Host]:
    names = dict.fromkeys((*_loaded(plan), *plan.members))
    return [inventory.host(name) for name in names]


def _loaded(plan: Plan) -> tuple[str, ...]:
    return tuple(dict.fromkeys(node for step in on_hosts(plan) for node in step.nodes))


def _written_to(plan: Plan) -> tuple[str, ...]:
    """By the run itself."""
    steps = (step for step in writing(plan) if by_gateway(step.params))
    return tuple(dict.fromkeys(node for step in steps for node in step.nodes))


def remove_keys(run: str, journal: Path, hosts: Sequence[Host]) -> tuple[str, ...]:
    """Remove what the run may have left in etcd by the word of its journal: nobody writes to an
    etcd while a breach is dealt with. A line for what is left or may be."""
    nodes = _owed(journal)
    owed = [host for host in hosts if host.name in nodes]
    below = prefix(run)
    lines = []

    def way(remote: Remote, own: MemberFacts) -> Etcdctl | Gateway | Lack:
        return gateway.locate(remote, own) if nodes[remote.host.name] else locate(remote, own)

    for name, ctl in _each(owed, way).items():
        if isinstance(ctl, Lack):
            lines.append(f"etcd: keys below {below} may be left: {ctl}")
        elif (left := _emptied(ctl, below)) != 0:
            count = "nobody knows how many" if left is None else left
            lines.append(f"etcd: keys below {below} are left: {count}, by {name}")
    return tuple(lines)


def _owed(journal: Path) -> Mapping[str, bool]:
    """The nodes whose load on hosts was begun and has no proof that its keys are gone, and whether
    it went through the gateway. Without its journal nobody knows of any."""
    try:
        # Almost all of a journal are samples, of which nothing is wanted.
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
    """The etcdctl of each host, or why there is none to work with. Those that are `loaded` need
    more than the others."""
    return _each(hosts, lambda remote, own: locate(remote, own, loads=remote.host.name in loaded))


def _each(hosts: Sequence[Host], find: Callable[[Remote, MemberFacts], T]) -> dict[str, T]:
    """What is found on each host, by what a diagnosis knows of its member."""
    if not hosts:
        return {}
    # Here and not above: a run without such load imports nothing of a diagnosis.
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
        raise Refused("\n".join(("REFUSED: the plan works on etcd. Nothing was started.", *lines)))
