"""The before-and-after comparison, and confounders that look like a cost of PSI."""

import json
from collections.abc import Mapping, Sequence
from itertools import accumulate
from random import Random
from statistics import fmean

import pytest

from stressor.core import before_after as b
from stressor.core.over_time import Figures, Measured, Span
from stressor.report.before_after import ending

SPANS = Span("before", 1.8e9, 1.8e9 + 7200), Span("after", 1.8e9 + 9000, 1.8e9 + 16200)
Means = Sequence[float | None]


def step(before: float, after: float, noise: float = 0.0) -> Means:
    return [level + noise * sign for level in (before, after) for sign in (1, -1, -1, 1, 1, -1)]


PLAIN: Mapping[str, Means] = {
    b.CONTAINERS: step(500, 500),
    b.MEASURING: step(0, 1500),
    b.MEMORY: step(3e9, 4.3e9, 1e7),
    "kubelet_rss_bytes": step(2e8, 1e8),
    "kubelet_cpu_cores": step(0.1, 0.1, 0.01),
    b.PROMETHEUS_START: step(1000, 1001),
    b.KUBELET_START: step(1000, 9000),
    b.TRUNCATIONS: [3, 3, 3, 4, 4, 4, 4, 4, 5, 5, 5, 5],
    b.CREATED: step(2e5, 3.5e5),
}


def measured(otherwise: Mapping[str, Means]) -> list[Measured]:
    """Build results from twelve batch means per query. None means no data for that batch."""
    spans = [batch for span in SPANS for batch in b.batches(span)]
    return [
        Measured(name, span.name, "", problems=("no series \x1b[2J",))
        if mean is None
        else Measured(name, span.name, "", figures=(Figures({}, 9, mean, mean, mean, mean, mean),))
        for name, means in {**PLAIN, **otherwise}.items()
        for span, mean in zip(spans, means, strict=True)
    ]


def compared(otherwise: Mapping[str, Means]) -> b.Compared:
    return b.compare(*SPANS, measured(otherwise))


def test_a_first_span_without_a_truncation_is_worth_no_reboot() -> None:
    assert b.useless(SPANS[0], measured({})) == []
    assert "did not truncate" in "".join(b.useless(SPANS[0], measured({b.TRUNCATIONS: step(3, 4)})))


def test_a_cost_with_its_interval() -> None:
    """Three of five steps are 2e7: q = 2.4e14 / 800 s; t(10) = 2.228; over 6600 s that is 99e6."""
    told = ending(compared({}))
    assert (told.exit_code, told.result) == (
        0,
        "Prometheus used 1.3G bytes more (1.201G to 1.399G)",
    )
    found = json.loads(told.as_json())
    assert (found["churned"], found["truncations"]) == (150_000, [1, 1])
    marked = {name: one["marks"] for name, one in found["rows"].items() if one["marks"]}
    assert marked == {"kubelet_rss_bytes": ["restart"]}


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({b.PROMETHEUS_START: step(1000, 9000)}, "another reason: restart"),
        ({b.PROMETHEUS_START: [None] * 12}, "another reason: restart"),
        ({b.TRUNCATIONS: [3] * 9 + [4] * 3}, "another reason: head"),
        (
            {b.MEMORY: [3e9 + 1e8 * (at + 1.5 * (at > 5)) for at in range(12)]},
            "another reason: drift",
        ),
        ({b.CONTAINERS: step(500, 540)}, "number of containers also changed"),
        ({"kubelet_cpu_cores": [None] * 12}, "1.399G); rows without a value: 1"),
        ({b.MEASURING: step(0, 0)}, "active PSI series did not increase"),
        ({b.MEMORY: [*PLAIN[b.MEMORY][:-1], None]}, "not measured: prometheus_rss_bytes"),
    ],
)
def test_i4_what_fools_a_before_and_after(otherwise: Mapping[str, Means], why: str) -> None:
    told = ending(compared(otherwise))
    assert (told.exit_code, why in told.result) == (6, True)
    assert all(len(line) <= 80 and line.isprintable() for line in told.text().splitlines())


def test_a_slow_rise_does_not_hide_a_step() -> None:
    assert compared({b.MEMORY: [3e9 + 1e6 * at + 1e9 * (at > 5) for at in range(12)]}).flaws == ()


@pytest.mark.slow
def test_memory_that_wanders_is_called_changed_one_time_in_twenty_at_most() -> None:
    """It is usually less often, because large steps also widen the interval."""
    chance = Random(1)

    def walk() -> Means:
        """A step every two minutes."""
        values = [*accumulate((chance.gauss(0, 1e7) for _ in range(135)), initial=3e9)]
        return [fmean(values[at : at + 10]) for at in (*range(0, 60, 10), *range(75, 135, 10))]

    rows = [compared({b.MEMORY: walk()}).rows[b.MEMORY] for _ in range(600)]
    assert 0 < sum(isinstance(one, b.Difference) and one.shown for one in rows) <= 30
