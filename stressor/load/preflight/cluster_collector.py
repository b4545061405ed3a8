"""Collect the API facts for preflight's checks, and the storage facts for the isolation check.

The cluster's identity is read first. If that fails or differs from the pinned UID, nothing else is queried, so one
cause gives one finding.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from stressor.access.config.load_image import select_load_image
from stressor.access.kube import openshift, scheduling
from stressor.access.kube.api_reader_role import needs_reader_role, needs_writer_role
from stressor.access.kube.capacity import compute_free_capacity
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.job import ENFORCE_LABEL, PHASE_ANNOTATION
from stressor.access.kube.model import (
    CALICO_GROUP,
    OPENSHIFT_QUOTA_GROUP,
    RANCHER_GROUP,
    THROTTLED_REMEDY,
    AccessQuery,
    CredentialError,
    Kube,
    KubeRefused,
    KubeThrottled,
    NodeFacts,
)
from stressor.access.kube.nodes import match_nodes
from stressor.access.kube.parse import get_annotations, get_labels
from stressor.access.kube.pod_admission import PodAdmission, build_pod_manifest
from stressor.access.ssh.base import Remote
from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Host, Inventory, Role, Taint
from stressor.base.model.plans import Plan, Suite
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.rate_limit import is_apiserver_load
from stressor.load.plan.service import list_pod_placements, list_storage_kinds
from stressor.load.preflight.checks import (
    admission,
    capacity,
    images,
    pod_priority,
    rbac,
    routes,
    storage,
    system_pods,
    webhooks,
)
from stressor.load.preflight.checks.admission import SUBSTITUTE_NAMESPACE
from stressor.load.preflight.checks.capacity import build_dry_run_manifests, list_step_demands
from stressor.load.preflight.checks.storage import NO_PROVISIONER
from stressor.load.preflight.image_collector import RuntimeInspector, check_load_image
from stressor.load.preflight.readings import ClusterReadings
from stressor.measure.probe.planning import list_needed_permissions
from stressor.measure.probe.spec import build_config_map
from stressor.measure.registry import (
    POD_STARTUP_KINDS,
    POD_WATCH_KINDS,
    TRAITS_BY_KIND,
    get_workload,
    plan_step_costs,
)
from stressor.measure.workloads.network import spec as network_spec
from stressor.safety.cluster import api_checks
from stressor.safety.cluster import checks as cluster_checks
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.connect import API_DEADLINE_S, load_inventory_credentials, open_cluster
from stressor.safety.storage import collector as storage_collector
from stressor.safety.storage import isolation
from stressor.safety.storage.mount_collector import read_etcd_mounts, read_load_mounts
from stressor.safety.storage.parse import CsiVolume, parse_persistent_volume, parse_storage_class

MAX_CONCURRENT_CHECKS = 13
NODE_CAPACITY_QUERY = f"{capacity.QUOTA_CHECK}: room"
"""A separate query of the quota check, which works even if quotas cannot be listed."""
API_CHECK_NAMES = (
    routes.ACCESS_PATH_CHECK,
    cluster_checks.PIN_CHECK,
    cluster_checks.NODES_CHECK,
    scheduling.SCHEDULING_CHECK,
    rbac.RBAC_CHECK,
    storage.FAILURE_DOMAIN_CHECK,
    images.IMAGES_CHECK,
    admission.LEFTOVER_RUNS_CHECK,
    storage.STORAGE_CLASS_CHECK,
    capacity.QUOTA_CHECK,
    admission.ADMISSION_CHECK,
    pod_priority.NAME,
    system_pods.NAME,
    webhooks.NAME,
)
_KUBECONFIG_REMEDY = "check stressor_kubeconfig, the context and the server"


@dataclass(frozen=True, slots=True)
class ClusterChecker:
    """Runs the API checks for which `is_selected` is true.

    `config_collector` records the images of system pods. `known_uid` is the cluster UID from the first contact.
    Without `runtimes`, the image check uses only the API. `standby_hosts` need the image too: the run may choose them.
    """

    inventory: Inventory
    plan: Plan | None
    is_selected: Callable[[str], bool]
    config_collector: ConfigCollector | None = None
    known_uid: str | None = None
    runtimes: RuntimeInspector | None = None
    standby_hosts: tuple[str, ...] = ()
    unused_workers: frozenset[str] = frozenset()
    readings: ClusterReadings = field(default_factory=ClusterReadings)

    def run(self) -> tuple[CheckFinding, ...]:
        """Connect and run the selected checks. API errors become findings."""
        try:
            login = load_inventory_credentials(self.inventory)
            server = str(login.cluster.get("server", ""))
            kube = connect_cluster(login, self.inventory.object_metadata)
        except CredentialError as error:
            return (_report_unreadable_uid(error),)
        except (ConfigError, KubeError) as error:
            return (
                Check(cluster_checks.PIN_CHECK).fail_unknown(
                    str(error), _KUBECONFIG_REMEDY, code="kubeconfig-unusable"
                ),
            )
        access_path = routes.check_api_access_path(server) if self.is_selected(routes.ACCESS_PATH_CHECK) else ()
        return (*access_path, *self.check_cluster(kube))

    def check_cluster(self, kube: Kube) -> tuple[CheckFinding, ...]:
        """Run the selected checks against `kube`."""
        kube = kube.copy_with_throttling_allowance()
        try:
            uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
        except KubeError as error:
            return (_report_unreadable_uid(error), *self._report_skipped())
        pinned = cluster_checks.check_cluster_uid(uid, self.inventory.cluster_uid, remembered=self.known_uid)
        if pinned[0].level is CheckLevel.FAIL:
            return (*pinned, *self._report_skipped())
        return (*(pinned if self.is_selected(cluster_checks.PIN_CHECK) else ()), *self._run_remaining_checks(kube))

    def _report_skipped(self) -> tuple[CheckFinding, ...]:
        text = f"the other API checks were skipped: see {cluster_checks.PIN_CHECK}"
        return (Check("api").skip(text),)

    def _run_remaining_checks(self, kube: Kube) -> tuple[CheckFinding, ...]:
        """Run the remaining checks concurrently."""
        checks: Mapping[str, Callable[[Kube], tuple[CheckFinding, ...]]] = {
            cluster_checks.NODES_CHECK: self._check_nodes,
            scheduling.SCHEDULING_CHECK: self._check_scheduling,
            rbac.RBAC_CHECK: self._check_rbac,
            storage.FAILURE_DOMAIN_CHECK: self._check_failure_domains,
            images.IMAGES_CHECK: self._check_images,
            admission.LEFTOVER_RUNS_CHECK: self._check_leftovers,
            storage.STORAGE_CLASS_CHECK: self._check_storage_classes,
            capacity.QUOTA_CHECK: self._check_quotas,
            NODE_CAPACITY_QUERY: self._check_node_capacity,
            admission.ADMISSION_CHECK: self._check_admission,
            pod_priority.NAME: self._check_pod_priority,
            system_pods.NAME: _check_system_pods,
            webhooks.NAME: _check_webhooks,
        }
        selected = [
            name for name in checks if self.is_selected(capacity.QUOTA_CHECK if name == NODE_CAPACITY_QUERY else name)
        ]
        with ThreadPoolExecutor(max_workers=MAX_CONCURRENT_CHECKS, thread_name_prefix="api") as pool:
            results = pool.map(lambda name: _run_check(name, checks[name], kube), selected)
            return tuple(finding for findings in results for finding in findings)

    def _check_nodes(self, kube: Kube) -> tuple[CheckFinding, ...]:
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
        members = tuple(map(cluster_checks.to_cluster_node, nodes))
        findings = cluster_checks.check_nodes(self.inventory, members, self.unused_workers)
        versions = [node.kubelet_version for node in nodes]
        # A managed control plane is upgraded before its nodes. The version only warns, so its absence refuses nothing.
        with suppress(KubeError):
            versions.append(kube.read_version(deadline_s=API_DEADLINE_S))
        return (*findings, *cluster_checks.check_kubernetes_version(versions))

    def _check_scheduling(self, kube: Kube) -> tuple[CheckFinding, ...]:
        """Check the plan's nodes or, without a plan, the workers."""
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
        if self.plan is None:
            workers = match_nodes(self.inventory.list_hosts_with_role(Role.WORKER), nodes).items()
            results = [scheduling.check_worker_scheduling(self.inventory.get_host(h), n) for h, n in workers]
        else:
            placements = list_pod_placements(self.plan, self.inventory, nodes)
            results = [scheduling.check_step_scheduling(*placement) for placement in placements]
        if not results:
            return (Check(scheduling.SCHEDULING_CHECK).skip("no node would run load pods"),)
        passed = Check(scheduling.SCHEDULING_CHECK).ok("no taint or cordon blocks the load pods")
        return tuple(finding for findings in results for finding in findings) or (passed,)

    def _check_rbac(self, kube: Kube) -> tuple[CheckFinding, ...]:
        plan, groups = self.plan, kube.list_api_groups(deadline_s=API_DEADLINE_S)
        kinds = () if plan is None else [step.kind for step in plan.steps]
        loads = () if plan is None else expand_parts(plan.steps)
        needs = tuple(map(capacity.get_step_requirements, loads))
        costs = filter(None, map(plan_step_costs, loads))
        sccs = openshift.list_extra_sccs(needs)
        permissions = rbac.list_run_permissions(
            "" if plan is None else plan.namespace,
            storage_class=plan is not None and bool(capacity.list_required_storage_classes(plan)),
            cluster_quotas=OPENSHIFT_QUOTA_GROUP in groups,
            calico=CALICO_GROUP in groups and network_spec.KIND in kinds,
            api_load=any(is_apiserver_load(load, TRAITS_BY_KIND) for load in loads),
            kubelet_metrics=any(cost.counts_kubelet_work for cost in costs),
            service=any(need.has_service for need in needs),
            network_policies=any(need.has_service for need in needs),
            api_pods=needs_reader_role(needs),
            api_pod_writes=needs_writer_role(needs),
            ceph=self.inventory.ceph_conf_path is not None,
            pod_watch=any(kind in POD_STARTUP_KINDS for kind in kinds),
            needs_pod_watch=any(load.kind in POD_WATCH_KINDS for load in loads),
            rancher=RANCHER_GROUP in groups,
            sccs=sccs if openshift.SCC_GROUP in groups else (),
        )
        findings = rbac.check_permissions(kube.review_access(permissions, deadline_s=API_DEADLINE_S))
        if plan is None or not plan.probe_rate_per_s:
            return findings
        for_probe = list_needed_permissions(plan.namespace, self.inventory)
        warnings = rbac.check_probe_permissions(kube.review_access(for_probe, deadline_s=API_DEADLINE_S))
        return (*findings, *warnings)

    def _check_failure_domains(self, kube: Kube) -> tuple[CheckFinding, ...]:
        if self.inventory.workers_only:
            return (Check(storage.FAILURE_DOMAIN_CHECK).skip(ETCD_NOT_WATCHED),)
        all_nodes = self.readings.nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
        workers = match_nodes(self.inventory.list_hosts_with_role(Role.WORKER), all_nodes)
        names = {node.name: host for host, node in workers.items()}
        nodes = tuple(
            storage.ControlPlaneNode(node.name, node.taints, node.unschedulable, names.get(node.name, ""))
            for node in all_nodes
            if node.control_plane
        )
        return storage.check_control_plane_taints(nodes)

    def _check_images(self, kube: Kube) -> tuple[CheckFinding, ...]:
        image = select_load_image(None, self.inventory) if self.plan is None else self.plan.image
        if self.plan is not None and not capacity.list_step_demands(self.plan):
            return (Check(images.IMAGES_CHECK).skip("the plan creates no pods"),)
        nodes = dict(self._list_load_nodes(kube, self.standby_hosts))
        findings = check_load_image(self.inventory, self.plan, image, nodes, kube, self.runtimes)
        workers = {host.name for host in self.inventory.list_hosts_with_role(Role.WORKER)}
        is_default = self.inventory.load_image is None
        if self.plan is not None or not (workers or is_default):
            return findings
        if is_default and any(finding.host and finding.level is CheckLevel.PASS for finding in findings):
            findings = tuple(map(images.mark_missing_on_spare_node, findings))
        # Only some suites place pods on the control plane, and `run --image` replaces the default: these only warn.
        return tuple(
            replace(finding, level=CheckLevel.WARN)
            if finding.level is CheckLevel.FAIL and finding.host and (is_default or finding.host not in workers)
            else finding
            for finding in findings
        )

    def _check_leftovers(self, kube: Kube) -> tuple[CheckFinding, ...]:
        return admission.check_leftover_runs(kube.list_run_namespaces(deadline_s=API_DEADLINE_S))

    def _check_storage_classes(self, kube: Kube) -> tuple[CheckFinding, ...]:
        """Permission to list StorageClasses is required only if a phase uses one."""
        requested = () if self.plan is None else capacity.list_required_storage_classes(self.plan)
        try:
            listed = kube.list_storage_classes(deadline_s=API_DEADLINE_S)
        except KubeRefused:
            if requested:
                raise
            return storage.check_storage_classes((), None)
        self.readings.storage_classes = listed
        findings = storage.check_storage_classes(requested, listed)
        if self.plan is None:
            return findings
        return tuple(storage.advise_storage_class(finding, self.plan, listed) for finding in findings)

    def _check_quotas(self, kube: Kube) -> tuple[CheckFinding, ...]:
        """Check quotas and limit ranges. Missing permission to list them is a warning."""
        if self.plan is None:
            return capacity.check_quotas((), (), (), run_namespace="")
        try:
            return self._check_plan_quotas(self.plan, kube)
        except KubeRefused as error:
            return capacity.report_unreadable_quotas(str(error))

    def _check_plan_quotas(self, plan: Plan, kube: Kube) -> tuple[CheckFinding, ...]:
        labels = _get_manifest_labels(capacity.build_dry_run_manifests(plan, admission.SUBSTITUTE_NAMESPACE, {})[0])
        quotas = (
            *kube.list_quotas(deadline_s=API_DEADLINE_S),
            *kube.list_cluster_quotas(labels, deadline_s=API_DEADLINE_S),
        )
        ranges = kube.list_limit_ranges(deadline_s=API_DEADLINE_S)
        return capacity.check_quotas(capacity.list_step_demands(plan), quotas, ranges, run_namespace=plan.namespace)

    def _check_node_capacity(self, kube: Kube) -> tuple[CheckFinding, ...]:
        if self.plan is None and self.config_collector is None:
            return ()
        # The cluster's record needs the requests even without a plan.
        nodes = self._read_node_capacities(kube)
        return () if self.plan is None else capacity.check_node_capacity(capacity.list_step_demands(self.plan), nodes)

    def _read_node_capacities(self, kube: Kube) -> tuple[capacity.NodeCapacity, ...]:
        requests = {entry.node: entry for entry in kube.list_node_requests(deadline_s=API_DEADLINE_S)}
        self.readings.node_requests = requests
        if self.config_collector is not None:
            self.config_collector.record_images(requests.values())
        return tuple(
            capacity.NodeCapacity(
                host,
                node.name,
                node.cpu_cores,
                node.memory_bytes,
                # A node without unfinished pods has no entry, and no requests.
                requests[node.name].cpu_cores if node.name in requests else 0.0,
                requests[node.name].memory_bytes if node.name in requests else 0.0,
                compute_free_capacity(node, requests.get(node.name)),
            )
            for host, node in self._list_load_nodes(kube)
        )

    def _check_admission(self, kube: Kube) -> tuple[CheckFinding, ...]:
        if self.plan is None:
            text = "no phase file given, so no dry run was made"
            return (Check(admission.ADMISSION_CHECK).skip(text),)
        taints = {host: node.taints for host, node in self._list_load_nodes(kube)}
        return check_plan_admission(self.plan, taints, kube)

    def _check_pod_priority(self, kube: Kube) -> tuple[CheckFinding, ...]:
        jobs = () if self.plan is None else build_dry_run_manifests(self.plan, SUBSTITUTE_NAMESPACE, {})[1:]
        if not jobs:
            return (Check(pod_priority.NAME).skip("no pods are planned, so their priority was not checked"),)
        pod_admission = PodAdmission(kube, API_DEADLINE_S, is_read_only=True)
        pod_admission.adapt_job(jobs[0])
        priority, requests = pod_admission.get_priority(), {}
        if priority.problem and not priority.is_assumed:
            by_node = {entry.node: entry for entry in kube.list_node_requests(deadline_s=API_DEADLINE_S)}
            requests = {host: by_node[node.name] for host, node in self._list_load_nodes(kube) if node.name in by_node}
        return pod_priority.check_pod_priority(priority, requests)

    def _list_load_nodes(self, kube: Kube, extra_hosts: Iterable[str] = ()) -> tuple[tuple[str, NodeFacts], ...]:
        """Return the nodes that run load pods, by inventory name. Without a plan, return all nodes."""
        hosts = self.inventory.hosts
        if self.plan is not None:
            names = {name for step in capacity.list_step_demands(self.plan) for name in step.nodes}
            names.update(extra_hosts)
            hosts = tuple(host for host in self.inventory.hosts if host.name in names)
        return tuple(match_nodes(hosts, kube.list_nodes(deadline_s=API_DEADLINE_S)).items())


