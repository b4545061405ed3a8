"""What `stressor metrics` prints."""

import json
from collections.abc import Sequence
from dataclasses import replace

from stressor.access.prometheus.query import QueryResult, SeriesStats, TimeSpan
from stressor.access.prometheus.render import MetricsReport, render_metrics_json, render_metrics_text
from stressor.base.common.text import WIDTH
from stressor.base.errors import ExitCode

SPAN = TimeSpan("cpu", 1_790_000_000.0, 1_790_000_300.0)


def build_stats(value: float, n: int = 11, **labels: str) -> SeriesStats:
    return SeriesStats(labels, n, value, value, value, value, value)


def build_result(name: str, stats: Sequence[SeriesStats] = (), *problems: str, n: int = 11) -> QueryResult:
    return QueryResult(name, "cpu", "q", n, n, tuple(stats), problems)


def build_report(*queries: QueryResult, spans: tuple[TimeSpan, ...] = (SPAN,)) -> MetricsReport:
    return MetricsReport("p", "https://prom", "7f3a", spans, queries)


def render_lines(*queries: QueryResult) -> list[str]:
    text = render_metrics_text(build_report(*queries))
    assert max(map(len, text.splitlines())) <= WIDTH
    return text.splitlines()


def test_stats_are_shown_with_their_sample_count() -> None:
    stats = SeriesStats({"a": "b"}, 9, 0.5, 1.25, 1.0, 3.0, 4.0)
    output = render_lines(build_result("cpu_cores", [stats]))
    assert output[2] == "SPAN      cpu: 2026-09-21T14:13:20Z, 300 s"
    assert output[4].split() == ["cpu_cores", "1.25", "1", "3", "4", "9", "of", "11"]
    assert output[-2:] == ["PASS      1 of 1 queries have a valid result", "NEXT      stressor report 7f3a"]


def test_small_numbers_fit_their_columns() -> None:
    output = render_lines(build_result("x", [build_stats(-1.2345e-5, n=1200)], n=1200))
    assert output[4].split() == ["x", *["-12u"] * 4, "1200", "of", "1200"]


def test_series_are_named_by_their_differing_labels() -> None:
    output = render_lines(build_result("x", [build_stats(1, job="k", node="a"), build_stats(2, job="k", node="b")]))
    assert [line.split()[0] for line in output[4:7]] == ["x", "node=b", "node=a"]


def test_series_without_a_distinguishing_label_gets_a_placeholder() -> None:
    output = render_lines(build_result("x", [build_stats(1, job="k", node="a"), build_stats(2, job="k")]))
    assert output[5].startswith("  (no other labels) ")


def test_instant_value_is_shown_once() -> None:
    assert render_lines(build_result("restarts", [build_stats(3, n=1)], n=1))[4].split() == ["restarts", "3"]


def test_largest_series_are_shown_and_the_rest_counted() -> None:
    many = [build_stats(index, pod=f"pod-{'x' * 60}-{index}") for index in range(2000)]
    output = render_lines(build_result("rss", many))
    assert f"pod=pod-{'x' * 60}-1999" in output[5]
    assert "  and 1,990 more: -o json" in output


def test_i4_invalid_query_is_listed_and_is_not_a_pass() -> None:
    good, bad, worse = build_result("a", [build_stats(0)]), build_result("b", [], "no series"), build_result("c")
    report = build_report(good, bad, build_result("d", [], "no series"))
    assert (report.exit_code, report.verdict) == (ExitCode.INCONCLUSIVE, "unknown")
    assert "INVALID   b, d: no series\n" in render_metrics_text(report)
    assert "UNKNOWN   1 of 3 queries have a valid result" in render_metrics_text(report)
    assert build_report().exit_code is ExitCode.INCONCLUSIVE, "no queries means unknown"
    assert build_report(good, worse).exit_code is ExitCode.PASS


def test_problem_common_to_all_queries_is_shown_once() -> None:
    output = render_lines(build_result("a", [], "refused"), build_result("b", [], "refused"))
    assert "INVALID   all 2 queries: refused" in output


def test_prometheus_info_is_a_note_and_still_passes() -> None:
    odd = replace(build_result("a", [build_stats(1)]), infos=("x might not be a counter",))
    report = build_report(odd)
    assert "NOTE      a: x might not be a counter\n" in render_metrics_text(report)
    assert report.exit_code is ExitCode.PASS


def test_phase_that_did_not_run_is_reported() -> None:
    gone = TimeSpan("cpu", 0.0, 0.0, "not run")
    report = build_report(build_result("a", [], "not run"), spans=(gone,))
    assert "SPAN      cpu: not run\n" in render_metrics_text(report)
    (span,) = json.loads(render_metrics_json(report))["spans"]
    assert span == {"name": "cpu", "from_unix_s": None, "to_unix_s": None, "problem": "not run"}


def test_hostile_labels_do_not_reach_the_terminal() -> None:
    hostile = [build_stats(1, pod="\x1b[2J\n\u202e"), build_stats(2, pod="b")]
    assert render_metrics_text(build_report(build_result("x", hostile))).replace("\n", "").isprintable()


def test_json_has_every_series_and_the_query_as_sent() -> None:
    document = json.loads(render_metrics_json(build_report(build_result("a", [build_stats(1, node="a")]))))
    assert (document["verdict"], document["exit_code"], document["schema_version"]) == ("pass", 0, 1)
    assert document["next_command"] == "stressor report 7f3a"
    (query,) = document["queries"]
    assert (query["asked"], query["figures"][0]["labels"]) == ("q", {"node": "a"})
