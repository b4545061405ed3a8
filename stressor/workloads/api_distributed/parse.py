"""Parse one generator pod's vegeta report, and add up the pods of a node."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from datetime import datetime

from stressor.model import LoadResult, Verdict
from stressor.workloads.api_distributed.histogram import BOUNDS_US
from stressor.workloads.base.tool_output import (
    describe_early_end,
    describe_exit_code,
    get_json_number,
    get_json_value,
    iter_json_objects,
)
from stressor.workloads.base.workload import PodTotals

HISTOGRAM_TOPIC = "api_histogram"
MADE, FAILED, REFUSED = "requests_made_count", "requests_failed_count", "requests_refused_count"
OFFERED, IN_FLIGHT = "requests_offered_per_s", "requests_in_flight_count"
START_SPREAD = "start_spread_s"
_STARTED, _BUCKET_PREFIX = "started_unix_s", "bucket_"
_DENIED_STATUSES = ("401", "403", "404")
_ERROR_CHARACTERS = 300


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS if the pod sent its requests for the whole time, even if the servers failed some of them."""
    report = next(iter_json_objects(stdout), {})
    made, problems = get_json_number(report, "requests"), describe_exit_code("vegeta", exit_code, {})
    buckets = {bound: get_json_number(report, "buckets", str(bound * 1000)) or 0.0 for bound in BOUNDS_US}
    started_unix_s = _parse_time(report.get("earliest"))
    if not made or made != sum(buckets.values()) or started_unix_s is None:
        first_line = "" if report else stdout.strip().partition("\n")[0][:_ERROR_CHARACTERS]
        text = ": ".join(filter(None, ("vegeta printed no complete report", first_line)))
        return LoadResult(node, Verdict.UNKNOWN, {}, (*problems, text))
    ran_s = sum(get_json_number(report, key, scale=1e-9) or 0.0 for key in ("duration", "wait"))
    problems += (*describe_early_end(ran_s, requested_s), *_find_access_problems(report, made))
    refused = _count_status(report, "429")
    metrics = {
        MADE: made,
        OFFERED: made / requested_s,
        FAILED: made - _count_status(report, "200") - refused,
        REFUSED: refused,
        _STARTED: started_unix_s,
        IN_FLIGHT: (get_json_number(report, "latencies", "total", scale=1e-9) or 0.0) / max(ran_s, requested_s),
        **{f"{_BUCKET_PREFIX}{bound}": count for bound, count in buckets.items() if count},
    }
    notes = (f"first error: {_get_first_error(report)}",) if metrics[FAILED] else ()
    return LoadResult(node, Verdict.UNKNOWN if problems else Verdict.PASS, metrics, (*problems, *notes))


def add_up_pods(results: Collection[LoadResult]) -> PodTotals:
    """Sum the metrics of a node's pods. The histogram becomes a fact, to keep it out of the lists of metrics."""
    totals = defaultdict[str, float](float)
    for name, value in (item for result in results for item in result.metrics.items()):
        totals[name] += value
    if starts_s := [result.metrics[_STARTED] for result in results if result.metrics]:
        del totals[_STARTED]
        totals[START_SPREAD] = max(starts_s) - min(starts_s)
    buckets = {name: totals.pop(name) for name in tuple(totals) if name.startswith(_BUCKET_PREFIX)}
    counts = {name.removeprefix(_BUCKET_PREFIX): count for name, count in buckets.items()}
    return PodTotals(dict(totals), {HISTOGRAM_TOPIC: counts})


def _parse_time(value: object) -> float | None:
    try:
        return datetime.fromisoformat(str(value)).timestamp()
    except (ValueError, OverflowError):
        return None


def _count_status(report: Mapping[str, object], status: str) -> float:
    return get_json_number(report, "status_codes", status) or 0.0


def _find_access_problems(report: Mapping[str, object], made: float) -> Iterator[str]:
    """Requests that never reach a server's storage say nothing about its capacity. Status 0 means no response."""
    if _count_status(report, "0") == made:
        yield "no API server answered this pod: check `servers`, their certificates and the network policies"
    for status in _DENIED_STATUSES:
        if (count := _count_status(report, status)) > made / 100:
            yield f"{count:.0f} of {made:.0f} requests got status {status}: check the Role in the run's namespace"


def _get_first_error(report: Mapping[str, object]) -> str:
    errors = get_json_value(report, "errors")
    return str(errors[0])[:_ERROR_CHARACTERS] if isinstance(errors, list) and errors else "unknown"
