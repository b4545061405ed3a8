"""Collect the API and storage facts for preflight and pass them to the checks.

The cluster's identity is read first. If that fails or differs from the pinned UID, nothing else is queried, so one
cause gives one finding.
"""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from http import HTTPStatus

from stressor.checks import (
    access_path,
    admission,
    cluster,
    failure_domain,
    images,
    leftover_runs,
    pin,
    quotas,
    rbac,
    scheduling,
    storage_class,
)
from stressor.checks.base import Finding, Level, unknown
from stressor.cli import demand
from stressor.cli.clusters import login_for
from stressor.cli.server_checks import list_pod_placements
from stressor.cli.setups import Notebook
from stressor.core.api_load import asks_api_servers
from stressor.core.nodes import nodes_of
from stressor.core.quorum import etcd_hosts
from stressor.engine.startups import free
from stressor.errors import ConfigError, KubeError
from stressor.kube import calico
from stressor.kube.base import AccessQuestion, DryRun, Kube, KubeRefused, NodeFacts
from stressor.kube.client import connect
from stressor.model import Inventory, Plan, Role
from stressor.workloads import network
from stressor.workloads.job import ENFORCE_LABEL, IMAGE_PULL_POLICY

API_DEADLINE_S = 5.0
AT_ONCE = 12
STAND_IN = "default"
"""Namespace for Job dry runs, because the run's namespace does not exist yet."""
ROOM = f"{quotas.NAME}: room"
"""A separate query of the quota check, which works even if quotas cannot be listed."""
OPENSHIFT_QUOTAS = "quota.openshift.io"
NAMES = (
    access_path.NAME,
    pin.NAME,
    cluster.NODES,
    scheduling.NAME,
    rbac.NAME,
    failure_domain.NAME,
    images.NAME,
    leftover_runs.NAME,
    storage_class.NAME,
    quotas.NAME,
    admission.NAME,
)
_REMEDY = "check stressor_kubeconfig, the context and the server"


