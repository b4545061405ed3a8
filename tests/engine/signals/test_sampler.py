"""Readers: which request goes out in which second, and how missing responses are handled."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.base.errors import KubeError
from stressor.base.model.signals import Sample
from stressor.engine.signals import apiserver_metrics
from stressor.engine.signals.apiserver_metrics import METRICS_EVERY, ApiScrape
from stressor.engine.signals.sampler import ApiMetricsReader, ReadyzReader, RequestSlots

LABELS = b'{verb="GET",scope="resource"'


def build_scrape(count: int) -> ApiScrape | str:
    """Return the scrape of a server that has answered `count` reads in 0.1 s each."""
    name = b"apiserver_request_duration_seconds"
    lines = [
        b'%b_bucket%b,le="0.1"} %d' % (name, LABELS, count),
        b'%b_bucket%b,le="+Inf"} %d' % (name, LABELS, count),
        b"%b_sum%b} %f" % (name, LABELS, 0.1 * count),
        b"%b_count%b} %d" % (name, LABELS, count),
        b"process_start_time_seconds 7",
    ]
    return apiserver_metrics.parse_apiserver_metrics(lines)


def read_next_samples(reader: ApiMetricsReader, at_s: float) -> tuple[int, dict[str, Sample]]:
    """Return the number of /metrics slots until the next scrape, and its samples."""
    for slot in range(1, 100):
        while reader.slots.claim_for_readyz():
            pass
        if samples := reader.read(at_s):
            return slot, {sample.signal: sample for sample in samples}
    raise AssertionError("the reader never scraped again")


def test_i10_api_server_gets_one_request_per_second_in_total() -> None:
    requests: list[str] = []

    def ask(_: float) -> tuple[int, bytes, float]:
        requests.append("readyz")
        return 200, b"ok", 0.01

    def scrape(_: float) -> ApiScrape | str:
        requests.append("metrics")
        return build_scrape(1)

    slots = RequestSlots()
    readyz = ReadyzReader("cp-1", ask, slots, SimpleNamespace(now_s=lambda: at_s))
    metrics = ApiMetricsReader("cp-1", scrape, slots)
    seconds = 3 * METRICS_EVERY
    for at_s in range(seconds):
        # The two threads are unordered: the metrics thread may check before or after a slot is freed.
        metrics.read(float(at_s))
        readyz.read(float(at_s))
        metrics.read(float(at_s))
    assert len(requests) == seconds
    assert [n for n, endpoint in enumerate(requests) if endpoint == "metrics"] == [1, 11, 21]


def test_readyz_is_polled_every_second_while_unready_or_silent() -> None:
    def ask(_: float) -> tuple[int, bytes, float]:
        if len(samples) % 2:
            raise KubeError("timed out")
        return 500, b"[-]etcd failed", 0.01

    samples: list[tuple[Sample, ...]] = []
    reader = ReadyzReader("cp-1", ask, RequestSlots(), SimpleNamespace(now_s=lambda: at_s))
    for at_s in range(3 * METRICS_EVERY):
        samples.append(reader.read(float(at_s)))
    assert all(samples)


@pytest.mark.parametrize(
    ("status", "took_s", "readings"),
    [
        (200, 0.5, [(10.0, 1.0)]),
        (200, 2.5, [(10.0, None), (11.0, None), (12.5, 1.0)]),
        (500, 0.5, [(10.0, 0.0)]),
        (500, 2.5, [(10.0, None), (11.0, None)]),
        (200, 7.0, [(10.0 + second, None) for second in range(3)]),
    ],
)
def test_a_late_200_counts_when_it_arrives_and_a_late_failure_is_silence(status, took_s, readings) -> None:
    def ask(deadline_s: float) -> tuple[int, bytes, float]:
        clock.now_s = lambda: 10 + min(took_s, deadline_s)
        if took_s > deadline_s:
            raise KubeError("timed out")
        return status, b"", took_s

    clock = SimpleNamespace()
    reader = ReadyzReader("cp-1", ask, RequestSlots(), clock)
    assert [(item.at_s, item.value) for item in reader.read(10.0) if item.signal == "apiserver_ready"] == readings
    # The next slot belongs to /metrics, but only a timely 200 gives it up.
    assert bool(reader.read(clock.now_s())) is (readings != [(10.0, 1.0)])


def test_two_scrapes_make_a_window() -> None:
    pages = iter([build_scrape(10), build_scrape(30)])
    reader = ApiMetricsReader("cp-1", lambda _: next(pages), RequestSlots())
    first = read_next_samples(reader, 1.0)[1].values()
    assert {(sample.value, sample.detail) for sample in first} == {(None, "first scrape: a window needs two")}
    _, result = read_next_samples(reader, 11.0)
    assert result["apiserver_read_p50_s"].n == 20
    assert result["apiserver_read_mean_s"].at_s == 11.0


def test_i4_failed_scrapes_are_unknown_and_back_off() -> None:
    refused = KubeError("/metrics answered 403: this login may not read it")
    answers: list[ApiScrape | str | KubeError] = [build_scrape(10), refused, "not a metric: x"]
    answers += [refused] * 5 + [build_scrape(30), build_scrape(40)]

    def scrape(_: float) -> ApiScrape | str:
        answer = answers.pop(0)
        if isinstance(answer, KubeError):
            raise answer
        return answer

    reader = ApiMetricsReader("cp-1", scrape, RequestSlots())
    slots = [read_next_samples(reader, 1.0)[0]]
    for expected in ("403", "not a metric", *["403"] * 5):
        slot, samples = read_next_samples(reader, 11.0)
        assert set(samples) == {spec.name for spec in apiserver_metrics.LATENCY_SIGNALS}
        assert all(sample.value is None and expected in sample.detail for sample in samples.values())
        slots.append(slot)
    for count in (20, 10):
        slot, samples = read_next_samples(reader, 31.0)
        assert samples["apiserver_read_mean_s"].n == count
        slots.append(slot)
    assert slots == [1, 1, 2, 3, 4, 5, 6, 6, 6, 1]


@pytest.mark.parametrize(("size_bytes", "slot"), [(3_999_999, 1), (4_000_000, 2), (9_000_000, 3)])
def test_i10_large_responses_are_scraped_less_often(size_bytes: int, slot: int) -> None:
    result = build_scrape(10)
    assert isinstance(result, ApiScrape)
    long = replace(result, size_bytes=size_bytes)
    reader = ApiMetricsReader("cp-1", lambda _: long, RequestSlots())
    assert [read_next_samples(reader, 1.0)[0] for _ in range(3)] == [1, slot, slot]


def test_an_advance_shifts_every_metrics_slot_but_the_first() -> None:
    def list_metrics_slots(slots: RequestSlots) -> list[int]:
        return [second for second in range(25) if not slots.claim_for_readyz()]

    assert list_metrics_slots(RequestSlots()) == [1, 11, 21]
    assert list_metrics_slots(RequestSlots(advance=3)) == [1, 8, 18]
