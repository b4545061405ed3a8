"""Compare pod-to-pod with node-to-node throughput, as measured by the receiver, and explain the difference.

Steps that differ only in `path` form a variant. Adjacent steps with different paths form a pair; the order host, pod,
pod, host cancels a steady drift.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median

from stressor.base.common.codes import Code
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.verdict import merge_verdicts
from stressor.base.decoding import decode_record
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.inference import CONFIDENCE, PairedRatio, compare_pairs
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    find_invalid_reasons,
    format_step_reasons,
    sort_findings,
)
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.measure.workloads.base.metric import HIGHER, LOSS, LOWER, OTHER, TIME, Metric
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.network import spec
from stressor.measure.workloads.network.overlay import (
    MIN_OVERLAY_RATIO,
    FabricResult,
    MachineIdentity,
    NodeNetwork,
    OverlayCause,
    OverlayDiagnosis,
    Throughput,
    diagnose_overlay,
    evaluate_fabric,
    format_gbit,
)

NETWORK_TOPIC = "network"
RECEIVED = Metric("{path}_{variant}_received_bps", LOWER, TIME, decides=True)
PACKET_RATE = Metric("{path}_{variant}_packets_per_s", LOWER, TIME)
RETRANSMITS = Metric("{path}_{variant}_retransmits_count", HIGHER, OTHER)
POD_LOSS = Metric("pod_{variant}_lost_ratio", HIGHER, LOSS, decides=True)
HOST_LOSS = Metric("host_{variant}_lost_ratio", HIGHER, LOSS)
POD_SHARE = Metric("pod_of_host_{variant}_ratio", LOWER, OTHER, decides=True)
"""Pod throughput relative to the host's."""
METRICS = (RECEIVED, PACKET_RATE, RETRANSMITS, POD_LOSS, HOST_LOSS, POD_SHARE)


def read_node_facts(step: StepEvidence) -> Iterator[tuple[NodeNetwork, MachineIdentity]]:
    """Yield the facts of each node that answered, skipping malformed records."""
    for nodes in (data.get("nodes") for data in step.get_facts(NETWORK_TOPIC)):
        for node in nodes if isinstance(nodes, list) else ():
            try:
                yield decode_record(NodeNetwork, node["end"]), decode_record(MachineIdentity, node["machine"])
            except KeyError, TypeError, ValueError:
                continue


MIN_PAIRS = 2
"""One sequence of host, pod, pod, host."""
MIN_STREAM_GAIN = 1.2
"""More streams that gain less than this factor count as no gain. The threshold is our own choice."""
_ADVICE = {
    OverlayCause.NONE: "",
    OverlayCause.OFFLOAD: "measure with the offload on, on an expendable node, because some NICs drop"
    " packets with it (`stressor docs network`); or route pod traffic without a tunnel",
    OverlayCause.ENCAPSULATION: "use native routing instead of a tunnel if the network allows it, and an"
    " MTU that allows for the tunnel header",
    OverlayCause.RATE_LIMIT: "if the limit is unintended, check pods for kubernetes.io/egress-bandwidth"
    " and run `tc qdisc show` on the node",
    OverlayCause.UNKNOWN: "compare this evidence with the node facts listed in `stressor docs network`",
}


@dataclass(frozen=True, slots=True)
class NetworkStep:
    """One step. `received_bps` is None if it is invalid."""

    step: StepEvidence
    path: str
    received_bps: float | None

    def get_metric(self, side: int, name: str) -> float | None:
        """Return a metric of the receiver (side 0) or the sender (side 1)."""
        node = self.step.nodes[side]
        return next((r.metrics.get(name) for r in self.step.results if r.node == node), None)


