"""Judge the traffic pods' totals, and report the cause of a failure in place of its effects.

DNS is reached through a Service, and a Service through the pod network.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace

from stressor.base.common.need import Delivery, NeedLoad
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import StepPart
from stressor.measure.workloads.base.analysis import POLICIES_TOPIC
from stressor.measure.workloads.base.requests import CHANCE_DEVIATIONS
from stressor.measure.workloads.base.soak_part import PartEvidence, PartResult
from stressor.measure.workloads.service_traffic import spec

MAX_ERROR_RATIO, MAX_SLOW_RATIO = 0.001, 0.01
"""ClusterLoader2's limits for DNS. Using the first for the other checks too is our own choice."""
MIN_ERRORS = 4
"""Our own choice: one disturbance decides nothing."""


@dataclass(frozen=True, slots=True)
class Tally:
    bad: float = 0.0
    sent: float = 0.0

    def __add__(self, other: Tally) -> Tally:
        return Tally(self.bad + other.bad, self.sent + other.sent)

    def exceeds(self, ratio: float, deviations: float = 0.0) -> bool:
        allowed = ratio * self.sent
        return self.bad >= MIN_ERRORS and self.bad > allowed + deviations * math.sqrt(allowed)


@dataclass(slots=True)
class Tallies:
    """By node, or by the nodes of a client and of its server."""

    dns_errors: dict[str, Tally] = field(default_factory=dict)
    slow_dns: dict[str, Tally] = field(default_factory=dict)
    service: dict[str, Tally] = field(default_factory=dict)
    unreachable: dict[tuple[str, str], Tally] = field(default_factory=dict)
    large: dict[tuple[str, str], Tally] = field(default_factory=dict)


def _read_tally(result: LoadResult, check: str, counter: str) -> Tally:
    return Tally(result.metrics.get(f"{check}_{counter}_count", 0.0), result.metrics.get(f"{check}_sent_count", 0.0))


def _count_requests(evidence: PartEvidence) -> Tallies:
    results, tallies = dict(evidence.list_results(Verdict.PASS)), Tallies()
    for node, result in results.items():
        tallies.dns_errors[node] = _read_tally(result, "dns", "failed")
        tallies.slow_dns[node] = _read_tally(result, "dns", "slow")
        checks = [("service", evidence.part.nodes[0])]
        checks += [(f"pod_{position}", server) for position, server in enumerate(evidence.part.nodes)]
        for check, server in checks:
            failed = _read_tally(result, check, "failed")
            if not failed.sent or not _was_serving(evidence.part, results.get(server), result):
                continue
            unreachable = _read_tally(result, check, "unreachable")
            starved_ratio = max(_compute_starved_ratio(evidence.part, results[end]) for end in (node, server))
            if 0 < failed.bad + unreachable.bad <= starved_ratio * failed.sent:
                # A request also times out while a pod waits for a CPU. That node has no result, so it cannot pass.
                continue
            if check == "service":
                tallies.service[node] = failed
            else:
                tallies.large[node, server] = failed
            if server != node:
                earlier = tallies.unreachable.get((node, server), Tally())
                tallies.unreachable[node, server] = earlier + unreachable
    return tallies


def _compute_starved_ratio(part: StepPart, result: LoadResult) -> float:
    """Return the share of a pod's lookups that waited for a CPU, or 0 if enough of them were timed."""
    if not describe_shortfall(part, result):
        return 0.0
    return _read_tally(result, "dns", "starved").bad / (spec.LOOKUPS_PER_S * part.duration_s)


def _was_serving(part: StepPart, server: LoadResult | None, client: LoadResult) -> bool:
    """Requests say nothing about the network if their server was killed, or had ended before its client was ready."""
    if server is None:
        return False
    delay_s = client.metrics.get(spec.STARTED, 0.0) - server.metrics.get(spec.STARTED, 0.0)
    return delay_s < part.duration_s - spec.GRACE_S / 2


def _select_failed[K](tallies: Mapping[K, Tally], ratio: float = MAX_ERROR_RATIO) -> dict[K, Tally]:
    """The limit applies to all together. Many healthy nodes must not hide a broken one, so one alone fails too if it
    exceeds the limit by more than chance explains."""
    failed = {key: tally for key, tally in tallies.items() if tally.exceeds(ratio, CHANCE_DEVIATIONS)}
    if not failed and sum(tallies.values(), Tally()).exceeds(ratio):
        return {key: tally for key, tally in tallies.items() if tally.bad}
    return failed


def _omit_nodes(tallies: Mapping[str, Tally], nodes: Collection[str]) -> dict[str, Tally]:
    return {node: tally for node, tally in tallies.items() if node not in nodes}


def _format_counts[K](tallies: Mapping[K, Tally]) -> str:
    total = sum(tallies.values(), Tally())
    return f"{total.bad:.0f} of {total.sent:.0f}"


def _format_nodes(nodes: Collection[str]) -> str:
    return format_name_list(sorted(nodes))


def _format_pairs(pairs: Collection[tuple[str, str]]) -> str:
    return format_name_list([f"{client} to {server}" for client, server in sorted(pairs)])


def _describe_effect(subject: str, nodes: Collection[str]) -> str:
    """No observed failure is left out (I12)."""
    return f"; {subject} on {_format_nodes(nodes)} failed too" if nodes else ""


