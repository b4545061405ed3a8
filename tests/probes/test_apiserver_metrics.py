"""API server latency signals, from synthetic and recorded /metrics responses.

The recordings are excerpts from kube-apiserver v1.34.4 with one etcd v3.6.16. Between them, 40 ConfigMaps were created,
read and deleted, and a user without permissions made 120 requests.
"""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import yaml

from stressor.model import Sample
from stressor.probes.apiserver_metrics import SIGNALS, ApiScrape, difference, parse, unanswered

FIXTURES = Path(__file__).parent / "fixtures" / "apiserver"
EDGES = ("0.005", "0.025", "0.05", "0.1", "1", "60", "+Inf")
DURATION = "apiserver_request_duration_seconds"
WAIT = "apiserver_flowcontrol_request_wait_duration_seconds"
GET = 'verb="GET",scope="resource",resource="pods"'
PUT = 'verb="PUT",scope="resource",resource="leases"'

Requests = Mapping[str, tuple[float, ...]]


def histogram(name: str, labels: str, durations_s: tuple[float, ...]) -> Iterator[str]:
    for edge in EDGES:
        count = sum(duration_s <= float(edge) for duration_s in durations_s)
        yield f'{name}_bucket{{{labels},le="{edge}"}} {count}'
    yield f"{name}_sum{{{labels}}} {sum(durations_s)}"
    yield f"{name}_count{{{labels}}} {len(durations_s)}"


def page(requests: Requests, *more: str, start_s: float | None = 7.0) -> list[bytes]:
    lines = ["# HELP apiserver_request_total Counter", 'apiserver_request_total{code="200"} 9']
    for labels, durations_s in requests.items():
        lines += histogram(WAIT if "flow_schema" in labels else DURATION, labels, durations_s)
    start = [] if start_s is None else [f"process_start_time_seconds {start_s}"]
    return [line.encode() for line in (*lines, *more, *start)]


def scrape(requests: Requests, *more: str, start_s: float | None = 7.0) -> ApiScrape:
    found = parse(page(requests, *more, start_s=start_s))
    assert isinstance(found, ApiScrape), found
    return found


def signals(before: ApiScrape, after: ApiScrape) -> dict[str, Sample]:
    return {one.signal: one for one in difference(before, after, source="cp-1", at_s=9.0)}


def told(requests: Requests) -> dict[str, float | None]:
    """Return the signal values for a window with these requests, after one earlier request of each kind."""
    start = dict.fromkeys({GET: 0, PUT: 0, **requests}, (0.001,))
    end = {labels: (0.001, *requests.get(labels, ())) for labels in start}
    return {name: one.value for name, one in signals(scrape(start), scrape(end)).items()}


def recorded(name: str) -> ApiScrape:
    found = parse((FIXTURES / f"metrics-{name}.txt").read_bytes().splitlines())
    assert isinstance(found, ApiScrape), found
    return found


def test_the_recorded_window() -> None:
    found = signals(recorded("before"), recorded("after"))
    assert {name: (one.value and round(one.value, 4), one.n) for name, one in found.items()} == {
        "apiserver_read_p50_s": (0.0045, 40),
        "apiserver_read_p99_s": (0.05, 40),
        "apiserver_read_mean_s": (0.0076, 40),
        "apiserver_write_p50_s": (0.0133, 80),
        "apiserver_write_p99_s": (0.6, 80),
        "apiserver_write_mean_s": (0.0314, 80),
        "apiserver_queue_wait_p99_s": (0.0049, 120),
        "apiserver_throttled_count": (0.0, None),
    }


def test_the_size_of_a_page_is_known() -> None:
    path = FIXTURES / "metrics-after.txt"
    assert recorded("after").size_bytes == path.stat().st_size