@dataclass(frozen=True, slots=True)
class NetworkVariant:
    """All steps with the same load, in order. `name` is part of the measurement names."""

    name: str
    tcp: bool
    streams: int
    steps: tuple[NetworkStep, ...]

    def get_valid_steps(self, path: str) -> tuple[NetworkStep, ...]:
        """Return the valid steps over one path."""
        return tuple(t for t in self.steps if t.path == path and t.received_bps is not None)

    def get_node_facts(self, path: str) -> tuple[NodeNetwork, ...]:
        """Return both nodes' latest facts for a path. A pod may send before the API knows its address, so the overlay
        device may come from another step."""
        valid = [node for entry in self.get_valid_steps(path) for node, _ in read_node_facts(entry.step)]
        every = [node for entry in self.steps for node, _ in read_node_facts(entry.step)]
        devices = {node.host: node.overlay for node in (*every, *valid) if node.overlay}
        by_host = {node.host: node for node in valid}
        return tuple(replace(node, overlay=devices.get(host)) for host, node in by_host.items())

    def summarize_throughput(self, path: str) -> Throughput | None:
        """Return None if the path has no valid step."""
        rates_bps = [entry.received_bps for entry in self.get_valid_steps(path) if entry.received_bps is not None]
        return Throughput(median(rates_bps), min(rates_bps), max(rates_bps)) if rates_bps else None

    @property
    def is_complete(self) -> bool:
        """Whether all steps are valid."""
        return all(network_step.received_bps is not None for network_step in self.steps)

    @property
    def share(self) -> PairedRatio | None:
        """Pod throughput as a share of node throughput."""
        return compare_pairs(self.list_pairs())

    def list_pairs(self) -> tuple[tuple[float, float], ...]:
        """Return the pod and the host throughput of each valid pair."""
        return tuple(_pair_steps(self.steps))


@dataclass(frozen=True, slots=True)
class VariantResult:
    """The evaluation of a variant. `reason` explains an UNKNOWN, or the doubt about a PASS."""

    variant: NetworkVariant
    share: PairedRatio | None
    cause: OverlayDiagnosis
    verdict: Verdict
    reason: str = ""


