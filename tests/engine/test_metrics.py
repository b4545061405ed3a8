"""Running a metrics profile against a fake Prometheus: the requests sent, and error handling."""

import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from stressor.core.over_time import Measured, Span
from stressor.core.promql import Profile, Query
from stressor.engine.metrics import collect
from stressor.errors import RemoteError
from stressor.remote.http import HttpAnswer
from tests.prometheuses import clock, recorded

PROFILE = Profile(
    "p",
    30.0,
    (Query("cpu", "rate(cpu[120s])", False), Query("restarts", "changes(up[$elapsed])", True)),
)
SPAN = Span("soak", 1000.0, 1300.5)


@dataclass
class Server:
    """Returns `body` for every query, or fails if it is None. Its clock is `ahead_s` ahead."""

    body: bytes | None = None
    ahead_s: float = 0.0
    asked: list[tuple[str, Mapping[str, str]]] = field(default_factory=list)

    def ask(self, path: str, asked: Mapping[str, str], deadline_s: float) -> HttpAnswer:
        if asked["query"] == "time()":
            return HttpAnswer(200, clock(time.time() + self.ahead_s), reusable=False)
        self.asked.append((path, asked))
        if self.body is None:
            raise RemoteError("no answer")
        return HttpAnswer(200, self.body, reusable=False)


def asked(server: Server, *spans: Span, timeout_s: float = 60.0) -> tuple[Measured, ...]:
    return collect(PROFILE, spans or (SPAN,), server, timeout_s)


def test_what_is_sent() -> None:
    server = Server(recorded("vector"))
    cpu, restarts = asked(server)
    assert server.asked == [
        (
            "/api/v1/query_range",
            {
                "query": "rate(cpu[120s])",
                "timeout": "30s",
                "start": "1120.000",
                "end": "1300.500",
                "step": "30s",
            },
        ),
        (
            "/api/v1/query",
            {"query": "changes(up[300s])", "timeout": "30s", "time": "1300.500"},
        ),
    ]
    assert (cpu.expected, restarts.expected, restarts.asked) == (7, 1, "changes(up[300s])")


def test_a_phase_that_was_stopped_at_once_has_no_range() -> None:
    cpu, restarts = asked(Server(recorded("vector")), Span("cpu", 1000.0, 1000.5))
    assert cpu.problems[0].startswith("the query looks back 120 s")
    assert restarts.problems[0].startswith("the query looks back 1 s, but the span is only 0 s")


def test_no_query_is_ever_left_out() -> None:
    spans = (Span("cpu", 0.0, 0.0, "not run"), Span("disk", 1000.0, 1060.0), SPAN)
    found = asked(Server(None), *spans)
    assert [(one.span, one.name) for one in found] == [
        (span.name, query.name) for span in spans for query in PROFILE.queries
    ]
    assert [one.problems for one in found] == [
        ("not run",),
        ("not run",),
        ("the query looks back 120 s, but the span is only 60 s: earlier data would be included",),
        ("no answer",),
        ("no answer",),
        ("no answer",),
    ]


def test_when_the_time_is_over_the_rest_is_said_not_to_be_asked() -> None:
    server = Server(recorded("vector"))
    assert {one.problems for one in asked(server, timeout_s=0.0)} == {
        ("not sent: the time limit was reached (--timeout)",)
    }
    assert server.asked == []


def test_a_clock_that_is_off_by_more_than_a_step_makes_all_invalid() -> None:
    """The spans and the samples would use different clocks."""
    for ahead_s in (-40.0, 40.0, math.nan):
        server = Server(recorded("vector"), ahead_s)
        assert all("clock skew" in one.problems[0] for one in asked(server))
        assert server.asked == []
    assert asked(Server(recorded("vector"), 20.0))[1].problems == ()


def test_who_cannot_be_reached_is_asked_once() -> None:
    class Away(Server):
        def ask(self, path: str, asked: Mapping[str, str], deadline_s: float) -> HttpAnswer:
            self.asked.append((path, asked))
            raise RemoteError("refused")

    server = Away()
    assert {one.problems for one in asked(server)} == {("refused",)}
    assert len(server.asked) == 1


def test_too_many_points_names_the_step_that_fits():
    class LimitedServer(Server):
        def ask(self, path, params, deadline_s):
            if "step" in params:
                length_s = float(params["end"]) - float(params["start"])
                if length_s // int(params["step"].removesuffix("s")) > 11_000:
                    return HttpAnswer(400, recorded("points"), reusable=False)
            return super().ask(path, params, deadline_s)

    server, week = LimitedServer(recorded("vector")), Span("soak", 0.0, 7 * 86400.0)
    cpu, _ = collect(PROFILE, (week,), server, 60.0)
    assert "needs 20,157 points per series" in cpu.problems[0]
    assert "use --step 55s" in cpu.problems[0]
    cpu, _ = collect(replace(PROFILE, step_s=55.0), (week,), server, 60.0)
    assert cpu.figures
