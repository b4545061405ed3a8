"""The `Kube` interface and the immutable records that it returns.

Every method takes a deadline. It raises KubeError if no usable response arrives in time (the request may still take
effect), and `KubeRefused` for an error status. A throttled request is repeated within the deadline, except by
`create_job`. The fake and the real client pass the same contract tests (tests/contract/kube).
"""

from collections import Counter
from collections.abc import Collection, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Protocol

from stressor.access.kube.priority import PodPriority
from stressor.base import wire
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Taint

SYSTEM_NAMESPACE = "kube-system"
LOCK_NAMESPACE = SYSTEM_NAMESPACE
ADMISSION_GROUP = "admissionregistration.k8s.io"
WEBHOOK_RESOURCES = ("mutatingwebhookconfigurations", "validatingwebhookconfigurations")
OPENSHIFT_QUOTA_GROUP = "quota.openshift.io"
RANCHER_GROUP = "management.cattle.io"
NETWORKING_GROUP = "networking.k8s.io"
CALICO_GROUP = "crd.projectcalico.org"
FELIX_PATH = f"/apis/{CALICO_GROUP}/v1/felixconfigurations"
THROTTLED_REMEDY = "try again later, or give this user a FlowSchema with a higher priority level"
_GO_BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
"""Boolean spellings accepted by Go's strconv.ParseBool."""


@dataclass(frozen=True, slots=True)
class FelixFacts:
    """A Calico FelixConfiguration: `default` for all nodes, or `node.NAME` for one. Unset fields are None."""

    name: str
    overrides: str | None = None
    vxlan_mtu: int | None = None

    @property
    def offload_broken(self) -> bool | None:
        """ChecksumOffloadBroken from featureDetectOverride, or None if Felix detects it itself."""
        pairs = (entry.partition("=") for entry in (self.overrides or "").split(","))
        overrides = {name.strip(): value.strip().lower() for name, _, value in pairs}
        return _GO_BOOLEANS.get(overrides.get("ChecksumOffloadBroken", ""))


def resolve_felix_config(node: str, configs: Sequence[FelixFacts]) -> FelixFacts | None:
    """Merge a node's FelixConfiguration over the default one. None if neither exists."""
    matching = [config for name in (f"node.{node}", "default") for config in configs if config.name == name]
    if not matching:
        return None
    overrides = next((config.overrides for config in matching if config.overrides is not None), None)
    mtu = next((config.vxlan_mtu for config in matching if config.vxlan_mtu is not None), None)
    return FelixFacts(matching[0].name, overrides, mtu)


@dataclass(frozen=True, slots=True)
class EventFacts:
    """An Event about a node or pod. `count` is the number of occurrences, and `last_unix_s` the time of the latest.

    `node` is the node that it is about or whose kubelet reported it, or empty. `field_path` names the container that
    it is about, as in `spec.containers{load}`, or is empty.
    """

    uid: str
    reason: str
    kind: str
    namespace: str
    name: str
    message: str
    count: int = 1
    node: str = ""
    last_unix_s: float | None = None
    field_path: str = ""


@dataclass(frozen=True, slots=True)
class QuotaFacts:
    """A ResourceQuota, or a ClusterResourceQuota if `namespace` is empty.

    Values are in base units, or None if unparsable. `scopes` restrict the pods that it counts.
    """

    namespace: str
    name: str
    hard: Mapping[str, float | None]
    used: Mapping[str, float | None]
    scopes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LimitFacts:
    """One item of a LimitRange. `kind` is Container, Pod or PersistentVolumeClaim."""

    kind: str
    maximum: Mapping[str, float | None]
    minimum: Mapping[str, float | None]
    max_ratio: Mapping[str, float | None]


@dataclass(frozen=True, slots=True)
class LimitRangeFacts:
    """A LimitRange."""

    namespace: str
    name: str
    limits: tuple[LimitFacts, ...]


@wire.names()
@dataclass(frozen=True, slots=True)
class PodTimes:
    """Pod startup timestamps in whole Unix seconds; None if not reported.

    `created` and `scheduled` use an API server's clock; `networked` (sandbox and network ready) and `started` use the
    node's. Kubelets before 1.36 report `networked` only after `started` (kubernetes#134660).
    """

    created_unix_s: float | None = None
    scheduled_unix_s: float | None = None
    networked_unix_s: float | None = None
    started_unix_s: float | None = None


