"""Evaluate an API load phase: failed requests, server-side latency, and API Priority and Fairness."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.series_names import format_step, format_step_reason, format_step_source
from stressor.base.common.units import format_duration
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import ApiVerb
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.engine.controller.rate_limit import DEFAULT_RATE_PER_S
from stressor.measure.workloads.api import rates, spec
from stressor.measure.workloads.api.step_stats import (
    API_SERVED_TOPIC,
    ApiServerStats,
    describe_throttling,
    find_exempting_servers,
    measure_api_step,
    measure_client_latency,
    measure_request_count,
    read_server_stats,
)
from stressor.measure.workloads.base import api_latency, capacity
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    describe_leader_change,
    find_invalid_reasons,
    format_step_reasons,
    sort_findings,
)
from stressor.measure.workloads.base.api_metrics import ServedRequests
from stressor.measure.workloads.base.capacity import CapacityRange, LoadLevel
from stressor.measure.workloads.base.metric import BASELINE_LABEL, LOWER, TIME, Metric
from stressor.measure.workloads.base.probe_latency import (
    PROBE_SOURCE,
    list_probed_servers,
    measure_slowest_median,
    report_long_round_trip,
)
from stressor.measure.workloads.base.readiness import evaluate_readiness
from stressor.measure.workloads.base.requests import describe_outage
from stressor.measure.workloads.base.slowdown import has_wide_write_margin, review_slowdown_advice

WRITE_LIMIT_S = 1.0
"""The p99 limit for single-object writes: the Kubernetes API call latency SLO (sig-scalability). The SLO for lists is
longer than the clients' timeout."""
_WRITE_VERBS = (ApiVerb.CREATE, ApiVerb.DELETE)
_RATE_ADVICE = "add API servers, give etcd faster disks, or reduce the clients that list and watch"
KNEE_RATE = Metric("knee_per_s", LOWER, TIME, decides=True, is_optional=True)


@dataclass(frozen=True, slots=True)
class ApiStep:
    """A step, with the statistics of each API server. `via_endpoint`: the load went to the kubeconfig's
    endpoint, which chose the servers. `is_judged_by_objective`: the phase's objective decides about slow writes."""

    step: StepEvidence
    server_stats: tuple[ApiServerStats, ...]
    via_endpoint: bool = False
    is_judged_by_objective: bool = False

    @property
    def client_write_p99_s(self) -> float | None:
        """The p99 of the slowest write verb, as the clients saw it."""
        names = [f"client_{verb}_p99_s" for verb in _WRITE_VERBS]
        return max((r.metrics[name] for r in self.step.results for name in names if name in r.metrics), default=None)

    @property
    def rate_per_s(self) -> int:
        """The configured request rate per server."""
        rate = self.step.params.get("requests_per_s", DEFAULT_RATE_PER_S)
        return rate if isinstance(rate, int) else DEFAULT_RATE_PER_S

    @property
    def reached_rate_per_s(self) -> int:
        """The configured rate, or the lower one that this machine could send."""
        is_limited = rates.is_limited_by_clients(self.step)
        return int(self.rate_per_s * rates.compute_sent_ratio(self.step)) if is_limited else self.rate_per_s


