"""Render the output of `stressor psi`: status, cost estimates, and the snippets that switch or relabel PSI."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.text import (
    RULE,
    escape_unprintable,
    format_item,
    format_row,
    render_json_document,
    wrap_hanging,
)
from stressor.base.common.units import format_number
from stressor.base.errors import ExitCode
from stressor.track.psi.cardinality import (
    MAX_SERIES_BYTES,
    SERIES_PER_CGROUP,
    MemoryEstimate,
    NodeCgroups,
    PsiCost,
)
from stressor.track.psi.reboot.policy import SET_PSI_SCRIPTS, BootLoader
from stressor.track.psi.status import ENABLE_COMMAND, NodePsiStatus, PsiState

_STATE_LABELS = {PsiState.YES: "ok", PsiState.NO: "NO", PsiState.UNKNOWN: "unknown"}
RELABEL_COMMAND = "stressor psi relabel --for prometheus"
MAX_LISTED = 3
"""Limit on the errors listed, and on the nodes named per error. A cluster may have thousands."""


@dataclass(frozen=True, slots=True)
class SeriesCounts:
    """The source of a series count: queried `nodes`, user-given `pods` and `containers` (cgroups per pod), or the
    cgroups `stored` in Prometheus."""

    metrics: int = SERIES_PER_CGROUP
    nodes: tuple[NodeCgroups, ...] = ()
    pods: int = 0
    containers: int = 0
    stored: int = 0

    @property
    def cgroups(self) -> int:
        return sum(node.cgroups for node in self.nodes) + self.pods * self.containers + self.stored

    @property
    def series(self) -> int:
        """Six per cgroup, unless some are dropped."""
        return self.cgroups * self.metrics


def render_estimate_text(counts: SeriesCounts, cost: PsiCost) -> str:
    """Render the series count, the three estimates and what they do not explain."""
    lines = [*_format_series_count(counts)]
    for estimate in cost.list_estimates():
        lines += format_row(estimate.name, f"{format_estimate_range(estimate)} = {estimate.formula}")
        lines += format_row("", f"({estimate.source})")
    lines += [*_explain_observed_bound(cost), *format_row("NEXT", RELABEL_COMMAND)]
    return "\n".join(lines) + "\n"


def render_estimate_json(counts: SeriesCounts, cost: PsiCost) -> str:
    """Sizes are in bytes. An unknown bound is null."""
    facts = {
        "series": cost.series,
        "cgroups": counts.cgroups,
        "metrics": counts.metrics,
        "churned_series": cost.churned,
        "unexplained_series": cost.unexplained_series,
        "estimates": [wire.to_dict(estimate) for estimate in cost.list_estimates()],
        "nodes": [wire.to_dict(node) for node in counts.nodes],
    }
    return render_json_document("pass", ExitCode.PASS, RELABEL_COMMAND, facts)


_VERDICTS = {
    PsiState.YES: ("pass", ExitCode.PASS),
    PsiState.NO: ("fail", ExitCode.FAILED),
    PsiState.UNKNOWN: ("unknown", ExitCode.INCONCLUSIVE),
}


def merge_states(nodes: Sequence[NodePsiStatus]) -> PsiState:
    """NO beats UNKNOWN, which beats YES. No nodes give UNKNOWN."""
    states = {node.state for node in nodes} or {PsiState.UNKNOWN}
    return next(state for state in (PsiState.NO, PsiState.UNKNOWN, PsiState.YES) if state in states)


def get_status_exit_code(nodes: Sequence[NodePsiStatus]) -> ExitCode:
    return _VERDICTS[merge_states(nodes)][1]


def render_status_text(nodes: Sequence[NodePsiStatus]) -> str:
    """List each node's checks, then how many nodes expose PSI and the next command."""
    lines = [line for node in nodes for line in _format_node_status(node)]
    working = sum(node.state is PsiState.YES for node in nodes)
    verdict, _ = _VERDICTS[merge_states(nodes)]
    message = f"{working} of {len(nodes)} nodes collect and expose container PSI"
    lines += [RULE, *format_row(verdict.upper(), message), *format_row("NEXT", _suggest_next_command(nodes))]
    return "\n".join(lines) + "\n"


def render_status_json(nodes: Sequence[NodePsiStatus]) -> str:
    verdict, code = _VERDICTS[merge_states(nodes)]
    return render_json_document(
        verdict, code, _suggest_next_command(nodes), {"nodes": [wire.to_dict(node) for node in nodes]}
    )


def _suggest_next_command(nodes: Sequence[NodePsiStatus]) -> str:
    """If something is wrong that `enable` cannot fix, suggest `status` again, for after the repair."""
    if merge_states(nodes) is PsiState.YES:
        return "stressor psi estimate"
    can_enable = any(check.is_fixed_by_enable for node in nodes for check in node.checks)
    return f"{ENABLE_COMMAND} --help" if can_enable else "stressor psi status"


def _format_node_status(node: NodePsiStatus) -> Iterator[str]:
    yield escape_unprintable(node.node)
    for check in node.checks:
        yield from wrap_hanging(f"  {_STATE_LABELS[check.state]:<8} {check.name:<8} {check.text}", 20)
        if check.fix:
            yield from format_item(f"-> {check.fix}", 20)


