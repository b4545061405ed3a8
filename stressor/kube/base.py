"""The seam to the Kubernetes API: a few verbs, every one with a deadline, facts as frozen records.

Raises KubeError when nothing usable came back within the deadline (the request may still take
effect), `KubeRefused` when the API answered no. `testing.FakeKube` and the real client pass one
contract suite (tests/contract/kube).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from stressor.errors import KubeError
from stressor.kube.calico import FelixFacts
from stressor.kube.events import EventFacts
from stressor.kube.limits import LimitRangeFacts, QuotaFacts
from stressor.kube.pods import NodeRequests, PodTimes
from stressor.kube.volumes import FreeVolume, StorageClassFacts
from stressor.model import Taint


class KubeRefused(KubeError):
    """The API answered with an error. `status` is HTTP's: from 500 on it may have acted."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """A node. `hostname` is its kubernetes.io/hostname label, which load is placed by.
    `memory_pressure` is its own word, like `ready`.

    `ready` None: the node's own word is missing or "Unknown". Sizes are allocatable; None where the
    API's quantity could not be read. `addresses` are of every type, `internal_ips` those of type
    InternalIP; `roles` are the ends of its node-role.kubernetes.io/ labels. `labels` are all.
    `pod_limit` is how many pods its kubelet takes, `pod_cidr` the range for their addresses (empty:
    the network has its own). `boot_id` is that of the boot in which its kubelet last spoke.
    """

    name: str
    uid: str
    hostname: str
    ready: bool | None
    unschedulable: bool
    control_plane: bool
    addresses: tuple[str, ...] = ()
    taints: tuple[Taint, ...] = ()
    cpu_cores: float | None = None
    memory_bytes: int | None = None
    memory_pressure: bool | None = None
    kubelet_version: str = ""
    kernel_version: str = ""
    os_image: str = ""
    runtime: str = ""
    internal_ips: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    pod_limit: int | None = None
    pod_cidr: str = ""
    boot_id: str = ""

    @property
    def is_control_plane_or_etcd(self) -> bool:
        """Also true for the role labels of RKE2 and k3s (etcd), older kubeadm (master) and RKE."""
        return self.control_plane or not {"etcd", "master", "controlplane"}.isdisjoint(self.roles)

    @property
    def versions(self) -> dict[str, str]:
        """What the node runs, by component; without what the API did not say."""
        told = {
            "kubelet": self.kubelet_version,
            "kernel": self.kernel_version,
            "os": self.os_image,
            "runtime": self.runtime,
        }
        return {component: version for component, version in told.items() if version}


@dataclass(frozen=True, slots=True)
class PodFacts:
    """A load pod. `container_state` is waiting, running, terminated, or empty before any.

    `reason` and `message` are the container's, else the pod's. `ended_by` is why the whole pod was
    ended from outside (Evicted, DeadlineExceeded, Preempting), with the API's words behind a colon;
    a container that was killed for it says no more than "Error". Empty: it was not.
    `exit_code` None: not ended, or the API does not know. `deleting` says that deletion was asked
    for. `ip` is empty until it has an address. That a pod is gone from the API proves nothing about
    its processes (I5). `nominated_node` is where the scheduler is preempting other pods for it.
    `marked`: its load container has at least one of the run's two marks; None if the answer has no
    containers. `hostname` is the one in its node selector. `job` comes from a label, which anyone
    can copy; `is_owned_by_job` says that an owner reference names that Job too.
    """

    namespace: str
    name: str
    uid: str
    run: str
    step: str
    job: str
    node: str
    phase: str
    container_state: str = ""
    reason: str = ""
    message: str = ""
    ended_by: str = ""
    exit_code: int | None = None
    deleting: bool = False
    ip: str = ""
    times: PodTimes = field(default_factory=PodTimes)
    nominated_node: str = ""
    marked: bool | None = None
    hostname: str = ""
    runtime_class: str = ""
    is_owned_by_job: bool = False

    @property
    def finished(self) -> bool:
        """The API's word that none of its containers will run again."""
        return self.phase in ("Succeeded", "Failed")


