"""Evaluate distributed API load: the rate that the servers answered, and the latency of all pods together."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import cast

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.series_names import format_step_source
from stressor.base.common.units import format_duration
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.api_distributed import parse, spec
from stressor.measure.workloads.api_distributed.histogram import find_quantile_bounds_s
from stressor.measure.workloads.base import capacity
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    TimeWindow,
    find_invalid_reasons,
    format_step_reasons,
    get_number,
    sort_findings,
)
from stressor.measure.workloads.base.metric import HIGHER, LOWER, PERCENTILE, TIME, Metric
from stressor.measure.workloads.base.probe_latency import list_probed_servers
from stressor.measure.workloads.base.readiness import evaluate_readiness
from stressor.measure.workloads.base.requests import describe_outage
from stressor.measure.workloads.base.spec import Params

MAX_FAILED_RATIO = 0.01
MIN_OFFERED_RATIO = 0.9
BUSY_CONNECTIONS_RATIO = 0.8
"""With this share of their connections in use on average, the pods were waiting for the servers."""
MIN_OVERLAP_RATIO = 0.5
"""Of the hold. Pods start at different times, and their rates add up only while all of them run."""
ANSWERED_RATE = Metric("requests_answered_per_s", LOWER, TIME, decides=True)
CLIENT_MEDIAN = Metric("client_{type}_p50_s", HIGHER, PERCENTILE, decides=True)
CLIENT_P99 = Metric("client_{type}_p99_s", HIGHER, PERCENTILE)
METRICS = (ANSWERED_RATE, CLIENT_MEDIAN, CLIENT_P99)


@dataclass(frozen=True, slots=True)
class StepTotals:
    """The sums over all pods of a valid step."""

    step: StepEvidence

    def sum_metric(self, name: str) -> float:
        return sum(result.metrics.get(name, 0.0) for result in self.step.results)

    def sum_param(self, name: str) -> int:
        params = cast(Params, self.step.params)
        return len(self.step.nodes) * spec.get_count(params, "pods") * spec.get_count(params, name)

    @property
    def planned_per_s(self) -> int:
        return self.sum_param("requests_per_s")

    @property
    def offered_per_s(self) -> float:
        return self.sum_metric(parse.OFFERED)

    @property
    def failed_ratio(self) -> float:
        return (self.sum_metric(parse.FAILED) + self.sum_metric(parse.REFUSED)) / self.sum_metric(parse.MADE)

    @property
    def has_writes(self) -> bool:
        return self.sum_metric(parse.WRITES_MADE) > 0

    @property
    def answered_per_s(self) -> float:
        return self.offered_per_s * (1 - self.failed_ratio)

    @property
    def is_short(self) -> bool:
        return self.offered_per_s < MIN_OFFERED_RATIO * self.planned_per_s

    @property
    def waited_for_servers(self) -> bool:
        is_busy = self.sum_metric(parse.IN_FLIGHT) >= BUSY_CONNECTIONS_RATIO * self.sum_param("connections")
        return self.is_short and is_busy

    @property
    def overlap(self) -> TimeWindow:
        """When all pods were sending. `held` starts with each node's first pod."""
        held = self.step.held or TimeWindow(0.0, 0.0)
        spread_s = max((result.metrics.get(parse.START_SPREAD, 0.0) for result in self.step.results), default=0.0)
        return TimeWindow(min(held.from_s + spread_s, held.to_s), held.to_s)

    def merge_histograms(self, topic: str = parse.HISTOGRAM_TOPIC) -> Counter[int]:
        counts = Counter[int]()
        for fact in self.step.get_facts(topic):
            counts.update({int(bound): round(get_number(fact, bound) or 0) for bound in fact if bound.isdecimal()})
        return counts


def evaluate_phase(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if over 1% of a step's requests failed, or a server was not ready. An unreached rate is a result."""
    invalid = {step.index: find_invalid_reasons(phase, step) or _describe_short_overlap(step) for step in phase.steps}
    steps = [StepTotals(step) for step in phase.steps if not invalid[step.index]]
    ready = evaluate_readiness(phase)
    bounds = capacity.find_capacity_range(list_probed_servers(phase), _list_levels(phase, steps))
    findings = tuple(finding for totals in steps for finding in _report_step(totals))
    validity = Verdict.PASS if steps and len(steps) == len(phase.steps) else Verdict.UNKNOWN
    resource = "API requests" if any(totals.has_writes for totals in steps) else "API reads"
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts((validity, ready.verdict, *(finding.severity for finding in findings))),
        measured=_summarize_best_step(steps),
        limit=f"at most {MAX_FAILED_RATIO:.0%} errors, API ready",
        bottleneck="flow control" if any(totals.sum_metric(parse.REFUSED) for totals in steps) else "",
        confidence=f"{len(steps)} of {len(phase.steps)} steps valid",
        measurements=(*(entry for totals in steps for entry in _measure_step(totals)), *ready.measurements),
        reasons=(*format_step_reasons(invalid), *ready.reasons),
        findings=sort_findings((*findings, *ready.findings)),
        capacity=bounds.build_capacity(resource, "requests/s", "on all API servers together"),
        curve=capacity.build_curve(phase, bounds) if len(bounds.results) > 1 else (),
        curve_gaps=capacity.find_curve_gaps(phase, bounds) if len(bounds.results) > 1 else (),
    )


