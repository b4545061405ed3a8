"""Evaluate an API load phase: failed requests, server-side latency, and API Priority and Fairness."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from stressor.common.results import Finding, Measurement, PhaseResult
from stressor.common.units import format_duration
from stressor.common.verdict import merge_verdicts
from stressor.controller.rate_limit import DEFAULT_RATE_PER_S
from stressor.model import API_ENDPOINT_SOURCE, ApiVerb, LoadResult, Verdict
from stressor.workloads.api.parse import PriorityLevelStats, RequestLatencies, ServedRequests
from stressor.workloads.base import api_latency
from stressor.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    decode_record,
    describe_leader_change,
    find_invalid_reasons,
    format_step_reasons,
    sort_findings,
)
from stressor.workloads.base.readiness import evaluate_readiness

API_SERVED_TOPIC = "api_served"
FAILED_RATIO_METRIC = "requests_failed_ratio"
"""Errors, timeouts, 429s and requests that could not be sent, as a share of those offered."""
WAITING_RATIO_METRIC = "waiting_for_server_ratio"
MIN_WAITING_RATIO = 0.5
"""If the clients waited for answers for this share of their time, the server caused a shortfall of requests."""


@dataclass(frozen=True, slots=True)
class ApiServerStats:
    """One server's statistics for a step. If `served` is None, `error` says why.

    `responses` counts what its clients received, by HTTP status. `inqueue` is the longest queue of each priority level
    over `polls` polls, or None if it was never read.
    """

    server: str
    served: ServedRequests | None
    error: str = ""
    responses: Mapping[str, int] | None = None
    inqueue: Mapping[str, int] | None = None
    polls: int = 0

    @property
    def verbs(self) -> Mapping[str, RequestLatencies]:
        return {} if self.served is None else self.served.verbs

    @property
    def levels(self) -> tuple[PriorityLevelStats, ...]:
        return () if self.served is None else self.served.levels or ()


def read_server_stats(step: StepEvidence) -> Iterator[ApiServerStats]:
    """Yield the statistics of each server. Missing or malformed facts are unknown."""
    by_server = {data.get("server"): data for data in step.get_facts(API_SERVED_TOPIC)}
    for server in step.nodes:
        try:
            yield _parse_server_stats(server, by_server[server])
        except (KeyError, TypeError, ValueError):
            yield ApiServerStats(server, None, "its metrics were not read")


def _parse_server_stats(server: str, data: Mapping[str, Any]) -> ApiServerStats:
    served, inqueue = data["served"], data["inqueue"]
    return ApiServerStats(
        server,
        None if served is None else decode_record(ServedRequests, served),
        data["why"],
        dict(data["answers"]),
        None if inqueue is None else dict(inqueue),
        data["looks"],
    )


# Measurements of one step: latencies are those of the slowest server, and counts are summed over all.

QUEUE_POLL_PERIOD_S = 10.0
"""The shortest interval at which the sampler reads a server's queues."""
MIN_QUEUE_WAIT_S = 0.005
"""The first bucket of the flow control histogram: shorter waits are not resolved."""


def _measure_request_count(step: StepEvidence) -> Measurement:
    made, planned = (
        int(sum(result.metrics.get(f"requests_{kind}_count", 0.0) for result in step.results))
        for kind in ("made", "asked")
    )
    source = f"this run's clients, step {step.index}"
    return Measurement("requests_made_count", float(made), source, made, planned)


def measure_api_step(step: StepEvidence, server_stats: Sequence[ApiServerStats]) -> Iterator[Measurement]:
    """Yield all measurements of a step."""
    yield _measure_request_count(step)
    for verb in ApiVerb:
        yield from _measure_server_latency(step, server_stats, verb)
        yield from _measure_client_latency(step, verb)
    yield _measure_rejections(step, server_stats)
    yield from _measure_flow_control(step, server_stats)


def describe_throttling(server_stats: Sequence[ApiServerStats]) -> Iterator[str]:
    """Yield a message for each priority level that queued or rejected requests."""
    for stats in server_stats:
        for level in stats.levels:
            if level.rejected:
                yield f"{stats.server} rejected {level.rejected} requests at priority level {level.name}"
            elif level.waits is not None and level.waits.above_s >= MIN_QUEUE_WAIT_S:
                wait = format_duration(level.waits.p99_s)
                yield f"on {stats.server} requests at priority level {level.name} waited up to {wait}"


def find_exempting_servers(server_stats: Sequence[ApiServerStats]) -> Iterator[str]:
    """Yield the servers that certainly exempted this run from flow control.

    Flow control times every request except at the `exempt` level (apf_filter.go), so a server that timed fewer requests
    than it answered for these clients exempted them.
    """
    for stats in server_stats:
        answered = sum(n for status, n in (stats.responses or {}).items() if status.isdigit())
        timed = sum(0 if level.waits is None else level.waits.count for level in stats.levels)
        if stats.served is not None and stats.served.levels is not None and timed < answered:
            yield stats.server


