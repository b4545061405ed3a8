"""Check that each part of a soak ran at its level. A part without a good result is never assumed to have run."""

from collections.abc import Iterator

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import StepPart
from stressor.engine.controller.capacity.backlog import MAX_IN_FLIGHT, is_backlog_full
from stressor.engine.controller.parts import format_result_source
from stressor.measure.soak.parts import PART_TITLES, REQUESTS_PER_S, describe_part
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.api_distributed import spec as generator_spec
from stressor.measure.workloads.api_distributed.parse import MEAN_LATENCY, OFFERED
from stressor.measure.workloads.base.analysis import StepEvidence, get_number
from stressor.measure.workloads.base.stress_ng import compute_busy_cores
from stressor.measure.workloads.pods_held import spec as pods_held_spec

MAX_FAILED_REQUEST_RATIO = 0.01
"""Our own choice: hours of requests may meet a dropped connection."""


def find_part_problems(step: StepEvidence) -> Iterator[str]:
    """Yield why a part cannot be shown to have run. A stopped step has no results."""
    for part, node, result in () if step.stopped else _iter_results(step):
        subject = f"{_get_title(part)} on {node}"
        if result is None:
            yield f"{subject}: no result"
        elif result.verdict is not Verdict.PASS or _has_unsent_requests(result):
            yield f"{subject}: {'; '.join(result.problems) or result.verdict}"
        elif shortfall := _describe_shortfall(part, result):
            yield f"{subject}: {shortfall}"


def find_problems_before_stop(step: StepEvidence) -> Iterator[str]:
    """Yield the loads that had already failed. A short or missing result is expected only after the stop."""
    for result in step.results_before_stop:
        if result.verdict is not Verdict.PASS:
            yield f"{result.node}: {'; '.join(result.problems) or result.verdict}"


def report_parts(step: StepEvidence) -> Iterator[Finding]:
    """Report the parts that were left out, and load that the cluster did not carry."""
    yield from _report_low_cpu(step)
    for part in step.parts:
        if not part.nodes:
            yield Finding(Verdict.PASS, describe_part(part), code=Code.SOAK_PART_LEFT_OUT)
    for part, node, result in _iter_results(step):
        if result is not None and result.verdict is Verdict.PASS:
            yield from _report_failed_requests("the API" if part.kind == generator_spec.KIND else node, result)
            yield from _report_low_throughput(part, result)
            yield from _report_saturated_api(part, result)
        elif result is not None and result.verdict is Verdict.FAIL and part.kind == pods_held_spec.KIND:
            advice = "check that node's kubelet, runtime and memory, or lower the stages"
            yield Finding(Verdict.FAIL, "; ".join(result.problems), advice, code="soak-pods-lost")


def list_completed_parts(step: StepEvidence) -> tuple[str, ...]:
    """Return the titles of the parts that passed on all their nodes."""
    incomplete = [part for part, _, result in _iter_results(step) if not result or result.verdict is not Verdict.PASS]
    return tuple(_get_title(part) for part in step.parts if part.nodes and part not in incomplete)


def _get_title(part: StepPart) -> str:
    return PART_TITLES.get(part.kind, part.kind)


def _iter_results(step: StepEvidence) -> Iterator[tuple[StepPart, str, LoadResult | None]]:
    by_source = {result.node: result for result in step.results}
    for part in step.parts:
        for node in part.nodes:
            yield part, node, by_source.get(format_result_source(node, part.kind))


def _has_unsent_requests(result: LoadResult) -> bool:
    metrics = result.metrics
    return metrics.get("requests_made_count", 0.0) < MIN_DELIVERED_RATIO * metrics.get("requests_asked_count", 0.0)


def _describe_shortfall(part: StepPart, result: LoadResult) -> str:
    """A stage that stayed below its level shows nothing about that level (I12)."""
    planned, reached = get_number(part.params, REQUESTS_PER_S) or 0.0, result.metrics.get(OFFERED, 0.0)
    if part.kind != generator_spec.KIND or reached >= MIN_DELIVERED_RATIO * planned:
        return ""
    return f"only {reached:.0f} of {planned:g} requests/s"


def _report_low_cpu(step: StepEvidence) -> Iterator[Finding]:
    """As in a CPU search, the objective decides, and the answer has only the cores that the pods got (I12)."""
    levels = read_step_levels(step.params, step.parts)
    if step.stopped or not levels.stage or not levels.cores:
        return
    low_cores = {}
    for result in step.results:
        cores = compute_busy_cores(result.metrics)
        if result.node in step.nodes and cores is not None and cores < MIN_DELIVERED_RATIO * levels.cores:
            low_cores[result.node] = cores
    if low_cores:
        text = (
            f"pods on {format_name_list(sorted(low_cores))} got as little as "
            f"{format_number(min(low_cores.values()), 2)} of {levels.cores:g} cores (limit {MIN_DELIVERED_RATIO:.0%})"
        )
        advice = "check for other work on those nodes or on their hypervisor, or plan for the cores that they got"
        yield Finding(Verdict.PASS, text, advice, code=Code.SOAK_CPU_LOW)


def _report_saturated_api(part: StepPart, result: LoadResult) -> Iterator[Finding]:
    """With a bounded backlog, an API at its limit serves less, and need not miss the objective."""
    bound, metrics = get_number(part.params, MAX_IN_FLIGHT), result.metrics
    shortfall = _describe_shortfall(part, result)
    if bound and shortfall and is_backlog_full(metrics.get(OFFERED, 0.0), metrics.get(MEAN_LATENCY, 0.0), bound):
        text = (
            f"the API served {shortfall} with {part.params.get('writes')} writes "
            f"(limit {MIN_DELIVERED_RATIO:.0%}), and the others had to wait"
        )
        advice = "check etcd's disk, the admission webhooks and the API servers' CPU, or lower the stages"
        yield Finding(Verdict.FAIL, text, advice, code=Code.SOAK_API_SATURATED)


def _report_failed_requests(server: str, result: LoadResult) -> Iterator[Finding]:
    sent = result.metrics.get("requests_made_count", 0.0)
    failed = result.metrics.get("requests_failed_count", 0.0) + result.metrics.get("requests_refused_count", 0.0)
    if failed > MAX_FAILED_REQUEST_RATIO * sent:
        text = (
            f"{failed:.0f} of {sent:.0f} requests to {server} failed, timed out or were throttled "
            f"(limit {MAX_FAILED_REQUEST_RATIO:.0%})"
        )
        advice = "read that API server's log, or send fewer requests"
        yield Finding(Verdict.FAIL, text, advice, code=Code.SOAK_REQUESTS_FAILED)
    if denied := result.metrics.get("requests_denied_count"):
        text = f"{denied:.0f} of {sent:.0f} requests to {server} were denied (401 or 403) or had no credential"
        yield Finding(Verdict.PASS, text, "check that the credential renews in time", code="soak-requests-denied")


def _report_low_throughput(part: StepPart, result: LoadResult) -> Iterator[Finding]:
    planned_mbps, received_bps = get_number(part.params, "rate_mbps"), result.metrics.get("received_bps")
    if planned_mbps and received_bps is not None and received_bps < MIN_DELIVERED_RATIO * planned_mbps * 1e6:
        text = f"the pod network carried {format_number(received_bps / 1e6, 3)} of {planned_mbps:g} Mbit/s"
        advice = "run the `network` suite to find the limit, or send less traffic"
        yield Finding(Verdict.FAIL, text, advice, code=Code.SOAK_THROUGHPUT_LOW)
