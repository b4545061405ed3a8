"""Describe a run's cluster and preflight's findings about it, for every format. The texts are not escaped."""

from collections import Counter
from collections.abc import Sequence

from stressor.base.common.codes import Trait, get_finding_kind
from stressor.base.common.text import format_name_list
from stressor.measure.report.model import ClusterFacts, ClusterFinding, ClusterNodeFacts, ClusterTopic, FindingState
from stressor.safety.cluster.config_snapshot import format_gib

NOT_RECORDED = "its description and preflight's findings were not recorded"
TOPIC_NAMES = {
    ClusterTopic.QUORUM: "failure domains",
    ClusterTopic.MEMORY_EVICTION: "memory eviction",
    ClusterTopic.DISK_EVICTION: "disk eviction",
    ClusterTopic.SHARED_STORAGE: "etcd's storage",
    ClusterTopic.OVERCOMMIT: "memory overcommit",
    ClusterTopic.STORAGE_CLASS: "StorageClass",
}
_MAX_NODE_GROUPS = 4
_MAX_NAMES = 3


def list_cluster_lines(facts: ClusterFacts | None) -> list[str]:
    """Return the cluster's description, its nodes' software, and each finding with its remedy, worst first."""
    lines = [describe_cluster(facts)]
    if facts is None:
        return lines
    lines += _describe_node_software(facts.nodes)
    remarks = [finding for finding in facts.findings if _is_remark(finding)]
    for state in FindingState:
        for finding in facts.findings:
            if finding.state is state and finding not in remarks:
                remedy = f" -> {finding.remedy}" if finding.remedy else ""
                subject = TOPIC_NAMES.get(finding.topic, finding.check)
                lines.append(f"{subject}, {state}: {describe_finding(finding)}{remedy}")
    if remarks:
        codes = ", ".join(dict.fromkeys(finding.code for finding in remarks))
        lines.append(f"preflight's other remarks: {codes} -> run `stressor preflight --all`")
    return lines


def _is_remark(finding: ClusterFinding) -> bool:
    return finding.topic is ClusterTopic.OTHER and Trait.REMARK in get_finding_kind(finding.code).traits


def describe_cluster(facts: ClusterFacts | None) -> str:
    """Give the distribution, the versions and the nodes' allocatable sizes in one line."""
    if facts is None:
        return NOT_RECORDED
    software = [facts.distribution or "unknown distribution"]
    for name, versions in (("Kubernetes", facts.apiserver_versions), ("etcd", facts.etcd_versions)):
        software.append(f"{name} {' and '.join(versions) or 'version unknown'}")
    return "; ".join((", ".join(software), *_describe_node_sizes(facts.nodes)))


def describe_finding(finding: ClusterFinding) -> str:
    """Give a finding's evidence, and the hosts that it is about."""
    return f"{finding.text} (on {format_name_list(finding.hosts, _MAX_NAMES)})" if finding.hosts else finding.text


def _describe_node_sizes(nodes: Sequence[ClusterNodeFacts]) -> list[str]:
    """Describe the largest groups of equal nodes, the control plane first, and count the other nodes."""
    counts = Counter((node.is_control_plane, _describe_size(node)) for node in nodes)
    groups = counts.most_common(_MAX_NODE_GROUPS)
    texts = []
    for (is_control_plane, size), count in sorted(groups, key=lambda group: not group[0][0]):
        role = "control-plane node" if is_control_plane else "worker"
        texts.append(f"{count} {role}{'' if count == 1 else 's'} with {size}")
    if others := len(nodes) - sum(count for _, count in groups):
        texts.append(f"{others} more of other sizes")
    return texts


def _describe_size(node: ClusterNodeFacts) -> str:
    if node.cpu_cores is None or node.memory_bytes is None:
        return "an unknown size"
    return f"{node.cpu_cores:g} CPU and {format_gib(node.memory_bytes)}"


def _describe_node_software(nodes: Sequence[ClusterNodeFacts]) -> list[str]:
    parts = []
    for component in ("kubelet", "runtime", "os", "kernel"):
        versions = Counter(node.versions[component] for node in nodes if component in node.versions)
        if versions:
            parts.append(f"{component} {format_name_list((text for text, _ in versions.most_common()), _MAX_NAMES)}")
    return [f"nodes: {'; '.join(parts)}"] if parts else []