def _measure_server_latency(
    step: StepEvidence, server_stats: Sequence[ApiServerStats], verb: ApiVerb
) -> Iterator[Measurement]:
    """Yield server-side latencies. Watch durations are meaningless, so they are skipped."""
    if verb is ApiVerb.WATCH:
        return
    by_server = [(stats.server, stats.verbs[verb]) for stats in server_stats if verb in stats.verbs]
    server, latencies = max(by_server, key=lambda entry: entry[1].p99_s, default=("the API servers", None))
    source = f"apiserver_request_duration_seconds of {server}, step {step.index}"
    expected = next((_get_client_count(entry, verb) for entry in step.results if entry.node == server), None)
    p50_s, p99_s, count = (latencies.p50_s, latencies.p99_s, latencies.count) if latencies else (None, None, 0)
    yield Measurement(f"api_{verb}_p50_s", p50_s, source, count, expected)
    yield Measurement(f"api_{verb}_p99_s", p99_s, source, count, expected)


def _get_client_count(result: LoadResult, verb: ApiVerb) -> int | None:
    count = result.metrics.get(f"client_{verb}_count")
    return None if count is None else int(count)


def _measure_client_latency(step: StepEvidence, verb: ApiVerb) -> Iterator[Measurement]:
    """Yield the client-side latencies of the slowest server."""
    results = [result for result in step.results if f"client_{verb}_p99_s" in result.metrics]
    if not results:
        return
    slowest = max(results, key=lambda result: result.metrics[f"client_{verb}_p99_s"])
    source = f"this run's clients of {slowest.node}, step {step.index}"
    for name in (f"client_{verb}_p50_s", f"client_{verb}_p99_s"):
        yield Measurement(name, slowest.metrics.get(name), source, _get_client_count(slowest, verb))


def _measure_rejections(step: StepEvidence, server_stats: Sequence[ApiServerStats]) -> Measurement:
    """Count 429 responses to all clients. The sum is unknown if any server does not report them."""
    reported = [stats.served.throttled for stats in server_stats if stats.served is not None]
    counts = [count for count in reported if count is not None]
    total = float(sum(counts)) if counts and len(counts) == len(server_stats) else None
    source = f"apiserver_request_total, step {step.index}"
    return Measurement("api_429_count", total, source, len(counts), len(server_stats))


def _measure_flow_control(step: StepEvidence, server_stats: Sequence[ApiServerStats]) -> Iterator[Measurement]:
    names = sorted({level.name for stats in server_stats for level in stats.levels})
    if not names:
        # The source identifies a series in the history, so its wording must not change.
        source = f"no API server tells of flow control, step {step.index}"
        yield Measurement("queue_wait_p99_s", None, source, 0, len(server_stats))
    for name in names:
        yield from _measure_priority_level(step, server_stats, name)


def _measure_priority_level(
    step: StepEvidence, server_stats: Sequence[ApiServerStats], name: str
) -> Iterator[Measurement]:
    reporting = [entry for entry in server_stats if entry.served is not None and entry.served.levels is not None]
    matching = [(entry.server, lv) for entry in reporting for lv in entry.levels if lv.name == name]
    waits = [(server, level.waits) for server, level in matching if level.waits is not None]
    source = f"priority level {name}, step {step.index}"
    if waits:
        server, slowest = max(waits, key=lambda entry: entry[1].p99_s)
        yield Measurement("queue_wait_p99_s", slowest.p99_s, f"{server}, {source}", slowest.count)
    rejected = float(sum(level.rejected for _, level in matching))
    complete = len(reporting) == len(server_stats)
    yield Measurement("queue_rejected_count", rejected if complete else None, source, len(reporting), len(server_stats))
    yield _measure_queue_length(step, server_stats, name, source)


def _measure_queue_length(
    step: StepEvidence, server_stats: Sequence[ApiServerStats], name: str, source: str
) -> Measurement:
    """Measure the longest queue that any poll saw."""
    lengths = [stats.inqueue.get(name, 0) for stats in server_stats if stats.inqueue is not None]
    held_s = 0.0 if step.held is None else step.held.length_s
    polls, expected = sum(stats.polls for stats in server_stats), int(held_s / QUEUE_POLL_PERIOD_S)
    longest = float(max(lengths)) if lengths else None
    return Measurement("queue_inqueue_count", longest, source, polls, expected * len(server_stats))


# The verdict of the phase.

WRITE_LIMIT_S = 1.0
"""The p99 limit for single-object writes: the Kubernetes API call latency SLO (sig-scalability). The SLO for lists is
longer than the clients' timeout."""
_WRITE_VERBS = (ApiVerb.CREATE, ApiVerb.DELETE)


