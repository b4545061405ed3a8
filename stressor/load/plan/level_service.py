"""Read what pods can use on a plan's nodes, from the API and over SSH, and resolve the plan's levels with it.

Nothing is contacted for a plan whose levels are all absolute.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import chain

from stressor.access.kube.capacity import compute_free_capacity
from stressor.access.kube.model import Kube, NodeFacts, NodeRequests
from stressor.access.kube.nodes import match_nodes
from stressor.access.ssh.base import Connect
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.ssh.query import (
    QueryFailure,
    run_on_hosts,
    run_query,
)
from stressor.base.common.framing import HostQuery, join_scripts, parse_facts
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.plans import NodeRule, Phase
from stressor.load.plan.advised_options import FixableRefusal
from stressor.load.plan.level_checks import detect_size_drift, list_level_problems, list_placement_changes
from stressor.load.plan.levels import UsableByHost, list_sized_scales
from stressor.load.plan.service import API_DEADLINE_S, PlanSource, apply_usable_resources, refuse_differences
from stressor.measure.workloads.base.scaling import UsableResources
from stressor.safety.kubelet import limits, parse

HOST_DEADLINE_S = 20.0
"""For one host, including the login."""
MAX_CONCURRENT_LOGINS = 6
"""Below the 10 unauthenticated connections at which a bastion's sshd starts to refuse (MaxStartups)."""


def resolve_on_cluster(
    source: PlanSource, connect: Connect = connect_with_fallback
) -> tuple[PlanSource, tuple[str, ...]]:
    """Like `resolve_phase_levels`, with the reasons of all phases together."""
    source, problems_by_phase = resolve_phase_levels(source, connect)
    return source, tuple(chain.from_iterable(problems_by_phase.values()))


def resolve_phase_levels(source: PlanSource, connect: Connect) -> tuple[PlanSource, Mapping[str, tuple[str, ...]]]:
    """Return the plan with current levels and, by phase, the reasons why a level cannot run.

    A saved plan keeps the levels that it pinned. Raises Refused if the sizes of its nodes have changed.
    """
    phases = source.planned_phases
    scales = [(phase, scale) for phase in phases for scale in list_sized_scales(phase)]
    if not scales:
        return source, {}
    hosts = {node for phase, _ in scales for node in phase.nodes}
    usable, errors = fetch_usable_resources(source.inventory, hosts, connect)
    problems = {phase.name: tuple(list_level_problems(phase, usable, errors)) for phase in phases}
    if source.is_saved_plan and source.inputs.usable:
        sized_phases = [phase for phase in phases if not problems[phase.name]]
        refuse_differences(source, detect_size_drift(sized_phases, source.inputs.usable, usable))
        return source, problems
    return apply_usable_resources(source, usable), problems


def refuse_unresolved_levels(source: PlanSource, problems: Sequence[str]) -> None:
    """Raise Refused if there are problems."""
    if problems:
        lines = "".join(f"\n  {text}" for text in problems)
        message = f"REFUSED: the load cannot be sized. Nothing was started.{lines}"
        changes = tuple(list_placement_changes(source.planned_phases, source.inputs.usable))
        phases = (change.phase for change in changes)
        raise FixableRefusal(message, changes, code="level-unresolved", phases=phases)


def fetch_usable_resources(
    inventory: Inventory, names: Iterable[str], connect: Connect
) -> tuple[UsableByHost, Mapping[str, str]]:
    """Return the resources of the named hosts, and the error for each host that could not be read."""
    # Imported here because urllib3 opens a socket on import, and an offline plan must open none.
    from stressor.safety.cluster.connect import open_cluster

    hosts = [inventory.get_host(name) for name in sorted(names)]
    try:
        kube = open_cluster(inventory).copy_with_throttling_allowance()
        return read_usable_resources(kube, hosts, connect)
    except (ConfigError, KubeError) as error:
        return {}, {host.name: str(error) for host in hosts}


def read_usable_resources(
    kube: Kube, hosts: Sequence[Host], connect: Connect
) -> tuple[UsableByHost, Mapping[str, str]]:
    """Like `fetch_usable_resources`, with a client. Raises KubeError if the nodes cannot be listed."""
    nodes = match_nodes(hosts, kube.list_nodes(deadline_s=API_DEADLINE_S))
    errors = {host.name: "it is not a node of the cluster" for host in hosts if host.name not in nodes}
    members = [host for host in hosts if host.name in nodes]
    readings = run_on_hosts(lambda host: _read_host(host, nodes[host.name], connect), members, MAX_CONCURRENT_LOGINS)
    usable = {name: resources for name, (resources, _) in readings.items()}
    errors |= {name: error for name, (_, error) in readings.items() if error}
    try:
        requests = {entry.node: entry for entry in kube.list_node_requests(deadline_s=API_DEADLINE_S)}
    except KubeError as error:
        # Only the number of free pod slots depends on the requests.
        return usable, {**dict.fromkeys(usable, str(error)), **errors}
    free = {name: compute_free_capacity(node, requests.get(node.name)) for name, node in nodes.items()}
    for name, resources in usable.items():
        usable[name] = replace(resources, free=free[name], max_pods=nodes[name].pod_limit)
    return usable, errors


def read_node_requests(phases: Sequence[Phase], kube: Kube) -> Mapping[str, NodeRequests]:
    """This lists every pod, so it is read only to choose among several nodes for a fill."""
    choices = [phase.node_choice for phase in phases if phase.node_choice]
    if not any(choice.rule is NodeRule.FIRST_WITH_ROOM and len(choice.candidates) > 1 for choice in choices):
        return {}
    try:
        return {entry.node: entry for entry in kube.list_node_requests(deadline_s=API_DEADLINE_S)}
    except KubeError:
        return {}  # The first node stays. Sizing its fill reads the requests again, and refuses without them (I11).


def _read_host(host: Host, node: NodeFacts, connect: Connect) -> tuple[UsableResources, str]:
    """Return the host's CPU and memory by the first route that works, or the last error."""
    argv = join_scripts((limits.build_limits_command(), parse.build_node_config_command()))
    query, error = HostQuery(argv, partial(_parse_resources, node=node)), "it has no route"
    for route in range(len(host.routes)):
        with closing(connect(host, route)) as remote:
            reading = run_query(remote, query, HOST_DEADLINE_S)
        if not isinstance(reading, QueryFailure):
            return reading, ""
        error = reading.reason
    return UsableResources(), error


def _parse_resources(output: str, node: NodeFacts) -> UsableResources:
    facts, config = parse_facts(limits.SCRIPT_NAME, output), parse_facts(parse.SCRIPT_NAME, output)
    if facts is None:
        return UsableResources()
    cores = limits.compute_cpu_cores(facts)
    size = limits.compute_fillable_bytes(facts, None if config is None else parse.parse_node_config(config).kubelet)
    return UsableResources(
        cpu_cores=None if cores is None or node.cpu_cores is None else min(cores, node.cpu_cores),
        host_cpu_cores=cores,
        memory_bytes=None if size is None or node.memory_bytes is None else _round_down(min(size, node.memory_bytes)),
    )


def _round_down(size_bytes: int) -> int:
    """Keep five significant bits, so that a small change in usage does not give the next run other levels."""
    dropped_bits = max(0, size_bytes.bit_length() - 5)
    return size_bytes >> dropped_bits << dropped_bits