def test_reads_and_writes_are_told_apart() -> None:
    found = told({GET: (0.02,) * 100, PUT: (0.08,) * 100})
    assert found["apiserver_read_p50_s"] == pytest.approx(0.015)
    assert found["apiserver_write_p50_s"] == pytest.approx(0.075)
    assert found["apiserver_read_p99_s"] == pytest.approx(0.0248)
    assert found["apiserver_write_p99_s"] == pytest.approx(0.0995)
    assert found["apiserver_read_mean_s"] == pytest.approx(0.02)
    assert found["apiserver_write_mean_s"] == pytest.approx(0.08)


def test_resources_are_put_together() -> None:
    other = 'verb="GET",scope="resource",resource="nodes"'
    after = signals(scrape({GET: (), other: ()}), scrape({GET: (0.02,) * 60, other: (0.9,) * 40}))
    assert (after["apiserver_read_p50_s"].n, after["apiserver_read_p99_s"].n) == (100, 100)
    assert after["apiserver_read_p99_s"].value == pytest.approx(0.1 + 0.9 * 39 / 40)


@pytest.mark.parametrize(
    ("labels", "read", "write"),
    [
        ('verb="LIST",scope="namespace",resource="pods"', 1, 0),
        ('verb="LIST",scope="cluster",resource="pods"', 0, 0),
        ('verb="WATCH",scope="namespace",resource="pods"', 0, 0),
        ('verb="CONNECT",scope="resource",subresource="exec"', 0, 0),
        ('verb="GET",scope="resource",subresource="log"', 0, 0),
        ('verb="GET",scope="",subresource="/readyz"', 0, 0),
        ('verb="POST",scope="resource",resource="pods"', 0, 1),
        ('verb="POST",scope="namespace",resource="pods"', 0, 1),
        ('verb="PATCH",scope="resource",resource="pods",subresource="status"', 0, 1),
        ('verb="APPLY",scope="resource",resource="pods"', 0, 1),
        ('verb="DELETE",scope="resource",resource="pods"', 0, 1),
        ('verb="DELETE",scope="namespace",resource="events"', 0, 0),
        ('verb="DELETE",scope="cluster",resource="resourceslices"', 0, 0),
        ('verb="DELETECOLLECTION",scope="namespace",resource="pods"', 0, 0),
        ('verb="POST",scope="resource",dry_run="All",resource="pods"', 0, 0),
        ('verb="POST",scope="resource",group="authorization.k8s.io"', 0, 0),
        ('verb="POST",scope="resource",group="authentication.k8s.io"', 0, 0),
        ('verb="POST",scope="resource",resource="serviceaccounts",subresource="token"', 0, 0),
    ],
)
def test_what_counts_as_a_read_and_as_a_write(labels: str, read: int, write: int) -> None:
    found = told({labels: (0.02,)})
    counted = [found[f"apiserver_{kind}_mean_s"] is not None for kind in ("read", "write")]
    assert counted == [bool(read), bool(write)]


def test_of_few_requests_the_largest_stands_for_the_tail_and_that_is_said() -> None:
    found = signals(scrape({GET: ()}), scrape({GET: (0.001, 0.001, 0.03)}))
    p50, p99 = found["apiserver_read_p50_s"], found["apiserver_read_p99_s"]
    assert (p50.n, p50.detail) == (3, "median of only 3 requests")
    assert (p99.value, p99.n) == (0.05, 3)
    assert "3 reads are too few" in p99.detail


@pytest.mark.parametrize(("count", "detail"), [(5, "median of only 5 requests"), (6, "")])
def test_a_median_needs_six(count: int, detail: str) -> None:
    found = signals(scrape({GET: ()}), scrape({GET: (0.001,) * count}))
    assert found["apiserver_read_p50_s"].detail == detail


def test_waiting_in_flow_control() -> None:
    queue = 'flow_schema="service-accounts",priority_level="workload-low",execute="true"'
    found = told({queue: (0.9,) * 200})
    assert found["apiserver_queue_wait_p99_s"] == pytest.approx(0.1 + 0.9 * 0.99)
    assert found["apiserver_read_p99_s"] is None