def _report_blocked_traffic(tallies: Tallies) -> Iterator[Finding]:
    cut = _select_failed(tallies.unreachable)
    service, dns = _select_failed(tallies.service), _select_failed(tallies.dns_errors)
    limit = f"(limit {MAX_ERROR_RATIO:.1%})"
    if cut:
        # A DNS server may be behind the cut, so this can explain errors on any node.
        text = f"the pod network lost {_format_counts(cut)} requests from {_format_pairs(cut)} {limit}"
        text += _describe_effect("calls to the Service", service) + _describe_effect("DNS lookups", dns)
        advice = (
            "check the network plug-in on those nodes, the firewall for its tunnel or routes between them, "
            "and any policy that denies traffic between pods"
        )
        yield Finding(Verdict.FAIL, text, advice, code="pod-network-unreachable")
        return
    if service:
        text = (
            f"{_format_counts(service)} calls to a Service's address failed on {_format_nodes(service)} {limit}, "
            f"although its pod answered{_describe_effect('DNS lookups', dns.keys() & service.keys())}"
        )
        advice = "check kube-proxy or its replacement on those nodes, their conntrack table, and hairpin mode"
        yield Finding(Verdict.FAIL, text, advice, code="service-unreachable")
    if dns := _omit_nodes(dns, service):
        text = f"{_format_counts(dns)} DNS lookups of a Service's name failed on {_format_nodes(dns)} {limit}"
        advice = "check that the cluster's DNS pods are ready, their logs, and the network from those nodes to theirs"
        yield Finding(Verdict.FAIL, text, advice, code="dns-lookups-failed")


def _report_degraded_traffic(tallies: Tallies) -> Iterator[Finding]:
    """No NetworkPolicy explains these."""
    cut = _select_failed(tallies.unreachable)
    uncut = {pair: tally for pair, tally in tallies.large.items() if pair not in cut}
    if large := _select_failed(uncut):
        text = (
            f"{_format_counts(large)} requests larger than the MTU failed from {_format_pairs(large)} "
            f"(limit {MAX_ERROR_RATIO:.1%}), although small ones passed"
        )
        advice = "set the network plug-in's MTU to that of the path between those nodes, less its tunnel's header"
        yield Finding(Verdict.FAIL, text, advice, code="pod-network-large-packets-lost")
    if slow := _select_failed(tallies.slow_dns, MAX_SLOW_RATIO):
        text = (
            f"{_format_counts(slow)} DNS lookups on {_format_nodes(slow)} took over {spec.SLOW_LOOKUP_MS} ms "
            f"(limit {MAX_SLOW_RATIO:.0%})"
        )
        advice = "give the cluster's DNS pods more CPU or replicas, or run NodeLocal DNSCache"
        yield Finding(Verdict.FAIL, text, advice, code="dns-lookups-slow")


def evaluate_traffic(evidence: PartEvidence) -> PartResult:
    tallies = _count_requests(evidence)
    blocked = list(_report_blocked_traffic(tallies))
    policies = evidence.step.get_first_fact(POLICIES_TOPIC).get("names")
    if policies and isinstance(policies, list | tuple):
        blocked = [_attribute_to_policies(finding, sorted(map(str, policies))) for finding in blocked]
    findings = (*blocked, *_report_degraded_traffic(tallies))
    return PartResult(findings, tuple(_measure_ratios(tallies)))


def _attribute_to_policies(finding: Finding, policies: list[str]) -> Finding:
    text = f"{finding.text}; the run's namespace has network policies ({format_name_list(policies)})"
    advice = "exempt namespaces with the label stressor.dev/run from the rule that adds them, then run again"
    return replace(finding, severity=Verdict.UNKNOWN, text=text, advice=advice, code="pod-network-policy")


def _measure_ratios(tallies: Tallies) -> Iterator[Measurement]:
    by_name = {
        "dns_lookups_failed_ratio": tallies.dns_errors.values(),
        "dns_lookups_slow_ratio": tallies.slow_dns.values(),
        "service_calls_failed_ratio": tallies.service.values(),
        "pod_requests_lost_ratio": tallies.unreachable.values(),
        "large_requests_failed_ratio": tallies.large.values(),
    }
    for name, values in by_name.items():
        total = sum(values, Tally())
        if total.sent:
            yield Measurement(name, total.bad / total.sent, "traffic pods", n=int(total.sent))


def describe_shortfall(part: StepPart, result: LoadResult) -> str:
    """A pod that was short of CPU cannot show that DNS is fast (I12). One that waited for DNS sends less too."""
    errors, slow = _read_tally(result, "dns", "failed"), _read_tally(result, "dns", "slow")
    planned = spec.LOOKUPS_PER_S * part.duration_s
    if errors.sent >= MIN_DELIVERED_RATIO * planned or errors.exceeds(MAX_ERROR_RATIO) or slow.exceeds(MAX_SLOW_RATIO):
        return ""
    starved = _read_tally(result, "dns", "starved").bad
    return f"only {errors.sent:.0f} of {planned:.0f} DNS lookups were timed; {starved:.0f} more waited for a CPU"


def measure_need(evidence: PartEvidence) -> Delivery:
    part = evidence.part
    if not part.nodes:
        return Delivery(NeedLoad.TRAFFIC, len(evidence.step.nodes), 0, None, part.omission_reason)
    count, results = len(part.nodes), evidence.list_results(Verdict.PASS)
    if not results:
        return Delivery(NeedLoad.TRAFFIC, count, count, None, "no traffic pod reported")
    tallies = _count_requests(evidence)
    linked = {node for pair in tallies.large for node in pair}
    unchecked = set(part.nodes)
    for node, result in results:
        if node in tallies.service and (node in linked or count == 1) and not describe_shortfall(part, result):
            unchecked.remove(node)
    reason = f"not all checks ran on {_format_nodes(unchecked)}" if unchecked else ""
    return Delivery(NeedLoad.TRAFFIC, count, count, count - len(unchecked), reason)
