"""Fit a suite to the cluster as it is now, for `run`, `preflight` and `plan --dry-run=server`. Nothing is changed.

The order is: choose nodes and addresses, budget the writes to etcd, size the load, then find each phase's obstacles.
"""

import os
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial

from stressor.access.kube.capacity import are_pod_cidrs_unused, compute_free_capacity
from stressor.access.kube.model import Kube, NodeFacts, NodeRequests
from stressor.access.kube.nodes import match_nodes
from stressor.access.ssh.base import Connect
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.ssh.query import (
    run_on_hosts,
)
from stressor.access.state.known_clusters import read_stored_uid
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.need import holds_need
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, KubeError, RemoteError
from stressor.base.model.hosts import ExcludedNode, Host, Inventory
from stressor.base.model.plans import Phase
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.signals.sampler import build_etcd_scraper
from stressor.load.plan.etcd_budget import (
    apply_etcd_budget,
    budget_api_stages,
    find_lack_of_space,
    find_write_ban,
    has_api_stages,
    has_unbudgeted_writes,
    needs_etcd_budget,
)
from stressor.load.plan.excluded_nodes import find_unavailable_workers
from stressor.load.plan.fitting import (
    FittedSuite,
    ObstaclesByPhase,
    fit_offline,
    fit_phases,
    needs_fitting,
    reduce_forbidden_writes,
    replace_phases,
)
from stressor.load.plan.level_checks import list_placement_changes
from stressor.load.plan.level_service import (
    MAX_CONCURRENT_LOGINS,
    read_node_requests,
    resolve_on_cluster,
    resolve_phase_levels,
)
from stressor.load.plan.need import send_requests_locally
from stressor.load.plan.node_choice import choose_node, list_standby_hosts
from stressor.load.plan.obstacles import Obstacle
from stressor.load.plan.pod_layout import Worker, add_pod_layout, list_full_workers
from stressor.load.plan.service import API_DEADLINE_S, PlanSource
from stressor.load.preflight.cluster_facts import takes_ordinary_pods
from stressor.load.preflight.phase_obstacles import ObstacleFinder
from stressor.load.preflight.readings import ClusterReadings
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.need_params import POD_LAYOUT
from stressor.measure.workloads.base.soak_part import API_PER_S, MAX_REQUESTS_PER_S
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.connect import open_cluster
from stressor.safety.etcd.model.readings import DbUsage, MemberCounters, get_db_usage
from stressor.safety.etcd.probes.api import parse_counters

CountersByHost = Mapping[str, MemberCounters | None]


def fetch_unavailable_workers(inventory: Inventory) -> tuple[ExcludedNode, ...]:
    """Return the workers that placement by role must pass over now.

    If the API fails or is another cluster's, no worker is excused: preflight then checks them all, and says why (I11).
    """
    try:
        kube = open_cluster(inventory)
        unavailable = find_unavailable_workers(inventory, kube.list_nodes(deadline_s=API_DEADLINE_S))
        if not unavailable:
            return ()
        expected_uid = inventory.cluster_uid or read_stored_uid(get_state_dir(os.environ), inventory)
        return unavailable if expected_uid in (None, kube.get_cluster_uid(deadline_s=API_DEADLINE_S)) else ()
    except ConfigError, KubeError:
        return ()


def fit_to_cluster(
    source: PlanSource,
    options: RunOptions,
    connect: Connect = connect_with_fallback,
    readings: ClusterReadings | None = None,
) -> FittedSuite:
    """Return the suite as it can run now. Raises Refused if the nodes of a saved plan have changed their size."""
    if not needs_fitting(source) and not _list_phases_needing_addresses(source):
        resolved, problems = resolve_on_cluster(source, connect)
        return FittedSuite(resolved, source, options, resolved.plan, problems=problems)
    try:
        kube = open_cluster(source.inventory).copy_with_throttling_allowance()
        nodes = match_nodes(source.inventory.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S))
    except (ConfigError, KubeError) as error:
        # This concerns every phase. The problem refuses the run even if the API answers preflight (I11).
        return replace(fit_offline(source, options), notes=(), problems=(f"the nodes cannot be listed: {error}",))
    return _fit_with_api(source, options, kube, nodes, connect, readings or ClusterReadings())