def evaluate_api_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if all requests succeeded, server-side write latency is within the limit, and every server stayed ready.

    In a search, a rate that fails only bounds the capacity, unless no lower rate worked. So does a written rate that a
    slow server kept the clients from reaching. An invalid written step gives UNKNOWN, but its failed requests count.
    Through the kubeconfig's endpoint, write latency is measured at the clients.
    """
    if phase.workers_only:
        phase = replace(phase, steps=tuple(map(_attribute_to_endpoint, phase.steps)))
    invalid = {step.index: find_invalid_reasons(phase, step, guard_visible=False) for step in phase.steps}
    steps = [
        ApiStep(
            step,
            tuple(read_server_stats(step)),
            phase.workers_only or bool(_list_redirected_servers(step)),
            phase.is_objective_written and spec.measures_cpu(step.params),
        )
        for step in phase.steps
    ]
    valid_steps = [entry for entry in steps if not invalid[entry.step.index]]
    ready = evaluate_readiness(phase)
    # An outage makes a rate bad even if it also made the step invalid.
    outage_steps = [entry for entry in steps if describe_outage(phase, entry.step)]
    outage_rate_per_s = min((entry.rate_per_s for entry in outage_steps), default=math.inf)
    below_outage = [entry for entry in valid_steps if entry.rate_per_s < outage_rate_per_s]
    decided_steps = [entry for entry in steps if entry in valid_steps or entry in outage_steps]
    bounds = capacity.find_capacity_range(list_probed_servers(phase), _list_levels(phase, decided_steps))
    failures = tuple(_report_failures(phase, steps, bounds))
    throttling = tuple(_report_throttling(phase, valid_steps))
    per_server_steps = [entry for entry in valid_steps if not entry.via_endpoint]
    reasons = tuple(_find_gaps(phase, per_server_steps, bounds))
    is_known = not reasons and (bounds.is_known if phase.ramp else len(valid_steps) == len(steps))
    verdicts = (Verdict.PASS if is_known else Verdict.UNKNOWN, ready.verdict, *(entry.severity for entry in failures))
    scope = _describe_scope(phase)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts(verdicts),
        measured=capacity.describe_bounds(bounds, _format_rate, scope)
        if phase.ramp and is_known
        else _summarize_best_rate([entry for entry in below_outage if not _describe_overload(phase, entry)]),
        limit=f"no errors, write p99 under {WRITE_LIMIT_S:g} s, API ready",
        bottleneck="flow control" if throttling else "",
        confidence=f"{len(valid_steps)} of {len(phase.steps)} steps valid",
        measurements=tuple(_collect_measurements(phase, valid_steps, bounds, ready.measurements)),
        reasons=(*format_step_reasons(invalid), *reasons, *ready.reasons),
        findings=sort_findings(
            (
                *failures,
                *_report_limits(phase, valid_steps, bounds),
                *_report_exemption(per_server_steps),
                *_report_redirection(phase),
                *throttling,
                *ready.findings,
            )
        ),
        capacity=bounds.build_capacity("API requests", "requests/s", scope) if not reasons else None,
        curve=capacity.build_curve(phase, bounds) if len(bounds.results) > 1 else (),
        curve_gaps=capacity.find_curve_gaps(phase, bounds) if len(bounds.results) > 1 else (),
    )


def _describe_scope(phase: PhaseEvidence) -> str:
    """All servers share one etcd, so a rate that one carried says nothing about all at once."""
    if phase.workers_only:
        return "through the API endpoint"
    return "per API server" if any(len(step.nodes) > 1 for step in phase.steps) else "on one API server"


def _format_rate(rate_per_s: float) -> str:
    return f"{rate_per_s:.0f} requests/s"


def _list_levels(phase: PhaseEvidence, steps: Sequence[ApiStep]) -> Iterator[LoadLevel]:
    groups = defaultdict[int, list[ApiStep]](list)
    for entry in steps:
        # The rate that an invalid step reached is unknown.
        is_valid = not find_invalid_reasons(phase, entry.step, guard_visible=False)
        groups[entry.reached_rate_per_s if is_valid else entry.rate_per_s].append(entry)
    for rate_per_s, group in sorted(groups.items()):
        failure = next((text for entry in group for text in _describe_overload(phase, entry)), "")
        yield LoadLevel(rate_per_s, tuple(entry.step.held for entry in group if entry.step.held), failure)


def _describe_overload(phase: PhaseEvidence, api_step: ApiStep) -> tuple[str, ...]:
    """Return why the step's rate was not carried. A search tolerates errors up to its limit."""
    max_error_ratio = phase.ramp.limits.get(rates.FAILED_RATIO_METRIC, 0.0) if phase.ramp else 0.0
    reasons = (*_describe_failures(api_step, max_error_ratio), *rates.describe_server_shortfalls(api_step.step))
    outage = describe_outage(phase, api_step.step)
    return (outage, *reasons) if outage else reasons


