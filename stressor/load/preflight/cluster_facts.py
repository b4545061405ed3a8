"""Turn preflight's readings into the record of the cluster that a run stores. No I/O.

What was not read is unknown, never fine (I11). No error text of a host or a storage system is stored, because it may
quote a secret.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.access.kube.capacity import FreeResources, are_pod_cidrs_unused, compute_free_capacity
from stressor.access.kube.model import NodeFacts, NodeRequests, StorageClassFacts
from stressor.access.kube.nodes import detect_provider, is_windows_node, match_nodes
from stressor.access.kube.taints import find_blocking_taints
from stressor.base.common.checks import CheckFinding, CheckLevel, select_problems, sort_by_host
from stressor.base.common.codes import Trait, get_finding_kind
from stressor.base.common.text import format_name_list, mask_url_credentials
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.load.preflight.checks import api_endpoint, storage
from stressor.load.preflight.readings import ClusterReadings
from stressor.measure.report.model import (
    ClusterFacts,
    ClusterFinding,
    ClusterNodeFacts,
    ClusterTopic,
    FindingState,
    PodGroup,
)
from stressor.safety.cluster.config_snapshot import ConfigSnapshot, ConfigTopic
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet import audit
from stressor.safety.kubelet.audit import NodeConfig, SettingFinding, SettingSeverity
from stressor.safety.storage.isolation import Isolation

_DISTRIBUTION_NAMES = {Distro.RKE2: "RKE2", Distro.OPENSHIFT: "OpenShift"}
_NODE_TOPICS = (ClusterTopic.MEMORY_EVICTION, ClusterTopic.DISK_EVICTION, ClusterTopic.OVERCOMMIT)
_STORAGE_CODES = ("storage-shared-with-etcd", "storage-isolation-unknown", "storage-query-failed")
"""The topic SHARED_STORAGE reports these, from the comparisons that concern the cluster's pods."""
_MAX_NAMES = 3


def build_cluster_facts(
    readings: ClusterReadings, inventory: Inventory, uid: str, nodes: Sequence[NodeFacts], snapshot: ConfigSnapshot
) -> ClusterFacts:
    hosts = {host.name: host for host in inventory.hosts}
    hosts_by_node = {node.name: hosts[name] for name, node in match_nodes(inventory.hosts, nodes).items()}
    distros = {config.origin.distro for config in readings.node_configs.values() if config.origin.distro}
    distribution = " and ".join(_DISTRIBUTION_NAMES.get(distro, distro.value) for distro in sorted(distros))
    provider = detect_provider(nodes)
    findings = [
        _report_quorum(readings, inventory),
        *_report_node_settings(readings.node_configs, nodes, hosts_by_node),
        _report_shared_storage(readings, inventory),
        _report_storage_classes(readings.storage_classes, distros, provider),
    ]
    reported_codes = {finding.code for finding in findings if finding.code}.union(_STORAGE_CODES)
    findings += _report_other_problems(readings, inventory, reported_codes)
    if are_pod_cidrs_unused(nodes, readings.node_requests or {}):
        nodes = [replace(node, pod_cidr="") for node in nodes]
    return ClusterFacts(
        uid,
        provider or distribution,
        _list_versions(snapshot, ConfigTopic.API_SERVER),
        _list_versions(snapshot, ConfigTopic.ETCD),
        tuple(_describe_node(node, hosts_by_node.get(node.name), readings) for node in nodes),
        tuple(findings),
        _list_checks(readings),
    )


def _list_checks(readings: ClusterReadings) -> tuple[str, ...]:
    """A check that was skipped has no result."""
    names = {finding.check for finding in readings.findings if finding.level is not CheckLevel.SKIP}
    if readings.node_configs:
        names.add(audit.NODE_CONFIG_CHECK)
    return tuple(sorted(names))


def _report_other_problems(
    readings: ClusterReadings, inventory: Inventory, reported_codes: Collection[str]
) -> list[ClusterFinding]:
    """Return one finding for each code of each check, for all hosts that have it."""
    settings = set[CheckFinding]()
    for host, config in readings.node_configs.items():
        settings.update(audit.check_node_config(host, config))
    groups: dict[tuple[str, str, bool], list[CheckFinding]] = {}
    # Another cluster's faults say nothing about this one.
    bystanders = {host.name for host in inventory.hosts if host.roles == {Role.BYSTANDER}}
    problems = [replace(f, code="bystander-context") if f.host in bystanders else f for f in readings.findings]
    for problem in sort_by_host(select_problems(problems), (host.name for host in inventory.hosts)):
        if problem not in settings and problem.code not in reported_codes:
            groups.setdefault((problem.check, problem.code, problem.unknown), []).append(problem)
    return [_merge_problems(group) for group in groups.values()]