def _fit_with_api(
    unfitted: PlanSource,
    options: RunOptions,
    kube: Kube,
    nodes: Mapping[str, NodeFacts],
    connect: Connect,
    readings: ClusterReadings,
) -> FittedSuite:
    counters = _read_etcd_members(unfitted, connect)
    source, notes = _choose_nodes(unfitted, counters, nodes, read_node_requests(unfitted.planned_phases, kube))
    source, layout_obstacles = _place_needed_pods(source, kube, nodes)
    source, address_obstacles = _choose_addresses(source, nodes)
    source, sender_notes = _choose_api_senders(ObstacleFinder(source, options, kube, connect))
    usage_by_host = {host: get_db_usage(member) for host, member in counters.items()}
    source, pace_notes = reduce_forbidden_writes(source, find_write_ban(source.inventory, options, usage_by_host))
    source, budget_obstacles = _budget_writes(source, usage_by_host, options)
    source, level_problems = resolve_phase_levels(source, connect)
    finder = ObstacleFinder(source, options, kube, connect, readings)

    def find_obstacles(phases: Sequence[Phase]) -> ObstaclesByPhase:
        obstacles = dict(finder.find_obstacles(phases))
        for phase in phases:
            # A fallback has the name of the phase that it replaces, but neither its size nor its budget.
            if phase in source.planned_phases:
                too_small = _list_size_obstacles(source, phase, level_problems.get(phase.name, ()))
                obstacles[phase.name] = (*too_small, *budget_obstacles.get(phase.name, ()), *obstacles[phase.name])
                earlier = (*layout_obstacles.get(phase.name, ()), *address_obstacles.get(phase.name, ()))
                obstacles[phase.name] = (*earlier, *obstacles[phase.name])
        return obstacles

    fitted = fit_phases(source, unfitted, options, find_obstacles)
    problems: list[str] = []
    node_notes = []
    for phase in fitted.source.planned_phases:
        if not phase.is_optional:
            problems += level_problems.get(phase.name, ())
        if notes.get(phase.name):
            node_notes.append(notes[phase.name])
    return replace(fitted, notes=(*node_notes, *sender_notes, *pace_notes, *fitted.notes), problems=tuple(problems))


def _read_etcd_members(source: PlanSource, connect: Connect) -> CountersByHost:
    """Read every member's metrics once, if a phase depends on them. None: it could not be read."""
    phases = source.planned_phases
    writes = (needs_etcd_budget(p) or has_unbudgeted_writes(p) or has_api_stages(source.plan, p) for p in phases)
    if not any(writes) and not any(map(list_standby_hosts, phases)):
        return {}
    members = list_etcd_hosts(source.inventory.hosts)
    return run_on_hosts(lambda host: _read_etcd_member(host, connect), members, MAX_CONCURRENT_LOGINS)


def _read_etcd_member(host: Host, connect: Connect) -> MemberCounters | None:
    if host.etcd_metrics_url is None:
        return None
    remote = connect(host, 0)
    try:
        return parse_counters(build_etcd_scraper(host, lambda _host: remote)(API_DEADLINE_S), at_s=0.0)
    except RemoteError:
        return None
    finally:
        remote.close()


def _choose_nodes(
    source: PlanSource, counters: CountersByHost, nodes: Mapping[str, NodeFacts], requests: Mapping[str, NodeRequests]
) -> tuple[PlanSource, Mapping[str, str]]:
    """Return the notes by phase too. A saved plan keeps the nodes that were reviewed."""
    if source.is_saved_plan:
        return source, {}
    leaders = [host for host, member in counters.items() if member is not None and member.is_leader]
    phases, notes = [], {}
    for phase in source.planned_phases:
        placed, notes[phase.name] = choose_node(phase, source.inventory, leaders, nodes, requests)
        phases.append(placed)
    return replace_phases(source, phases), notes