def format_estimate_range(estimate: MemoryEstimate) -> str:
    """Format both bounds, or the known one. An upper bound alone is an observed value, and so approximate."""
    low, high = estimate.min_bytes, estimate.max_bytes
    if low is None or high is None:
        return f"about {format_size(high)}" if low is None else f"at least {format_size(low)}"
    return format_size(high) if low == high else f"{format_size(low)} to {format_size(high)}"


def format_size(size_bytes: int | None) -> str:
    """Format with three digits in decimal kB, MB or GB; `?` if unknown."""
    if size_bytes is None:
        return "?"
    for unit, name in ((1e9, "GB"), (1e6, "MB")):
        if size_bytes >= 0.9995 * unit:
            return f"{format_number(size_bytes / unit, 3)} {name}"
    return f"{format_number(size_bytes / 1e3, 3)} kB"


def _format_series_count(counts: SeriesCounts) -> Iterator[str]:
    if not counts.nodes and not counts.stored:
        formula = f"{counts.pods:,} pods x {counts.containers} cgroups x {counts.metrics} metrics"
        yield from format_row("series", f"{counts.series:,} = {formula}")
        return
    formula = f"{counts.cgroups:,} cgroups x {counts.metrics} metrics"
    yield from format_row("series", f"{counts.series:,} = {formula}")
    if counts.stored:
        yield from format_row("", "counted by Prometheus")
        return
    queried = [node for node in counts.nodes if node.is_counted]
    yield from format_row("", f"counted by the kubelets of {len(queried)} of {len(counts.nodes)} nodes")
    yield from _format_estimated_nodes([node for node in counts.nodes if not node.is_counted])
    dropped = sum(node.pod_level for node in counts.nodes) * counts.metrics
    yield from format_row("", f"{dropped:,} of them are not for containers and can be dropped by relabeling")


def _format_estimated_nodes(nodes: Sequence[NodeCgroups]) -> Iterator[str]:
    """List the nodes whose kubelets could not be queried, grouped by error."""
    by_problem: dict[str, list[NodeCgroups]] = {}
    for node in nodes:
        by_problem.setdefault(node.problem, []).append(node)
    for problem, group in list(by_problem.items())[:MAX_LISTED]:
        names = ", ".join(node.node for node in group[:MAX_LISTED])
        more = f" and {len(group) - MAX_LISTED:,} more" if len(group) > MAX_LISTED else ""
        cgroups = sum(node.cgroups for node in group)
        yield from format_row("", f"{names}{more}: {cgroups:,} cgroups, estimated from pods: {problem}")
    rest = sum(map(len, list(by_problem.values())[MAX_LISTED:]))
    if rest:
        yield from format_row("", f"{rest:,} more nodes were estimated; -o json lists them")


def _explain_observed_bound(cost: PsiCost) -> Iterator[str]:
    """Explain why the observed value is a bound and not an estimate."""
    if not cost.series:
        return
    observed, series_size = format_size(cost.observed_bytes), format_size(cost.series_bytes)
    factor = cost.observed_bytes / cost.series_bytes
    message = f"{cost.series:,} series cannot explain {observed}: they use at most {series_size}"
    yield from format_row("WHY", f"{message}, {factor:.0f} times less.")
    yield from format_row(
        "",
        "If a boot argument enables PSI, every node reboots. Its pods are recreated with all their other series, "
        "and the old series stay in memory until the head block is truncated, every 2 h.",
    )
    unexplained = cost.unexplained_series
    if unexplained and cost.churned is None:
        message = f"{unexplained:,} such series would explain {observed}. Give your count with --churned N."
    elif unexplained:
        message = f"With {cost.churned:,} of them, {format_size(unexplained * MAX_SERIES_BYTES)} are still unexplained."
    else:
        message = f"{cost.churned:,} of them explain it."
    yield from format_row("", message)


# Snippets that switch PSI, for the user to paste. The value is always explicit, because the default depends on the
# kernel build. Sources: OpenShift 4.21, "Enabling Pressure Stall Information (PSI) monitoring"; KEP-4205.

