"""`stressor compare`: healthy pairs are not worse, planted regressions are, and gaps never pass."""

import json
from dataclasses import replace
from random import Random

import pytest
from click.testing import CliRunner

from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import ComponentVersion, StoredProfile
from stressor.track.regression.compare import compare_runs
from stressor.track.regression.compare_cli import compare_command
from stressor.track.regression.compare_render import render_comparison, render_comparison_json
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from stressor.track.regression.verdict_render import render_text
from tests.support.line_width import find_wide_lines
from tests.support.pprof_fixtures import draw_kubelet_shares
from tests.support.simulated_nights import ALLOCATION, START_RATE, START_TIME, build_night
from tests.support.stored_runs import build_measurement, build_phase, build_run
from tests.track.regression.nights import (
    HEALTHY,
    KUBELET_CPU,
    LEVELS,
    RUNTIME_CPU,
    change_phase,
    compare_nights,
    get_exit_code,
    list_worse,
    render_compared,
    save_runs,
    scale_night,
)


def profile_night(release, samples=500, seed=0):
    shares = draw_kubelet_shares(release, samples, Random(seed))
    return change_phase(HEALTHY, "pod-fill", profiles=(StoredProfile("kubelet", shares),))


@pytest.mark.slow
@pytest.mark.parametrize("has_option", [False, True])
@pytest.mark.parametrize(
    ("after", "verdict", "headline", "worse", "exit_code"),
    [
        (HEALTHY, "pass", "B is not worse than A", False, 0),
        (scale_night({ALLOCATION: 1.8}), "fail", "B is worse than A", True, 8),
        (build_night(0, LEVELS | {ALLOCATION: None}), "unknown", "cannot tell", None, 6),
    ],
)
def test_json_verdict_agrees_with_the_text(store, tmp_path, has_option, after, verdict, headline, worse, exit_code):
    save_runs(store, [HEALTHY, after])
    args = ["r0", "r1", "--store", store.name, *(["--fail-if-worse"] if has_option else [])]
    runner = CliRunner(env={"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"})
    text, document = (runner.invoke(compare_command, [*args, "-o", form]) for form in ("text", "json"))
    fields = json.loads(document.stdout)
    assert text.stdout.startswith(f"VERDICT   {headline}")
    assert (fields["verdict"], fields["worse"]) == (verdict, worse)
    assert text.exit_code == document.exit_code == fields["exit_code"] == (exit_code if has_option else 0)


@pytest.mark.parametrize(("runtime", "exit_code"), [(1.0, 8), (1.2, 6)])
def test_slower_kubelet_does_not_pass_without_a_history(runtime, exit_code):
    after = scale_night({START_TIME: 1.5, START_RATE: 1 / 1.5, KUBELET_CPU: 1.3, RUNTIME_CPU: runtime})
    assert get_exit_code(HEALTHY, after) == exit_code


@pytest.mark.slow
@pytest.mark.parametrize(
    ("factors", "exit_code"),
    [
        pytest.param([0.99, 1.01] * 5 + [2.0, 2.0, 1.0, 1.3], 8, id="an earlier regression is no variation"),
        pytest.param([0.7, 1.4] * 6 + [1.0, 1.4], 0, id="within the variation"),
        pytest.param([1.48, 1.52] * 6 + [1.0, 1.5], 8, id="back to the level of the history"),
        pytest.param([0.99, 1.01] * 6 + [2.0, 2.0], 0, id="A is as slow"),
    ],
)
def test_history_gives_the_variation(store, factors, exit_code):
    nights = [build_night(0, {START_TIME: 2 * factor}) for factor in factors]
    assert get_exit_code(*nights, store=store) == exit_code


@pytest.mark.slow
def test_i11_run_that_lost_evidence_does_not_pass():
    before = profile_night("1.32.3")
    rate, *others = before.phases[0].measurements
    no_rate = replace(rate, measurement=replace(rate.measurement, value=None))
    assert get_exit_code(before, before) == 0
    for after in (
        change_phase(before, "pod-fill", invalid_reason="load was stopped"),
        change_phase(before, "pod-fill", measurements=(no_rate, *others)),
        change_phase(before, "pod-fill", measurements=tuple(others)),
        change_phase(before, "pod-fill", profiles=(StoredProfile("", reason="no such directory"),)),
        replace(before, verdict=Verdict.UNKNOWN),
        replace(before, verdict=Verdict.FAIL),
        replace(before, phases=()),
        replace(before, phases=before.phases[:1]),
        profile_night("1.32.3", 100),
    ):
        assert get_exit_code(before, after) == 6
        assert render_compared(before, after).startswith("VERDICT cannot tell")


def test_i11_phase_that_is_invalid_in_a_does_not_pass_but_one_that_a_lacks_does():
    assert get_exit_code(change_phase(HEALTHY, "pod-fill", invalid_reason="no pod started"), HEALTHY) == 6
    assert get_exit_code(replace(HEALTHY, phases=HEALTHY.phases[:1]), HEALTHY) == 0


