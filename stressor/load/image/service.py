"""Find the load nodes that lack the image, and deliver it to them. `preflight --prepare` uses both."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from stressor.access.kube.images import has_image, is_local_image
from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.kube.nodes import match_nodes
from stressor.access.state.protection import refuse_protected
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import Refused
from stressor.base.model.hosts import ExcludedNode, ExclusionReason, Inventory, Role
from stressor.base.model.plans import Plan
from stressor.load.image.load import ImageLoader, query_runtimes
from stressor.load.image.model import ImageError, RuntimeState
from stressor.load.image.pull.service import pull_missing_image
from stressor.load.plan.excluded_nodes import exclude_nodes, find_unavailable_workers
from stressor.load.plan.fitting import replace_phases
from stressor.load.plan.level_service import read_node_requests
from stressor.load.plan.node_choice import add_standby_hosts, choose_node
from stressor.load.plan.service import PlanSource, load_plan_source
from stressor.measure.registry import is_podless_step
from stressor.safety.cluster.connect import API_DEADLINE_S, open_cluster
from stressor.safety.cluster.identity import verify_cluster_identity

_CANNOT_IMPORT = (ExclusionReason.DEPARTED, ExclusionReason.WINDOWS)


@dataclass(frozen=True, slots=True)
class ImageTargets:
    """The hosts that get the image, and the nodes that were passed over."""

    hosts: tuple[str, ...]
    excluded_nodes: tuple[ExcludedNode, ...] = ()


def list_load_hosts(inventory: Inventory, plan: Plan | None) -> tuple[str, ...]:
    """Return the hosts that will run load pods: those of the plan, or else the workers that are not excluded."""
    if plan is None:
        excluded = {node.name for node in inventory.excluded_nodes}
        return tuple(host.name for host in inventory.list_hosts_with_role(Role.WORKER) if host.name not in excluded)
    names = {name for step in plan.steps if not is_podless_step(step) for name in step.nodes}
    return tuple(host.name for host in inventory.hosts if host.name in names)


def list_suite_hosts(source: PlanSource, kube: Kube) -> tuple[str, ...]:
    """Return the load hosts of a suite, with every host that a run may choose. Raises KubeError."""
    inventory, phases = source.inventory, source.planned_phases
    if source.is_saved_plan or not any(phase.node_choice for phase in phases):
        return list_load_hosts(inventory, source.plan)
    nodes = match_nodes(inventory.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S))
    # etcd's leader is not read: it can move before the run, so all of its possible hosts are added.
    requests = read_node_requests(phases, kube)
    placed = [choose_node(phase, inventory, (), nodes, requests)[0] for phase in phases]
    return list_load_hosts(inventory, add_standby_hosts(replace_phases(source, placed).plan, placed))


def select_image_targets(
    inventory: Inventory, source: PlanSource | None, options: RunOptions, kube: Kube
) -> ImageTargets:
    """Return the hosts that a run would load now: those of `source`, which was loaded with `options`, or the workers.

    `kube` must be the verified cluster, or its workers would seem to have left. Raises Refused or KubeError.
    """
    if source is not None and source.is_saved_plan:
        # A run of a saved plan keeps the nodes that were reviewed, so the image must go to those.
        return ImageTargets(list_suite_hosts(source, kube), source.plan.excluded_nodes)
    unavailable = find_unavailable_workers(inventory, kube.list_nodes(deadline_s=API_DEADLINE_S))
    if source is None:
        # A cordoned or NotReady node can import an image, and may need it once it is back.
        unavailable = tuple(node for node in unavailable if node.reason in _CANNOT_IMPORT)
        hosts_if_all_available = list_load_hosts(inventory, None)
        targets = ImageTargets(list_load_hosts(exclude_nodes(inventory, (), unavailable), None), unavailable)
    else:
        hosts_if_all_available = list_load_hosts(inventory, source.plan)
        if unavailable:
            source = load_plan_source(Path(source.path), options, os.environ, unavailable_nodes=unavailable)
        targets = ImageTargets(list_suite_hosts(source, kube), source.plan.excluded_nodes)
    if hosts_if_all_available and not targets.hosts:
        # An image on 0 of 0 nodes would be reported as a pass (I12).
        raise Refused(
            f"REFUSED: no node remains for the image: {describe_excluded_nodes(unavailable)}.\n"
            "  -> repair or uncordon those nodes; if nodes have joined or left, run `stressor init --refresh`",
            code="too-few-nodes",
        )
    return targets


def fetch_load_nodes(inventory: Inventory, hosts: Sequence[str], kube: Kube) -> dict[str, NodeFacts]:
    """Return the Node of each host. Raises KubeError.

    Raises Refused for a host that is not a node, and if workers-only mode would leave a listed etcd unwatched.
    """
    listed = kube.list_nodes(deadline_s=API_DEADLINE_S)
    if inventory.workers_only and (names := [node.name for node in listed if node.is_control_plane_or_etcd]):
        raise Refused(
            "REFUSED: stressor_workers_only is set, but the API lists control-plane or etcd nodes: "
            f"{', '.join(names)}. Remove it and list them in the group control_plane, so that etcd is watched.",
            code="workers-only-has-control-plane",
        )
    nodes = match_nodes(inventory.hosts, listed)
    if unknown := [name for name in hosts if name not in nodes]:
        raise Refused(f"REFUSED: not nodes of the cluster: {', '.join(unknown)}", code="node-not-found")
    return {name: nodes[name] for name in hosts}


def list_hosts_missing_image(inventory: Inventory, image: str, plan: Plan | None = None) -> tuple[str, ...]:
    """Return the load hosts that are not known to have `image`. Changes nothing.

    `image` is `plan.image`, or without a plan the result of `config.load_image.select_load_image`.
    Raises ConfigError, Refused or KubeError.
    """
    kube = open_cluster(inventory)
    nodes = fetch_load_nodes(inventory, list_load_hosts(inventory, plan), kube)
    listed = {entry.node for entry in kube.list_node_images(deadline_s=API_DEADLINE_S) if has_image(image, entry.names)}
    return tuple(
        host
        for host, state in query_runtimes(inventory, nodes, image).items()
        if not (state.image_id if isinstance(state, RuntimeState) else nodes[host].name in listed)
    )


def deliver_image(
    inventory: Inventory,
    image: str,
    hosts: Sequence[str],
    *,
    state_dir: Path,
    election_timeout_s: float,
    echo: Callable[[str], None],
) -> None:
    """Put `image` on `hosts`: import a local image or a file, or have the nodes pull it from its registry.

    Takes the cluster lock. `echo` receives progress lines. Raises a StressorError unless every host has the image.
    """
    refuse_protected(inventory.cluster, inventory.hosts)
    kube = open_cluster(inventory)
    verify_cluster_identity(state_dir, inventory, kube)
    nodes = fetch_load_nodes(inventory, hosts, kube)
    if is_local_image(image) or inventory.load_image_file:
        problems = []
        for result in ImageLoader(inventory, kube, nodes, image, election_timeout_s, echo).load_on_nodes():
            if result.has_image:
                echo(f"{result.host}: {result.detail}")
            else:
                problems.append(f"{result.host}: {result.detail}")
    else:
        problems = pull_missing_image(inventory, kube, image, {host: n.hostname for host, n in nodes.items()}, echo)
    if problems:
        raise ImageError("\n  ".join((f"{image} is not on every load node:", *problems)))