_ROLLING_REBOOT_HINT = """\
# Then, one node at a time: kubectl drain NODE --ignore-daemonsets, reboot,
# kubectl uncordon NODE. To verify: stressor psi status
# To let stressor do all this, add --dry-run, then --confirm CLUSTER
"""
_GRUB_HEADER = "# On each node, as root (Debian, Ubuntu)\n"
_GRUBBY_HEADER = "# On each node, as root (RHEL, Fedora and derivatives)\n"
_RPM_OSTREE_HEADER = "# On each node, as root. Not on OpenShift, whose operator manages the arguments\n"
# The name must sort after OpenShift's 98-…, which sets psi=0 in some versions. The last value wins.
_MACHINE_CONFIG = """\
# Apply with oc apply -f. The operator drains and reboots the role's nodes one
# at a time. For the control plane, replace worker with master in both places
apiVersion: machineconfiguration.openshift.io/v1
kind: MachineConfig
metadata:
  name: 99-worker-psi
  labels:
    machineconfiguration.openshift.io/role: worker
spec:
  kernelArguments:
    - psi={bit}
"""
_KUBELET_ON = """\
# For Kubernetes 1.33. The gate is on by default in 1.34 and 1.35, and always
# on from 1.36. A kubelet older than 1.33 does not know this gate and fails to
# start with it
"""
_KUBELET_OFF = """\
# Only for Kubernetes 1.33 to 1.35. From 1.36 on the gate is locked: a kubelet
# with `false` does not start. Boot with psi=0 instead
"""
_KUBELET_FEATURE_GATE = """\
# kubeadm: in the ConfigMap kubelet-config of kube-system; then on each node
#   kubeadm upgrade node phase kubelet-config, and restart the kubelet
# RKE2, k3s: config.yaml, kubelet-arg: feature-gates=KubeletPSI={word}; restart
featureGates:
  KubeletPSI: {word}
"""


class PsiPlatform(StrEnum):
    """Where PSI is configured: a boot loader, OpenShift or the kubelet."""

    GRUB = "grub"
    GRUBBY = "grubby"
    RPM_OSTREE = "rpm-ostree"
    OPENSHIFT = "openshift"
    KUBELET = "kubelet"


_SWITCH_SNIPPETS = {
    PsiPlatform.GRUB: _GRUB_HEADER + SET_PSI_SCRIPTS[BootLoader.GRUB] + _ROLLING_REBOOT_HINT,
    PsiPlatform.GRUBBY: _GRUBBY_HEADER + SET_PSI_SCRIPTS[BootLoader.GRUBBY] + _ROLLING_REBOOT_HINT,
    PsiPlatform.RPM_OSTREE: _RPM_OSTREE_HEADER + SET_PSI_SCRIPTS[BootLoader.RPM_OSTREE] + _ROLLING_REBOOT_HINT,
    PsiPlatform.OPENSHIFT: _MACHINE_CONFIG,
    PsiPlatform.KUBELET: _KUBELET_FEATURE_GATE,
}


def render_switch_snippet(platform: PsiPlatform, *, on: bool) -> str:
    text = _SWITCH_SNIPPETS[platform]
    if platform is PsiPlatform.KUBELET:
        text = (_KUBELET_ON if on else _KUBELET_OFF) + text
    return text.format(bit=int(on), other=int(not on), word=str(on).lower())


_PROMETHEUS_HEADER = """\
# Add to prometheus.yml, after the existing rules of the scrape config for
# /metrics/cadvisor. To check: promtool check config prometheus.yml
metric_relabel_configs:
"""
_SERVICE_MONITOR_HEADER = """\
# Add to the kubelet ServiceMonitor, after the existing rules of the endpoint
# /metrics/cadvisor. In the values of the kube-prometheus-stack chart this is
# kubelet.serviceMonitor.cAdvisorMetricRelabelings, and your list replaces the
# chart's. The chart's rules drop series without a pod, including the pressure
# of nodes and slices: see "[id, pod]" there.
metricRelabelings:
"""
_REMOTE_WRITE_HEADER = """\
# OpenShift's built-in monitoring rejects relabeling rules for kubelets:
#   failed to parse data at key "config.yaml": ... unknown field "kubelet"
# So its Prometheus stores every series: plan for them (stressor psi estimate).
#
# Only remote write can be filtered. Add the rule to your remoteWrite in
# config.yaml of the ConfigMap cluster-monitoring-config, in the namespace
# openshift-monitoring:
prometheusK8s:
  remoteWrite:
    - url: https://example.com/api/v1/write
      writeRelabelConfigs:
"""


class ScrapeSetup(StrEnum):
    """How the kubelet scrape is configured."""

    PROMETHEUS = "prometheus"
    SERVICE_MONITOR = "servicemonitor"
    OPENSHIFT = "openshift"


def render_relabel_snippet(setup: ScrapeSetup) -> str:
    """Render the rule as YAML to paste, with comments on where it belongs."""
    if setup is ScrapeSetup.PROMETHEUS:
        return _PROMETHEUS_HEADER + _format_drop_rule("source_labels", 2)
    if setup is ScrapeSetup.SERVICE_MONITOR:
        return _SERVICE_MONITOR_HEADER + _format_drop_rule("sourceLabels", 2)
    return _REMOTE_WRITE_HEADER + _format_drop_rule("sourceLabels", 8)


def _format_drop_rule(labels_key: str, indent: int) -> str:
    """Format the rule that drops the series of pod cgroups and sandboxes, which leaves a third of a small pod's.

    CRI-O names the sandbox POD; containerd gives it no name. The `pod` label must not be empty: the node, its slices
    and its services also have an empty `container`, and no other series reports their pressure.
    """
    padding = " " * indent
    return (
        f"{padding}- {labels_key}: [__name__, container, pod]\n"
        f"{padding}  regex: 'container_pressure_.*;(POD|);.+'\n"
        f"{padding}  action: drop\n"
    )
