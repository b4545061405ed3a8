"""The before-and-after comparison, and confounders that look like a cost of PSI."""

import json
from collections.abc import Mapping, Sequence
from itertools import accumulate
from random import Random
from statistics import fmean

import pytest

from stressor.access.prometheus.query import QueryResult, SeriesStats, TimeSpan
from stressor.track.psi.experiment import analysis as experiment_analysis
from stressor.track.psi.experiment.render import summarize_before_after

SPANS = TimeSpan("before", 1.8e9, 1.8e9 + 7200), TimeSpan("after", 1.8e9 + 9000, 1.8e9 + 16200)
Means = Sequence[float | None]


def build_step(before: float, after: float, noise: float = 0.0) -> Means:
    return [level + noise * sign for level in (before, after) for sign in (1, -1, -1, 1, 1, -1)]


BASELINE_MEANS: Mapping[str, Means] = {
    experiment_analysis.CONTAINERS: build_step(500, 500),
    experiment_analysis.MEASURING: build_step(0, 1500),
    experiment_analysis.MEMORY: build_step(3e9, 4.3e9, 1e7),
    "kubelet_rss_bytes": build_step(2e8, 1e8),
    "kubelet_cpu_cores": build_step(0.1, 0.1, 0.01),
    experiment_analysis.PROMETHEUS_START: build_step(1000, 1001),
    experiment_analysis.KUBELET_START: build_step(1000, 9000),
    experiment_analysis.TRUNCATIONS: [3, 3, 3, 4, 4, 4, 4, 4, 5, 5, 5, 5],
    experiment_analysis.CREATED: build_step(2e5, 3.5e5),
}


def build_results(overrides: Mapping[str, Means]) -> list[QueryResult]:
    """Build results from twelve batch means per query. None means no data for that batch."""
    spans = [batch for span in SPANS for batch in experiment_analysis.split_into_batches(span)]
    return [
        QueryResult(name, span.name, "", problems=("no series \x1b[2J",))
        if mean is None
        else QueryResult(name, span.name, "", stats=(SeriesStats({}, 9, mean, mean, mean, mean, mean),))
        for name, means in {**BASELINE_MEANS, **overrides}.items()
        for span, mean in zip(spans, means, strict=True)
    ]


def compare_with(overrides: Mapping[str, Means]) -> experiment_analysis.BeforeAfterComparison:
    return experiment_analysis.compare_spans(*SPANS, build_results(overrides))


def test_first_span_without_head_truncation_is_unusable() -> None:
    assert experiment_analysis.explain_unusable_span(SPANS[0], build_results({})) == []
    assert "did not truncate" in "".join(
        experiment_analysis.explain_unusable_span(
            SPANS[0], build_results({experiment_analysis.TRUNCATIONS: build_step(3, 4)})
        )
    )


def test_memory_increase_is_reported_with_its_interval() -> None:
    """Three of five steps are 2e7: q = 2.4e14 / 800 s; t(10) = 2.228; over 6600 s that is 99e6."""
    summary = summarize_before_after(compare_with({}))
    assert (summary.exit_code, summary.result) == (0, "Prometheus used 1.3G bytes more (1.201G to 1.399G)")
    document = json.loads(summary.render_json())
    assert (document["churned"], document["truncations"]) == (150_000, [1, 1])
    marked = {name: row["marks"] for name, row in document["rows"].items() if row["marks"]}
    assert marked == {"kubelet_rss_bytes": ["restart"]}


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({experiment_analysis.PROMETHEUS_START: build_step(1000, 9000)}, "another reason: restart"),
        ({experiment_analysis.PROMETHEUS_START: [None] * 12}, "another reason: restart"),
        ({experiment_analysis.TRUNCATIONS: [3] * 9 + [4] * 3}, "another reason: head"),
        (
            {experiment_analysis.MEMORY: [3e9 + 1e8 * (index + 1.5 * (index > 5)) for index in range(12)]},
            "another reason: drift",
        ),
        ({experiment_analysis.CONTAINERS: build_step(500, 540)}, "number of containers also changed"),
        ({"kubelet_cpu_cores": [None] * 12}, "1.399G); rows without a value: 1"),
        ({experiment_analysis.MEASURING: build_step(0, 0)}, "active PSI series did not increase"),
        (
            {experiment_analysis.MEMORY: [*BASELINE_MEANS[experiment_analysis.MEMORY][:-1], None]},
            "not measured: prometheus_rss_bytes",
        ),
    ],
)
def test_i4_confounder_or_missing_data_is_inconclusive(overrides: Mapping[str, Means], message: str) -> None:
    summary = summarize_before_after(compare_with(overrides))
    assert (summary.exit_code, message in summary.result) == (6, True)
    assert all(len(line) <= 80 and line.isprintable() for line in summary.render_text().splitlines())


def test_a_slow_rise_does_not_hide_a_step() -> None:
    assert (
        compare_with(
            {experiment_analysis.MEMORY: [3e9 + 1e6 * index + 1e9 * (index > 5) for index in range(12)]}
        ).problems
        == ()
    )


@pytest.mark.slow
def test_random_walk_has_at_most_5_percent_false_positives() -> None:
    """It is usually less often, because large steps also widen the interval."""
    rng = Random(1)

    def generate_walk() -> Means:
        """A step every two minutes."""
        values = [*accumulate((rng.gauss(0, 1e7) for _ in range(135)), initial=3e9)]
        return [fmean(values[index : index + 10]) for index in (*range(0, 60, 10), *range(75, 135, 10))]

    rows = [
        compare_with({experiment_analysis.MEMORY: generate_walk()}).rows[experiment_analysis.MEMORY] for _ in range(600)
    ]
    assert 0 < sum(isinstance(row, experiment_analysis.MeanDifference) and row.is_significant for row in rows) <= 30