def test_i12_pass_names_what_was_not_checked():
    unchecked = change_phase(HEALTHY, "pod-fill", profiles=(StoredProfile("kubelet", reason="forbidden"),))
    assert get_exit_code(unchecked, unchecked) == 0
    assert "SKIPPED pod-fill: functions of kubelet: forbidden" in render_compared(unchecked, unchecked)


@pytest.mark.slow
def test_a_fast_node_gets_an_answer_with_its_limit():
    before = profile_night("1.32.3", 217)
    assert "functions of kubelet, within 17 %" in render_compared(before, profile_night("1.32.3", 204, 1))
    assert get_exit_code(before, profile_night("1.33.4", 204, 1)) == 8


@pytest.mark.slow
@pytest.mark.parametrize(
    ("history", "first", "exit_code"),
    [
        (["1.32.3"] * 4, "1.33.4", 0),
        (["1.32.3"] * 4, "1.32.3", 8),
        (["1.33.4"] * 4, "1.32.3", 8),
        (["1.32.3", "1.33.4"] * 2, "1.32.3", 8),
    ],
)
def test_functions_are_compared_with_a_whatever_the_history(store, history, first, exit_code):
    nights = [profile_night(release, seed=day) for day, release in enumerate((*history, first, "1.33.4"))]
    assert get_exit_code(*nights, store=store) == exit_code


@pytest.mark.slow
def test_profile_cache_never_changes_the_result_and_a_reimport_clears_it(store):
    runs = save_runs(store, [profile_night(release) for release in ("1.32.3", "1.33.4", "1.33.4")])
    suite = runs[0].cluster, runs[0].suite
    first = render_text(judge_history(store, runs[-1], DEFAULT_RULES))
    cache = store.load_evaluation_cache(*suite)
    assert "getAllocatedPods" in first
    assert "getAllocatedPods" in cache
    foreign = json.dumps(json.loads(cache.replace("getAllocatedPods", "other")) | {"version": "0"})
    for content in (cache, foreign, "{", "[]", cache.replace('"samples"', '"damaged"')):
        store.save_evaluation_cache(*suite, content)
        assert render_text(judge_history(store, runs[-1], DEFAULT_RULES)) == first
    store.save_run(replace(runs[0], phases=runs[1].phases))
    assert store.load_evaluation_cache(*suite) == ""
    assert compare_runs(store, store.get_run("r0"), runs[1]).verdict is Verdict.PASS


def test_client_medians_do_not_decide_if_both_runs_have_a_probe_median():
    probe, client = "api/at 30 requests/s: probe_write_p50_s", "api/client_list_p50_s"
    before = build_night(0, {probe: 0.01, client: 0.01})
    assert list_worse(compare_nights(before, build_night(0, {probe: 0.01, client: 0.1}))) == []
    assert compare_nights(before, build_night(0, {client: 0.01})).verdict is Verdict.UNKNOWN
    assert list_worse(compare_nights(*(build_night(0, {client: value}) for value in (0.01, 0.1)))) == [client]


def build_disk_run(value, host="node1", **interval):
    return build_run(0, build_phase(build_measurement("fsync_p99_s", value, host, **interval)))


@pytest.mark.parametrize(("low", "exit_code"), [(0.9, 6), (8.0, 8)])
def test_i12_value_whose_interval_includes_the_earlier_level_cannot_be_told(low, exit_code):
    assert get_exit_code(build_disk_run(1.0), build_disk_run(9.0, low=low, high=10.0)) == exit_code


@pytest.mark.parametrize(
    ("old", "new", "ratio", "change"),
    [
        (10.0, 11.0, 0.1, "none"),
        (10.0, 15.0, 0.5, "unproven"),
        (-10.0, -9.0, 0.1, "none"),
        (0.0, 5.0, None, "proven"),
        (1e-300, 1e300, None, "proven"),
        (10.0, None, None, "unknown"),
    ],
)
def test_json_has_the_change_of_a_measurement_whichever_host_measured_it(old, new, ratio, change):
    comparison = compare_nights(build_disk_run(old), build_disk_run(new, "node2"))
    (figure,) = json.loads(render_comparison_json(comparison, 0))["figures"]
    assert (figure["source"], figure["ratio"], figure["change"]) == ("fio on *", ratio, change)


def test_verbose_text_fits_the_terminal_and_names_the_upgrade_in_one_line():
    runs = []
    for kernel, run in (("6.1", HEALTHY), ("6.12", scale_night({ALLOCATION: 2.0}))):
        versions = tuple(ComponentVersion(f"node{index}", "kernel", kernel) for index in range(500))
        runs.append(replace(run, versions=versions, evaluator_version=kernel))
    lines = list(render_comparison(compare_nights(*runs), verbose=True))
    assert find_wide_lines("\n".join(lines)) == []
    assert "CHANGED   kernel 6.1 -> 6.12 on 500 nodes" in lines
    assert "NOTE      different stressor versions evaluated the runs: import both again" in lines
    assert " ".join(" ".join(lines).split()).count("+100.0% worse") == 1