@dataclass(frozen=True, slots=True)
class ClusterAsks:
    """Runs the API checks for which `is_selected` is true.

    `notebook` records the images of system pods. `known_uid` is the cluster UID from the first contact.
    """

    inventory: Inventory
    plan: Plan | None
    wants: Callable[[str], bool]
    notebook: Notebook | None = None
    known_uid: str | None = None

    def findings(self) -> tuple[Finding, ...]:
        """Connect and run the selected checks. API errors become findings."""
        try:
            login = login_for(self.inventory)
            server = str(login.cluster.get("server", ""))
            kube = connect(login)
        except (ConfigError, KubeError) as error:
            return (unknown(pin.NAME, "", Level.FAIL, str(error), _REMEDY, code="kubeconfig-unusable"),)
        return (*self._by_name(access_path.NAME, server), *self.of(kube))

    def of(self, kube: Kube) -> tuple[Finding, ...]:
        """Run the selected checks against `kube`."""
        try:
            uid = kube.cluster_uid(deadline_s=API_DEADLINE_S)
        except KubeError as error:
            return (_no_answer(error), *self._unasked())
        pinned = pin.judge(uid, self.inventory.cluster_uid, known=self.known_uid)
        if pinned[0].level is Level.FAIL:
            return (*pinned, *self._unasked())
        return (*(pinned if self.wants(pin.NAME) else ()), *self._rest(kube))

    def _by_name(self, name: str, server: str) -> tuple[Finding, ...]:
        return access_path.judge(server) if self.wants(name) else ()

    def _unasked(self) -> tuple[Finding, ...]:
        text = f"the other API checks were skipped: see {pin.NAME}"
        return (Finding("api", "", Level.SKIP, text),)

    def _rest(self, kube: Kube) -> tuple[Finding, ...]:
        """Run the remaining checks concurrently."""
        asks: Mapping[str, Callable[[Kube], tuple[Finding, ...]]] = {
            cluster.NODES: self._nodes,
            scheduling.NAME: self._check_scheduling,
            rbac.NAME: self._access,
            failure_domain.NAME: self._domains,
            images.NAME: self._images,
            leftover_runs.NAME: self._leftovers,
            storage_class.NAME: self._classes,
            quotas.NAME: self._quotas,
            ROOM: self._room,
            admission.NAME: self._admission,
        }
        wanted = [name for name in asks if self.wants(quotas.NAME if name == ROOM else name)]
        with ThreadPoolExecutor(max_workers=AT_ONCE, thread_name_prefix="api") as pool:
            found = pool.map(lambda name: _guarded(name, asks[name], kube), wanted)
            return tuple(finding for findings in found for finding in findings)

    def _nodes(self, kube: Kube) -> tuple[Finding, ...]:
        nodes = kube.nodes(deadline_s=API_DEADLINE_S)
        members = (cluster.Member(n.name, n.addresses, n.is_control_plane_or_etcd, n.ready) for n in nodes)
        return cluster.judge_nodes(self.inventory, tuple(members))

    def _check_scheduling(self, kube: Kube) -> tuple[Finding, ...]:
        """Check the plan's nodes or, without a plan, the workers."""
        nodes = kube.nodes(deadline_s=API_DEADLINE_S)
        if self.plan is None:
            workers = nodes_of(self.inventory.with_role(Role.WORKER), nodes).items()
            results = [scheduling.check_worker(self.inventory.host(h), n) for h, n in workers]
        else:
            placements = list_pod_placements(self.plan, self.inventory, nodes)
            results = [scheduling.check_steps(*placement) for placement in placements]
        if not results:
            return (Finding(scheduling.NAME, "", Level.SKIP, "no node would run load pods"),)
        passed = Finding(scheduling.NAME, "", Level.PASS, "no taint or cordon blocks the load pods")
        return tuple(finding for findings in results for finding in findings) or (passed,)

    def _access(self, kube: Kube) -> tuple[Finding, ...]:
        plan, groups = self.plan, kube.api_groups(deadline_s=API_DEADLINE_S)
        kinds = () if plan is None else [step.kind for step in plan.steps]
        wanted = rbac.needed(
            "" if plan is None else plan.namespace,
            storage_class=plan is not None and bool(demand.storage_classes(plan)),
            cluster_quotas=OPENSHIFT_QUOTAS in groups,
            calico=calico.GROUP in groups and network.KIND in kinds,
            api_load=plan is not None and any(map(asks_api_servers, plan.steps)),
            ceph=self.inventory.ceph_conf_path is not None,
        )
        answers = kube.may(tuple(map(_question, wanted)), deadline_s=API_DEADLINE_S)
        return rbac.judge(
            tuple(
                rbac.Answered(need, answer.allowed, answer.reason) for need, answer in zip(wanted, answers, strict=True)
            )
        )

    def _domains(self, kube: Kube) -> tuple[Finding, ...]:
        all_nodes = kube.nodes(deadline_s=API_DEADLINE_S)
        workers = nodes_of(self.inventory.with_role(Role.WORKER), all_nodes)
        names = {node.name: host for host, node in workers.items()}
        nodes = tuple(
            failure_domain.Node(node.name, node.taints, node.unschedulable, names.get(node.name, ""))
            for node in all_nodes
            if node.control_plane
        )
        is_external = bool(self.inventory.with_role(Role.ETCD))
        control_plane = self.inventory.with_role(Role.CONTROL_PLANE)
        voters = etcd_hosts(self.inventory.hosts) if is_external else control_plane
        return failure_domain.judge(voters, nodes)

    def _images(self, kube: Kube) -> tuple[Finding, ...]:
        image = self.inventory.load_image if self.plan is None else self.plan.image
        if image is None:
            return (Finding(images.NAME, "", Level.SKIP, "no load image is configured"),)
        if self.plan is not None and not demand.steps_of(self.plan):
            return (Finding(images.NAME, "", Level.SKIP, "the plan creates no pods"),)
        hosts = {node.name: host for host, node in self._load_nodes(kube)}
        listed = tuple(
            images.NodeImages(hosts[one.node], one.node, one.names, one.listed)
            for one in kube.node_images(deadline_s=API_DEADLINE_S)
            if one.node in hosts
        )
        findings = images.judge(image, IMAGE_PULL_POLICY, listed)
        workers = {host.name for host in self.inventory.with_role(Role.WORKER)}
        if self.plan is not None or not workers:
            return findings
        # Only some suites place pods on the control plane, so a missing image there is a warning.
        return tuple(
            replace(finding, level=Level.WARN)
            if finding.level is Level.FAIL and finding.host and finding.host not in workers
            else finding
            for finding in findings
        )

    def _leftovers(self, kube: Kube) -> tuple[Finding, ...]:
        return leftover_runs.judge(
            tuple(
                leftover_runs.Left(
                    one.name,
                    one.run,
                    one.live_jobs,
                    one.terminating_since,
                    one.finalizers,
                    one.conditions,
                )
                for one in kube.run_namespaces(deadline_s=API_DEADLINE_S)
            )
        )

    def _classes(self, kube: Kube) -> tuple[Finding, ...]:
        """Permission to list StorageClasses is required only if a phase uses one."""
        wanted = () if self.plan is None else demand.storage_classes(self.plan)
        try:
            found = kube.storage_classes(deadline_s=API_DEADLINE_S)
        except KubeRefused:
            if wanted:
                raise
            return storage_class.judge((), None)
        classes = tuple(
            storage_class.StorageClass(one.name, one.provisioner, one.binding, one.reclaim, one.default)
            for one in found
        )
        return storage_class.judge(wanted, classes)

    def _quotas(self, kube: Kube) -> tuple[Finding, ...]:
        """Check quotas and limit ranges. Missing permission to list them is a warning."""
        if self.plan is None:
            return quotas.judge((), (), (), own="")
        try:
            return self._quotas_of(self.plan, kube)
        except KubeRefused as error:
            return quotas.unread(str(error))

    def _quotas_of(self, plan: Plan, kube: Kube) -> tuple[Finding, ...]:
        labels = _labels(demand.manifests(plan, STAND_IN, {})[0])
        found = (
            *kube.quotas(deadline_s=API_DEADLINE_S),
            *kube.cluster_quotas(labels, deadline_s=API_DEADLINE_S),
        )
        ranges = tuple(
            quotas.LimitRange(
                one.namespace,
                one.name,
                tuple(quotas.Limit(i.kind, i.most, i.least, i.most_ratio) for i in one.limits),
            )
            for one in kube.limit_ranges(deadline_s=API_DEADLINE_S)
        )
        limits = tuple(quotas.Quota(q.namespace, q.name, q.hard, q.used, q.scopes) for q in found)
        return quotas.judge(demand.steps_of(plan), limits, ranges, own=plan.namespace)

    def _room(self, kube: Kube) -> tuple[Finding, ...]:
        if self.plan is None:
            return ()
        return quotas.judge_room(demand.steps_of(self.plan), self._rooms(kube))

    def _rooms(self, kube: Kube) -> tuple[quotas.Room, ...]:
        asked = {one.node: one for one in kube.node_requests(deadline_s=API_DEADLINE_S)}
        if self.notebook is not None:
            self.notebook.note_images(asked.values())
        return tuple(
            quotas.Room(
                host,
                node.name,
                node.cpu_cores,
                node.memory_bytes,
                # A node without unfinished pods has no entry, and no requests.
                asked[node.name].cpu_cores if node.name in asked else 0.0,
                asked[node.name].memory_bytes if node.name in asked else 0.0,
                free(node, asked.get(node.name)),
            )
            for host, node in self._load_nodes(kube)
        )

    def _admission(self, kube: Kube) -> tuple[Finding, ...]:
        """Dry-run the run's namespace and one Job per step."""
        if self.plan is None:
            text = "no phase file given, so no dry run was made"
            return (Finding(admission.NAME, "", Level.SKIP, text),)
        taints = {host: node.taints for host, node in self._load_nodes(kube)}
        tried = demand.manifests(self.plan, STAND_IN, taints)
        answers = kube.dry_run(tried, deadline_s=API_DEADLINE_S)
        return admission.judge(_labels(tried[0])[ENFORCE_LABEL], tuple(map(_trial, answers)))

    def _load_nodes(self, kube: Kube) -> tuple[tuple[str, NodeFacts], ...]:
        """Return the nodes that run load pods, by inventory name. Without a plan, return all nodes."""
        hosts = self.inventory.hosts
        if self.plan is not None:
            names = {name for step in demand.steps_of(self.plan) for name in step.nodes}
            hosts = tuple(host for host in self.inventory.hosts if host.name in names)
        return tuple(nodes_of(hosts, kube.nodes(deadline_s=API_DEADLINE_S)).items())