def _check_system_pods(kube: Kube) -> tuple[CheckFinding, ...]:
    try:
        pods, nodes = kube.list_system_pods(deadline_s=API_DEADLINE_S), kube.list_nodes(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        return (system_pods.report_unreadable_pods(str(error)),)
    return system_pods.check_system_pods(pods, nodes, time.time())


def _check_webhooks(kube: Kube) -> tuple[CheckFinding, ...]:
    try:
        return webhooks.check_webhooks(kube.list_pod_webhooks(deadline_s=API_DEADLINE_S))
    except KubeError as error:
        return (webhooks.report_unreadable_webhooks(str(error)),)


def _report_unreadable_uid(error: KubeError) -> CheckFinding:
    """Report that the cluster UID could not be read."""
    code, remedy = api_checks.explain_client_error(error)
    return Check(cluster_checks.PIN_CHECK).fail_unknown(f"cannot read the cluster UID: {error}", remedy, code=code)


def _run_check(
    name: str, run_check: Callable[[Kube], tuple[CheckFinding, ...]], kube: Kube
) -> tuple[CheckFinding, ...]:
    try:
        return run_check(kube)
    except KubeError as error:
        check = capacity.QUOTA_CHECK if name == NODE_CAPACITY_QUERY else name
        remedy = THROTTLED_REMEDY if isinstance(error, KubeThrottled) else _KUBECONFIG_REMEDY
        return (Check(check).fail_unknown(str(error), remedy, code="api-request-failed"),)


def _get_manifest_labels(manifest: Mapping[str, object]) -> Mapping[str, str]:
    metadata = manifest["metadata"]
    assert isinstance(metadata, Mapping)
    labels: Mapping[str, str] = metadata["labels"]
    return labels


# `run` and `preflight` share the storage isolation query, so they cannot disagree.

KUBELET_DIR = "/var/lib/kubelet"
_MAX_COMPARED_WORKERS = 3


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
    load: tuple[isolation.StorageLocation, ...],
    inventory: Inventory,
    unknown_reason: str | None,
    connect: Callable[[Host], Remote] | None = None,
) -> IsolationResult:
    """Compare load and etcd storage, using SSH and any configured storage backend. Unreadable facts are unknown."""
    connect = connect or connect_with_fallback
    with ThreadPoolExecutor(1, thread_name_prefix="backing") as pool:
        backends = pool.submit(_query_backends, load, inventory)
        pairs = isolation.compare_storage(
            read_load_mounts(_default_to_kubelet_dir(load), inventory.hosts, connect),
            read_etcd_mounts(isolation.list_etcd_locations(inventory), inventory.hosts, connect),
            backends.result(),
        )
    decision = isolation.decide_storage_load(pairs, inventory, unknown_reason=unknown_reason)
    return IsolationResult(pairs, decision)