def _find_gaps(phase: PhaseEvidence, per_server_steps: Sequence[ApiStep], bounds: CapacityRange) -> Iterator[str]:
    """Yield what is missing for a verdict. With the probe, the clients' write latency stands in for a server's."""
    unmeasured = [entry for entry in per_server_steps if not (bounds.servers and _has_fast_client_writes(entry))]
    yield from _describe_missing_metrics(unmeasured)
    if phase.ramp and not bounds.is_known:
        yield from capacity.describe_undecided_levels(bounds.results, _format_rate)


def _has_fast_client_writes(api_step: ApiStep) -> bool:
    """A client's latency includes the server's, so it proves that the server was within the limit."""
    return api_step.client_write_p99_s is not None and api_step.client_write_p99_s < WRITE_LIMIT_S


def _collect_measurements(
    phase: PhaseEvidence, valid_steps: Sequence[ApiStep], bounds: CapacityRange, readiness: Sequence[Measurement]
) -> Iterator[Measurement]:
    """Leave out what would change the meaning of a series: steps below their rate, and a search's varying levels."""
    steps = [entry for entry in valid_steps if rates.compute_sent_ratio(entry.step) >= rates.MIN_SENT_RATIO]
    if phase.ramp is not None:
        steps = [entry for entry in steps if entry.step is phase.steps[0]]
        readiness = [entry for entry in readiness if entry.name.startswith("quiet_") or "flap" in entry.name]
    for entry in steps:
        label = capacity.FIRST_LEVEL if phase.ramp else format_step(entry.step.index)
        for measurement in _measure_step_and_verbs(phase, entry):
            yield replace(measurement, source=measurement.source.replace(format_step(entry.step.index), label))
        if bounds.servers:
            label = capacity.FIRST_LEVEL if phase.ramp else f"at {_format_rate(entry.rate_per_s)}"
            yield measure_slowest_median(label, bounds.servers, entry.step.held)
    yield from readiness
    if bounds.servers:
        yield measure_slowest_median(BASELINE_LABEL, bounds.servers, phase.before)
    if len(bounds.results) > 1 and (knee := capacity.estimate_knee(bounds)):
        yield Measurement(KNEE_RATE.name, knee.load, PROBE_SOURCE)


def _report_limits(phase: PhaseEvidence, valid_steps: Sequence[ApiStep], bounds: CapacityRange) -> Iterator[Finding]:
    """Note what ended the search other than failed requests, and what the result lacks."""
    if bounds.exceeded is not None and not bounds.exceeded.level.failure:
        rate = f"{_format_rate(bounds.exceeded.level.load)} {_describe_scope(phase)}"
        text = f"latency is higher at {rate}; {bounds.describe_limit()}"
        yield review_slowdown_advice(phase, Finding(Verdict.PASS, text, _RATE_ADVICE, code=Code.API_LOAD_SLOWS_API))
    limited = [entry for entry in valid_steps if rates.is_limited_by_clients(entry.step)]
    if limited:
        lowest = min(limited, key=lambda entry: entry.rate_per_s)
        text = (
            f"stressor sent only {lowest.reached_rate_per_s} of {_format_rate(lowest.rate_per_s)}, although the servers"
            " kept up, so no higher rate was tested"
        )
        advice = "use more clients, or run stressor on a faster machine"
        yield Finding(Verdict.PASS, text, advice, code=Code.API_LOAD_GENERATOR_LIMIT)
    else:
        yield from capacity.report_capacity_notes(phase, bounds, _format_rate)
    yield from report_long_round_trip(phase, bounds.servers)