def _no_answer(error: KubeError) -> Finding:
    """Report that the cluster UID could not be read."""
    refused = isinstance(error, KubeRefused) and error.status == HTTPStatus.UNAUTHORIZED
    remedy = "the token or certificate is expired or invalid: log in again" if refused else _REMEDY
    code = "api-unauthorized" if refused else "api-unreachable"
    return unknown(pin.NAME, "", Level.FAIL, f"cannot read the cluster UID: {error}", remedy, code=code)


def _guarded(name: str, ask: Callable[[Kube], tuple[Finding, ...]], kube: Kube) -> tuple[Finding, ...]:
    try:
        return ask(kube)
    except KubeError as error:
        check = quotas.NAME if name == ROOM else name
        return (unknown(check, "", Level.FAIL, str(error), _REMEDY, code="api-request-failed"),)


def _question(wanted: rbac.Need) -> AccessQuestion:
    return AccessQuestion(
        verb=wanted.verb,
        resource=wanted.resource,
        group=wanted.group,
        subresource=wanted.subresource,
        namespace=wanted.namespace,
        name=wanted.name,
    )


def _labels(manifest: Mapping[str, object]) -> Mapping[str, str]:
    metadata = manifest["metadata"]
    assert isinstance(metadata, Mapping)
    labels: Mapping[str, str] = metadata["labels"]
    return labels


def _trial(answer: DryRun) -> admission.Trial:
    return admission.Trial(
        kind=answer.kind,
        namespace=answer.namespace,
        name=answer.name,
        accepted=answer.accepted,
        message=answer.message,
        warnings=answer.warnings,
        security_level=answer.labels.get(ENFORCE_LABEL),
        stand_in=answer.namespace == STAND_IN,
    )
