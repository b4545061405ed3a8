"""An upgrade of stressor or of its tools starts a new series. An upgrade of the cluster does not."""

import gzip
from dataclasses import replace

import pytest

from stressor.engine.journal.records import RecordKind
from stressor.track.history.ingest import build_stored_run
from stressor.track.history.model import ComponentVersion, RunConditions
from stressor.track.history.store import open_store
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.series import SeriesComparer, list_phase_runs
from stressor.track.regression.stored import judge_history
from tests.support.journals import PLAN, STEP, build_journal, build_passed_run
from tests.support.paths import ROOT
from tests.support.simulated_nights import START_TIME
from tests.support.stored_runs import DAY_S, build_phase, build_run
from tests.track.regression.nights import KUBELET_CPU, get_exit_code, list_exit_codes, render_compared, scale_night

CONDITIONS = RunConditions(10.0, "load:1", {"fio": "3.33", "iperf3": "3.12"}, {"disk": "a"})


def build_runs(*nights):
    """Each night is a change of CONDITIONS, in which `version` is stressor's; or None for the first release."""
    return [
        replace(
            build_run(day, build_phase()),
            version=(night or {}).get("version", "1"),
            conditions=None
            if night is None
            else replace(CONDITIONS, **{k: night[k] for k in night.keys() - {"version"}}),
        )
        for day, night in enumerate(nights)
    ]


def list_runs_like_the_last(runs):
    phases, comparer = [item["disk"] for item in list_phase_runs(runs)], SeriesComparer(lambda run: ())
    return {phase.position for phase in phases if not comparer.describe_break(phase, phases[-1])}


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
    assert list_runs_like_the_last(build_runs(*nights)) == positions


def test_same_plan_without_probe_or_tools_continues_the_first_releases_series():
    phases = (replace(build_phase(), kind="density"),)
    old, new = (replace(run, phases=phases) for run in build_runs(None, {"probe_rate_per_s": 0.0}))
    assert list_runs_like_the_last([old, new]) == {0, 1}
    assert list_runs_like_the_last([old, replace(new, plan="other")]) == {1}


def build_fill(factor=1.0, version="0.4", warm_up_s=100.0, **params):
    """Return a night with the conditions that are read from a plan with these parameters."""
    params = {"max_pods": 110, "fill_pods": 87, "starts_per_s": 3.0, **params}
    plan = replace(PLAN, steps=(replace(STEP, phase="pod-fill", warm_up_s=warm_up_s, params=params),))
    items = [(at_s, kind, plan if kind == "note.Plan" else data) for at_s, kind, data in build_passed_run()]
    stored = build_stored_run(build_journal([(0.0, RecordKind.VERDICT_RULES, {"version": 2}), *items]))
    return replace(
        scale_night({START_TIME: factor, KUBELET_CPU: factor}), version=version, conditions=stored.conditions
    )


@pytest.mark.parametrize("factor", [1.0, 3.0])
@pytest.mark.parametrize(
    ("change", "reason"),
    [({"max_pods": 250}, "maxPods changed from 110 to 250"), ({"starts_per_s": 1.0}, "from 3 to 1 starts a second")],
)
def test_other_max_pods_or_pace_is_compared_across_the_break_and_cannot_be_told(factor, change, reason):
    runs = build_fill(), build_fill(factor, **change)
    text = render_compared(*runs)
    assert (get_exit_code(*runs), reason in text, f"WORSE {START_TIME}" in text) == (6, True, factor > 1)


def test_fewer_pods_stay_in_the_series_across_an_upgrade_of_stressor():
    assert get_exit_code(build_fill(), build_fill(3.0, "0.5", 98.0, fill_pods=86, fill_limit="memory")) == 8


@pytest.mark.parametrize(
    ("factor", "max_pods", "exit_codes"),
    [(3.0, 120, [6, 6, 6]), (3.0, 110, [6, 8, 8]), (1.0, 120, [6, 0, 0]), (0.5, 120, [6, 0, 0])],
)
def test_new_series_swallows_no_regression(factor, max_pods, exit_codes):
    nights = [build_fill()] * 14 + [build_fill(factor, max_pods=max_pods)] * 3
    assert list_exit_codes(nights)[13:] == [0, *exit_codes]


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

        def judge(run):
            return judge_history(store, run, DEFAULT_RULES)

        for day in range(1, 4):
            save_night(day, 3.0)
        upgraded = [save_night(day, 3.0, dropped="scheduler_p50_s", conditions=conditions) for day in (4, 5, 6)]
        assert [judge(run).verdict for run in upgraded] == ["unknown", "pass", "pass"]
        versions = (ComponentVersion("node1", "kubelet", "v9"),)
        slower = [save_night(day, 14.0, conditions=conditions, versions=versions) for day in (7, 8)]
        (regression,) = judge(slower[-1]).regressions
        assert (regression.status, list(regression.metrics)) == ("confirmed", [f"{phase.phase}/kubelet_p50_s"])
