"""Running a metrics profile against a fake Prometheus: the requests sent, and error handling."""

import json
import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import pytest

from stressor.access.net.http import HttpResponse
from stressor.access.prometheus.client import run_queries
from stressor.access.prometheus.profile import load_metrics_profile
from stressor.access.prometheus.query import (
    NO_SERIES,
    MetricsProfile,
    PromQuery,
    QueryResult,
    TimeSpan,
    find_lookback_s,
)
from stressor.base.errors import RemoteError
from tests.support.fake_prometheus import build_time_response, load_recorded_response
from tests.support.paths import ROOT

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


@dataclass
class ScrapingServer:
    """Answers 0.25 only if a query's range always holds two scrapes."""

    scrape_interval_s: float

    def request(self, path: str, params: Mapping[str, str], deadline_s: float) -> HttpResponse:
        if params["query"] == "time()":
            return HttpResponse(200, build_time_response(time.time()), reusable=False)
        has_two_scrapes = find_lookback_s(params["query"]) > 2 * self.scrape_interval_s
        result = [{"metric": {}, "value": [float(params["time"]), "0.25"]}] if has_two_scrapes else []
        body = {"status": "success", "data": {"resultType": "vector", "result": result}}
        return HttpResponse(200, json.dumps(body).encode(), reusable=False)


@pytest.mark.parametrize(("scrape_s", "phase_s", "range_s"), [(30, 17, 75), (60, 17, 150), (30, 200, 200)])
def test_nightly_profile_has_values_for_a_phase_of_any_length(scrape_s: int, phase_s: int, range_s: int) -> None:
    profile = load_metrics_profile(ROOT / "phases/metrics/nightly.yaml", {}, f"{scrape_s}s")
    results = run_queries(profile, [TimeSpan("fill", 1000.0, 1000.0 + phase_s)], ScrapingServer(scrape_s), 60.0)
    assert [(result.problems, result.stats[0].mean) for result in results] == [((), 0.25)] * 4
    assert {find_lookback_s(result.query) for result in results} == {range_s}


@pytest.mark.parametrize(
    ("variable", "scrape_s", "problem"),
    [
        ("$elapsed", 30, "the range of 17 s holds too few scrapes"),
        ("$rate_interval", 60, "the range of 75 s holds too few scrapes"),
        ("$rate_interval", math.inf, NO_SERIES),
    ],
)
def test_empty_result_names_a_short_range_only_if_it_is_the_cause(variable: str, scrape_s: float, problem: str) -> None:
    profile = MetricsProfile("p", 30.0, (PromQuery("cpu", f"rate(cpu[{variable}])", True),))
    (result,) = run_queries(profile, [TimeSpan("fill", 1000.0, 1017.0)], ScrapingServer(scrape_s), 60.0)
    assert (result.stats, len(result.problems)) == ((), 1)
    assert result.problems[0].startswith(problem)