def _merge_problems(problems: Sequence[CheckFinding]) -> ClusterFinding:
    first = problems[0]
    # These are about stressor's own access, and their texts quote the errors of hosts and servers.
    if first.unknown or Trait.REMARK in get_finding_kind(first.code).traits:
        finding = _refer_to_check(first.check, first.code, is_unknown=first.unknown)
    else:
        text, remedy = mask_url_credentials((_join_texts(problems), first.remedy))
        finding = ClusterFinding(ClusterTopic.OTHER, FindingState.FAULTY, text, remedy, first.code, check=first.check)
    if first.code in api_endpoint.CODES:
        finding = replace(finding, topic=ClusterTopic.QUORUM, is_serious=not first.unknown)
    return replace(finding, hosts=tuple(dict.fromkeys(problem.host for problem in problems if problem.host)))


def _join_texts(problems: Sequence[CheckFinding]) -> str:
    if len({problem.text for problem in problems}) == 1:
        return problems[0].text
    texts = [f"{problem.host}: {problem.text}" if problem.host else problem.text for problem in problems]
    rest = [f"and {len(texts) - _MAX_NAMES} more"] if len(texts) > _MAX_NAMES else []
    return "; ".join((*texts[:_MAX_NAMES], *rest))


def _refer_to_check(check: str, code: str, *, is_unknown: bool) -> ClusterFinding:
    state, event = (FindingState.UNKNOWN, "got no answer") if is_unknown else (FindingState.FAULTY, "found a problem")
    text, remedy = f"preflight's check {check} {event} ({code})", f"run `stressor preflight --only {check}`"
    return ClusterFinding(ClusterTopic.OTHER, state, text, remedy, code, check=check)


def _list_versions(snapshot: ConfigSnapshot, topic: ConfigTopic) -> tuple[str, ...]:
    versions = {dict(group.settings).get("version", "") for group in snapshot if group.topic is topic}
    return tuple(sorted(versions - {""}))


def takes_ordinary_pods(node: NodeFacts) -> bool:
    is_blocked = is_windows_node(node) or find_blocking_taints(node.taints, (), cordoned=node.unschedulable)
    return node.ready is True and not is_blocked


def _describe_node(node: NodeFacts, host: Host | None, readings: ClusterReadings) -> ClusterNodeFacts:
    free, movable = FreeResources(None, None, None), None
    if readings.node_requests is not None:
        requests = readings.node_requests.get(node.name) or NodeRequests(node.name, 0.0, 0.0, 0)
        free = compute_free_capacity(node, requests.without_load or requests)
        if requests.movable is not None:
            movable = tuple(PodGroup(pods.count, pods.cpu_cores, pods.memory_bytes) for pods in requests.movable)
    return ClusterNodeFacts(
        node.name,
        is_control_plane=node.is_control_plane_or_etcd,
        is_schedulable=takes_ordinary_pods(node),
        cpu_cores=node.cpu_cores,
        memory_bytes=node.memory_bytes,
        pod_limit=node.pod_limit,
        free=free,
        versions=node.versions,
        is_etcd_voter=host is not None and host.name in readings.etcd_voters,
        hypervisor=(host and host.hypervisor) or "",
        movable=movable,
    )


def _report_unwatched_etcd(topic: ClusterTopic) -> ClusterFinding:
    return ClusterFinding(topic, FindingState.UNKNOWN, ETCD_NOT_WATCHED, "ask the provider", code="etcd-not-watched")


def _report_quorum(readings: ClusterReadings, inventory: Inventory) -> ClusterFinding:
    topic, finding = ClusterTopic.QUORUM, readings.quorum
    if inventory.workers_only:
        return _report_unwatched_etcd(topic)
    if finding is None:
        remedy = f"run `stressor preflight --only {storage.FAILURE_DOMAIN_CHECK}`"
        return ClusterFinding(topic, FindingState.UNKNOWN, "not checked", remedy, "etcd-voters-unknown")
    if finding.level is CheckLevel.PASS:
        return ClusterFinding(topic, FindingState.FINE, finding.text)
    state = FindingState.UNKNOWN if finding.unknown else FindingState.FAULTY
    text = finding.text.removeprefix("unknown: ")
    return ClusterFinding(topic, state, text, finding.remedy, finding.code, is_serious=not finding.unknown)


def _report_node_settings(
    configs: Mapping[str, NodeConfig], nodes: Sequence[NodeFacts], hosts_by_node: Mapping[str, Host]
) -> list[ClusterFinding]:
    """Every Linux node has an answer on each topic, so that the nodes that were read never speak for the others."""
    names_by_finding: dict[ClusterFinding, list[str]] = {}
    for node in nodes:
        if is_windows_node(node):
            continue
        host = hosts_by_node.get(node.name)
        known = [] if host is None or host.name not in configs else list(_audit_node(configs[host.name]))
        answered = {finding.topic for finding in known}
        unread = [_report_unread_node(t, is_listed=host is not None) for t in _NODE_TOPICS if t not in answered]
        for finding in (*known, *unread):
            names_by_finding.setdefault(finding, []).append(node.name)
    findings = []
    for finding, names in names_by_finding.items():
        findings.append(replace(finding, hosts=tuple(names), check=audit.NODE_CONFIG_CHECK))
    return sorted(findings, key=lambda finding: list(ClusterTopic).index(finding.topic))