@dataclass(frozen=True, slots=True)
class ApiStep:
    """A step, with the statistics of each API server. `via_endpoint`: the load went to the kubeconfig's
    endpoint, which chose the servers."""

    step: StepEvidence
    server_stats: tuple[ApiServerStats, ...]
    via_endpoint: bool = False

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


def evaluate_api_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step made all its requests, all succeeded, server-side write latency is within the limit, and every
    server stayed ready.

    An invalid step or missing server metrics give UNKNOWN. Failed requests count even if timeouts left the step short
    of its request count. Through the kubeconfig's endpoint, write latency is measured at the clients.
    """
    if phase.workers_only:
        phase = replace(phase, steps=tuple(map(_attribute_to_endpoint, phase.steps)))
    invalid = {step.index: find_invalid_reasons(phase, step, guard_visible=False) for step in phase.steps}
    steps = [
        ApiStep(step, tuple(read_server_stats(step)), phase.workers_only or bool(_list_redirected_servers(step)))
        for step in phase.steps
    ]
    valid_steps = [entry for entry in steps if not invalid[entry.step.index]]
    ready = evaluate_readiness(phase)
    completed_steps = [
        entry
        for entry in steps
        if entry.step.held and not entry.step.stopped and not describe_leader_change(phase, entry.step.held)
    ]
    failed_steps = [(entry, lines) for entry in completed_steps if (lines := tuple(_describe_failures(entry)))]
    throttling = tuple(_report_throttling(valid_steps))
    per_server_steps = [entry for entry in valid_steps if not entry.via_endpoint]
    missing_metrics = tuple(_describe_missing_metrics(per_server_steps))
    validity = Verdict.PASS if len(valid_steps) == len(phase.steps) and not missing_metrics else Verdict.UNKNOWN
    sustained = Verdict.FAIL if failed_steps else Verdict.PASS
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts((sustained, validity, ready.verdict)),
        measured=_summarize_best_rate([entry for entry in valid_steps if not any(_describe_failures(entry))]),
        limit=f"no errors, write p99 under {WRITE_LIMIT_S:g} s, API ready",
        bottleneck="flow control" if throttling else "",
        confidence=f"{len(valid_steps)} of {len(phase.steps)} steps valid",
        measurements=(
            *(f for entry in valid_steps for f in _measure_step_and_verbs(phase, entry)),
            *ready.measurements,
        ),
        reasons=(*format_step_reasons(invalid), *missing_metrics, *ready.reasons),
        findings=sort_findings(
            (
                *_report_failures(failed_steps),
                *_report_exemption(per_server_steps),
                *_report_redirection(phase),
                *throttling,
                *ready.findings,
            )
        ),
    )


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
        yield _measure_request_count(api_step.step)
        yield from (entry for verb in ApiVerb for entry in _measure_client_latency(api_step.step, verb))
        return
    yield from measure_api_step(api_step.step, api_step.server_stats)
    if api_step.step.held is not None:
        yield from api_latency.measure_verb_latencies(
            phase, (api_step.step.held,), source_suffix=f", step {api_step.step.index}"
        )


def _summarize_best_rate(sustained: Sequence[ApiStep]) -> str:
    if not sustained:
        return "no step was sustained"
    best = max(sustained, key=lambda api_step: api_step.rate_per_s)
    writes_s = (stats.verbs[verb].p99_s for stats in best.server_stats for verb in _WRITE_VERBS if verb in stats.verbs)
    slowest = best.client_write_p99_s if best.via_endpoint else max(writes_s, default=None)
    within = "" if slowest is None else f", write p99 {format_duration(slowest)}"
    target = "the API endpoint" if best.via_endpoint else "each API server"
    rate_per_s = best.rate_per_s * (len(best.step.nodes) if best.via_endpoint else 1)
    return f"{rate_per_s} requests/s to {target}{within}"


def _describe_failures(api_step: ApiStep) -> Iterator[str]:
    """Yield a message for each rejection, failure or slow write."""
    for result in api_step.step.results:
        made = result.metrics.get("requests_made_count", 0.0)
        if refused := result.metrics.get("requests_refused_count"):
            yield f"{result.node} rejected {refused:.0f} of {made:.0f} requests (429)"
        if failed := result.metrics.get("requests_failed_count"):
            statuses = _format_error_statuses(api_step.server_stats, result.node)
            yield f"{failed:.0f} of {made:.0f} requests to {result.node} failed{statuses}"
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


def _report_throttling(api_steps: Sequence[ApiStep]) -> Iterator[Finding]:
    """Queuing is normal flow control, so it is informational."""
    for api_step in api_steps:
        for level in describe_throttling(api_step.server_stats):
            text = f"at {api_step.rate_per_s} requests/s flow control throttled requests: {level}"
            advice = "kubectl get --raw /debug/api_priority_and_fairness/dump_priority_levels"
            yield Finding(Verdict.PASS, text, advice, code="api-flow-control-throttled")
