"""Evaluate an API load phase: failed requests, server-side latency, and API Priority and Fairness."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.common.results import Finding, Measurement, PhaseResult
from stressor.common.verdict import merge_verdicts
from stressor.controller.rate_limit import DEFAULT_RATE_PER_S
from stressor.core.api_answers import ServedRequests
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.validity import describe_leader_change, find_invalid_reasons
from stressor.findings import by_verb
from stressor.findings.api_facts import ApiServerStats, read_server_stats
from stressor.findings.api_figures import describe_throttling, find_exempting_servers, measure_api_step
from stressor.findings.order import format_step_reasons, sort_findings
from stressor.findings.part import format_latency
from stressor.findings.readiness import evaluate_readiness
from stressor.model import ApiVerb, LoadResult, Verdict

WRITE_LIMIT_S = 1.0
"""The p99 limit for single-object writes: the Kubernetes API call latency SLO (sig-scalability). The SLO for lists is
longer than the clients' timeout."""
_WRITE_VERBS = (ApiVerb.CREATE, ApiVerb.DELETE)


@dataclass(frozen=True, slots=True)
class ApiStep:
    """A step, with the statistics of each API server."""

    step: StepEvidence
    server_stats: tuple[ApiServerStats, ...]

    @property
    def rate_per_s(self) -> int:
        """The configured request rate per server."""
        rate = self.step.params.get("requests_per_s", DEFAULT_RATE_PER_S)
        return rate if isinstance(rate, int) else DEFAULT_RATE_PER_S


def evaluate_api_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step made all its requests, all succeeded, server-side write latency is within the limit, and every
    server stayed ready.

    An invalid step or missing server metrics give UNKNOWN. Failed requests count even if timeouts left the step short
    of its request count.
    """
    invalid = {step.index: find_invalid_reasons(phase, step, guard_visible=False) for step in phase.steps}
    valid_steps = [ApiStep(entry, tuple(read_server_stats(entry))) for entry in phase.steps if not invalid[entry.index]]
    ready = evaluate_readiness(phase)
    completed_steps = [
        ApiStep(entry, tuple(read_server_stats(entry)))
        for entry in phase.steps
        if entry.held and not entry.stopped and not describe_leader_change(phase, entry.held)
    ]
    failed_steps = [(entry, lines) for entry in completed_steps if (lines := tuple(_describe_failures(entry)))]
    missing_metrics = tuple(_describe_missing_metrics(valid_steps))
    validity = Verdict.PASS if len(valid_steps) == len(phase.steps) and not missing_metrics else Verdict.UNKNOWN
    sustained = Verdict.FAIL if failed_steps else Verdict.PASS
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts((sustained, validity, ready.verdict)),
        measured=_summarize_best_rate([entry for entry in valid_steps if not any(_describe_failures(entry))]),
        limit=f"no errors, write p99 under {WRITE_LIMIT_S:g} s, API ready",
        bottleneck=_find_bottleneck(valid_steps),
        confidence=f"{len(valid_steps)} of {len(phase.steps)} steps valid",
        measurements=(
            *(f for entry in valid_steps for f in _measure_step_and_verbs(phase, entry)),
            *ready.measurements,
        ),
        reasons=(*format_step_reasons(invalid), *missing_metrics, *ready.reasons),
        findings=sort_findings(
            (
                *_report_failures(failed_steps),
                *_report_exemption(valid_steps),
                *_report_throttling(valid_steps),
                *ready.findings,
            )
        ),
    )


def _measure_step_and_verbs(phase: PhaseEvidence, api_step: ApiStep) -> Iterator[Measurement]:
    """Yield measurements of this run's requests, then of all clients' requests."""
    yield from measure_api_step(api_step.step, api_step.server_stats)
    if api_step.step.held is not None:
        yield from by_verb.measure_verb_latencies(
            phase, (api_step.step.held,), source_suffix=f", step {api_step.step.index}"
        )


def _summarize_best_rate(sustained: Sequence[ApiStep]) -> str:
    if not sustained:
        return "no step was sustained"
    best = max(sustained, key=lambda api_step: api_step.rate_per_s)
    slowest = max(_list_write_latencies(best), default=None)
    within = "" if slowest is None else f", write p99 {format_latency(slowest)}"
    return f"{best.rate_per_s} requests/s to each API server{within}"


def _list_write_latencies(api_step: ApiStep) -> Iterator[float]:
    for stats in api_step.server_stats:
        verbs = {} if stats.served is None else stats.served.verbs
        yield from (verbs[verb].p99_s for verb in _WRITE_VERBS if verb in verbs)


def _describe_failures(api_step: ApiStep) -> Iterator[str]:
    """Yield a message for each rejection, failure or slow write."""
    for result in api_step.step.results:
        made = result.metrics.get("requests_made_count", 0.0)
        if refused := result.metrics.get("requests_refused_count"):
            yield f"{result.node} rejected {refused:.0f} of {made:.0f} requests (429)"
        if failed := result.metrics.get("requests_failed_count"):
            statuses = _format_error_statuses(api_step.server_stats, result.node)
            yield f"{failed:.0f} of {made:.0f} requests to {result.node} failed{statuses}"
    for stats in api_step.server_stats:
        for verb, latencies in ({} if stats.served is None else stats.served.verbs).items():
            if verb in _WRITE_VERBS and latencies.above_s >= WRITE_LIMIT_S:
                yield f"{stats.server} took {format_latency(latencies.p99_s)} to {verb} an object (p99, limit {WRITE_LIMIT_S:g} s)"


def _format_error_statuses(server_stats: Sequence[ApiServerStats], server: str) -> str:
    """Format the server's unsuccessful responses by status."""
    answers: Mapping[str, int] = next((a.responses or {} for a in server_stats if a.server == server), {})
    bad = [f"{count} x {answer}" for answer, count in answers.items() if not answer.startswith("2")]
    return f" ({', '.join(bad)})" if bad else ""