def compare_worker_mounts(
    inventory: Inventory, unused_workers: frozenset[str], connect: Callable[[Host], Remote]
) -> tuple[isolation.IsolationFinding, ...]:
    """Compare where pods write with each etcd, for a few workers. No storage system is asked, because that is slow."""
    etcd_locations = isolation.list_etcd_locations(inventory)
    etcd_hosts = {location.host for location in etcd_locations}
    # An unused worker may be down, and would delay the run. One that runs etcd is the most likely to share its disk.
    workers = [host for host in inventory.list_hosts_with_role(Role.WORKER) if host.name not in unused_workers]
    if not workers or not etcd_locations:
        return ()
    workers.sort(key=lambda host: host.name not in etcd_hosts)
    load = [isolation.StorageLocation(h.name, h.scratch_dir or KUBELET_DIR) for h in workers[:_MAX_COMPARED_WORKERS]]
    return isolation.compare_mounts(
        read_load_mounts(load, inventory.hosts, connect), read_etcd_mounts(etcd_locations, inventory.hosts, connect)
    )


def locate_class_volumes(names: Iterable[str], kube: Kube) -> storage_collector.VolumesByClass:
    """Locate the new and unclaimed volumes that a claim of each StorageClass could get. Raises KubeError."""
    classes = {item.name: item for item in kube.list_storage_classes(deadline_s=API_DEADLINE_S)}
    free = kube.list_free_volumes(deadline_s=API_DEADLINE_S)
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
        kube = open_cluster(inventory).copy_with_throttling_allowance()
        return storage_collector.query_storage(relevant, locate_class_volumes(classes, kube))
    except (ConfigError, KubeError) as error:
        gap = f"the Kubernetes API did not list StorageClasses and PersistentVolumes: {error}"
        failed = isolation.StorageBacking(gap=gap, query_failed=True)
        return replace(storage_collector.query_storage(relevant, {}), classes=dict.fromkeys(classes, failed))


