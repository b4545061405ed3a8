"""Markdown and JUnit reports of a nightly run after a kubelet regression."""

from dataclasses import replace
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

import pytest

from stressor.base.common.ci import CiJob
from stressor.track.history.model import StoredRun
from stressor.track.history.store import open_store
from stressor.track.nightly import render as nightly_render
from stressor.track.nightly.result import NightlyResult
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from tests.support.regression_history import CPU, READY, SLOWER, iter_nightly_runs

HOSTILE = "x\x1b[2J|<script>`"
ACK = Ack(READY, f"r{SLOWER}", "issue 12 | <b>", 1801353600.0)


def build_nightly_result(last, acks=(), code=0, edit_run=lambda run: run) -> NightlyResult:
    """Judge the history up to the run `last`, as `nightly` does."""
    with TemporaryDirectory() as folder, open_store(f"{folder}/history.db") as store:
        for run in map(edit_run, map(drop_intervals, iter_nightly_runs(last, without=range(SLOWER - 12)))):
            store.save_run(run, run.job)
        history = judge_history(store, run, DEFAULT_RULES, acks)
    return NightlyResult(code, 61.5, run.run, run, history=history, updates=history.updates)


def drop_intervals(run: StoredRun) -> StoredRun:
    """A value whose interval includes the earlier level would not be worse."""
    (phase,) = run.phases
    exact = (replace(item, measurement=replace(item.measurement, low=None, high=None)) for item in phase.measurements)
    return replace(run, phases=(replace(phase, measurements=tuple(exact)),))


def copy_cpu_metric(run: StoredRun, *names: str) -> StoredRun:
    (phase,) = run.phases
    cpu = phase.measurements[0]
    copies = (replace(cpu, measurement=replace(cpu.measurement, name=name)) for name in names)
    return replace(run, phases=(replace(phase, measurements=(*phase.measurements, *copies)),))


def build_mixed_result(acks=()) -> NightlyResult:
    """The last run also loses one metric, and adds one."""
    last = SLOWER + 2
    return build_nightly_result(
        last, acks, edit_run=lambda run: copy_cpu_metric(run, "new_s" if run.run == f"r{last}" else "gone_iops")
    )


def test_a_step_summary_has_the_verdict_first_and_then_the_regression_and_scope() -> None:
    output = nightly_render.render_nightly_markdown(build_mixed_result()).splitlines()
    assert output[:3] == [
        "## Nightly: nightly on lab",
        "",
        "**FAIL** (exit code 8): run r30, exit code 0, 4 of 4 measurements valid",
    ]
    assert f"| {READY} | 2 -\\> 3 (+50%) | 2026-10-19T14:13:20Z | confirmed |" in output
    assert "- first bad run: <https://ci.example.org/28>" in output
    assert "- changed: kubelet v1.33.4 -\\> v1.34.0 on node1, node2" in output
    assert "- UNKNOWN: density/gone_iops: not measured" in output
    assert "- SKIPPED: density: new_s: no earlier run has a value" in output


def test_oversized_summary_is_truncated() -> None:
    """GitHub throws the whole summary away when it is too large."""
    unmeasured = {f"query{index}": f"{index:1000}" for index in range(1000)}
    output = nightly_render.render_nightly_markdown(NightlyResult(0, 1.0, unmeasured=unmeasured))
    assert 800_000 < len(output.encode()) <= nightly_render.MAX_SUMMARY_BYTES
    assert output.endswith("Run `stressor changepoints` for the rest.\n")


def test_unmeasured_metric_does_not_pass_in_junit() -> None:
    (suite,) = ElementTree.fromstring(nightly_render.render_nightly_junit(build_mixed_result()))
    assert [suite.get(name) for name in ("tests", "failures", "errors", "skipped")] == ["6", "2", "1", "1"]
    cases = {case.get("name"): [(item.tag, item.get("message")) for item in case] for case in suite}
    assert cases == {
        "run": [],
        CPU: [("failure", "0.2501 -> 0.324 (+30%) since 2026-10-19T14:13:20Z, confirmed")],
        READY: [("failure", "2 -> 3 (+50%) since 2026-10-19T14:13:20Z, confirmed")],
        "density/fsync_p99_s": [("system-out", None)],
        "density/gone_iops": [("error", "not measured")],
        "density/new_s": [("skipped", "no earlier run has a value")],
    }
    assert {case.get("classname") for case in suite} == {"lab.nightly"}
    failure = suite.find("testcase/failure")
    assert failure.get("type") == "regression"
    assert failure.text.startswith("between r27 and r28; ")
    assert "changed: kubelet v1.33.4 -> v1.34.0 on node1" in failure.text


def test_acknowledged_regression_is_skipped_in_junit_and_shown_in_the_summary() -> None:
    nightly = build_nightly_result(SLOWER + 2, (ACK,))
    root = ElementTree.fromstring(nightly_render.render_nightly_junit(nightly))
    assert [item.get("message") for item in root.iter("skipped")] == [
        "acknowledged until 2027-01-31: issue 12 | <b>"
    ] * 2
    assert r"- acknowledged until 2027-01-31: issue 12 \| \<b\>" in nightly_render.render_nightly_markdown(nightly)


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
    def add_hostile_names(run):
        job = CiJob("", "javascript:alert(1)|\x1b[2J")
        return replace(copy_cpu_metric(run, HOSTILE), run=run.run + HOSTILE, job=job)

    nightly = build_nightly_result(SLOWER + 2, edit_run=add_hostile_names)
    output = nightly_render.render_nightly_markdown(nightly)
    assert "<script>" not in output
    assert "<javascript" not in output
    assert "\x1b" not in output + nightly_render.render_nightly_junit(nightly)
    ElementTree.fromstring(nightly_render.render_nightly_junit(nightly))