def _attribute_to_endpoint(step: StepEvidence) -> StepEvidence:
    """Name the endpoint in place of the step's worker, which got no requests, and drop the server's metrics: a load
    balancer may have sent the scrapes before and after the load to different servers."""
    overrides = {"server": API_ENDPOINT_SOURCE, "served": None, "inqueue": None}
    return replace(
        step,
        nodes=(API_ENDPOINT_SOURCE,),
        results=tuple(replace(result, node=API_ENDPOINT_SOURCE) for result in step.results),
        facts=tuple(replace(f, data={**f.data, **overrides}) for f in step.facts if f.topic == API_SERVED_TOPIC),
    )


def _measure_step_and_verbs(phase: PhaseEvidence, api_step: ApiStep) -> Iterator[Measurement]:
    """Yield measurements of this run's requests, then of all clients' requests."""
    if phase.workers_only:
        yield measure_request_count(api_step.step)
        yield from (entry for verb in ApiVerb for entry in measure_client_latency(api_step.step, verb))
        return
    yield from measure_api_step(api_step.step, api_step.server_stats)
    if api_step.step.held is not None:
        yield from api_latency.measure_verb_latencies(
            phase, (api_step.step.held,), source_suffix=format_step_source("", api_step.step.index)
        )


def _summarize_best_rate(sustained: Sequence[ApiStep]) -> str:
    if not sustained:
        return "no step was sustained"
    best = max(sustained, key=lambda api_step: api_step.reached_rate_per_s)
    # A server's own p99 of a few hundred writes is only the edge of a bucket, and can be twice as high.
    slowest = best.client_write_p99_s
    within = "" if slowest is None else f", write p99 {format_duration(slowest)}"
    target = "each API server" if len(best.step.nodes) > 1 else f"the API server on {best.step.nodes[0]}"
    if best.via_endpoint:
        target = "the API endpoint"
    rate_per_s = best.reached_rate_per_s * (len(best.step.nodes) if best.via_endpoint else 1)
    return f"{rate_per_s} requests/s to {target}{within}"


def _describe_failures(api_step: ApiStep, max_error_ratio: float = 0.0) -> Iterator[str]:
    """Yield a message for each rejection, failure or slow write."""
    if api_step.is_judged_by_objective:
        # A light load has so few writes that their p99 is the slowest one or two. One disturbance must not decide.
        max_error_ratio = spec.MAX_FAILED_RATIO
    for result in api_step.step.results:
        if rates.compute_error_ratio(result) <= max_error_ratio:
            continue
        made = result.metrics.get("requests_made_count", 0.0)
        if refused := result.metrics.get("requests_refused_count"):
            yield f"{result.node} rejected {refused:.0f} of {made:.0f} requests (429)"
        if failed := result.metrics.get("requests_failed_count"):
            statuses = _format_error_statuses(api_step.server_stats, result.node)
            yield f"{failed:.0f} of {made:.0f} requests to {result.node} failed{statuses}"
    if api_step.is_judged_by_objective:
        return
    if api_step.via_endpoint and (p99_s := api_step.client_write_p99_s or 0.0) >= WRITE_LIMIT_S:
        yield f"writes took {format_duration(p99_s)} at the client (p99, limit {WRITE_LIMIT_S:g} s)"
    for stats in api_step.server_stats:
        for verb, latencies in stats.verbs.items():
            if verb in _WRITE_VERBS and latencies.above_s >= WRITE_LIMIT_S:
                took = format_duration(latencies.p99_s)
                yield f"{stats.server} took {took} to {verb} an object (p99, limit {WRITE_LIMIT_S:g} s)"


def _format_error_statuses(server_stats: Sequence[ApiServerStats], server: str) -> str:
    """Format the server's unsuccessful responses by status."""
    answers: Mapping[str, int] = next((a.responses or {} for a in server_stats if a.server == server), {})
    bad = [f"{count} x {answer}" for answer, count in answers.items() if not answer.startswith("2")]
    return f" ({', '.join(bad)})" if bad else ""