def _describe_missing_metrics(api_steps: Sequence[ApiStep]) -> Iterator[str]:
    for api_step in api_steps:
        for stats in api_step.server_stats:
            if stats.served is None:
                yield f"step {api_step.step.index}: no request metrics from {stats.server}: {stats.error}"
                continue
            for verb in _find_untimed_verbs(api_step.step.results, stats.server, stats.served):
                message = f"{stats.server} reports no latency for {verb} requests"
                yield f"step {api_step.step.index}: {message}"


def _find_untimed_verbs(results: Sequence[LoadResult], server: str, served: ServedRequests) -> Iterator[ApiVerb]:
    """Yield the write verbs that clients completed but the server's metrics lack."""
    metrics = [entry.metrics for entry in results if entry.node == server]
    for verb in _WRITE_VERBS:
        if verb not in served.verbs and any(entry.get(f"client_{verb}_count") for entry in metrics):
            yield verb


def _report_failures(failed_steps: Sequence[tuple[ApiStep, tuple[str, ...]]]) -> Iterator[Finding]:
    for api_step, lines in failed_steps:
        text = f"{api_step.rate_per_s} requests/s per API server was not sustained: {'; '.join(lines)}"
        advice = "add API servers, give etcd faster disks, or reduce the clients that list and watch"
        yield Finding(Verdict.FAIL, text, advice, code="api-rate-not-sustained")


def _report_exemption(api_steps: Sequence[ApiStep]) -> Iterator[Finding]:
    """Report once for all steps, because the cause is the credentials."""
    servers = sorted({server for api_step in api_steps for server in find_exempting_servers(api_step.server_stats)})
    if servers:
        names = ", ".join(servers)
        text = f"these credentials are exempt from flow control on {names}, so flow control was not tested"
        advice = "use a kubeconfig whose user is not in the group system:masters"
        yield Finding(Verdict.UNKNOWN, text, advice, code="api-flow-control-exempt")


def _report_throttling(api_steps: Sequence[ApiStep]) -> Iterator[Finding]:
    """Queuing is normal flow control, so it is informational."""
    for api_step in api_steps:
        for level in describe_throttling(api_step.server_stats):
            text = f"at {api_step.rate_per_s} requests/s flow control throttled requests: {level}"
            advice = "kubectl get --raw /debug/api_priority_and_fairness/dump_priority_levels"
            yield Finding(Verdict.PASS, text, advice, code="api-flow-control-throttled")


def _find_bottleneck(api_steps: Sequence[ApiStep]) -> str:
    return (
        "flow control"
        if any(True for api_step in api_steps for _ in describe_throttling(api_step.server_stats))
        else ""
    )
