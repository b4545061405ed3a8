"""Parsing and diffing API server metrics, from synthetic and recorded scrapes."""

from collections.abc import Iterator

import pytest

from stressor.measure.workloads.base.api_metrics import (
    ApiMetricsScrape,
    PriorityLevelStats,
    RequestLatencies,
    ServedRequests,
    diff_api_metrics,
    parse_api_metrics,
    parse_queue_lengths,
    tee_queue_lines,
)
from tests.engine.signals.test_apiserver_metrics import FIXTURES, format_histogram

DURATION = "apiserver_request_duration_seconds"
FLOW = "apiserver_flowcontrol"
START = "process_start_time_seconds 7"
LIST = 'resource="configmaps",scope="namespace",subresource="",verb="LIST"'
POST = 'resource="configmaps",scope="resource",subresource="",verb="POST"'
OTHERS = (
    'resource="pods",scope="resource",subresource="",verb="POST"',
    'resource="configmaps",scope="cluster",subresource="",verb="LIST"',
    'resource="configmaps",scope="namespace",subresource="",verb="WATCH"',
    'dry_run="All",resource="configmaps",scope="resource",subresource="",verb="POST"',
)


def parse_scrape(*lines: str, start: str = START) -> ApiMetricsScrape:
    scrape = parse_api_metrics(line.encode() for line in ("# HELP", *lines, start))
    assert isinstance(scrape, ApiMetricsScrape), scrape
    return scrape


def build_wait_lines(level: str, *waits_s: float, schema: str = "a") -> Iterator[str]:
    labels = f'execute="true",flow_schema="{schema}",priority_level="{level}"'
    return format_histogram(f"{FLOW}_request_wait_duration_seconds", labels, waits_s)


def build_rejected_line(level: str, count: int) -> str:
    labels = f'flow_schema="a",priority_level="{level}",reason="queue-full"'
    return f"{FLOW}_rejected_requests_total{{{labels}}} {count}"


def diff_scrapes(before: ApiMetricsScrape, after: ApiMetricsScrape) -> ServedRequests:
    result = diff_api_metrics(before, after)
    assert isinstance(result, ServedRequests), result
    return result


def test_recorded_scrapes_show_creates_and_deletes() -> None:
    """40 ConfigMaps were created and deleted in it."""
    scrapes = [
        parse_api_metrics((FIXTURES / f"metrics-{name}.txt").read_bytes().splitlines()) for name in ("before", "after")
    ]
    result = diff_api_metrics(*scrapes)
    assert isinstance(result, ServedRequests)
    assert {verb: entry.count for verb, entry in result.verbs.items()} == {"create": 40, "delete": 40}
    assert result.throttled == 0
    assert result.levels is not None
    assert [(entry.name, entry.rejected) for entry in result.levels] == [("global-default", 0)]


def test_only_namespaced_configmap_requests_are_counted() -> None:
    noise = [line for labels in OTHERS for line in format_histogram(DURATION, labels, (9.0,) * 5)]
    before = parse_scrape(*format_histogram(DURATION, LIST, (0.001,)), *noise[: len(noise) // 4])
    after = parse_scrape(
        *format_histogram(DURATION, LIST, (0.001, 0.02, 0.02, 0.07)), *format_histogram(DURATION, POST, (0.2,)), *noise
    )
    result = diff_scrapes(before, after).verbs
    summary = {verb: (entry.count, entry.p99_s, entry.above_s) for verb, entry in result.items()}
    assert summary == {"list": (3, 0.1, 0.05), "create": (1, 1.0, 0.1)}
    assert 0.005 < result["list"].p50_s <= 0.025


def test_flow_control_is_grouped_by_priority_level() -> None:
    before = parse_scrape(
        *build_wait_lines("low", 0.001), *build_wait_lines("idle", 0.001), *build_wait_lines("low", schema="b")
    )
    after = parse_scrape(
        *build_wait_lines("low", 0.001, 0.09),
        *build_wait_lines("idle", 0.001),
        *build_wait_lines("low", 0.09, schema="b"),
        *build_wait_lines("new", 0.001),
        build_rejected_line("low", 3),
    )
    low, new = diff_scrapes(before, after).levels or ()
    assert (low.name, low.rejected, low.waits and low.waits.count) == ("low", 3, 2)
    assert low.waits is not None
    assert low.waits.above_s == 0.05
    assert new == PriorityLevelStats("new", RequestLatencies(1, 0.0025, 0.005, 0.0), 0)


def test_429s_are_counted_except_for_evictions() -> None:
    total = 'apiserver_request_total{code="%s",subresource="%s"} %d'
    before = parse_scrape(total % (200, "", 5))
    after = parse_scrape(total % (200, "", 9), total % (429, "", 4), total % (429, "eviction", 7))
    assert diff_scrapes(before, after).throttled == 4


def test_i4_missing_metrics_are_unknown_not_zero() -> None:
    result = diff_scrapes(parse_scrape(), parse_scrape())
    assert (result.verbs, result.throttled, result.levels) == ({}, None, None)


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (parse_scrape(), parse_scrape(start="process_start_time_seconds 8"), "restarted"),
        (parse_scrape(start=""), parse_scrape(), "process_start_time_seconds is missing"),
        ("no answer", parse_scrape(), "no answer"),
        (parse_scrape(), "answered 403", "answered 403"),
        (
            parse_scrape(*format_histogram(DURATION, POST, (0.2, 0.2))),
            parse_scrape(*format_histogram(DURATION, POST, (0.2,))),
            "went backwards",
        ),
        (parse_scrape(), parse_scrape(*list(format_histogram(DURATION, POST, (0.2,)))[:-1]), "incomplete|missing"),
    ],
)
def test_i4_incomparable_scrapes_return_a_reason(
    before: ApiMetricsScrape | str, after: ApiMetricsScrape | str, message: str
) -> None:
    result = diff_api_metrics(before, after)
    assert isinstance(result, str)
    assert any(entry in result for entry in message.split("|"))


@pytest.mark.parametrize("line", [f"{DURATION}_sum{{{POST}}} x", "process_start_time_seconds"])
def test_malformed_line_invalidates_scrape(line: str) -> None:
    result = parse_api_metrics([line.encode()])
    assert isinstance(result, str)
    assert "not a metric" in result


def test_queue_lines_are_collected_while_passing_through() -> None:
    name = f"{FLOW}_current_inqueue_requests"
    lines = [
        f'{name}{{flow_schema="{schema}",priority_level="{level}"}} {count}'.encode()
        for schema, level, count in (("a", "low", 2), ("b", "low", 3), ("a", "system", 0))
    ]
    queue_lines = list[bytes]()
    assert list(tee_queue_lines([b"x 1", *lines], queue_lines)) == [b"x 1", *lines]
    assert parse_queue_lengths(queue_lines) == {"low": 5, "system": 0}
    assert parse_queue_lengths([]) == {}
    assert parse_queue_lengths([*lines, f"{name}{{}} NaN".encode()]) == {}
