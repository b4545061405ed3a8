"""Each API server's statistics for a step, and the measurements made from them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from stressor.base.common.results import Measurement
from stressor.base.common.series_names import format_step_source
from stressor.base.common.units import format_duration
from stressor.base.decoding import decode_record
from stressor.base.model.outcomes import LoadResult
from stressor.base.model.plans import ApiVerb
from stressor.measure.workloads.base.analysis import (
    StepEvidence,
)
from stressor.measure.workloads.base.api_metrics import PriorityLevelStats, RequestLatencies, ServedRequests
from stressor.measure.workloads.base.metric import HIGHER, LOWER, OTHER, PERCENTILE, Metric
from stressor.measure.workloads.base.probe_latency import PROBE_MEDIAN

API_SERVED_TOPIC = "api_served"
REQUESTS_MADE = Metric("requests_made_count", LOWER, OTHER)
CLIENT_MEDIANS = {
    verb: Metric(
        f"client_{verb}_p50_s",
        HIGHER,
        PERCENTILE,
        decides=verb in (ApiVerb.CREATE, ApiVerb.LIST),
        replaced_by=PROBE_MEDIAN,
    )
    for verb in ApiVerb
}
"""They decide only without the probe, whose requests are the same every night."""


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
        except KeyError, TypeError, ValueError:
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


def measure_request_count(step: StepEvidence) -> Measurement:
    """Count the requests made to all servers."""
    made, planned = (
        int(sum(result.metrics.get(f"requests_{kind}_count", 0.0) for result in step.results))
        for kind in ("made", "asked")
    )
    source = format_step_source("this run's clients", step.index)
    return Measurement(REQUESTS_MADE.name, float(made), source, made, planned)


def measure_api_step(step: StepEvidence, server_stats: Sequence[ApiServerStats]) -> Iterator[Measurement]:
    """Yield all measurements of a step."""
    yield measure_request_count(step)
    for verb in ApiVerb:
        yield from _measure_server_latency(step, server_stats, verb)
        yield from measure_client_latency(step, verb)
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
    source = format_step_source(f"apiserver_request_duration_seconds of {server}", step.index)
    expected = next((_get_client_count(entry, verb) for entry in step.results if entry.node == server), None)
    p50_s, p99_s, count = (latencies.p50_s, latencies.p99_s, latencies.count) if latencies else (None, None, 0)
    yield Measurement(f"api_{verb}_p50_s", p50_s, source, count, expected)
    yield Measurement(f"api_{verb}_p99_s", p99_s, source, count, expected)


def _get_client_count(result: LoadResult, verb: ApiVerb) -> int | None:
    count = result.metrics.get(f"client_{verb}_count")
    return None if count is None else int(count)


def measure_client_latency(step: StepEvidence, verb: ApiVerb) -> Iterator[Measurement]:
    """Yield the client-side latencies of the slowest server."""
    results = [result for result in step.results if f"client_{verb}_p99_s" in result.metrics]
    if not results:
        return
    slowest = max(results, key=lambda result: result.metrics[f"client_{verb}_p99_s"])
    source = format_step_source(f"this run's clients of {slowest.node}", step.index)
    for name in (CLIENT_MEDIANS[verb].name, f"client_{verb}_p99_s"):
        yield Measurement(name, slowest.metrics.get(name), source, _get_client_count(slowest, verb))


def _measure_rejections(step: StepEvidence, server_stats: Sequence[ApiServerStats]) -> Measurement:
    """Count 429 responses to all clients. The sum is unknown if any server does not report them."""
    reported = [stats.served.throttled for stats in server_stats if stats.served is not None]
    counts = [count for count in reported if count is not None]
    total = float(sum(counts)) if counts and len(counts) == len(server_stats) else None
    source = format_step_source("apiserver_request_total", step.index)
    return Measurement("api_429_count", total, source, len(counts), len(server_stats))


def _measure_flow_control(step: StepEvidence, server_stats: Sequence[ApiServerStats]) -> Iterator[Measurement]:
    names = sorted({level.name for stats in server_stats for level in stats.levels})
    if not names:
        # The source identifies a series in the history, so its wording must not change.
        source = format_step_source("no API server tells of flow control", step.index)
        yield Measurement("queue_wait_p99_s", None, source, 0, len(server_stats))
    for name in names:
        yield from _measure_priority_level(step, server_stats, name)


def _measure_priority_level(
    step: StepEvidence, server_stats: Sequence[ApiServerStats], name: str
) -> Iterator[Measurement]:
    reporting = [entry for entry in server_stats if entry.served is not None and entry.served.levels is not None]
    matching = [(entry.server, lv) for entry in reporting for lv in entry.levels if lv.name == name]
    waits = [(server, level.waits) for server, level in matching if level.waits is not None]
    source = format_step_source(f"priority level {name}", step.index)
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
