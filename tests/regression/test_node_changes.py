"""A night on other nodes is no regression for that reason alone, and a worse one is no pass."""

from dataclasses import replace

import pytest

from stressor.history.model import RunConditions
from stressor.history.store import open_store
from stressor.nightly.render import render_nightly_junit
from stressor.nightly.result import NightlyResult, render_nightly_text
from stressor.regression.detect import Ack, evaluate_regressions
from stressor.regression.overrides import RuleOverrides
from stressor.regression.service import ChangeQuery, build_context, evaluate_stored_history
from stressor.regression.sources import read_suite_history
from stressor.stats.changepoint import DetectionRules
from tests.support.stored_runs import build_measurement, build_phase, build_run

pytestmark = pytest.mark.slow
BOTH, ONE, OTHERS, UNRECORDED = ("w1", "w2"), ("w1",), ("w3", "w4"), ()
BASELINE = [(BOTH, 1.0)] * 12


def evaluate_nights(tmp_path, nights, acks=(), *, per_host=False):
    """Each night is the nodes and the latency of the phase `disk`. The phase `steady` never changes."""
    with open_store(str(tmp_path / "history.db")) as store:
        for day, (nodes, latency_s) in enumerate(nights):
            hosts = nodes if per_host else ("w1",)
            disk = build_phase(*(build_measurement("fsync_p99_s", latency_s, host) for host in hosts))
            steady = build_phase(build_measurement("fsync_p99_s", 1.0), name="steady")
            conditions = RunConditions(0.0, "load:1", {}, {}, nodes={"disk": nodes, "steady": ("cp1",)})
            run = replace(build_run(day, disk, steady), conditions=conditions)
            store.save_run(run)
        stored = read_suite_history(store, run, DetectionRules())
    status = evaluate_regressions(stored.history, acks)
    return NightlyResult(
        0, 1.0, run.run, run, "", stored.history, status.evaluations, build_context(stored), status.updates
    )


@pytest.mark.parametrize(
    ("nights", "exit_code"),
    [
        ([(ONE, 1.0)] * 2, 0),
        ([(OTHERS, 1.0)] * 2, 0),
        ([(BOTH, 2.0)] * 2, 8),
        ([(ONE, 2.0)], 6),
        ([(ONE, 2.0)] * 2, 6),
        ([(OTHERS, 2.0)] * 12, 6),
        ([(BOTH, 2.0), (ONE, 2.0)], 6),
        ([(BOTH, 2.0), (BOTH, 2.0), (ONE, 2.0)], 8),
        ([(ONE, 2.0)] * 2 + [(BOTH, 2.0)] * 2, 8),
        ([(ONE, 2.0)] * 3 + [(BOTH, 1.0)] * 3, 0),
        ([(ONE, 1.0)] * 2 + [(ONE, 2.0)] * 2, 8),
    ],
)
def test_exit_code_after_a_baseline_on_two_nodes(tmp_path, nights, exit_code):
    assert evaluate_nights(tmp_path, BASELINE + nights).exit_code == exit_code
    query = ChangeQuery(RuleOverrides.from_options((), (), 0.01), None, (), None)
    evaluations = evaluate_stored_history(query, str(tmp_path / "history.db"), None, None).evaluations
    assert evaluations["disk/fsync_p99_s"].get_verdict() == {0: "pass", 6: "unknown", 8: "fail"}[exit_code]


def test_undecided_change_names_the_nodes_and_notifies_no_regression(tmp_path):
    nightly = evaluate_nights(tmp_path, BASELINE + [(ONE, 2.0)] * 2)
    text = " ".join(render_nightly_text(nightly).split())
    assert "worse since run r12 (1 -> 2), but the loaded nodes changed from w1, w2 to w1" in text
    assert nightly.updates == ()


def test_regression_is_notified_when_the_earlier_nodes_confirm_it(tmp_path):
    (update,) = evaluate_nights(tmp_path, BASELINE + [(ONE, 2.0)] * 2 + [(BOTH, 2.0)] * 2).updates
    assert (update.metric, update.change.status) == ("disk/fsync_p99_s", "confirmed")


def test_acknowledged_change_on_other_nodes_passes(tmp_path):
    ack = Ack("disk/fsync_p99_s", "r12", "smaller pool", 2e9)
    assert evaluate_nights(tmp_path, BASELINE + [(ONE, 2.0)] * 2, [ack]).exit_code == 0


def test_i11_unrecorded_nodes_excuse_no_regression(tmp_path):
    assert evaluate_nights(tmp_path, [(UNRECORDED, 1.0)] * 12 + [(ONE, 2.0)] * 2).exit_code == 8


def test_i12_other_metrics_do_not_pass_a_night_on_hosts_without_a_baseline(tmp_path):
    nightly = evaluate_nights(tmp_path, BASELINE + [(OTHERS, 2.0)] * 2, per_host=True)
    assert (nightly.exit_code, replace(nightly, pass_while_learning=True).exit_code) == (6, 0)
    assert "the loaded nodes changed from w1, w2 to w3, w4" in " ".join(render_nightly_text(nightly).split())


def test_i12_hosts_that_stood_in_before_the_baseline_do_not_pass_when_they_return(tmp_path):
    nightly = evaluate_nights(tmp_path, [(OTHERS, 1.0), *BASELINE, (OTHERS, 2.0)], per_host=True)
    assert (nightly.exit_code, len(nightly.context.lost_baselines)) == (6, len(OTHERS))


def test_i12_junit_reports_a_lost_baseline_as_an_error(tmp_path):
    nightly = evaluate_nights(tmp_path, BASELINE + [(OTHERS, 2.0)] * 2, per_host=True)
    assert render_nightly_junit(nightly).count("<error ") == len(OTHERS)
    assert "<error " not in render_nightly_junit(replace(nightly, pass_while_learning=True))
