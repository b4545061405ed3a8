"""Where load and etcds store things, asked of the hosts and of the storage: what `run` and
`preflight` share, so that one cannot allow what the other forbids."""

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
    """The pairs of load storage and etcd, and what they mean for a run."""

    pairs: tuple[placement.Finding, ...]
    judgement: placement.Judgement


def storage_load(suite: Suite) -> tuple[placement.Place, ...]:
    """What the suite's storage load writes to."""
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
    """What storage load could write to here: the scratch folder of each node that may carry load,
    else where the kubelet keeps its volumes."""
    nodes = (h for h in inventory.hosts if h.roles & {Role.WORKER, Role.CONTROL_PLANE})
    return tuple(placement.Place(host.name, host.scratch_dir) for host in nodes)


def ask(load: tuple[placement.Place, ...], inventory: Inventory, unknown_reason: str | None) -> Isolation:
    """Ask the hosts over SSH, and the storage where the inventory says how. What could not be read
    is unknown."""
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
    """Where volumes of these StorageClasses are made, and where those are that a claim would get
    first. Raises KubeError."""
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
    """Of hosts that neither carry this load nor an etcd nothing is asked."""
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
