"""API server latency signals, from synthetic and recorded /metrics responses.

The recordings are excerpts from kube-apiserver v1.34.4 with one etcd v3.6.16. Between them, 40 ConfigMaps were created,
read and deleted, and a user without permissions made 120 requests.
"""

import re
from collections.abc import Iterator, Mapping

import pytest
import yaml

from stressor.base.model.signals import Sample
from stressor.engine.signals.apiserver_metrics import (
    LATENCY_SIGNALS,
    ApiScrape,
    compute_apiserver_samples,
    parse_apiserver_metrics,
)
from stressor.engine.signals.unknown import build_unknown_samples
from tests.support.paths import FIXTURE_DIR, ROOT

FIXTURES = FIXTURE_DIR / "apiserver"
EDGES = ("0.005", "0.025", "0.05", "0.1", "1", "60", "+Inf")
DURATION = "apiserver_request_duration_seconds"
WAIT = "apiserver_flowcontrol_request_wait_duration_seconds"
GET = 'verb="GET",scope="resource",resource="pods"'
PUT = 'verb="PUT",scope="resource",resource="leases"'

Requests = Mapping[str, tuple[float, ...]]


def format_histogram(name: str, labels: str, durations_s: tuple[float, ...]) -> Iterator[str]:
    for edge in EDGES:
        count = sum(duration_s <= float(edge) for duration_s in durations_s)
        yield f'{name}_bucket{{{labels},le="{edge}"}} {count}'
    yield f"{name}_sum{{{labels}}} {sum(durations_s)}"
    yield f"{name}_count{{{labels}}} {len(durations_s)}"


def build_response(requests: Requests, *more: str, start_s: float | None = 7.0) -> list[bytes]:
    lines = ["# HELP apiserver_request_total Counter", 'apiserver_request_total{code="200"} 9']
    for labels, durations_s in requests.items():
        lines += format_histogram(WAIT if "flow_schema" in labels else DURATION, labels, durations_s)
    start = [] if start_s is None else [f"process_start_time_seconds {start_s}"]
    return [line.encode() for line in (*lines, *more, *start)]


def build_scrape(requests: Requests, *more: str, start_s: float | None = 7.0) -> ApiScrape:
    result = parse_apiserver_metrics(build_response(requests, *more, start_s=start_s))
    assert isinstance(result, ApiScrape), result
    return result


def compute_signals(before: ApiScrape, after: ApiScrape) -> dict[str, Sample]:
    return {sample.signal: sample for sample in compute_apiserver_samples(before, after, source="cp-1", at_s=9.0)}


def measure_requests(requests: Requests) -> dict[str, float | None]:
    """Return the signal values for a window with these requests, after one earlier request of each kind."""
    start = dict.fromkeys({GET: 0, PUT: 0, **requests}, (0.001,))
    end = {labels: (0.001, *requests.get(labels, ())) for labels in start}
    return {name: sample.value for name, sample in compute_signals(build_scrape(start), build_scrape(end)).items()}


def load_recording(name: str) -> ApiScrape:
    result = parse_apiserver_metrics((FIXTURES / f"metrics-{name}.txt").read_bytes().splitlines())
    assert isinstance(result, ApiScrape), result
    return result


def test_recorded_window_gives_the_expected_values() -> None:
    result = compute_signals(load_recording("before"), load_recording("after"))
    assert {name: (sample.value and round(sample.value, 4), sample.n) for name, sample in result.items()} == {
        "apiserver_read_p50_s": (0.0045, 40),
        "apiserver_read_p99_s": (0.05, 40),
        "apiserver_read_mean_s": (0.0076, 40),
        "apiserver_write_p50_s": (0.0133, 80),
        "apiserver_write_p99_s": (0.6, 80),
        "apiserver_write_mean_s": (0.0314, 80),
        "apiserver_queue_wait_p99_s": (0.0049, 120),
        "apiserver_throttled_count": (0.0, None),
    }


def test_scrape_records_the_response_size() -> None:
    path = FIXTURES / "metrics-after.txt"
    assert load_recording("after").size_bytes == path.stat().st_size


def test_reads_and_writes_are_measured_separately() -> None:
    result = measure_requests({GET: (0.02,) * 100, PUT: (0.08,) * 100})
    assert result["apiserver_read_p50_s"] == pytest.approx(0.015)
    assert result["apiserver_write_p50_s"] == pytest.approx(0.075)
    assert result["apiserver_read_p99_s"] == pytest.approx(0.0248)
    assert result["apiserver_write_p99_s"] == pytest.approx(0.0995)
    assert result["apiserver_read_mean_s"] == pytest.approx(0.02)
    assert result["apiserver_write_mean_s"] == pytest.approx(0.08)


def test_latencies_are_summed_over_resources() -> None:
    other = 'verb="GET",scope="resource",resource="nodes"'
    after = compute_signals(build_scrape({GET: (), other: ()}), build_scrape({GET: (0.02,) * 60, other: (0.9,) * 40}))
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
def test_labels_classify_requests_as_read_write_or_ignored(labels: str, read: int, write: int) -> None:
    result = measure_requests({labels: (0.02,)})
    counted = [result[f"apiserver_{kind}_mean_s"] is not None for kind in ("read", "write")]
    assert counted == [bool(read), bool(write)]