@dataclass(frozen=True, slots=True)
class JobFacts:
    """A load Job. `condition` is Complete, Failed, Suspended or empty; `reason` its cause.
    `started`: the Job controller has processed it."""

    namespace: str
    name: str
    uid: str
    run: str
    step: str
    node: str
    active: int = 0
    succeeded: int = 0
    failed: int = 0
    suspended: bool = False
    condition: str = ""
    reason: str = ""
    deleting: bool = False
    started: bool = False

    @property
    def has_pods(self) -> bool:
        """Whether its status counts a pod, running or ended."""
        return bool(self.active or self.succeeded or self.failed)


@dataclass(frozen=True, slots=True)
class Leftover:
    """An object of a run that is still in the API. `detail` says what keeps it, where known."""

    kind: str
    namespace: str
    name: str
    uid: str
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Deletion:
    """What `delete_run` saw: how many objects it found, and which were left at its deadline.

    `found` 0 is its own answer: "nothing found" is not "all deleted".
    """

    found: int
    left: tuple[Leftover, ...] = ()


@dataclass(frozen=True, slots=True)
class Lease:
    """The cluster's lock as the API has it; times are Unix seconds by the API server's clock."""

    holder: str
    run: str
    abort_command: str
    renewed_unix_s: float
    expires_unix_s: float
    uid: str
    version: str
    acquired_unix_s: float | None = None


@dataclass(frozen=True, slots=True)
class AccessQuestion:
    """May this login do `verb` to `resource`, or to a path like /metrics? `group` empty: the core
    group. `namespace` empty: in all, or a resource that has none. `name` empty: to any."""

    verb: str
    resource: str
    group: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""


@dataclass(frozen=True, slots=True)
class Access:
    """The API's answer to a question. `allowed` None: unknown, and `reason` says why."""

    question: AccessQuestion
    allowed: bool | None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class DryRun:
    """What the API says to the creation of an object that it does not store.

    `accepted` False: `message` is the refusal. None: it was not decided, and `message` says why; so
    it is with an object whose namespace does not exist yet. `labels` are those that the object
    would have, after whatever changes objects on their way in.
    """

    kind: str
    namespace: str
    name: str
    accepted: bool | None
    message: str = ""
    warnings: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NodeImages:
    """The names of a node's images (tags and digests), and how many images it `listed`.

    A kubelet lists the largest 50 unless its nodeStatusMaxImages says otherwise: of an image that
    is not in a full list, and of any where none is listed, nothing is known.
    """

    node: str
    names: tuple[str, ...]
    listed: int


@dataclass(frozen=True, slots=True)
class RunNamespace:
    """A namespace with the label of a run. `live_jobs` counts the Jobs in it that have pods or may
    start some: neither ended nor suspended.

    `terminating_since` is the API's time stamp, empty when nobody asked for its deletion;
    `finalizers` and `conditions` say what keeps it then.
    """

    name: str
    run: str
    phase: str
    live_jobs: int
    terminating_since: str = ""
    finalizers: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()


