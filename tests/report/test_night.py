"""Markdown and JUnit reports of a nightly run after a kubelet regression."""

from collections.abc import Iterable
from dataclasses import replace
from xml.etree import ElementTree

import pytest

from stressor.core.between import between
from stressor.core.changepoint import Rules, Worse
from stressor.core.nights import History, Metric, Run
from stressor.core.past import PastRun
from stressor.core.tonight import Ack, tonight
from stressor.report import night_junit, night_markdown
from stressor.report.changepoints import Context
from stressor.report.night import Night
from tests.history.nights import CPU, READY, SLOWER, nights

HOSTILE = "x\x1b[2J|<script>`"
ACK = Ack(READY, f"r{SLOWER}", "issue 12 | <b>", 1801353600.0)


def _night(last: int, acks: Iterable[Ack] = (), code: int = 0, more: int = 0) -> Night:
    """Build a result as `nightly` does. `extra_metrics` adds copies of the CPU metric."""
    runs = tuple(nights(last))
    metrics = {
        f"density/{figure.figure.name}": _metric(runs, at) for at, figure in enumerate(runs[0].phases[0].figures)
    }
    metrics |= {f"{HOSTILE}{at}": metrics[CPU] for at in range(more)}
    metrics["density/gone_s"] = replace(metrics[CPU], values=(*metrics[CPU].values[:10], *(None for _ in runs[10:])))
    told = tuple(Run(one.started_unix_s, one.run, one.job.build_url) for one in runs)
    history = History(told, metrics)
    now = tonight(history, tuple(acks))
    causes = {(CPU, 26): between(runs[25], runs[26])}
    context = Context("lab", "nightly", {"density/new_s": 3}, now.known, now.expired, causes)
    return Night(code, 61.5, runs[-1].run, runs[-1], "", history, now.found, context)


def _metric(runs: Iterable[PastRun], at: int) -> Metric:
    values = tuple(run.phases[0].figures[at].figure.value for run in runs)
    return Metric(values, Rules(worse=Worse.HIGHER))


def test_a_step_summary_has_the_verdict_first_and_orions_columns() -> None:
    shown = night_markdown.render(_night(SLOWER + 2, (ACK,))).splitlines()
    assert shown[:3] == [
        "## Nightly: nightly on lab",
        "",
        "**FAIL** (exit code 8): run r30, exit code 0, 3 of 3 measurements valid",
    ]
    table = shown.index("| Metric | Before | After | Delta | p | Since |  |")
    assert shown[table + 2 : table + 4] == [
        "| density/kubelet_cpu_ratio | 0.25 | 0.323 | +29.2% | \\< 1e-15 | 2026-10-19T14:13:20Z | regression |",
        "| density/pod_ready_p99_s | 2 | 3 | +50.0% | \\< 1e-15"
        r" | 2026-10-19T14:13:20Z | acknowledged until 2027-01-31: issue 12 \| \<b\> |",
    ]
    head = "| ID | UUID | timestamp | build_url | value | is_changepoint | delta |"
    assert shown[shown.index(head) + 3] == (
        "| 26 | r28 | 2026-10-19T14:13:20Z | <https://ci.example.org/28> | 0.324 | regression | +29.2% |"
    )
    assert "- changed: kubelet v1.33.4 -\\> v1.34.0 on node1, node2" in shown
    assert "- density/gone_s: not measured in the latest run" in shown
    assert "- density/new_s: too new, measured by 3 runs" in shown


def test_a_summary_fits_whatever_there_is_to_tell() -> None:
    """GitHub throws the whole summary away when it is too large."""
    night = _night(SLOWER + 2, more=20)
    many = {f"{name}{at}": one for name, one in night.found.items() for at in range(140)}
    metrics = dict.fromkeys(many, night.history.metrics[CPU])
    whole = replace(night, found=many, history=replace(night.history, metrics=metrics))
    shown = night_markdown.render(whole)
    assert 800_000 < len(shown.encode()) <= night_markdown.MOST_BYTES
    assert shown.endswith("Run `stressor changepoints` for the rest.\n")


def test_what_was_not_measured_is_no_pass_in_junit() -> None:
    root = ElementTree.fromstring(night_junit.render(_night(SLOWER + 2, (ACK,))))
    (suite,) = root
    counts = {name: suite.get(name) for name in ("tests", "failures", "errors", "skipped")}
    assert counts == {"tests": "6", "failures": "1", "errors": "1", "skipped": "2"}
    cases = {case.get("name"): [(one.tag, one.get("message")) for one in case] for case in suite}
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
    ("code", "said"),
    [
        (3, [("error", "the run was refused; nothing was started")]),
        (98, [("error", "LOAD MAY BE ALIVE")]),
        (0, [("error", "no measurement is valid")]),
    ],
)
def test_a_night_without_measurement_is_an_error(code: int, said: list[tuple[str, str]]) -> None:
    (suite,) = ElementTree.fromstring(night_junit.render(Night(code, 1.0)))
    assert [(one.tag, one.get("message")) for one in suite[0]] == said
    assert "nothing measured" in night_markdown.render(Night(code, 1.0))


def test_names_out_of_journals_stay_text() -> None:
    night = _night(SLOWER + 2, more=1)
    hostile = replace(night.history.runs[26], name=HOSTILE, build_url="javascript:alert(1)|")
    page = replace(night.history.runs[25], build_url="https://ci.example.org/\x1b[2J")
    runs = (*night.history.runs[:25], page, hostile, *night.history.runs[27:])
    night = replace(night, history=replace(night.history, runs=runs))
    shown = night_markdown.render(night)
    assert "<script>" not in shown
    assert "<javascript" not in shown
    assert "\x1b" not in shown + night_junit.render(night)
    ElementTree.fromstring(night_junit.render(night))