def test_p99_of_few_requests_is_the_maximum_with_a_caveat() -> None:
    result = compute_signals(build_scrape({GET: ()}), build_scrape({GET: (0.001, 0.001, 0.03)}))
    p50, p99 = result["apiserver_read_p50_s"], result["apiserver_read_p99_s"]
    assert (p50.n, p50.detail) == (3, "median of only 3 requests")
    assert (p99.value, p99.n) == (0.05, 3)
    assert "3 reads are too few" in p99.detail


@pytest.mark.parametrize(("count", "detail"), [(5, "median of only 5 requests"), (6, "")])
def test_median_of_fewer_than_six_has_a_caveat(count: int, detail: str) -> None:
    result = compute_signals(build_scrape({GET: ()}), build_scrape({GET: (0.001,) * count}))
    assert result["apiserver_read_p50_s"].detail == detail


def test_flow_control_wait_is_a_separate_signal() -> None:
    queue = 'flow_schema="service-accounts",priority_level="workload-low",execute="true"'
    result = measure_requests({queue: (0.9,) * 200})
    assert result["apiserver_queue_wait_p99_s"] == pytest.approx(0.1 + 0.9 * 0.99)
    assert result["apiserver_read_p99_s"] is None


def test_throttled_count_excludes_blocked_evictions() -> None:
    before = build_scrape({}, 'apiserver_request_total{code="429",verb="GET"} 1')
    after = build_scrape(
        {},
        'apiserver_request_total{code="429",verb="GET"} 4',
        'apiserver_request_total{code="429",verb="LIST"} 2',
        'apiserver_request_total{code="429",subresource="eviction",verb="POST"} 50',
    )
    assert compute_signals(before, after)["apiserver_throttled_count"].value == 5.0
    assert compute_signals(before, before)["apiserver_throttled_count"].value == 0.0


def test_every_declared_signal_is_reported() -> None:
    names = [spec.name for spec in LATENCY_SIGNALS]
    some = build_scrape({GET: (0.1,)})
    assert [sample.signal for sample in compute_apiserver_samples(some, some, source="cp-1", at_s=1.0)] == names
    assert [sample.signal for sample in build_unknown_samples(LATENCY_SIGNALS, "cp-1", 1.0, "403")] == names


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        (build_scrape({GET: (0.1,)}), build_scrape({GET: (0.1,)}), "no read finished"),
        (build_scrape({GET: (0.1,)}), build_scrape({GET: (0.1,) * 2}, start_s=8.0), "restarted"),
        (build_scrape({GET: (0.1,)}), build_scrape({GET: (0.1,) * 2}, start_s=None), "is missing"),
        (build_scrape({GET: (0.1,) * 2}), build_scrape({GET: (0.1,)}), "backwards"),
        (build_scrape({GET: (0.1,)}), build_scrape({}), "is missing"),
    ],
)
def test_i4_empty_or_inconsistent_window_is_unknown(before: ApiScrape, after: ApiScrape, reason: str) -> None:
    result = compute_signals(before, after)
    for name in ("apiserver_read_p50_s", "apiserver_read_p99_s", "apiserver_read_mean_s"):
        assert result[name].value is None
        assert reason in result[name].detail


@pytest.mark.parametrize(
    ("after", "reason"),
    [
        (build_scrape({}, start_s=8.0), "restarted"),
        (build_scrape({}), "backwards"),
        (ApiScrape(build_scrape({}).latencies, None, 7.0), "is missing"),
    ],
)
def test_i4_uncountable_throttling_is_unknown(after: ApiScrape, reason: str) -> None:
    before = build_scrape({}, 'apiserver_request_total{code="429"} 1')
    result = compute_signals(before, after)["apiserver_throttled_count"]
    assert result.value is None
    assert reason in result.detail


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
def test_i4_unreadable_line_invalidates_the_scrape(line: str) -> None:
    result = parse_apiserver_metrics(build_response({GET: (0.1,)}, line))
    assert isinstance(result, str)
    assert "not a" in result


def test_non_metrics_response_gives_no_values() -> None:
    result = parse_apiserver_metrics([b"<html>", b"</html>"])
    assert isinstance(result, ApiScrape)
    assert {sample.value for sample in compute_signals(result, result).values()} == {None}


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
def test_shipped_write_query_excludes_collection_deletes(verb, scope, selected):
    path = ROOT / "phases" / "metrics" / "control-plane.yaml"
    queries = {item["name"]: item["query"] for item in yaml.safe_load(path.read_text())["queries"]}
    labels = {"verb": verb, "scope": scope}
    selectors = [
        re.findall(r'(verb|scope)=~?"(.*?)"', selector)
        for selector in re.findall(r"\{(.*?)\}", queries["apiserver_write_p99_s"])
    ]
    matches = [all(re.fullmatch(text, labels[name]) for name, text in s) for s in selectors]
    assert sum(matches) == selected
