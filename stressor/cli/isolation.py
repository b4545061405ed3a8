"""`run` and `preflight` share the storage isolation query, so they cannot disagree."""

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from stressor.checks.storage_class import NO_PROVISIONER
from stressor.cli.clusters import open_cluster
from stressor.cli.planning import storage_kinds
from stressor.core import backing, placement
from stressor.engine import backing as storage
from stressor.engine.storage import read_etcd_mounts, read_load_mounts
from stressor.errors import ConfigError, KubeError
from stressor.kube.base import Kube
from stressor.model import Inventory, Role, Suite
from stressor.probes.csi import CsiVolume, made_volume, rbd_volume
from stressor.remote.connect import connect_any as connect
from stressor.workloads import workload

KUBELET_PODS = "/var/lib/kubelet"
API_DEADLINE_S = 5.0


@dataclass(frozen=True, slots=True)
class Isolation:
    """The comparison of each load location with each etcd, and the resulting decision."""

    pairs: tuple[placement.Finding, ...]
    judgement: placement.Judgement


def storage_load(suite: Suite) -> tuple[placement.Place, ...]:
    """List the locations that the suite's storage load writes to."""
    kinds = storage_kinds()
    return tuple(
        placement.Place(node, needs.host_path, needs.storage_class)
        for phase in suite.phases
        if phase.kind in kinds
        for step in phase.steps
        for needs in (workload(phase.kind).needs({**phase.params, **step}),)
        for node in phase.nodes
    )


def possible_load(inventory: Inventory) -> tuple[placement.Place, ...]:
    """List where storage load could write: each load node's scratch directory, or else the kubelet's."""
    nodes = (h for h in inventory.hosts if h.roles & {Role.WORKER, Role.CONTROL_PLANE})
    return tuple(placement.Place(host.name, host.scratch_dir) for host in nodes)


def ask(load: tuple[placement.Place, ...], inventory: Inventory, unknown_reason: str | None) -> Isolation:
    """Compare load and etcd storage, using SSH and any configured storage backend. Unreadable facts are unknown."""
    with ThreadPoolExecutor(1, thread_name_prefix="backing") as pool:
        behind = pool.submit(_storage, load, inventory)
        pairs = backing.compare(
            read_load_mounts(_kubelet(load), inventory.hosts, connect),
            read_etcd_mounts(placement.etcd_places(inventory), inventory.hosts, connect),
            behind.result(),
        )
    judgement = placement.judge(pairs, inventory, unknown_reason=unknown_reason)
    return Isolation(pairs, judgement)


def volumes(names: Iterable[str], kube: Kube) -> storage.Volumes:
    """Locate the new and unclaimed volumes that a claim of each StorageClass could get. Raises KubeError."""
    classes = {one.name: one for one in kube.storage_classes(deadline_s=API_DEADLINE_S)}
    free = kube.free_volumes(deadline_s=API_DEADLINE_S)
    found = dict[str, tuple[CsiVolume | None, ...]]()
    for name in names:
        known = classes.get(name)
        own = (volume for volume in free if volume.storage_class == name)
        kept = tuple(made_volume(v.driver, v.attributes, v.handle) for v in own)
        if known is None:
            found[name] = (None,)
        elif known.provisioner == NO_PROVISIONER:
            found[name] = kept
        else:
            found[name] = (rbd_volume(known.provisioner, known.parameters), *kept)
    return found


def _storage(load: tuple[placement.Place, ...], inventory: Inventory) -> backing.Storage:
    """Query the storage backends, only for hosts that run this load or etcd."""
    classes = dict.fromkeys(place.storage_class for place in load if place.storage_class)
    places = (*(one for one in load if not one.storage_class), *placement.etcd_places(inventory))
    concerned = {place.host for place in places}
    hosts = tuple(host for host in inventory.hosts if host.name in concerned)
    asked = replace(inventory, hosts=hosts)
    if not classes or inventory.ceph_conf_path is None:
        return storage.ask(asked, {})
    try:
        return storage.ask(asked, volumes(classes, open_cluster(inventory)))
    except (ConfigError, KubeError) as error:
        gap = f"the Kubernetes API did not list StorageClasses and PersistentVolumes: {error}"
        failed = backing.Backing(gap=gap, query_failed=True)
        return replace(storage.ask(asked, {}), classes=dict.fromkeys(classes, failed))


def _kubelet(places: tuple[placement.Place, ...]) -> Iterator[placement.Place]:
    return (replace(place, path=place.path or KUBELET_PODS) for place in places)