def _describe_short_overlap(step: StepEvidence) -> tuple[str, ...]:
    totals = StepTotals(step)
    if not totals.offered_per_s:
        return ("no pod reported its requests",)
    hold_s, overlap_s = totals.sum_metric(parse.MADE) / totals.offered_per_s, totals.overlap.length_s
    if overlap_s >= MIN_OVERLAP_RATIO * hold_s:
        return ()
    return (f"the pods sent together for only {overlap_s:.0f} s of {hold_s:.0f} s",)


def _list_levels(phase: PhaseEvidence, steps: Iterable[StepTotals]) -> Iterator[capacity.LoadLevel]:
    """Yield the levels by planned rate. One that fell short counts at the rate that it reached."""
    groups = defaultdict[int, list[StepTotals]](list)
    for totals in steps:
        groups[totals.planned_per_s].append(totals)
    # An outage makes a rate bad even if it also made the step invalid.
    outages: dict[int, str] = {}
    for step in phase.steps:
        if outage := describe_outage(phase, step):
            outages.setdefault(StepTotals(step).planned_per_s, outage)
    highest_per_s = 0
    for planned_per_s in sorted({*groups, *outages}):
        group = groups[planned_per_s]
        rate_per_s = min((round(totals.offered_per_s) for totals in group if totals.is_short), default=planned_per_s)
        failure = next(filter(None, (_describe_errors(totals) or _describe_waiting(totals) for totals in group)), "")
        failure = outages.get(planned_per_s, failure)
        if failure and rate_per_s <= highest_per_s:
            # The servers collapsed below an earlier level, so only the planned rate is known to be too high.
            rate_per_s = planned_per_s
        highest_per_s = max(highest_per_s, rate_per_s)
        yield capacity.LoadLevel(rate_per_s, tuple(totals.overlap for totals in group), failure)


def _describe_errors(totals: StepTotals) -> str:
    if totals.failed_ratio <= MAX_FAILED_RATIO:
        writes, errors = totals.sum_metric(parse.WRITES_MADE), totals.sum_metric(parse.WRITE_ERRORS)
        if errors > MAX_FAILED_RATIO * writes:
            return f"of {writes:.0f} writes, {errors:.0f} failed or got a 429 (limit {MAX_FAILED_RATIO:.0%})"
        return ""
    counts = f"{totals.sum_metric(parse.REFUSED):.0f} got a 429 and {totals.sum_metric(parse.FAILED):.0f} failed"
    return f"of {totals.sum_metric(parse.MADE):.0f} requests, {counts} (limit {MAX_FAILED_RATIO:.0%})"


def _describe_waiting(totals: StepTotals) -> str:
    rates = f"{totals.answered_per_s:.0f} of {totals.planned_per_s} requests/s"
    return f"every connection was busy, and the servers answered only {rates}" if totals.waited_for_servers else ""


def _report_step(totals: StepTotals) -> Iterator[Finding]:
    level = f"at {totals.planned_per_s} requests/s"
    if errors := _describe_errors(totals):
        first = next((f"; {text}" for result in totals.step.results for text in result.problems), "")
        advice = "check the API servers' CPU, and the limits of the priority level workload-low"
        yield Finding(Verdict.FAIL, f"{level}, {errors}{first}", advice, code="api-distributed-errors")
    elif waiting := _describe_waiting(totals):
        advice = "if the API servers have CPU left, use more connections"
        yield Finding(Verdict.PASS, waiting, advice, code=Code.API_DISTRIBUTED_SATURATED)
    elif totals.is_short:
        text = f"{level}, the pods sent only {totals.offered_per_s:.0f}, although the servers kept up"
        yield Finding(Verdict.PASS, text, "use more pods or more nodes", code=Code.API_LOAD_GENERATOR_LIMIT)


def _measure_step(totals: StepTotals) -> Iterator[Measurement]:
    source, made = format_step_source("vegeta", totals.step.index), round(totals.sum_metric(parse.MADE))
    yield Measurement(parse.OFFERED, totals.offered_per_s, source, made)
    yield Measurement(ANSWERED_RATE.name, totals.answered_per_s, source, made)
    yield Measurement("requests_failed_ratio", totals.failed_ratio, source, made)
    writes = round(totals.sum_metric(parse.WRITES_MADE))
    yield from _measure_latency("read", totals.merge_histograms(), source, made - writes)
    if totals.has_writes:
        yield from _measure_latency("write", totals.merge_histograms(parse.WRITE_HISTOGRAM_TOPIC), source, writes)


def _measure_latency(request_type: str, counts: Counter[int], source: str, made: int) -> Iterator[Measurement]:
    for metric, share in ((CLIENT_MEDIAN, 0.5), (CLIENT_P99, 0.99)):
        low_s, high_s = find_quantile_bounds_s(counts, share) or (None, None)
        yield Measurement(metric.name.format(type=request_type), high_s, source, counts.total(), made, low_s, high_s)


def _summarize_best_step(steps: Sequence[StepTotals]) -> str:
    if not steps:
        return "no step was valid"
    best = max(steps, key=lambda totals: totals.answered_per_s)
    unit, label, topic = "reads/s", "p99", parse.HISTOGRAM_TOPIC
    if best.has_writes:
        unit, label, topic = "requests/s", "write p99", parse.WRITE_HISTOGRAM_TOPIC
    p99_s = find_quantile_bounds_s(best.merge_histograms(topic), 0.99)
    return f"{best.answered_per_s:.0f} {unit} answered" + (f", {label} {format_duration(p99_s[1])}" if p99_s else "")