class Kube(Protocol):
    """One cluster, through its API. Thread-safe. Every verb raises KubeError as said above.

    Verbs that take a `run` raise ValueError when it is no run id: an empty one would select more.
    """

    def cluster_uid(self, *, deadline_s: float) -> str:
        """The UID of the kube-system namespace, which names a cluster for its whole life."""
        ...

    def nodes(self, *, deadline_s: float) -> tuple[NodeFacts, ...]:
        """All nodes, by name."""
        ...

    def events(self, *, deadline_s: float) -> tuple[EventFacts, ...]:
        """What the cluster still knows that happened to its nodes, and its evictions of pods."""
        ...

    def events_in(self, space: str, reason: str, *, deadline_s: float) -> tuple[EventFacts, ...]:
        """The events of one reason in the namespace `space`."""
        ...

    def felix(self, *, deadline_s: float) -> tuple[FelixFacts, ...]:
        """Calico's FelixConfigurations. Refused where the API has no such thing."""
        ...

    def configz(self, node: str, *, deadline_s: float) -> Mapping[str, object]:
        """What the kubelet of `node` says at /configz that it runs with."""
        ...

    def cadvisor(self, node: str, *, deadline_s: float) -> bytes:
        """The page /metrics/cadvisor of the kubelet of `node`: some ten MB for hundreds of pods."""
        ...

    def api_groups(self, *, deadline_s: float) -> frozenset[str]:
        """The names of the API's groups, the core group not among them."""
        ...

    def may(self, questions: Sequence[AccessQuestion], *, deadline_s: float) -> tuple[Access, ...]:
        """Whether this login may do each of `questions`, in their order.

        Raises nothing: a question without an answer within the deadline has an unknown one.
        """
        ...

    def dry_run(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> tuple[DryRun, ...]:
        """What the API would say to each creation, in their order; nothing is created.

        Raises no KubeError: what got no answer within the deadline is undecided. ValueError for a
        kind that stressor does not make.
        """
        ...

    def node_images(self, *, deadline_s: float) -> tuple[NodeImages, ...]:
        """The images that each node says it has, by node."""
        ...

    def node_requests(self, *, deadline_s: float) -> tuple[NodeRequests, ...]:
        """What the unfinished pods of each node that has any ask for, by node."""
        ...

    def storage_classes(self, *, deadline_s: float) -> tuple[StorageClassFacts, ...]:
        """All StorageClasses, by name."""
        ...

    def free_volumes(self, *, deadline_s: float) -> tuple[FreeVolume, ...]:
        """The PersistentVolumes that nobody has claimed, by name."""
        ...

    def quotas(self, *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        """The ResourceQuotas of all namespaces, by namespace and name."""
        ...

    def cluster_quotas(self, labels: Mapping[str, str], *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        """OpenShift's ClusterResourceQuotas that select a namespace with `labels` and without
        annotations. Empty where the API has no such thing."""
        ...

    def limit_ranges(self, *, deadline_s: float) -> tuple[LimitRangeFacts, ...]:
        """The LimitRanges of all namespaces, by namespace and name."""
        ...

    def run_namespaces(self, *, deadline_s: float) -> tuple[RunNamespace, ...]:
        """The namespaces of any run that exist now, by name."""
        ...

    def apply_namespace(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> None:
        """Create a run's namespace and what belongs in it, and wait until pods can start there.

        What exists already is left as it is when it belongs to the same run, and refused (409)
        otherwise.
        """
        ...

    def create_job(self, manifest: Mapping[str, object], *, deadline_s: float) -> JobFacts:
        """Create a Job; repeating is safe. Raises KubeError, too, where it is `kube.rewritten`."""
        ...

    def jobs(self, run: str, *, deadline_s: float) -> tuple[JobFacts, ...]:
        """The run's Jobs in all namespaces, by name."""
        ...

    def pods(self, run: str, *, deadline_s: float) -> tuple[PodFacts, ...]:
        """The run's pods in all namespaces, by name."""
        ...

    def pod_log(self, namespace: str, name: str, *, limit_bytes: int, deadline_s: float) -> str:
        """The load container's log from its beginning, at most `limit_bytes`."""
        ...

    def suspend_jobs(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        """Suspend the run's unfinished Jobs, so that their controllers end their pods; their names.

        One failure does not keep the others from being tried; it is raised at the end.
        """
        ...

    def delete_pods(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        """Delete the run's unfinished pods, without grace; their names.

        A pod that waits for its image, its node or its kubelet then never starts, even where the
        Jobs' controller is away. Finished ones keep their logs. Failures as with `suspend_jobs`.
        """
        ...

    def delete_run(self, run: str, *, deadline_s: float) -> Deletion:
        """Delete the run's Jobs, pods (without grace) and namespaces, and wait for their end.

        Each deletion is bound to the UID that was listed. Objects without the run's label are never
        touched, except those inside a namespace that has it.
        """
        ...

    def leftovers(self, run: str, *, deadline_s: float) -> tuple[Leftover, ...]:
        """The run's Jobs, pods and namespaces that exist now."""
        ...

    def read_lease(self, *, deadline_s: float) -> Lease | None:
        """The lock, whoever holds it, expired or not; None when there is none."""
        ...

    def acquire_lease(self, *, holder: str, run: str, abort_command: str, expires_s: int, deadline_s: float) -> Lease:
        """Take the lock for `expires_s` from now: it is free, expired, or held by this holder and
        run. Otherwise raises LockHeld with holder, run and abort command. Of several that race, one
        wins."""
        ...

    def renew_lease(self, lease: Lease, *, expires_s: int, deadline_s: float) -> Lease:
        """Hold the lock for `expires_s` more. Raises LockHeld when another run took it, KubeRefused
        (404) when it is gone."""
        ...

    def release_lease(self, lease: Lease, *, deadline_s: float) -> None:
        """Give the lock back. Another's lock, or none, is left alone without complaint."""
        ...