def _describe_missing_metrics(api_steps: Sequence[ApiStep]) -> Iterator[str]:
    for api_step in api_steps:
        for stats in api_step.server_stats:
            if stats.served is None:
                yield format_step_reason(api_step.step.index, f"no request metrics from {stats.server}: {stats.error}")
                continue
            for verb in _find_untimed_verbs(api_step.step.results, stats.server, stats.served):
                message = f"{stats.server} reports no latency for {verb} requests"
                yield format_step_reason(api_step.step.index, message)


def _find_untimed_verbs(results: Sequence[LoadResult], server: str, served: ServedRequests) -> Iterator[ApiVerb]:
    """Yield the write verbs that clients completed but the server's metrics lack."""
    metrics = [entry.metrics for entry in results if entry.node == server]
    for verb in _WRITE_VERBS:
        if verb not in served.verbs and any(entry.get(f"client_{verb}_count") for entry in metrics):
            yield verb


def _report_failures(phase: PhaseEvidence, steps: Sequence[ApiStep], bounds: CapacityRange) -> Iterator[Finding]:
    """Report each completed step whose rate was not carried."""
    for entry in steps:
        held, lines = entry.step.held, _describe_overload(phase, entry)
        if held is None or entry.step.stopped or describe_leader_change(phase, held) or not lines:
            continue
        has_lower_rate = any(not r.level.failure and r.level.load < entry.rate_per_s for r in bounds.results)
        is_failure = not has_lower_rate or (phase.ramp is None and any(_describe_failures(entry)))
        text = f"{entry.rate_per_s} requests/s per API server was not sustained: {'; '.join(lines)}"
        if is_failure:
            yield Finding(Verdict.FAIL, text, _RATE_ADVICE, code=Code.API_RATE_NOT_SUSTAINED)
        else:
            yield Finding(Verdict.PASS, text, _RATE_ADVICE, code=Code.API_RATE_LIMIT_FOUND)


def _report_exemption(api_steps: Sequence[ApiStep]) -> Iterator[Finding]:
    """Report once for all steps, because the cause is the credentials."""
    servers = sorted({server for api_step in api_steps for server in find_exempting_servers(api_step.server_stats)})
    if servers:
        names = ", ".join(servers)
        text = f"these credentials are exempt from flow control on {names}, so flow control was not tested"
        advice = "use a kubeconfig whose user is not in the group system:masters"
        yield Finding(Verdict.PASS, text, advice, code="api-flow-control-exempt")


def _list_redirected_servers(step: StepEvidence) -> list[str]:
    return [str(data.get("server")) for data in step.get_facts(API_SERVED_TOPIC) if data.get("through_endpoint")]


def _report_redirection(phase: PhaseEvidence) -> Iterator[Finding]:
    if servers := sorted({server for step in phase.steps for server in _list_redirected_servers(step)}):
        text = (
            f"the load for {', '.join(servers)} went through the kubeconfig's endpoint, because the servers do not "
            "accept its identity; the endpoint chose the server for each request, and adds to the client latency"
        )
        advice = "to load each API server separately, use a context that points at the API servers"
        yield Finding(Verdict.PASS, text, advice, code="api-load-through-endpoint")


def _report_throttling(phase: PhaseEvidence, api_steps: Sequence[ApiStep]) -> Iterator[Finding]:
    """Queuing is normal flow control, so it is informational. Far from the objective, only rejections get advice."""
    has_wide_margin = has_wide_write_margin(phase)
    for api_step in api_steps:
        advice = "`kubectl get --raw /debug/api_priority_and_fairness/dump_priority_levels`"
        has_rejections = any(level.rejected for stats in api_step.server_stats for level in stats.levels)
        if has_wide_margin and not has_rejections:
            advice = ""
        for description in describe_throttling(api_step.server_stats):
            text = f"at {api_step.rate_per_s} requests/s flow control throttled requests: {description}"
            yield Finding(Verdict.PASS, text, advice, code=Code.API_FLOW_CONTROL_THROTTLED)
