"""The request rate that an API step reached, and whose limit a shortfall was."""

from collections.abc import Iterator

from stressor.base.model.outcomes import LoadResult
from stressor.measure.workloads.base.analysis import StepEvidence

FAILED_RATIO_METRIC = "requests_failed_ratio"
"""Errors, timeouts, 429s and requests that could not be sent, as a share of those offered."""
WAITING_RATIO_METRIC = "waiting_for_server_ratio"
BLOCKED_RATIO_METRIC = "blocked_by_server_ratio"
"""The share of the offered requests that were not sent because the server was slow."""
MIN_WAITING_RATIO = 0.5
"""If the clients waited for answers for this share of their time, the server caused a shortfall of requests."""
MIN_SENT_RATIO = 0.99
"""Of the offered requests. A late tick of the controller can drop a few."""


def compute_sent_ratio(step: StepEvidence) -> float:
    """Return the lowest share of its offered requests that any server was sent."""
    return min(map(_compute_sent_ratio, step.results), default=0.0)


def describe_server_shortfalls(step: StepEvidence) -> Iterator[str]:
    """Yield a message for each server that answered too slowly for its clients to reach the rate."""
    for result in step.results:
        sent_ratio = _compute_sent_ratio(result)
        if sent_ratio < MIN_SENT_RATIO and result.metrics.get(WAITING_RATIO_METRIC, 0.0) >= MIN_WAITING_RATIO:
            yield f"{result.node} answered so slowly that only {sent_ratio:.0%} of the requests could be sent"


def is_limited_by_clients(step: StepEvidence) -> bool:
    """Return whether this machine, and no server, kept the step below its rate."""
    return compute_sent_ratio(step) < MIN_SENT_RATIO and not any(describe_server_shortfalls(step))


def compute_error_ratio(result: LoadResult) -> float:
    """Return the share of the sent requests that failed or were rejected."""
    errors = result.metrics.get("requests_refused_count", 0.0) + result.metrics.get("requests_failed_count", 0.0)
    return errors / max(1.0, result.metrics.get("requests_made_count", 0.0))


def _compute_sent_ratio(result: LoadResult) -> float:
    offered = result.metrics.get("requests_asked_count")
    return result.metrics.get("requests_made_count", 0.0) / offered if offered else 1.0
