"""Readers: which request goes out in which second, and how missing responses are handled."""

from dataclasses import replace

import pytest

from stressor.engine.sampler import METRICS_EVERY, ApiMetricsReader, ApiReader, Turns
from stressor.errors import KubeError
from stressor.model import Sample
from stressor.probes import apiserver_metrics
from stressor.probes.apiserver_metrics import ApiScrape

LABELS = b'{verb="GET",scope="resource"'


def page(count: int) -> ApiScrape | str:
    """Return the scrape of a server that has answered `count` reads in 0.1 s each."""
    name = b"apiserver_request_duration_seconds"
    lines = [
        b'%b_bucket%b,le="0.1"} %d' % (name, LABELS, count),
        b'%b_bucket%b,le="+Inf"} %d' % (name, LABELS, count),
        b"%b_sum%b} %f" % (name, LABELS, 0.1 * count),
        b"%b_count%b} %d" % (name, LABELS, count),
        b"process_start_time_seconds 7",
    ]
    return apiserver_metrics.parse(lines)


def next_reading(reader: ApiMetricsReader, at_s: float) -> tuple[int, dict[str, Sample]]:
    """Return the number of /metrics slots until the next scrape, and its samples."""
    for turn in range(1, 100):
        while reader.turns.for_readyz():
            pass
        if samples := reader.read(at_s):
            return turn, {one.signal: one for one in samples}
    raise AssertionError("the reader never scraped again")


def test_i10_an_api_server_is_asked_once_a_second_whoever_asks() -> None:
    asked: list[str] = []

    def ask(_: float) -> tuple[int, bytes, float]:
        asked.append("readyz")
        return 200, b"ok", 0.01

    def scrape(_: float) -> ApiScrape | str:
        asked.append("metrics")
        return page(1)

    turns = Turns()
    readyz = ApiReader("cp-1", ask, turns)
    metrics = ApiMetricsReader("cp-1", scrape, turns)
    seconds = 3 * METRICS_EVERY
    for at_s in range(seconds):
        # The two threads are unordered: the metrics thread may check before or after a slot is freed.
        metrics.read(float(at_s))
        readyz.read(float(at_s))
        metrics.read(float(at_s))
    assert len(asked) == seconds
    assert [n for n, what in enumerate(asked) if what == "metrics"] == [1, 11, 21]


def test_no_second_passes_unasked_while_a_server_is_unready_or_silent() -> None:
    def ask(_: float) -> tuple[int, bytes, float]:
        if len(samples) % 2:
            raise KubeError("timed out")
        return 500, b"[-]etcd failed", 0.01

    samples: list[tuple[Sample, ...]] = []
    reader = ApiReader("cp-1", ask, Turns())
    for at_s in range(3 * METRICS_EVERY):
        samples.append(reader.read(float(at_s)))
    assert all(samples)


def test_two_scrapes_make_a_window() -> None:
    pages = iter([page(10), page(30)])
    reader = ApiMetricsReader("cp-1", lambda _: next(pages), Turns())
    first = next_reading(reader, 1.0)[1].values()
    assert {(one.value, one.detail) for one in first} == {(None, "first scrape: a window needs two")}
    _, found = next_reading(reader, 11.0)
    assert found["apiserver_read_p50_s"].n == 20
    assert found["apiserver_read_mean_s"].at_s == 11.0


def test_i4_pages_that_do_not_come_are_unknown_and_asked_for_more_rarely() -> None:
    refused = KubeError("/metrics answered 403: this login may not read it")
    answers: list[ApiScrape | str | KubeError] = [page(10), refused, "not a metric: x"]
    answers += [refused] * 5 + [page(30), page(40)]

    def scrape(_: float) -> ApiScrape | str:
        answer = answers.pop(0)
        if isinstance(answer, KubeError):
            raise answer
        return answer

    reader = ApiMetricsReader("cp-1", scrape, Turns())
    turns = [next_reading(reader, 1.0)[0]]
    for why in ("403", "not a metric", *["403"] * 5):
        turn, samples = next_reading(reader, 11.0)
        assert set(samples) == {spec.name for spec in apiserver_metrics.SIGNALS}
        assert all(one.value is None and why in one.detail for one in samples.values())
        turns.append(turn)
    for count in (20, 10):
        turn, samples = next_reading(reader, 31.0)
        assert samples["apiserver_read_mean_s"].n == count
        turns.append(turn)
    assert turns == [1, 1, 2, 3, 4, 5, 6, 6, 6, 1]


@pytest.mark.parametrize(("size_bytes", "slot"), [(3_999_999, 1), (4_000_000, 2), (9_000_000, 3)])
def test_i10_a_long_page_is_asked_for_more_rarely(size_bytes: int, turn: int) -> None:
    found = page(10)
    assert isinstance(found, ApiScrape)
    long = replace(found, size_bytes=size_bytes)
    reader = ApiMetricsReader("cp-1", lambda _: long, Turns())
    assert [next_reading(reader, 1.0)[0] for _ in range(3)] == [1, turn, turn]