def evaluate_network_phase(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if pods reach too small a share of node TCP throughput and no rate limit explains it. UNKNOWN if a variant
    lost pairs to invalid steps, or if the share may be too small and no other TCP variant shows that it is not."""
    return build_result(phase, evaluate_variants(phase))


def evaluate_variants(phase: PhaseEvidence) -> tuple[VariantResult, ...]:
    invalid = {step.index: find_invalid_reasons(phase, step) for step in phase.steps}
    results = tuple(map(_evaluate_variant, _group_into_variants(phase.steps, invalid)))
    if phase.probe:
        # A doubt about throughput is accepted only if the probe judged the API under that load.
        results = _accept_confirmed_variants(tuple(map(_accept_single_pair, results)))
    return results


def build_result(phase: PhaseEvidence, results: Sequence[VariantResult]) -> PhaseResult:
    invalid = {step.index: find_invalid_reasons(phase, step) for step in phase.steps}
    variants = tuple(result.variant for result in results)
    verdict = merge_verdicts(result.verdict for result in results)
    undecided = [result for result in results if result.reason and result.verdict is Verdict.UNKNOWN]
    fabric_result = _check_fabric(phase.steps, variants)
    worst = min((c for c in results if c.variant.tcp and c.share), key=_get_pod_share, default=None)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured=_summarize_throughput(variants, worst),
        limit=f"at least {MIN_OVERLAY_RATIO:.0%} of node throughput" if worst else "",
        bottleneck=_find_bottleneck(worst),
        confidence=_format_confidence(worst, fabric_result),
        measurements=tuple(_collect_measurements(results)),
        reasons=(*format_step_reasons(invalid), *(f"{c.variant.name}: {c.reason}" for c in undecided)),
        findings=sort_findings(_collect_findings(results, worst, fabric_result)),
        capacity=None
        if verdict is Verdict.UNKNOWN or describe_first_outage(phase, phase.steps)
        else _find_capacity(variants),
    )


def _group_into_variants(
    steps: Iterable[StepEvidence], invalid: dict[int, tuple[str, ...]]
) -> Iterator[NetworkVariant]:
    """Group steps by load, using the workload's defaults for missing parameters."""
    groups: dict[str, list[StepEvidence]] = {}
    for step in steps:
        groups.setdefault(_name_variant(step), []).append(step)
    for name, group in groups.items():
        tcp, streams = _get_protocol_and_streams(group[0])
        network_steps = tuple(_build_network_step(step, invalid[step.index]) for step in group)
        yield NetworkVariant(name, tcp, streams, network_steps)


def _get_protocol_and_streams(step: StepEvidence) -> tuple[bool, int]:
    streams = step.params.get("streams", 1)
    tcp = step.params.get("protocol", "tcp") == "tcp"
    return tcp, streams if isinstance(streams, int) else 1


def _name_variant(step: StepEvidence) -> str:
    """Return a name such as `tcp_8`, followed by any other parameters."""
    tcp, streams = _get_protocol_and_streams(step)
    named_params = {"path", "protocol", "streams"}
    rest = (f"{name}_{value}" for name, value in step.params.items() if name not in named_params)
    return "_".join(("tcp" if tcp else "udp", str(streams), *rest)).lower()


def _build_network_step(step: StepEvidence, invalid_reasons: tuple[str, ...]) -> NetworkStep:
    path = str(step.params.get("path", "pod"))
    unmeasured = NetworkStep(step, path, None)
    return unmeasured if invalid_reasons else NetworkStep(step, path, unmeasured.get_metric(0, "received_bps") or None)


def _pair_steps(steps: Sequence[NetworkStep]) -> Iterator[tuple[float, float]]:
    """Yield (pod, host) throughput for each adjacent pair of valid steps."""
    for first, second in zip(steps[::2], steps[1::2], strict=False):
        by_path = {first.path: first.received_bps, second.path: second.received_bps}
        pod, host = by_path.get("pod"), by_path.get("host")
        if pod is not None and host is not None:
            yield pod, host


def _evaluate_variant(variant: NetworkVariant) -> VariantResult:
    share = variant.share
    cause = diagnose_overlay(
        variant.summarize_throughput("host"), variant.summarize_throughput("pod"), variant.get_node_facts("pod")
    )
    if len({network_step.path for network_step in variant.steps}) == 1:
        # Only one path was planned, so there is nothing to compare.
        return VariantResult(variant, None, cause, Verdict.PASS if variant.is_complete else Verdict.UNKNOWN)
    if share is None or share.pairs < MIN_PAIRS:
        pairs = 0 if share is None else share.pairs
        reason = f"only {pairs} valid pairs of pod and host steps (minimum {MIN_PAIRS})"
        return VariantResult(variant, share, cause, Verdict.UNKNOWN, reason)
    if not variant.tcp or share.low >= MIN_OVERLAY_RATIO or cause.cause is OverlayCause.RATE_LIMIT:
        return VariantResult(variant, share, cause, Verdict.PASS)
    if share.high < MIN_OVERLAY_RATIO:
        return VariantResult(variant, share, cause, Verdict.FAIL)
    reason = f"pods reach {share.low:.2f} to {share.high:.2f} of node throughput: too wide a range to decide"
    return VariantResult(variant, share, cause, Verdict.UNKNOWN, reason)


def _accept_single_pair(result: VariantResult) -> VariantResult:
    """If only one pair was planned and it is not below the limit, the missing range is only a doubt."""
    variant, share = result.variant, result.share
    if share is None or share.pairs >= MIN_PAIRS or not variant.is_complete:
        return result
    if variant.tcp and share.ratio < MIN_OVERLAY_RATIO:
        return result
    reason = f"pods reach {share.ratio:.2f} of node throughput, but one pair of steps gives no range"
    return replace(result, verdict=Verdict.PASS, reason=reason)


def _accept_confirmed_variants(results: Sequence[VariantResult]) -> tuple[VariantResult, ...]:
    """A range that includes the limit is only a doubt, if its mean is above and another TCP variant passed clearly."""
    shares = [(result, result.share) for result in results if result.variant.tcp and result.share]
    compared = [(result, share) for result, share in shares if share.pairs >= MIN_PAIRS]
    if not any(share.low >= MIN_OVERLAY_RATIO for _, share in compared):
        return tuple(results)
    accepted = [result for result, share in compared if share.ratio >= MIN_OVERLAY_RATIO]
    return tuple(replace(result, verdict=Verdict.PASS) if result in accepted else result for result in results)


def _find_capacity(variants: Sequence[NetworkVariant]) -> Capacity | None:
    """Return the best TCP throughput between pods, beside that between their nodes."""
    pod_gbit, host_gbit = (
        max((t.median_bps / 1e9 for v in variants if v.tcp and (t := v.summarize_throughput(path))), default=None)
        for path in ("pod", "host")
    )
    if pod_gbit is None:
        return None
    available = host_gbit if host_gbit and host_gbit >= pod_gbit else None
    return Capacity("network", "Gbit/s", "between two pods", pod_gbit, None, available)


def _check_fabric(steps: Sequence[StepEvidence], variants: Sequence[NetworkVariant]) -> FabricResult:
    """Decide whether traffic left the machine, using the fastest variant against the line rate."""
    names = tuple(dict.fromkeys(name for step in steps for name in step.nodes))
    if len(names) != 2:
        return FabricResult(False, (f"{len(names)} nodes took part",))
    facts = [pair for step in steps for pair in read_node_facts(step)]
    machines = {machine.host: machine for _, machine in facts}
    first, second = (machines.get(name, MachineIdentity(name)) for name in names)
    line_rates = (end.underlay.line_rate_bps for end, _ in facts if end.underlay)
    return evaluate_fabric(first, second, _find_fastest(variants), min(filter(None, line_rates), default=None))


def _find_fastest(variants: Iterable[NetworkVariant]) -> Throughput | None:
    throughputs = [variant.summarize_throughput(path) for variant in variants for path in ("host", "pod")]
    return max(filter(None, throughputs), key=lambda throughput: throughput.median_bps, default=None)


def _get_pod_share(result: VariantResult) -> float:
    return 1.0 if result.share is None else result.share.ratio


def _summarize_throughput(variants: Sequence[NetworkVariant], worst: VariantResult | None) -> str:
    """Summarize the worst comparison, or else the fastest variant."""
    if worst is not None and (host_throughput := worst.variant.summarize_throughput("host")) is not None:
        nodes = f"{format_gbit(host_throughput.median_bps)} Gbit/s"
        return f"pods reach {_get_pod_share(worst):.0%} of node throughput ({nodes})"
    fastest = _find_fastest(variants)
    return "no valid measurement" if fastest is None else f"{format_gbit(fastest.median_bps)} Gbit/s"


def _find_bottleneck(worst: VariantResult | None) -> str:
    if worst is None or worst.cause.cause is OverlayCause.NONE:
        return ""
    unknown = worst.cause.cause is OverlayCause.UNKNOWN
    return "cause unknown" if unknown else worst.cause.cause.replace("_", " ")


def _format_confidence(worst: VariantResult | None, fabric_result: FabricResult) -> str:
    """List what limits confidence in the worst variant's result."""
    pairs = f"{worst.share.pairs} pairs" if worst and worst.share else ""
    tool = "iperf3 may be the limit" if worst and _is_tool_limited(worst.variant) else ""
    return ", ".join(filter(None, (pairs, tool, "" if fabric_result.measured else "fabric not measured")))


def _collect_findings(
    results: Sequence[VariantResult], worst: VariantResult | None, fabric_result: FabricResult
) -> Iterator[Finding]:
    if worst is not None:
        cause = worst.cause.cause
        evidence = "; ".join((f"cause: {cause.replace('_', ' ')}", *worst.cause.evidence))
        text = f"pod vs node throughput, {worst.variant.name}: {evidence}"
        yield Finding(worst.verdict, text, _ADVICE[cause], code=f"overlay-cause-{cause.replace('_', '-')}")
    for result in results:
        if result.reason and result.verdict is Verdict.PASS:
            text, advice = f"{result.variant.name}: {result.reason}", "measure more pairs of host and pod steps"
            yield Finding(Verdict.PASS, text, advice, code=Code.OVERLAY_SHARE_UNCERTAIN)
    if fabric_result.measured:
        yield Finding(
            Verdict.PASS, f"the fabric was measured: {'; '.join(fabric_result.evidence)}", code="fabric-measured"
        )
    else:
        text = f"fabric not measured: {'; '.join(fabric_result.evidence)}"
        advice = (
            "set stressor_hypervisor or stressor_openstack_server for the nodes,"
            " and choose two on different hypervisors"
        )
        yield Finding(Verdict.PASS, text, advice, code="fabric-not-measured")
    limited = [result.variant.name for result in results if _is_tool_limited(result.variant)]
    if limited:
        text = f"{', '.join(limited)}: one thread sent all streams, so iperf3 may be the limit"
        yield Finding(Verdict.PASS, text, "use a load image with iperf3 3.16 or later", code="iperf3-single-thread")
    yield from _report_stream_scaling([result.variant for result in results if result.variant.tcp])


def _is_tool_limited(variant: NetworkVariant) -> bool:
    threads = [network_step.get_metric(1, "threads_count") for network_step in variant.steps]
    return any(count is not None and count < variant.streams for count in threads)


def _report_stream_scaling(variants: Sequence[NetworkVariant]) -> Iterator[Finding]:
    """Report if more streams do not raise pod throughput."""
    if len(variants) < 2:
        return
    few, many = min(variants, key=lambda x: x.streams), max(variants, key=lambda x: x.streams)
    with_few, with_many = few.summarize_throughput("pod"), many.summarize_throughput("pod")
    if with_few is None or with_many is None or many.streams == few.streams or _is_tool_limited(many):
        return
    if with_many.median_bps < MIN_STREAM_GAIN * with_few.median_bps:
        text = (
            f"{many.streams} streams between pods carry no more than {few.streams}:"
            f" {format_gbit(with_many.median_bps)} and"
            f" {format_gbit(with_few.median_bps)} Gbit/s;"
            " the cost is per packet, not per connection"
        )
        yield Finding(Verdict.PASS, text, code=Code.STREAMS_DO_NOT_SCALE)


def _collect_measurements(results: Iterable[VariantResult]) -> Iterator[Measurement]:
    for result in results:
        for path in ("host", "pod"):
            yield from _measure_path(result.variant, path)
        if result.share is not None:
            yield _measure_pod_share(result.variant, result.share)


def _measure_path(variant: NetworkVariant, path: str) -> Iterator[Measurement]:
    planned = sum(network_step.path == path for network_step in variant.steps)
    valid_steps = variant.get_valid_steps(path)
    if not planned:
        return
    # For TCP the sender knows the segment size. For UDP the receiver counts the datagrams.
    readings = [(RECEIVED, "received_bps", 0), (PACKET_RATE, "packets_per_s", int(variant.tcp))]
    loss = POD_LOSS if path == "pod" else HOST_LOSS
    readings.append((RETRANSMITS, "retransmits_count", 1) if variant.tcp else (loss, "lost_ratio", 0))
    for metric, name, side in readings:
        values = [v for network_step in valid_steps if (v := network_step.get_metric(side, name)) is not None]
        side_source = "iperf3, receiver" if side == 0 else "iperf3, sender"
        value = median(values) if values else None
        yield Measurement(metric.name.format(path=path, variant=variant.name), value, side_source, len(values), planned)
    traffic = [end.traffic for end in variant.get_node_facts(path) if end.traffic is not None]
    cores = [ratio for node_traffic in traffic for ratio in node_traffic.softirq_ratio.values()]
    if cores:
        source = "/proc/stat, the busiest core of both nodes"
        yield Measurement(f"{path}_{variant.name}_softirq_ratio", max(cores), source)


def _measure_pod_share(variant: NetworkVariant, share: PairedRatio) -> Measurement:
    """Include the interval only if there are enough pairs for 95 % confidence."""
    has_interval = share.confidence >= CONFIDENCE
    return Measurement(
        POD_SHARE.name.format(variant=variant.name),
        share.ratio,
        "iperf3, pairs of turns",
        share.pairs,
        len(variant.steps) // 2,
        share.low if has_interval else None,
        share.high if has_interval else None,
    )


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """Steps that differ only in `path` are compared in adjacent pairs."""
    paths_by_load = defaultdict(list)
    for params in planned.list_step_params():
        load = {**spec.DEFAULTS, **params}
        path = load.pop("path")
        paths_by_load[frozenset(load.items())].append(path)
    for paths in paths_by_load.values():
        pairs = sum(first != second for first, second in zip(paths[::2], paths[1::2], strict=False))
        if len(set(paths)) > 1 and pairs < MIN_PAIRS:
            yield EvidenceGap(
                f"a load has too few pairs of pod and host steps ({pairs}, minimum {MIN_PAIRS}): "
                "order its steps host, pod, pod, host"
            )