def _place_needed_pods(
    source: PlanSource, kube: Kube, nodes_by_host: Mapping[str, NodeFacts]
) -> tuple[PlanSource, ObstaclesByPhase]:
    """A saved plan and a resumed soak keep the layout that they have."""
    phases = [phase for phase in source.planned_phases if holds_need(phase.params) and POD_LAYOUT not in phase.params]
    if not phases:
        return source, {}
    try:
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
        requests = {entry.node: entry for entry in kube.list_node_requests(deadline_s=API_DEADLINE_S)}
    except KubeError as error:
        obstacle = Obstacle(f"its pods cannot be placed: {error}", refusal_code="pod-capacity-unknown")
        return source, {phase.name: (obstacle,) for phase in phases}
    hosts_by_node = {node.name: host for host, node in nodes_by_host.items()}
    loaded = {node for phase in phases for node in phase.nodes}
    has_own_addresses, workers = are_pod_cidrs_unused(nodes, requests), []
    for node in nodes:
        # An inventory name cannot have a slash, so the two kinds of name never meet.
        name = hosts_by_node.get(node.name, f"node/{node.name}")
        free = compute_free_capacity(node, requests.get(node.name))
        if takes_ordinary_pods(node) or name in loaded:
            free = replace(free, addresses=None) if has_own_addresses else free
            workers.append(Worker(name, (node.cpu_cores or 0.0, node.memory_bytes or 0), free))
    obstacles = {phase.name: tuple(list_full_workers(phase, workers)) for phase in phases}
    return replace_phases(source, [add_pod_layout(phase, workers) for phase in phases]), obstacles


def _choose_api_senders(finder: ObstacleFinder) -> tuple[PlanSource, list[str]]:
    """Where pods cannot send a need's requests, this machine does. A saved plan runs only what was reviewed."""
    source, phases, notes = finder.source, [], []
    for phase in () if source.is_saved_plan or source.suite.tolerate_silence_s else source.planned_phases:
        if not holds_need(phase.params) or API_PER_S not in phase.params:
            continue
        local = send_requests_locally(phase, source.inventory)
        if not has_api_stages(source.plan, phase):
            cause = "pods cannot reach or trust the API servers' addresses"
        elif finder.lacks_permission(phase) and not finder.lacks_permission(local):
            cause = "the login may not create the pods' Role (see `stressor manifests rbac --api-distributed`)"
        else:
            continue
        phases.append(local)
        notes.append(
            f"{phase.name} sends its requests from this machine, up to {MAX_REQUESTS_PER_S} a second to each API"
            f" server: {cause}"
        )
    return replace_phases(source, phases), notes


def _list_phases_needing_addresses(source: PlanSource) -> list[Phase]:
    """A saved plan keeps the addresses that were reviewed."""
    if source.is_saved_plan:
        return []
    return [phase for phase in source.planned_phases if get_workload(phase.kind).planning.needs_addresses(phase)]


def _has_certificate(servers: ApiServers, host: str, address: str) -> bool:
    access = servers.select_access(host)
    if access.result.status is None:
        raise KubeError(access.result.problem)
    return access.probe.has_certificate_for(address, API_DEADLINE_S)


def _choose_addresses(source: PlanSource, nodes: Mapping[str, NodeFacts]) -> tuple[PlanSource, ObstaclesByPhase]:
    phases, obstacles = [], {}
    with closing(ApiServers(source.inventory)) as servers:
        for phase in _list_phases_needing_addresses(source):
            workload = get_workload(phase.kind)
            result = workload.planning.choose_addresses(
                phase, source.inventory, nodes, partial(_has_certificate, servers)
            )
            if isinstance(result, str):
                obstacles[phase.name] = (Obstacle(result, refusal_code="apiserver-untrusted"),)
            else:
                phases.append(result)
    return replace_phases(source, phases), obstacles


def _budget_writes(
    source: PlanSource, usage_by_host: Mapping[str, DbUsage], options: RunOptions
) -> tuple[PlanSource, ObstaclesByPhase]:
    phases, obstacles = [], {}
    if obstacle := find_lack_of_space(options, usage_by_host):
        obstacles = {phase.name: (obstacle,) for phase in source.planned_phases if has_unbudgeted_writes(phase)}
    for phase in source.planned_phases:
        if has_api_stages(source.plan, phase):
            phases.append(budget_api_stages(phase, usage_by_host, options))
    for phase in filter(needs_etcd_budget, source.planned_phases):
        result = apply_etcd_budget(phase, usage_by_host, options)
        if isinstance(result, Obstacle):
            obstacles[phase.name] = (result,)
        else:
            phases.append(result)
    return replace_phases(source, phases), obstacles


def _list_size_obstacles(source: PlanSource, phase: Phase, problems: Sequence[str]) -> list[Obstacle]:
    settings = []
    for change in list_placement_changes((phase,), source.inputs.usable):
        settings += [f"{phase.name}.{setting}" for setting in change.settings]
    return [Obstacle(text.removeprefix(f"phase {phase.name}: "), settings=tuple(settings)) for text in problems]
