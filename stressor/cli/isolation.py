"""`run` and `preflight` share the storage isolation query, so they cannot disagree."""

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from stressor.checks.storage_class import NO_PROVISIONER
from stressor.cli.planning import list_storage_kinds
from stressor.cluster.connect import open_cluster
from stressor.errors import ConfigError, KubeError
from stressor.kube.model import Kube
from stressor.model import Inventory, Role, Suite
from stressor.ssh.connect import connect_with_fallback as connect
from stressor.storage import collector as storage_collector
from stressor.storage import isolation
from stressor.storage.collector import read_etcd_mounts, read_load_mounts
from stressor.storage.parse import CsiVolume, parse_persistent_volume, parse_storage_class
from stressor.workloads.registry import get_workload

KUBELET_DIR = "/var/lib/kubelet"
STORAGE_API_DEADLINE_S = 5.0


@dataclass(frozen=True, slots=True)
class IsolationResult:
    """The comparison of each load location with each etcd, and the resulting decision."""

    pairs: tuple[isolation.IsolationFinding, ...]
    decision: isolation.StorageLoadDecision


def list_load_locations(suite: Suite) -> tuple[isolation.StorageLocation, ...]:
    """List the locations that the suite's storage load writes to."""
    kinds = list_storage_kinds()
    return tuple(
        isolation.StorageLocation(node, needs.host_path, needs.storage_class)
        for phase in suite.phases
        if phase.kind in kinds
        for step in phase.steps
        for needs in (get_workload(phase.kind).get_requirements({**phase.params, **step}),)
        for node in phase.nodes
    )


def list_possible_load_locations(inventory: Inventory) -> tuple[isolation.StorageLocation, ...]:
    """List where storage load could write: each load node's scratch directory, or else the kubelet's."""
    nodes = (h for h in inventory.hosts if h.roles & {Role.WORKER, Role.CONTROL_PLANE})
    return tuple(isolation.StorageLocation(host.name, host.scratch_dir) for host in nodes)


def query_storage_isolation(
    load: tuple[isolation.StorageLocation, ...], inventory: Inventory, unknown_reason: str | None
) -> IsolationResult:
    """Compare load and etcd storage, using SSH and any configured storage backend. Unreadable facts are unknown."""
    with ThreadPoolExecutor(1, thread_name_prefix="backing") as pool:
        backends = pool.submit(_query_backends, load, inventory)
        pairs = isolation.compare_storage(
            read_load_mounts(_default_to_kubelet_dir(load), inventory.hosts, connect),
            read_etcd_mounts(isolation.list_etcd_locations(inventory), inventory.hosts, connect),
            backends.result(),
        )
    decision = isolation.decide_storage_load(pairs, inventory, unknown_reason=unknown_reason)
    return IsolationResult(pairs, decision)


def locate_class_volumes(names: Iterable[str], kube: Kube) -> storage_collector.VolumesByClass:
    """Locate the new and unclaimed volumes that a claim of each StorageClass could get. Raises KubeError."""
    classes = {item.name: item for item in kube.list_storage_classes(deadline_s=STORAGE_API_DEADLINE_S)}
    free = kube.list_free_volumes(deadline_s=STORAGE_API_DEADLINE_S)
    volumes_by_class = dict[str, tuple[CsiVolume | None, ...]]()
    for name in names:
        class_facts = classes.get(name)
        unclaimed = (volume for volume in free if volume.storage_class == name)
        existing = tuple(parse_persistent_volume(v.driver, v.attributes, v.handle) for v in unclaimed)
        if class_facts is None:
            volumes_by_class[name] = (None,)
        elif class_facts.provisioner == NO_PROVISIONER:
            volumes_by_class[name] = existing
        else:
            volumes_by_class[name] = (parse_storage_class(class_facts.provisioner, class_facts.parameters), *existing)
    return volumes_by_class


def _query_backends(load: tuple[isolation.StorageLocation, ...], inventory: Inventory) -> isolation.StorageTopology:
    """Query the storage backends, only for hosts that run this load or etcd."""
    classes = dict.fromkeys(location.storage_class for location in load if location.storage_class)
    locations = (
        *(load_location for load_location in load if not load_location.storage_class),
        *isolation.list_etcd_locations(inventory),
    )
    host_names = {location.host for location in locations}
    hosts = tuple(host for host in inventory.hosts if host.name in host_names)
    relevant = replace(inventory, hosts=hosts)
    if not classes or inventory.ceph_conf_path is None:
        return storage_collector.query_storage(relevant, {})
    try:
        return storage_collector.query_storage(relevant, locate_class_volumes(classes, open_cluster(inventory)))
    except (ConfigError, KubeError) as error:
        gap = f"the Kubernetes API did not list StorageClasses and PersistentVolumes: {error}"
        failed = isolation.StorageBacking(gap=gap, query_failed=True)
        return replace(storage_collector.query_storage(relevant, {}), classes=dict.fromkeys(classes, failed))


def _default_to_kubelet_dir(locations: tuple[isolation.StorageLocation, ...]) -> Iterator[isolation.StorageLocation]:
    return (replace(location, path=location.path or KUBELET_DIR) for location in locations)
