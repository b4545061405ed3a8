"""An upgrade of stressor or of its tools starts a new series. An upgrade of the cluster does not."""

import gzip
from dataclasses import replace

import pytest

from stressor.history.conditions import select_comparable_runs
from stressor.history.model import ComponentVersion, RunConditions
from stressor.history.store import open_store
from stressor.regression.detect import evaluate_regressions
from stressor.regression.render import render_changepoints_text
from stressor.regression.service import build_context
from stressor.regression.sources import read_suite_history
from stressor.stats.changepoint import DetectionRules, is_open_regression
from tests.support.paths import ROOT
from tests.support.stored_runs import DAY_S, build_measurement, build_phase, build_run

CONDITIONS = RunConditions(10.0, "load:1", {"fio": "3.33", "iperf3": "3.12"}, {"disk": "a"})


def build_runs(*nights):
    """Each night is a change of CONDITIONS, in which `version` is stressor's; or None for the first release."""
    return [
        replace(
            build_run(day),
            version=(night or {}).get("version", "1"),
            conditions=None
            if night is None
            else replace(CONDITIONS, **{k: night[k] for k in night.keys() - {"version"}}),
        )
        for day, night in enumerate(nights)
    ]


@pytest.mark.parametrize(
    ("nights", "positions"),
    [
        (({}, {"tools": {"fio": "3.39"}}), {1}),
        (({}, {"tools": {"fio": "3.33", "iperf3": "3.18"}, "image": "load:2"}), {0, 1}),
        (({}, {"tools": {"fio": "3.39"}}, {}), {0, 2}),
        (({"tools": {}}, {}, {"tools": {}}), {0, 1, 2}),
        (({}, {"tools": {}, "image": "load:2"}), {1}),
        (({"probe_rate_per_s": 0.0}, {}), {1}),
        (({}, {"version": "2"}), {0, 1}),
        (({}, {"loads": {"disk": "b"}}), {0, 1}),
        (({}, {"version": "2", "loads": {"disk": "b"}}, {"version": "2", "loads": {"disk": "c"}}), {1, 2}),
        ((None, {"probe_rate_per_s": 0.0}), {1}),
        ((None, None), {0, 1}),
    ],
)
def test_comparable_runs_of_a_phase_that_uses_fio(nights, positions):
    comparable = select_comparable_runs(build_runs(*nights), "disk", ("fio",))
    assert comparable.positions == positions
    assert bool(comparable.difference) == (len(positions) < len(nights))


def test_same_plan_without_probe_or_tools_continues_the_first_releases_series():
    old, new = build_runs(None, {"probe_rate_per_s": 0.0})
    assert select_comparable_runs([old, new], "disk", ()).positions == {0, 1}
    assert select_comparable_runs([old, replace(new, plan="other")], "disk", ()).positions == {1}


def evaluate_latest(store, run):
    stored = read_suite_history(store, run, DetectionRules())
    evaluations = evaluate_regressions(stored.history, ()).evaluations
    regressions = [name for name, entry in evaluations.items() if any(map(is_open_regression, entry.changes))]
    return regressions, render_changepoints_text(stored.history, evaluations, 0, build_context(stored)), stored


@pytest.mark.slow
def test_history_of_the_first_release_survives_an_upgrade_and_then_shows_a_slower_kubelet(tmp_path):
    path = tmp_path / "history.db"
    path.write_bytes(gzip.decompress((ROOT / "tests/compat/df6fafe/state/history.db.gz").read_bytes()))
    with open_store(str(path)) as store:
        released = store.get_run("rf4c44a")
        (phase,) = released.phases
        conditions = replace(CONDITIONS, loads={phase.phase: "a"})

        def save_night(day, kubelet_s, *, dropped="", **fields):
            measurements = tuple(
                replace(item, measurement=replace(item.measurement, value=kubelet_s, low=None, high=None))
                if item.measurement.name == "kubelet_p50_s"
                else item
                for item in phase.measurements
                if item.measurement.name != dropped
            )
            run = replace(released, run=f"n{day}", started_unix_s=released.started_unix_s + day * DAY_S)
            run = replace(run, phases=(replace(phase, measurements=measurements),), **fields)
            store.save_run(run)
            return run

        for day in range(1, 12):
            save_night(day, 3.0)
        upgraded = [save_night(day, 9.0, dropped="scheduler_p50_s", conditions=conditions) for day in range(12, 22)]
        regressions, text, stored = evaluate_latest(store, upgraded[1])
        assert (regressions, set(stored.too_new.values())) == ([], {2})
        assert "NEW SERIES" in text
        regressions, text, stored = evaluate_latest(store, upgraded[-1])
        assert (regressions, stored.too_new, stored.new_series) == ([], {}, {})
        assert "PASS  exit code 0" in text
        assert store.get_run("n21").conditions == conditions
        versions = (ComponentVersion("node1", "kubelet", "v9"),)
        slower = [save_night(day, 14.0, conditions=conditions, versions=versions) for day in (22, 23)]
        assert evaluate_latest(store, slower[-1])[0] == [f"{phase.phase}/kubelet_p50_s"]


@pytest.mark.slow
@pytest.mark.parametrize(("carried", "is_regression"), [(18.0, False), (14.0, True)])
def test_capacity_must_fall_by_more_than_one_level(tmp_path, carried, is_regression):
    with open_store(str(tmp_path / "history.db")) as store:
        for day, value in enumerate([22.0] * 10 + [carried] * 2):
            run = build_run(day, build_phase(build_measurement("capacity_pods", value, low=value, high=value + 4)))
            store.save_run(run)
        assert bool(evaluate_latest(store, run)[0]) == is_regression