def test_refusals_are_counted_and_evictions_that_a_budget_forbids_are_none() -> None:
    before = scrape({}, 'apiserver_request_total{code="429",verb="GET"} 1')
    after = scrape(
        {},
        'apiserver_request_total{code="429",verb="GET"} 4',
        'apiserver_request_total{code="429",verb="LIST"} 2',
        'apiserver_request_total{code="429",subresource="eviction",verb="POST"} 50',
    )
    assert signals(before, after)["apiserver_throttled_count"].value == 5.0
    assert signals(before, before)["apiserver_throttled_count"].value == 0.0


def test_every_declared_signal_is_reported() -> None:
    names = [spec.name for spec in SIGNALS]
    some = scrape({GET: (0.1,)})
    assert [one.signal for one in difference(some, some, source="cp-1", at_s=1.0)] == names
    assert [one.signal for one in unanswered("cp-1", 1.0, "403")] == names


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        (scrape({GET: (0.1,)}), scrape({GET: (0.1,)}), "no read finished"),
        (scrape({GET: (0.1,)}), scrape({GET: (0.1,) * 2}, start_s=8.0), "restarted"),
        (scrape({GET: (0.1,)}), scrape({GET: (0.1,) * 2}, start_s=None), "is missing"),
        (scrape({GET: (0.1,) * 2}), scrape({GET: (0.1,)}), "backwards"),
        (scrape({GET: (0.1,)}), scrape({}), "is missing"),
    ],
)
def test_i4_a_window_that_proves_nothing_is_unknown(before: ApiScrape, after: ApiScrape, why: str) -> None:
    found = signals(before, after)
    for name in ("apiserver_read_p50_s", "apiserver_read_p99_s", "apiserver_read_mean_s"):
        assert found[name].value is None
        assert why in found[name].detail


@pytest.mark.parametrize(
    ("after", "reason"),
    [
        (scrape({}, start_s=8.0), "restarted"),
        (scrape({}), "backwards"),
        (ApiScrape(scrape({}).latencies, None, 7.0), "is missing"),
    ],
)
def test_i4_refusals_that_cannot_be_counted_are_unknown(after: ApiScrape, why: str) -> None:
    before = scrape({}, 'apiserver_request_total{code="429"} 1')
    found = signals(before, after)["apiserver_throttled_count"]
    assert found.value is None
    assert why in found.detail


@pytest.mark.parametrize(
    "line",
    [
        f'{DURATION}_bucket{{{GET},le="0.005"}} many',
        f'{DURATION}_bucket{{{GET},le="0.005"}} NaN',
        f'{DURATION}_bucket{{{GET},le="0.005"}} +Inf',
        f'{DURATION}_bucket{{{GET},le="0.0',
        f'{DURATION}_bucket{{{GET},le="wide"}} 1',
        "process_start_time_seconds soon",
    ],
)
def test_i4_a_line_that_cannot_be_read_voids_the_page(line: str) -> None:
    found = parse(page({GET: (0.1,)}, line))
    assert isinstance(found, str)
    assert "not a" in found


def test_a_page_of_something_else_says_nothing() -> None:
    found = parse([b"<html>", b"</html>"])
    assert isinstance(found, ApiScrape)
    assert {one.value for one in signals(found, found).values()} == {None}


@pytest.mark.parametrize(
    ("verb", "scope", "selected"),
    [
        ("DELETE", "resource", 1),
        ("DELETE", "namespace", 0),
        ("DELETE", "cluster", 0),
        ("POST", "namespace", 1),
        ("PUT", "resource", 1),
    ],
)
def test_the_shipped_write_query_leaves_out_deletions_of_collections(verb, scope, selected):
    path = Path(__file__).parents[2] / "phases" / "metrics" / "control-plane.yaml"
    queries = {item["name"]: item["query"] for item in yaml.safe_load(path.read_text())["queries"]}
    labels = {"verb": verb, "scope": scope}
    selectors = [
        re.findall(r'(verb|scope)=~?"(.*?)"', selector)
        for selector in re.findall(r"\{(.*?)\}", queries["apiserver_write_p99_s"])
    ]
    matches = [all(re.fullmatch(text, labels[name]) for name, text in s) for s in selectors]
    assert sum(matches) == selected
