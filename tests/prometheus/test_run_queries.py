"""Running a metrics profile against a fake Prometheus: the requests sent, and error handling."""

import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from stressor.errors import RemoteError
from stressor.net.http import HttpResponse
from stressor.prometheus.client import run_queries
from stressor.prometheus.query import MetricsProfile, PromQuery, QueryResult, TimeSpan
from tests.support.fake_prometheus import build_time_response, load_recorded_response

PROFILE = MetricsProfile(
    "p", 30.0, (PromQuery("cpu", "rate(cpu[120s])", False), PromQuery("restarts", "changes(up[$elapsed])", True))
)
SPAN = TimeSpan("soak", 1000.0, 1300.5)


@dataclass
class FakePrometheus:
    """Returns `body` for every query, or fails if it is None. Its clock is `ahead_s` ahead."""

    body: bytes | None = None
    ahead_s: float = 0.0
    requests: list[tuple[str, Mapping[str, str]]] = field(default_factory=list)

    def request(self, path: str, params: Mapping[str, str], deadline_s: float) -> HttpResponse:
        if params["query"] == "time()":
            return HttpResponse(200, build_time_response(time.time() + self.ahead_s), reusable=False)
        self.requests.append((path, params))
        if self.body is None:
            raise RemoteError("no answer")
        return HttpResponse(200, self.body, reusable=False)


def run_profile(server: FakePrometheus, *spans: TimeSpan, timeout_s: float = 60.0) -> tuple[QueryResult, ...]:
    return run_queries(PROFILE, spans or (SPAN,), server, timeout_s)


def test_range_and_instant_queries_send_expected_parameters() -> None:
    server = FakePrometheus(load_recorded_response("vector"))
    cpu, restarts = run_profile(server)
    assert server.requests == [
        (
            "/api/v1/query_range",
            {"query": "rate(cpu[120s])", "timeout": "30s", "start": "1120.000", "end": "1300.500", "step": "30s"},
        ),
        ("/api/v1/query", {"query": "changes(up[300s])", "timeout": "30s", "time": "1300.500"}),
    ]
    assert (cpu.expected, restarts.expected, restarts.query) == (7, 1, "changes(up[300s])")


def test_very_short_span_makes_range_queries_invalid() -> None:
    cpu, restarts = run_profile(FakePrometheus(load_recorded_response("vector")), TimeSpan("cpu", 1000.0, 1000.5))
    assert cpu.problems[0].startswith("the query looks back 120 s")
    assert restarts.problems[0].startswith("the query looks back 1 s, but the span is only 0 s")


def test_every_query_gets_a_result_despite_errors() -> None:
    spans = (TimeSpan("cpu", 0.0, 0.0, "not run"), TimeSpan("disk", 1000.0, 1060.0), SPAN)
    results = run_profile(FakePrometheus(None), *spans)
    assert [(result.span, result.name) for result in results] == [
        (span.name, query.name) for span in spans for query in PROFILE.queries
    ]
    assert [result.problems for result in results] == [
        ("not run",),
        ("not run",),
        ("the query looks back 120 s, but the span is only 60 s: earlier data would be included",),
        ("no answer",),
        ("no answer",),
        ("no answer",),
    ]


def test_queries_after_the_timeout_are_reported_as_not_sent() -> None:
    server = FakePrometheus(load_recorded_response("vector"))
    assert {result.problems for result in run_profile(server, timeout_s=0.0)} == {
        ("not sent: the time limit was reached (--timeout)",)
    }
    assert server.requests == []


def test_clock_skew_above_one_step_invalidates_all_queries() -> None:
    """The spans and the samples would use different clocks."""
    for ahead_s in (-40.0, 40.0, math.nan):
        server = FakePrometheus(load_recorded_response("vector"), ahead_s)
        assert all("clock skew" in result.problems[0] for result in run_profile(server))
        assert server.requests == []
    assert run_profile(FakePrometheus(load_recorded_response("vector"), 20.0))[1].problems == ()


def test_unreachable_server_gets_only_one_request() -> None:
    class UnreachableServer(FakePrometheus):
        def request(self, path: str, params: Mapping[str, str], deadline_s: float) -> HttpResponse:
            self.requests.append((path, params))
            raise RemoteError("refused")

    server = UnreachableServer()
    assert {result.problems for result in run_profile(server)} == {("refused",)}
    assert len(server.requests) == 1


def test_too_many_points_names_the_step_that_fits():
    class LimitedServer(FakePrometheus):
        def request(self, path, params, deadline_s):
            if "step" in params:
                length_s = float(params["end"]) - float(params["start"])
                if length_s // int(params["step"].removesuffix("s")) > 11_000:
                    return HttpResponse(400, load_recorded_response("points"), reusable=False)
            return super().request(path, params, deadline_s)

    server, week = LimitedServer(load_recorded_response("vector")), TimeSpan("soak", 0.0, 7 * 86400.0)
    cpu, _ = run_queries(PROFILE, (week,), server, 60.0)
    assert "needs 20,157 points per series" in cpu.problems[0]
    assert "use --step 55s" in cpu.problems[0]
    cpu, _ = run_queries(replace(PROFILE, step_s=55.0), (week,), server, 60.0)
    assert cpu.stats
