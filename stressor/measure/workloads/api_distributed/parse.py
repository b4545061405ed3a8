"""Parse one generator pod's vegeta reports, and add up the pods of a node."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.api_distributed.histogram import BOUNDS_US, estimate_quantile_s
from stressor.measure.workloads.base import api_rate
from stressor.measure.workloads.base.tool_output import (
    describe_early_end,
    describe_exit_code,
    get_json_number,
    get_json_value,
    iter_json_objects,
)
from stressor.measure.workloads.base.workload import PodTotals

HISTOGRAM_TOPIC, WRITE_HISTOGRAM_TOPIC = "api_histogram", "api_write_histogram"
MADE, FAILED, REFUSED = "requests_made_count", "requests_failed_count", "requests_refused_count"
OFFERED, IN_FLIGHT = api_rate.OFFERED, "requests_in_flight_count"
WRITES_MADE, WRITE_ERRORS = "writes_made_count", "writes_error_count"
READ_P99 = "reads_p99_s"
MEAN_LATENCY = "requests_mean_latency_s"
"""Of the reads or the writes, whichever were slower, and of a node's slowest pod."""
START_SPREAD = "start_spread_s"
_STARTED, _READ_BUCKET, _WRITE_BUCKET = "started_unix_s", "bucket_", "write_bucket_"
_DENIED_STATUSES = ("401", "403", "404")
_ERROR_CHARACTERS = 300


