"""Markdown and JUnit reports of a nightly run after a kubelet regression."""

from collections.abc import Iterable
from dataclasses import replace
from xml.etree import ElementTree

import pytest

from stressor.history.compare import diff_runs
from stressor.history.model import StoredRun
from stressor.nightly import render as nightly_render
from stressor.nightly.result import NightlyResult
from stressor.regression.ack_matching import Ack
from stressor.regression.detect import evaluate_regressions
from stressor.regression.model import HistoryRun, MetricSeries, RunHistory
from stressor.regression.render import RegressionContext
from stressor.stats.changepoint import DetectionRules, WorseDirection
from tests.support.regression_history import CPU, READY, SLOWER, iter_nightly_runs

HOSTILE = "x\x1b[2J|<script>`"
ACK = Ack(READY, f"r{SLOWER}", "issue 12 | <b>", 1801353600.0)


def build_nightly_result(last: int, acks: Iterable[Ack] = (), code: int = 0, extra_metrics: int = 0) -> NightlyResult:
    """Build a result as `nightly` does. `extra_metrics` adds copies of the CPU metric."""
    runs = tuple(iter_nightly_runs(last))
    metrics = {
        f"density/{stored.measurement.name}": _build_metric(runs, index)
        for index, stored in enumerate(runs[0].phases[0].measurements)
    }
    metrics |= {f"{HOSTILE}{index}": metrics[CPU] for index in range(extra_metrics)}
    metrics["density/gone_s"] = replace(metrics[CPU], values=(*metrics[CPU].values[:10], *(None for _ in runs[10:])))
    history_runs = tuple(HistoryRun(item.started_unix_s, item.run, item.job.build_url) for item in runs)
    history = RunHistory(history_runs, metrics)
    status = evaluate_regressions(history, tuple(acks))
    causes = {(CPU, 26): diff_runs(runs[25], runs[26])}
    context = RegressionContext("lab", "nightly", {"density/new_s": 3}, status.acknowledged, status.expired, causes)
    return NightlyResult(code, 61.5, runs[-1].run, runs[-1], "", history, status.evaluations, context, status.updates)


def _build_metric(runs: Iterable[StoredRun], index: int) -> MetricSeries:
    values = tuple(run.phases[0].measurements[index].measurement.value for run in runs)
    return MetricSeries(values, DetectionRules(worse=WorseDirection.HIGHER))


def test_a_step_summary_has_the_verdict_first_and_orions_columns() -> None:
    output = nightly_render.render_nightly_markdown(build_nightly_result(SLOWER + 2, (ACK,))).splitlines()
    assert output[:3] == [
        "## Nightly: nightly on lab",
        "",
        "**FAIL** (exit code 8): run r30, exit code 0, 3 of 3 measurements valid",
    ]
    table = output.index("| Metric | Before | After | Delta | p | Since |  |")
    assert output[table + 2 : table + 4] == [
        "| density/kubelet_cpu_ratio | 0.25 | 0.323 | +29.2% | \\< 1e-15 | 2026-10-19T14:13:20Z | regression |",
        "| density/pod_ready_p99_s | 2 | 3 | +50.0% | \\< 1e-15"
        r" | 2026-10-19T14:13:20Z | acknowledged until 2027-01-31: issue 12 \| \<b\> |",
    ]
    head = "| ID | UUID | timestamp | build_url | value | is_changepoint | delta |"
    assert output[output.index(head) + 3] == (
        "| 26 | r28 | 2026-10-19T14:13:20Z | <https://ci.example.org/28> | 0.324 | regression | +29.2% |"
    )
    assert "- changed: kubelet v1.33.4 -\\> v1.34.0 on node1, node2" in output
    assert "- density/gone_s: not measured in the latest run" in output
    assert "- density/new_s: too new, measured by 3 runs" in output


@pytest.mark.slow
def test_oversized_summary_is_truncated() -> None:
    """GitHub throws the whole summary away when it is too large."""
    nightly = build_nightly_result(SLOWER + 2, extra_metrics=20)
    many = {f"{name}{index}": item for name, item in nightly.evaluations.items() for index in range(140)}
    metrics = dict.fromkeys(many, nightly.history.metrics[CPU])
    oversized = replace(nightly, evaluations=many, history=replace(nightly.history, metrics=metrics))
    output = nightly_render.render_nightly_markdown(oversized)
    assert 800_000 < len(output.encode()) <= nightly_render.MAX_SUMMARY_BYTES
    assert output.endswith("Run `stressor changepoints` for the rest.\n")


def test_unmeasured_metric_does_not_pass_in_junit() -> None:
    root = ElementTree.fromstring(nightly_render.render_nightly_junit(build_nightly_result(SLOWER + 2, (ACK,))))
    (suite,) = root
    counts = {name: suite.get(name) for name in ("tests", "failures", "errors", "skipped")}
    assert counts == {"tests": "6", "failures": "1", "errors": "1", "skipped": "2"}
    cases = {case.get("name"): [(item.tag, item.get("message")) for item in case] for case in suite}
    assert cases == {
        "run": [],
        CPU: [("failure", "+29.2% since 2026-10-19T14:13:20Z")],
        READY: [("skipped", "acknowledged until 2027-01-31: issue 12 | <b>")],
        "density/fsync_p99_s": [],
        "density/gone_s": [("error", "not measured in the latest run")],
        "density/new_s": [("skipped", "too new to evaluate: measured by 3 runs")],
    }
    assert {case.get("classname") for case in suite} == {"lab.nightly"}
    failure = suite.find("testcase/failure")
    assert failure is not None
    assert failure.get("type") == "regression"
    assert failure.text is not None
    assert failure.text.startswith(
        f"{CPU}: 0.25 -> 0.323 between r27 and r28; changed: kubelet v1.33.4 -> v1.34.0 on node1"
    )


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (3, [("error", "the run was refused; nothing was started")]),
        (98, [("error", "LOAD MAY BE ALIVE")]),
        (0, [("error", "no measurement is valid")]),
    ],
)
def test_run_without_measurements_is_an_error(code: int, expected: list[tuple[str, str]]) -> None:
    (suite,) = ElementTree.fromstring(nightly_render.render_nightly_junit(NightlyResult(code, 1.0)))
    assert [(item.tag, item.get("message")) for item in suite[0]] == expected
    assert "nothing measured" in nightly_render.render_nightly_markdown(NightlyResult(code, 1.0))


def test_names_from_journals_are_escaped() -> None:
    nightly = build_nightly_result(SLOWER + 2, extra_metrics=1)
    hostile = replace(nightly.history.runs[26], name=HOSTILE, build_url="javascript:alert(1)|")
    page = replace(nightly.history.runs[25], build_url="https://ci.example.org/\x1b[2J")
    runs = (*nightly.history.runs[:25], page, hostile, *nightly.history.runs[27:])
    nightly = replace(nightly, history=replace(nightly.history, runs=runs))
    output = nightly_render.render_nightly_markdown(nightly)
    assert "<script>" not in output
    assert "<javascript" not in output
    assert "\x1b" not in output + nightly_render.render_nightly_junit(nightly)
    ElementTree.fromstring(nightly_render.render_nightly_junit(nightly))