def _default_to_kubelet_dir(locations: tuple[isolation.StorageLocation, ...]) -> Iterator[isolation.StorageLocation]:
    return (replace(location, path=location.path or KUBELET_DIR) for location in locations)


def check_plan_admission(plan: Plan, taints: Mapping[str, tuple[Taint, ...]], kube: Kube) -> tuple[CheckFinding, ...]:
    """Dry-run the namespace, a Job per step, a pod per phase and a ConfigMap of the latency probe. Raises KubeError.

    `taints` are those of each host's node.
    """
    namespace, *planned_jobs = build_dry_run_manifests(plan, SUBSTITUTE_NAMESPACE, taints)
    jobs = list(map(PodAdmission(kube, API_DEADLINE_S, is_read_only=True).adapt_job, planned_jobs))
    results = kube.dry_run((namespace, *jobs), deadline_s=API_DEADLINE_S)
    untested: tuple[CheckFinding, ...] = ()
    if jobs and _is_creation_denied(kube, "pods"):
        untested = (admission.report_untested_pods(),)
    else:
        results += kube.dry_run(_build_phase_pods(jobs), deadline_s=API_DEADLINE_S)
    # The rbac check reports a role that may not create the probe's objects.
    if plan.probe_rate_per_s and not _is_creation_denied(kube, "configmaps"):
        results += kube.dry_run((build_config_map(plan.run, SUBSTITUTE_NAMESPACE, 0, 0),), deadline_s=API_DEADLINE_S)
    findings = admission.check_admission(get_labels(namespace)[ENFORCE_LABEL], results)
    waiting_phases = sorted({demand.phase for demand in list_step_demands(plan) if demand.may_wait})
    return (*findings, *admission.check_waiting_pods(waiting_phases, results), *untested)


def _build_phase_pods(jobs: Sequence[Mapping[str, Any]]) -> list[Mapping[str, object]]:
    """Build the pod of each phase's last Job. A ramp has dozens of steps that differ only in size."""
    last_jobs = {get_annotations(job)[PHASE_ANNOTATION]: job for job in jobs}
    return [build_pod_manifest(job) for job in last_jobs.values()]


def _is_creation_denied(kube: Kube, resource: str) -> bool:
    """RBAC and admission both answer 403, so ask the authorizer."""
    query = AccessQuery("create", resource, namespace=SUBSTITUTE_NAMESPACE)
    (review,) = kube.review_access((query,), deadline_s=API_DEADLINE_S)
    return review.allowed is False
