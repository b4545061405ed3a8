"""What `stressor metrics` prints."""

import json
from collections.abc import Sequence
from dataclasses import replace

from stressor.core.over_time import Figures, Measured, Span
from stressor.errors import ExitCode
from stressor.report.lines import WIDTH
from stressor.report.metrics import Collected, metrics_json, metrics_text

SPAN = Span("cpu", 1_790_000_000.0, 1_790_000_300.0)


def series(value: float, n: int = 11, **labels: str) -> Figures:
    return Figures(labels, n, value, value, value, value, value)


def measured(name: str, figures: Sequence[Figures] = (), *problems: str, n: int = 11) -> Measured:
    return Measured(name, "cpu", "q", n, n, tuple(figures), problems)


def collected(*queries: Measured, spans: tuple[Span, ...] = (SPAN,)) -> Collected:
    return Collected("p", "https://prom", "7f3a", spans, queries)


def lines(*queries: Measured) -> list[str]:
    text = metrics_text(collected(*queries))
    assert max(map(len, text.splitlines())) <= WIDTH
    return text.splitlines()


def test_figures_and_what_stands_behind_them() -> None:
    one = Figures({"a": "b"}, 9, 0.5, 1.25, 1.0, 3.0, 4.0)
    found = lines(measured("cpu_cores", [one]))
    assert found[2] == "SPAN      cpu: 2026-09-21T14:13:20Z, 300 s"
    assert found[4].split() == ["cpu_cores", "1.25", "1", "3", "4", "9", "of", "11"]
    assert found[-2:] == [
        "PASS      1 of 1 queries have a valid result",
        "NEXT      stressor report 7f3a",
    ]


def test_small_numbers_stay_apart() -> None:
    found = lines(measured("x", [series(-1.2345e-5, n=1200)], n=1200))
    assert found[4].split() == ["x", *["-12u"] * 4, "1200", "of", "1200"]


def test_series_are_told_by_the_labels_in_which_they_differ() -> None:
    found = lines(measured("x", [series(1, job="k", node="a"), series(2, job="k", node="b")]))
    assert [line.split()[0] for line in found[4:7]] == ["x", "node=b", "node=a"]


def test_a_series_without_the_label_of_the_others_is_told_as_such() -> None:
    found = lines(measured("x", [series(1, job="k", node="a"), series(2, job="k")]))
    assert found[5].startswith("  (no other labels) ")


def test_a_value_of_one_moment_is_shown_once() -> None:
    assert lines(measured("restarts", [series(3, n=1)], n=1))[4].split() == ["restarts", "3"]


def test_of_very_many_series_the_largest_are_shown_and_the_rest_is_counted() -> None:
    many = [series(at, pod=f"pod-{'x' * 60}-{at}") for at in range(2000)]
    found = lines(measured("rss", many))
    assert f"pod=pod-{'x' * 60}-1999" in found[5]
    assert "  and 1,990 more: -o json" in found


def test_i4_what_is_not_valid_is_named_and_is_no_pass() -> None:
    good, bad, worse = measured("a", [series(0)]), measured("b", [], "no series"), measured("c")
    found = collected(good, bad, measured("d", [], "no series"))
    assert (found.exit_code, found.verdict) == (ExitCode.INCONCLUSIVE, "unknown")
    assert "INVALID   b, d: no series\n" in metrics_text(found)
    assert "UNKNOWN   1 of 3 queries have a valid result" in metrics_text(found)
    assert collected().exit_code is ExitCode.INCONCLUSIVE, "no queries means unknown"
    assert collected(good, worse).exit_code is ExitCode.PASS


def test_one_trouble_of_all_is_told_once() -> None:
    found = lines(measured("a", [], "refused"), measured("b", [], "refused"))
    assert "INVALID   all 2 queries: refused" in found


def test_what_prometheus_finds_odd_is_said_and_costs_nothing() -> None:
    odd = replace(measured("a", [series(1)]), infos=("x might not be a counter",))
    found = collected(odd)
    assert "NOTE      a: x might not be a counter\n" in metrics_text(found)
    assert found.exit_code is ExitCode.PASS


def test_a_phase_that_never_was_is_said_as_such() -> None:
    gone = Span("cpu", 0.0, 0.0, "not run")
    found = collected(measured("a", [], "not run"), spans=(gone,))
    assert "SPAN      cpu: not run\n" in metrics_text(found)
    (span,) = json.loads(metrics_json(found))["spans"]
    assert span == {"name": "cpu", "from_unix_s": None, "to_unix_s": None, "problem": "not run"}


def test_hostile_labels_do_not_reach_the_terminal() -> None:
    hostile = [series(1, pod="\x1b[2J\n\u202e"), series(2, pod="b")]
    assert metrics_text(collected(measured("x", hostile))).replace("\n", "").isprintable()


def test_json_has_every_series_and_the_query_as_it_was_asked() -> None:
    document = json.loads(metrics_json(collected(measured("a", [series(1, node="a")]))))
    assert (document["verdict"], document["exit_code"], document["schema_version"]) == (
        "pass",
        0,
        1,
    )
    assert document["next_command"] == "stressor report 7f3a"
    (query,) = document["queries"]
    assert (query["asked"], query["figures"][0]["labels"]) == ("q", {"node": "a"})