@dataclass(frozen=True, slots=True)
class _Report:
    """The complete report of one vegeta. `buckets` has the latencies of all requests, by lower bound."""

    document: Mapping[str, object]
    made: float
    buckets: Mapping[int, float]
    started_unix_s: float

    def count_status(self, status: str) -> float:
        return get_json_number(self.document, "status_codes", status) or 0.0

    def get_seconds(self, *path: str) -> float:
        return get_json_number(self.document, *path, scale=1e-9) or 0.0

    @property
    def refused(self) -> float:
        return self.count_status("429")

    @property
    def failed(self) -> float:
        return self.made - self.count_status("200") - self.count_status("201") - self.refused

    @property
    def ran_s(self) -> float:
        """vegeta's `duration` leaves out the interval before the first request."""
        duration_s = self.get_seconds("duration")
        return duration_s + duration_s / self.made + self.get_seconds("wait")


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS if the pod sent its requests for the whole time, even if the servers failed some of them.

    The report of the reads comes first. That of the writes follows with their planned share, if the pod wrote.
    The time of any rises comes last.
    """
    documents = list(iter_json_objects(stdout))
    if documents and (rise_s := get_json_number(documents[-1], "rise_s")) and rise_s < requested_s:
        documents, requested_s = documents[:-1], requested_s - rise_s
    problems = list(describe_exit_code("vegeta", exit_code, {}))
    reads = _parse_report(documents[0]) if documents else None
    writes = _parse_report(documents[1].get("writes")) if len(documents) > 1 else None
    write_share = get_json_number(documents[1], "percent", scale=0.01) if len(documents) > 1 else None
    if reads is None or (len(documents) > 1 and (writes is None or not write_share)):
        first_line = "" if documents else stdout.strip().partition("\n")[0][:_ERROR_CHARACTERS]
        text = ": ".join(filter(None, ("vegeta printed no complete report", first_line)))
        return LoadResult(node, Verdict.UNKNOWN, {}, (*problems, text))
    reports = [reads] if writes is None else [reads, writes]
    # Only the reads can show this. If just the writes time out, that is a result.
    if reads.count_status("0") == reads.made:
        problems.append("no API server answered this pod: check `servers`, their certificates and the network policies")
    metrics = defaultdict[str, float](float, {_STARTED: reads.started_unix_s})
    notes = []
    for report in reports:
        problems += describe_early_end(report.ran_s, requested_s)
        problems += _find_denials(report)
        metrics[MADE] += report.made
        metrics[FAILED] += report.failed
        metrics[REFUSED] += report.refused
        metrics[IN_FLIGHT] += report.get_seconds("latencies", "total") / max(report.ran_s, requested_s)
        metrics[MEAN_LATENCY] = max(metrics[MEAN_LATENCY], report.get_seconds("latencies", "total") / report.made)
        prefix = _READ_BUCKET if report is reads else _WRITE_BUCKET
        metrics.update({f"{prefix}{bound}": count for bound, count in report.buckets.items() if count})
        if report.failed:
            notes.append(f"first error: {_get_first_error(report.document)}")
    metrics[OFFERED] = metrics[MADE] / requested_s
    if writes is not None and write_share:
        metrics[WRITES_MADE], metrics[WRITE_ERRORS] = writes.made, writes.failed + writes.refused
        # Reads are far cheaper, so they must not make up for writes that were not sent.
        metrics[OFFERED] = min(metrics[OFFERED], writes.made / write_share / requested_s)
    return LoadResult(node, Verdict.UNKNOWN if problems else Verdict.PASS, dict(metrics), (*problems, *notes[:1]))


def _parse_report(document: object) -> _Report | None:
    """Return None unless the report is complete."""
    if not isinstance(document, Mapping):
        return None
    made = get_json_number(document, "requests")
    buckets = {bound: get_json_number(document, "buckets", str(bound * 1000)) or 0.0 for bound in BOUNDS_US}
    started_unix_s = _parse_time(document.get("earliest"))
    if not made or made != sum(buckets.values()) or started_unix_s is None:
        return None
    return _Report(document, made, buckets, started_unix_s)


def add_up_pods(results: Collection[LoadResult]) -> PodTotals:
    """Sum the metrics of a node's pods, and derive those that cannot be summed.

    The histograms become facts, to keep them out of the lists of metrics.
    """
    totals = defaultdict[str, float](float)
    for name, value in (item for result in results for item in result.metrics.items()):
        totals[name] = max(totals[name], value) if name == MEAN_LATENCY else totals[name] + value
    if starts_s := [result.metrics[_STARTED] for result in results if result.metrics]:
        del totals[_STARTED]
        totals[START_SPREAD] = max(starts_s) - min(starts_s)
    reads, writes = _pop_histogram(totals, _READ_BUCKET), _pop_histogram(totals, _WRITE_BUCKET)
    facts = {HISTOGRAM_TOPIC: {str(bound): count for bound, count in reads.items()}}
    if reads:
        totals[api_rate.ERROR_RATIO] = (totals[FAILED] + totals[REFUSED]) / totals[MADE]
        totals[READ_P99] = estimate_quantile_s(reads, 0.99)
    if writes:
        totals[api_rate.WRITE_ERROR_RATIO] = totals[WRITE_ERRORS] / totals[WRITES_MADE]
        totals[api_rate.WRITE_P99] = estimate_quantile_s(writes, 0.99, totals[WRITE_ERRORS])
        totals[api_rate.WRITE_P999] = estimate_quantile_s(writes, 0.999, totals[WRITE_ERRORS])
        facts[WRITE_HISTOGRAM_TOPIC] = {str(bound): count for bound, count in writes.items()}
    return PodTotals(dict(totals), facts)


def _pop_histogram(totals: dict[str, float], prefix: str) -> dict[int, float]:
    names = [name for name in totals if name.startswith(prefix)]
    return {int(name.removeprefix(prefix)): totals.pop(name) for name in names}


def _parse_time(value: object) -> float | None:
    try:
        return datetime.fromisoformat(str(value)).timestamp()
    except ValueError, OverflowError:
        return None


def _find_denials(report: _Report) -> Iterator[str]:
    """Requests that never reach a server's storage say nothing about its capacity."""
    for status in _DENIED_STATUSES:
        if (count := report.count_status(status)) > report.made / 100:
            remedy = "check the Role in the run's namespace, and the admission policies"
            yield f"{count:.0f} of {report.made:.0f} requests got status {status}: {remedy}"


def _get_first_error(report: Mapping[str, object]) -> str:
    errors = get_json_value(report, "errors")
    return str(errors[0])[:_ERROR_CHARACTERS] if isinstance(errors, list) and errors else "unknown"