def _audit_node(config: NodeConfig) -> Iterator[ClusterFinding]:
    """Yield every problem, and the fine settings that have a topic. `_report_unread_node` answers for other topics."""
    for setting in audit.audit_node_config(config):
        topic, text = _get_topic(setting), f"{setting.setting}: {setting.reason}"
        if setting.severity is SettingSeverity.UNKNOWN:
            if topic is ClusterTopic.OTHER:
                yield _refer_to_check(audit.NODE_CONFIG_CHECK, setting.code, is_unknown=True)
        elif not setting.is_fine:
            is_serious = setting.severity is SettingSeverity.SERIOUS
            yield ClusterFinding(topic, FindingState.FAULTY, text, setting.fix, setting.code, (), is_serious)
        elif topic is not ClusterTopic.OTHER:
            yield ClusterFinding(topic, FindingState.FINE, text)


def _get_topic(setting: SettingFinding) -> ClusterTopic:
    # "kubelet" stands for its whole configuration, if that could not be read.
    if setting.is_memory_threshold or setting.setting == "kubelet":
        return ClusterTopic.MEMORY_EVICTION
    topics = {"evictionHard": ClusterTopic.DISK_EVICTION, "vm.overcommit_memory": ClusterTopic.OVERCOMMIT}
    return topics.get(setting.setting, ClusterTopic.OTHER)


def _report_unread_node(topic: ClusterTopic, *, is_listed: bool) -> ClusterFinding:
    text, code = "the setting could not be read", "kubelet-unknown"
    remedy = f"fix what `stressor preflight --only {audit.NODE_CONFIG_CHECK}` reports"
    if not is_listed:
        text, code, remedy = "the node is not in the inventory", "node-not-listed", "run `stressor init --refresh`"
    return ClusterFinding(topic, FindingState.UNKNOWN, text, remedy, code)


def _report_shared_storage(readings: ClusterReadings, inventory: Inventory) -> ClusterFinding:
    """Report the worst comparison. The text names its hosts, because not every worker is compared (I12)."""
    topic = ClusterTopic.SHARED_STORAGE
    shared = [pair for pair in (*readings.storage_pairs, *readings.mount_pairs) if pair.isolation is Isolation.SHARED]
    compared = readings.storage_pairs or readings.mount_pairs
    pairs = shared or [pair for pair in compared if pair.isolation is Isolation.UNKNOWN] or compared
    remedy, code = f"run `stressor preflight --only {storage.ISOLATION_CHECK}`", "storage-isolation-unknown"
    if not pairs and inventory.workers_only:
        return _report_unwatched_etcd(topic)
    if not pairs or pairs[0].query_failed:
        return ClusterFinding(topic, FindingState.UNKNOWN, "the disks could not be compared", remedy, code)
    load_hosts = format_name_list(dict.fromkeys(pair.load_host for pair in pairs), _MAX_NAMES)
    etcd_hosts = format_name_list(dict.fromkeys(pair.etcd_host for pair in pairs), _MAX_NAMES)
    subject = f"pods on {load_hosts} and etcd on {etcd_hosts}"
    (reason,) = mask_url_credentials((pairs[0].reason,))
    if shared:
        data_dir = inventory.get_host(shared[0].etcd_host).etcd_data_dir or "etcd's data directory"
        remedy = f"move {data_dir} to a disk of its own, one member at a time; on Ceph, to a pool with its own OSDs"
        text = f"{subject} share storage: {reason}"
        return ClusterFinding(topic, FindingState.FAULTY, text, remedy, "storage-shared-with-etcd", is_serious=True)
    if pairs[0].isolation is Isolation.DISJOINT:
        return ClusterFinding(topic, FindingState.FINE, f"{subject} have separate storage: {reason}")
    remedy = f"ask whoever runs the storage; with Ceph, follow `stressor docs storage` and {remedy}"
    return ClusterFinding(topic, FindingState.UNKNOWN, f"{subject} may share storage: {reason}", remedy, code)


def _report_storage_classes(
    classes: Sequence[StorageClassFacts] | None, distros: set[Distro], provider: str | None
) -> ClusterFinding:
    topic = ClusterTopic.STORAGE_CLASS
    if classes is None:
        text, remedy = "StorageClasses could not be listed", "allow stressor's user to list storageclasses"
        return ClusterFinding(topic, FindingState.UNKNOWN, text, remedy, "storage-classes-unknown")
    if classes:
        names = [f"{item.name} (default)" if item.default else item.name for item in classes]
        return ClusterFinding(topic, FindingState.FINE, f"available: {format_name_list(names)}")
    (finding,) = storage.check_storage_classes((), classes)
    remedy = finding.remedy
    if provider is not None:
        remedy = f"enable the CSI driver add-on of {provider}, and create a StorageClass for it"
    elif Distro.K3S in distros:
        remedy = f"remove local-storage from `disable` in /etc/rancher/k3s/config.yaml and restart k3s, or {remedy}"
    return ClusterFinding(topic, FindingState.FAULTY, finding.text, remedy, finding.code)