@dataclass(frozen=True, slots=True)
class ContainerHealth:
    """A container's status. `has_failed`: it has exited with an error. The `last_` times are of its previous run."""

    is_ready: bool
    restarts: int
    is_backing_off: bool
    has_failed: bool
    running_since_unix_s: float | None
    last_started_unix_s: float | None
    last_finished_unix_s: float | None


@dataclass(frozen=True, slots=True)
class PodHealth:
    """An unfinished pod. `node` is empty until it is scheduled. `containers` includes init containers."""

    name: str
    node: str
    is_pending: bool
    is_terminating: bool
    is_job: bool
    unready_since_unix_s: float | None
    containers: tuple[ContainerHealth, ...]


@dataclass(frozen=True, slots=True)
class PodWebhook:
    """An admission webhook without which no pod is created in `namespaces`. `configuration` is RESOURCE/NAME."""

    configuration: str
    name: str
    service_namespace: str
    namespaces: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class EqualPods:
    """`count` pods that each have these requests."""

    count: int
    cpu_cores: float
    memory_bytes: float


@dataclass(frozen=True, slots=True)
class NodeRequests:
    """Total requests of a node's unfinished pods, as the scheduler counts them; None if unparsable.

    `addresses` counts pods without hostNetwork. `containers` includes sidecars. `images` has (namespace/container,
    image) for system pods. `without_load` has the totals of the other pods, if some are stressor's.
    `lowest_pod` has the lowest priority of the pods that are not stressor's. `movable` are those of them that a
    controller would create elsewhere if the node were lost. `pod_ips` are those of the pods without hostNetwork.
    """

    node: str
    cpu_cores: float | None
    memory_bytes: float | None
    pods: int
    addresses: int = 0
    containers: int = 0
    images: tuple[tuple[str, str], ...] = ()
    without_load: NodeRequests | None = None
    lowest_pod: PodPriority | None = None
    movable: tuple[EqualPods, ...] | None = ()
    pod_ips: tuple[str, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class StorageClassFacts:
    """A StorageClass. `binding` is Immediate or WaitForFirstConsumer, `reclaim` is Delete or Retain; "" if unset."""

    name: str
    provisioner: str
    binding: str
    reclaim: str
    default: bool
    parameters: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FreeVolume:
    """An unclaimed PersistentVolume. `driver`, `attributes` and `handle` are empty unless it is a CSI volume."""

    name: str
    storage_class: str
    driver: str
    attributes: Mapping[str, str]
    handle: str = ""


class KubeRefused(KubeError):
    """The API returned an HTTP error `status`. With 500 or above, the request may have taken effect."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


class KubeThrottled(KubeRefused):
    """The API returned 429 and asked the client to wait `retry_after_s`. The request had no effect."""

    def __init__(self, message: str, retry_after_s: float) -> None:
        super().__init__(message, HTTPStatus.TOO_MANY_REQUESTS)
        self.retry_after_s = retry_after_s


def is_transient_error(error: KubeError) -> bool:
    """Return whether the request got no response or a 5xx, so that a repeat may succeed."""
    return not isinstance(error, KubeRefused) or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR


class QuotaConflict(KubeThrottled):
    """Admission lost the race to update the namespace's ResourceQuota (409), and refused to create an object.

    As after a 429, nothing was stored and a repeat may succeed. See kubernetes/kubernetes#67761.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message, retry_after_s=0.0)
        self.status = HTTPStatus.CONFLICT


class AdmissionChanged(KubeError):
    """A Job was stored, but admission changed its deadlines, marks, command or node."""


class CredentialError(KubeError):
    """A credential plugin or token file gave no valid credential, so no request was sent."""

    def __init__(self, message: str, *, is_plugin_missing: bool = False) -> None:
        super().__init__(message)
        self.is_plugin_missing = is_plugin_missing


class UntrustedServerError(KubeError):
    """The server's certificate failed verification, so no request was sent."""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """A Node. `hostname` is the kubernetes.io/hostname label, which load uses as its node selector.

    `ready` and `memory_pressure` are None if the condition is missing or Unknown. Sizes are allocatable, or None if
    unparsable. `roles` are the suffixes of the node-role.kubernetes.io/ labels. `pod_cidr` is empty if the CNI manages
    addresses itself. `boot_id` is the one that the kubelet last reported. `provider_id` is empty outside a cloud.
    `problem_conditions` are those of MemoryPressure, DiskPressure, PIDPressure and NetworkUnavailable that are True.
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
    provider_id: str = ""
    problem_conditions: tuple[str, ...] = ()

    @property
    def is_control_plane_or_etcd(self) -> bool:
        """Also true for the role labels of RKE2 and k3s (etcd), older kubeadm (master) and RKE."""
        return self.control_plane or not {"etcd", "master", "controlplane"}.isdisjoint(self.roles)

    @property
    def versions(self) -> dict[str, str]:
        """The reported version of each component."""
        versions = {
            "kubelet": self.kubelet_version,
            "kernel": self.kernel_version,
            "os": self.os_image,
            "runtime": self.runtime,
        }
        return {component: version for component, version in versions.items() if version}


@dataclass(frozen=True, slots=True)
class PodFacts:
    """A load pod. `container_state` is waiting, running, terminated or "".

    `reason` and `message` are the container's, or else the pod's. `ended_by` is "reason: message" if the pod was
    terminated externally (Evicted, DeadlineExceeded, Preempting), when the container only reports "Error".
    `nominated_node` is where the scheduler is preempting pods for it. `marked` means that the load container has a run
    marker (None if no containers are listed). `hostname` comes from the node selector. `job` comes from a label, which
    anyone can copy; `is_owned_by_job` means that an owner reference confirms it. `is_ready` is the Ready
    condition, or None if the pod has none. `has_live_sidecar`: an injected container has not terminated. Native
    sidecars do not count, because the kubelet ends them. `restart_fields` could restart or prolong the load.
    `is_preempted`: the scheduler or the kubelet ends it to make room for a pod of higher priority.

    A pod's absence from the API proves nothing about its processes (I5).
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
    is_ready: bool | None = None
    has_live_sidecar: bool = False
    restart_fields: tuple[str, ...] = ()
    is_preempted: bool = False

    @property
    def finished(self) -> bool:
        """Whether the API reports that none of the containers will run again."""
        return self.phase in ("Succeeded", "Failed")

    @property
    def can_evade_guard(self) -> bool:
        """Whether a clean scan proves nothing about this pod: it lost its marks, or could come back (I3, I5)."""
        return self.marked is False or bool(self.restart_fields)

    @property
    def is_held_by_sidecar(self) -> bool:
        """Whether the load container has terminated, and only a sidecar keeps the pod running."""
        return self.container_state == "terminated" and self.has_live_sidecar and not self.finished

    @property
    def has_load_ended(self) -> bool:
        """Without a live sidecar this waits for the pod's phase, because the reason for an eviction comes with it."""
        return self.finished or self.is_held_by_sidecar


def drop_surplus_pods(pods: Collection[PodFacts], wanted: int = 1) -> list[PodFacts]:
    """Leave out the deleted pods of each Job that still has its `wanted` pods.

    The Job controller sometimes creates a pod too many, and deletes it. A pod that a Job needs is never left out,
    because with a backoffLimit of 0 nothing replaces it. Safety checks must see all pods: a surplus one can run load.
    """
    kept = Counter(pod.job for pod in pods if not pod.deleting)
    return [pod for pod in pods if not pod.deleting or kept[pod.job] < wanted]


@dataclass(frozen=True, slots=True)
class JobFacts:
    """A load Job. `condition` is Complete, Failed, Suspended or "". `started`: the controller has processed it."""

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
    started: bool = False

    @property
    def has_pods(self) -> bool:
        """Whether the status counts any running or finished pod."""
        return bool(self.active or self.succeeded or self.failed)


@dataclass(frozen=True, slots=True)
class Leftover:
    """An object of a run that still exists. `detail` explains what blocks its deletion, if known."""

    kind: str
    namespace: str
    name: str
    uid: str
    detail: str = ""


@dataclass(frozen=True, slots=True)
class DeletionResult:
    """Result of `delete_run`: the number of objects found, and those that remained at the deadline.

    Zero objects means "nothing found", which is not the same as "all deleted".
    """

    object_count: int
    remaining: tuple[Leftover, ...] = ()


@dataclass(frozen=True, slots=True)
class Lease:
    """The cluster lock. Times are Unix seconds on the API server's clock."""

    holder: str
    run: str
    abort_command: str
    expires_unix_s: float
    uid: str
    version: str
    acquired_unix_s: float | None = None


@dataclass(frozen=True, slots=True)
class AccessQuery:
    """A permission to check: `verb` on `resource`, or on a path such as /metrics.

    An empty `group` is the core group. An empty `namespace` or `name` means any. Without a permission that
    `is_optional`, some facts stay unknown, but load can run.
    """

    verb: str
    resource: str
    group: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    is_optional: bool = False


@dataclass(frozen=True, slots=True)
class AccessResult:
    """Result of an access review. If `allowed` is None, `reason` explains why it is unknown."""

    query: AccessQuery
    allowed: bool | None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class PodChanges:
    """A load pod after admission. `image` and `is_always_pulled` are those of its load container.

    `added_containers` names the sidecars and init containers, and `unrestricted_containers` those of them that the
    restricted Pod Security level rejects. `resources` describes each changed request or limit.
    `ordinary_sidecars` are those in `spec.containers`. Unlike native sidecars, they keep the pod running.
    """

    image: str
    is_always_pulled: bool = False
    added_containers: tuple[str, ...] = ()
    unrestricted_containers: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    ordinary_sidecars: tuple[str, ...] = ()
    priority: int = 0


@dataclass(frozen=True, slots=True)
class DryRunResult:
    """Result of a server-side dry run.

    `accepted` is None if undecided, for example because the namespace does not exist yet. `message` gives the reason
    for that or for a rejection. `labels` are the object's labels after mutating admission. `retry_after_s` is set
    if the request was throttled. `is_rewritten`: it is not accepted because admission changed a safeguard. An accepted
    pod has `pod_changes`. `unknown_fields` were added to an accepted Job or pod, with an effect that is not known.
    """

    kind: str
    namespace: str
    name: str
    accepted: bool | None
    message: str = ""
    warnings: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    retry_after_s: float | None = None
    is_rewritten: bool = False
    pod_changes: PodChanges | None = None
    unknown_fields: tuple[str, ...] = ()

    def raise_if_throttled(self) -> None:
        if self.retry_after_s is not None:
            raise KubeThrottled(self.message, self.retry_after_s)


@dataclass(frozen=True, slots=True)
class NodeImages:
    """A node's image tags and digests, and the number of images `listed`.

    A kubelet lists only the largest 50 (nodeStatusMaxImages), so absence from a full or empty list proves nothing.
    """

    node: str
    names: tuple[str, ...]
    listed: int


@dataclass(frozen=True, slots=True)
class RunNamespace:
    """A namespace with a run label. `live_jobs` counts Jobs that have pods or can start some.

    `terminating_since` is the deletion timestamp, if any; `finalizers` and `conditions` show what blocks deletion.
    """

    name: str
    run: str
    phase: str
    live_jobs: int
    terminating_since: str = ""
    finalizers: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()


class Kube(Protocol):
    """Thread-safe access to one cluster. Methods that take a `run` raise ValueError for an invalid run ID."""

    def copy_with_throttling_allowance(self) -> Kube:
        """Return a client on the same connections. Once an operation is throttled, its deadline grows by 32 s.

        That is the longest Retry-After. It is for the checks before a run: a run's own time limits have no such margin.
        """
        ...

    def get_cluster_uid(self, *, deadline_s: float) -> str:
        """Return the UID of the kube-system namespace, which identifies a cluster for its lifetime."""
        ...

    def list_nodes(self, *, deadline_s: float) -> tuple[NodeFacts, ...]:
        """List all nodes, sorted by name."""
        ...

    def list_node_events(self, *, deadline_s: float) -> tuple[EventFacts, ...]:
        """List node events and pod evictions."""
        ...

    def list_events(self, namespace: str, reason: str, *, deadline_s: float) -> tuple[EventFacts, ...]:
        """List the events with `reason` in `namespace`."""
        ...

    def list_felix_configs(self, *, deadline_s: float) -> tuple[FelixFacts, ...]:
        """List Calico's FelixConfigurations. Raises KubeRefused without Calico."""
        ...

    def list_network_policies(self, namespace: str, *, deadline_s: float) -> tuple[str, ...]:
        """List the names of the NetworkPolicies in `namespace`."""
        ...

    def read_configz(self, node: str, *, deadline_s: float) -> Mapping[str, object]:
        """Read the running configuration of a node's kubelet."""
        ...

    def read_cadvisor(self, node: str, *, deadline_s: float) -> bytes:
        """Read a kubelet's /metrics/cadvisor, which is tens of MB for hundreds of pods."""
        ...

    def read_version(self, *, deadline_s: float) -> str:
        """Return the API server's release, such as `v1.37.2`, or "" if it names none."""
        ...

    def list_api_groups(self, *, deadline_s: float) -> frozenset[str]:
        """List the API group names, except the core group."""
        ...

    def review_access(self, queries: Sequence[AccessQuery], *, deadline_s: float) -> tuple[AccessResult, ...]:
        """Check each permission, in order. Never raises: a review that fails or times out is unknown."""
        ...

    def dry_run(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> tuple[DryRunResult, ...]:
        """Dry-run the creation of each manifest, in order.

        A request that times out is undecided, not a KubeError. Raises ValueError for an unsupported kind.
        """
        ...

    def read_secret(self, namespace: str, name: str, *, deadline_s: float) -> Mapping[str, object]:
        """Return the whole Secret, which must not be logged."""
        ...

    def list_node_images(self, *, deadline_s: float) -> tuple[NodeImages, ...]:
        """List the images that each node reports, sorted by node."""
        ...

    def list_node_requests(self, *, deadline_s: float) -> tuple[NodeRequests, ...]:
        """Sum the requests of unfinished pods for each node that has any, sorted by node."""
        ...

    def list_system_pods(self, *, deadline_s: float) -> tuple[PodHealth, ...]:
        """List the unfinished pods in kube-system, sorted by name."""
        ...

    def list_pod_webhooks(self, *, deadline_s: float) -> tuple[PodWebhook, ...]:
        """List the webhooks that run in the cluster and fail closed for the creation of pods."""
        ...

    def list_storage_classes(self, *, deadline_s: float) -> tuple[StorageClassFacts, ...]:
        """List StorageClasses, sorted by name."""
        ...

    def list_free_volumes(self, *, deadline_s: float) -> tuple[FreeVolume, ...]:
        """List unclaimed PersistentVolumes, sorted by name."""
        ...

    def list_quotas(self, *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        """List all ResourceQuotas, sorted by namespace and name."""
        ...

    def list_cluster_quotas(self, labels: Mapping[str, str], *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        """List OpenShift ClusterResourceQuotas that select a namespace with `labels` and the operator's metadata.

        Empty on other distributions.
        """
        ...

    def list_limit_ranges(self, *, deadline_s: float) -> tuple[LimitRangeFacts, ...]:
        """List all LimitRanges, sorted by namespace and name."""
        ...

    def list_run_namespaces(self, *, deadline_s: float) -> tuple[RunNamespace, ...]:
        """List the namespaces of all runs, sorted by name."""
        ...

    def apply_namespace(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> None:
        """Create a run's namespace and its objects, and wait until pods can start there.

        An existing object is accepted if it belongs to the same run, and refused (409) otherwise.
        """
        ...

    def create_priority_class(self, *, deadline_s: float) -> None:
        """Create the load's PriorityClass. Raises KubeRefused (409) if a class has its name."""
        ...

    def create_service(self, manifest: Mapping[str, object], *, deadline_s: float) -> str:
        """Create a Service and return its cluster IP; idempotent."""
        ...

    def create_job(self, manifest: Mapping[str, object], *, deadline_s: float) -> JobFacts:
        """Create a Job; idempotent. Raises AdmissionChanged if admission changed its safety-relevant fields.

        Raises KubeThrottled without a repeat, because only the caller knows whether load may still start (I3).
        """
        ...

    def delete_job(self, job: JobFacts, *, deadline_s: float) -> None:
        """Delete a Job, unless it is gone or replaced. The garbage collector then deletes its pods."""
        ...

    def list_jobs(self, run: str, namespace: str, *, deadline_s: float) -> tuple[JobFacts, ...]:
        """List the run's Jobs in `namespace`, sorted by name."""
        ...

    def list_pods(
        self, run: str, namespace: str, *, deadline_s: float, except_steps: Collection[int] = ()
    ) -> tuple[PodFacts, ...]:
        """List the run's pods in `namespace`, sorted by name. The server leaves out those of `except_steps`."""
        ...

    def watch_pods(
        self, run: str, namespace: str, step: int | None, *, duration_s: float, deadline_s: float
    ) -> Generator[bytes]:
        """Open a watch of one step's pods (None: of all steps), which the server ends after `duration_s`.

        Returns the chunks as they arrive, for `kube.watch.PodEventDecoder`. Reading them blocks, and raises KubeError
        if the connection breaks.
        """
        ...

    def read_pod_log(self, namespace: str, name: str, *, limit_bytes: int, deadline_s: float) -> str:
        """Read the first `limit_bytes` of the load container's log."""
        ...

    def suspend_jobs(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        """Suspend the run's unfinished Jobs and return their names. Tries all before raising an error."""
        ...

    def delete_pods(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        """Delete the run's unfinished pods with no grace period and return their names. Tries all before raising.

        A pending pod then never starts, even if the Job controller is down. Finished pods keep their logs.
        """
        ...

    def delete_run(self, run: str, *, deadline_s: float) -> DeletionResult:
        """Delete the run's namespaces, Jobs and pods (no grace period), and wait until they are gone.

        Each deletion has a UID precondition. Objects without the run's label are affected only if they are in a
        namespace that has it.
        """
        ...

    def list_leftovers(self, run: str, *, deadline_s: float) -> tuple[Leftover, ...]:
        """List the run's remaining Jobs, pods and namespaces."""
        ...

    def read_lease(self, *, deadline_s: float) -> Lease | None:
        """Read the lock, regardless of holder and expiry. None if there is no lock."""
        ...

    def acquire_lease(self, *, holder: str, run: str, abort_command: str, expires_s: int, deadline_s: float) -> Lease:
        """Acquire the lock for `expires_s` if it is free, expired, or already held by this holder and run.

        Otherwise raises LockHeld with the holder, run and abort command. Exactly one concurrent caller wins.
        """
        ...

    def renew_lease(self, lease: Lease, *, expires_s: int, deadline_s: float) -> Lease:
        """Extend the lock. Raises LockHeld if another run holds it, and KubeRefused (404) if it is gone."""
        ...

    def release_lease(self, lease: Lease, *, deadline_s: float) -> bool:
        """Release the lock. Does nothing if it is gone or held by another run.

        Return False if it was renewed or taken over during the call, which leaves it in place.
        """
        ...


@dataclass(frozen=True, slots=True)
class KubeLogin:
    """A parsed kubeconfig with exactly one context and absolute paths.

    `headers` (impersonation) go with every request. `description` identifies the login in messages. The repr omits the
    document, which may contain a token.
    """

    document: Mapping[str, Any] = field(repr=False)
    description: str
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)

    @property
    def cluster(self) -> Mapping[str, Any]:
        """The cluster's fields. Raises KeyError or IndexError if there is no cluster."""
        return self.document["clusters"][0]["cluster"] or {}

    @property
    def user(self) -> Mapping[str, Any]:
        """The user's fields; empty for an anonymous user."""
        users = self.document.get("users") or [{}]
        return users[0].get("user") or {}


@dataclass(frozen=True, slots=True)
class Credential:
    """An Authorization header value, and a client certificate with its key. Either may be empty.

    Raises ValueError, without quoting it, if the header value is invalid.
    """

    authorization: str = field(default="", repr=False)
    client_pem: bytes = field(default=b"", repr=False)
    expires_unix_s: float | None = None

    def __post_init__(self) -> None:
        if not (self.authorization.isascii() and self.authorization.isprintable()):
            raise ValueError("the token contains characters that an HTTP header cannot carry")

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        return (("Authorization", self.authorization),) if self.authorization else ()
