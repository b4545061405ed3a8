"""Parsing and diffing API server metrics, from synthetic and recorded scrapes."""

from collections.abc import Iterator

import pytest

from stressor.core.api_answers import Latencies, Level, Served
from stressor.probes.api_requests import ApiPage, difference, parse, passing, waiting

from .test_apiserver_metrics import FIXTURES, histogram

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


def page(*lines: str, start: str = START) -> ApiPage:
    found = parse(line.encode() for line in ("# HELP", *lines, start))
    assert isinstance(found, ApiPage), found
    return found


def waits(level: str, *waits_s: float, schema: str = "a") -> Iterator[str]:
    labels = f'execute="true",flow_schema="{schema}",priority_level="{level}"'
    return histogram(f"{FLOW}_request_wait_duration_seconds", labels, waits_s)


def rejected(level: str, count: int) -> str:
    labels = f'flow_schema="a",priority_level="{level}",reason="queue-full"'
    return f"{FLOW}_rejected_requests_total{{{labels}}} {count}"


def served(before: ApiPage, after: ApiPage) -> Served:
    found = difference(before, after)
    assert isinstance(found, Served), found
    return found


def test_the_recorded_window() -> None:
    """40 ConfigMaps were created and deleted in it."""
    pages = [parse((FIXTURES / f"metrics-{name}.txt").read_bytes().splitlines()) for name in ("before", "after")]
    found = difference(*pages)
    assert isinstance(found, Served)
    assert {verb: one.count for verb, one in found.verbs.items()} == {"create": 40, "delete": 40}
    assert found.refused == 0
    assert found.levels is not None
    assert [(one.name, one.rejected) for one in found.levels] == [("global-default", 0)]


def test_only_requests_like_ours_are_counted_by_verb() -> None:
    noise = [line for labels in OTHERS for line in histogram(DURATION, labels, (9.0,) * 5)]
    before = page(*histogram(DURATION, LIST, (0.001,)), *noise[: len(noise) // 4])
    after = page(
        *histogram(DURATION, LIST, (0.001, 0.02, 0.02, 0.07)),
        *histogram(DURATION, POST, (0.2,)),
        *noise,
    )
    found = served(before, after).verbs
    told = {verb: (one.count, one.p99_s, one.above_s) for verb, one in found.items()}
    assert told == {"list": (3, 0.1, 0.05), "create": (1, 1.0, 0.1)}
    assert 0.005 < found["list"].p50_s <= 0.025


def test_flow_control_is_told_by_priority_level() -> None:
    before = page(*waits("low", 0.001), *waits("idle", 0.001), *waits("low", schema="b"))
    after = page(
        *waits("low", 0.001, 0.09),
        *waits("idle", 0.001),
        *waits("low", 0.09, schema="b"),
        *waits("new", 0.001),
        rejected("low", 3),
    )
    low, new = served(before, after).levels or ()
    assert (low.name, low.rejected, low.waits and low.waits.count) == ("low", 3, 2)
    assert low.waits is not None
    assert low.waits.above_s == 0.05
    assert new == Level("new", Latencies(1, 0.0025, 0.005, 0.0), 0)


def test_answers_429_are_counted_but_for_evictions() -> None:
    total = 'apiserver_request_total{code="%s",subresource="%s"} %d'
    before = page(total % (200, "", 5))
    after = page(total % (200, "", 9), total % (429, "", 4), total % (429, "eviction", 7))
    assert served(before, after).refused == 4


def test_i4_a_page_that_says_nothing_is_unknown_not_zero() -> None:
    found = served(page(), page())
    assert (found.verbs, found.refused, found.levels) == ({}, None, None)


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (page(), page(start="process_start_time_seconds 8"), "restarted"),
        (page(start=""), page(), "process_start_time_seconds is missing"),
        ("no answer", page(), "no answer"),
        (page(), "answered 403", "answered 403"),
        (
            page(*histogram(DURATION, POST, (0.2, 0.2))),
            page(*histogram(DURATION, POST, (0.2,))),
            "went backwards",
        ),
        (page(), page(*list(histogram(DURATION, POST, (0.2,)))[:-1]), "incomplete|missing"),
    ],
)
def test_i4_pages_that_cannot_be_compared_say_why(before: ApiPage | str, after: ApiPage | str, why: str) -> None:
    found = difference(before, after)
    assert isinstance(found, str)
    assert any(one in found for one in why.split("|"))


@pytest.mark.parametrize("line", [f"{DURATION}_sum{{{POST}}} x", "process_start_time_seconds"])
def test_a_line_that_cannot_be_read_voids_its_page(line: str) -> None:
    found = parse([line.encode()])
    assert isinstance(found, str)
    assert "not a metric" in found


def test_queues_are_read_from_a_page_that_goes_to_somebody_else() -> None:
    name = f"{FLOW}_current_inqueue_requests"
    lines = [
        f'{name}{{flow_schema="{schema}",priority_level="{level}"}} {count}'.encode()
        for schema, level, count in (("a", "low", 2), ("b", "low", 3), ("a", "system", 0))
    ]
    kept = list[bytes]()
    assert list(passing([b"x 1", *lines], kept)) == [b"x 1", *lines]
    assert waiting(kept) == {"low": 5, "system": 0}
    assert waiting([]) == {}
    assert waiting([*lines, f"{name}{{}} NaN".encode()]) == {}
