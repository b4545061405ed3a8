"""Join the request summaries of a soak's runs."""

from collections.abc import Sequence
from itertools import chain

from stressor.base.common.request_results import RequestSummary, RequestType, ServerRequests


def join_summaries(summaries: Sequence[RequestSummary]) -> RequestSummary:
    """Join one or more summaries, in time order. Percentiles cannot be added up, so each is that of the worst run."""
    totals: dict[str, ServerRequests] = {}
    for summary in summaries:
        for requests in summary.servers:
            earlier = totals.get(requests.server)
            totals[requests.server] = requests if earlier is None else _add_requests(earlier, requests)
    # The verdict may speak of writes only if every run measured them (I12).
    has_only_writes = all(summary.judged is RequestType.WRITES for summary in summaries)
    return RequestSummary(
        objective=summaries[-1].objective,
        judged=RequestType.WRITES if has_only_writes else RequestType.READS,
        servers=tuple(totals.values()),
        periods=tuple(chain.from_iterable(summary.periods for summary in summaries)),
        windows=tuple(chain.from_iterable(summary.windows for summary in summaries)),
        latency=tuple(chain.from_iterable(summary.latency for summary in summaries)),
    )


def _add_requests(first: ServerRequests, second: ServerRequests) -> ServerRequests:
    measured = [requests for requests in (first, second) if requests.sent]
    return ServerRequests(
        server=first.server,
        sent=first.sent + second.sent,
        failed=first.failed + second.failed,
        slow=first.slow + second.slow,
        unknown=first.unknown + second.unknown,
        p50_s=_find_slowest([requests.p50_s for requests in measured]),
        p99_s=_find_slowest([requests.p99_s for requests in measured]),
    )


def _find_slowest(latencies_s: Sequence[float | None]) -> float | None:
    """None stands for no answer, which is slower than any latency."""
    return None if None in latencies_s else max(filter(None, latencies_s), default=None)
