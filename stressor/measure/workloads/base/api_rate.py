"""What both kinds of API load share in a capacity search: the answer's name, and the limits on their own requests."""

from stressor.base.model.plans import LoadLimit, Objective
from stressor.base.model.signals import Comparison

RESOURCE, METRIC_UNIT = "API rate", "requests_per_s"
START_PER_S = 50
MAX_ERROR_RATIO = 0.01
MIN_OFFERED_SHARE = 0.95
"""Of the level. Below this, the generator did not reach even the level before."""

OFFERED = "requests_offered_per_s"
ERROR_RATIO = "requests_error_ratio"
"""Errors, timeouts and 429s, as a share of the requests that were sent."""
WRITE_ERROR_RATIO = "writes_error_ratio"
WRITE_P99 = "writes_p99_s"
"""A failed write counts as slow, so that failed and slow writes together stay within 1%."""
WRITE_P999 = "writes_p999_s"
"""Judges an objective of over 99%."""


def build_request_limits(objective: Objective, *, has_writes: bool) -> tuple[LoadLimit, ...]:
    """A stricter objective applies to the load too. A laxer one does not, because failed requests are no load."""
    error_ratio = min(MAX_ERROR_RATIO, round(1 - objective.share, 6))
    limits = [LoadLimit(ERROR_RATIO, "the load's failed requests", Comparison.ABOVE, error_ratio)]
    if has_writes:
        metric, quantile = (WRITE_P999, "p99.9") if error_ratio < MAX_ERROR_RATIO else (WRITE_P99, "p99")
        limits.append(LoadLimit(WRITE_ERROR_RATIO, "the load's failed writes", Comparison.ABOVE, error_ratio))
        limits.append(LoadLimit(metric, f"the load's write {quantile}", Comparison.ABOVE, objective.within_s))
    shortfall = LoadLimit(
        OFFERED,
        "requests sent per second",
        Comparison.BELOW,
        MIN_OFFERED_SHARE,
        is_share_of_level=True,
        is_shortfall=True,
    )
    return (*limits, shortfall)


def describe_writes(write_percent: int) -> str:
    """Describe the request mix for an answer's scope."""
    return f"{write_percent}% writes" if write_percent else "reads only"
