"""Nights of the suite `regression`. The kubelets' profiles are real, and the metrics are invented."""

import json
import random
from dataclasses import replace
from functools import cache

import pytest

from stressor.track.history.model import ComponentVersion, StoredProfile
from stressor.track.history.store import open_store
from stressor.track.nightly.notifications import build_notifications
from stressor.track.nightly.render import render_nightly_junit, render_nightly_markdown
from stressor.track.nightly.rerun import check_suspects
from stressor.track.nightly.result import render_nightly_json, render_nightly_text
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.overrides import DEFAULT_RULES
from tests.support.pprof_fixtures import draw_kubelet_shares
from tests.support.simulated_nights import START_TIME, build_night, evaluate_latest_night, simulate_values
from tests.support.stored_runs import build_run

pytestmark = pytest.mark.slow
OLD, BAD, FIXED = "1.32.3", "1.33.4", "1.34.3"
HEALTHY = [OLD] * 14
FORBIDDEN = StoredProfile("kubelet", reason="403 Forbidden")
KUBELET_CPU, ETCD_CPU = "pod-fill/kubelet_cpu_per_start_s", "api/etcd_cpu_per_request_s"
VALUES = list(simulate_values(0, 52, noise_scale=0.2))


@cache
def draw_profile(release, day, samples=800):
    return StoredProfile("kubelet", draw_kubelet_shares(release, samples, random.Random(day)))


def rename_function(profile, old, new):
    functions = tuple(name.replace(old, new) for name in profile.shares.functions)
    return replace(profile, shares=replace(profile.shares, functions=functions))


def build_kubelet_night(day, kubelet, factors=None):
    """`kubelet` is a release or a profile. `factors` multiply metrics; None is no value."""
    values = dict(VALUES[day])
    for name, factor in (factors or {}).items():
        values[name] = None if factor is None else values[name] * factor
    release, profile = (kubelet, draw_profile(kubelet, day)) if isinstance(kubelet, str) else (BAD, kubelet)
    run = build_night(day, values)
    fill, *others = run.phases
    versions = (ComponentVersion("worker-a", "kubelet", f"v{release}"),)
    return replace(run, phases=(replace(fill, profiles=(profile,)), *others), versions=versions)


@pytest.fixture
def store(tmp_path):
    with open_store(str(tmp_path / "history.db")) as opened:
        yield opened


def run_nights(store, kubelets, factors=None, acks=(), first=14):
    """Return the results from the night at position `first` on. `factors` are by position."""
    results = []
    for day, kubelet in enumerate(kubelets):
        run = build_kubelet_night(day, kubelet, (factors or {}).get(day))
        if day < first:
            store.save_run(run)
        else:
            results.append(evaluate_latest_night(store, run, acks))
    return results


def summarize(results):
    """Return each night's exit code and events."""
    return [
        (result.exit_code, *(item.event.removeprefix("regression_") for item in build_notifications(result, "", "")))
        for result in results
    ]


def flatten(text):
    return " ".join(text.split())


@pytest.mark.parametrize(
    "factors",
    [
        pytest.param({}, id="no metric moves"),
        pytest.param({day: {START_TIME: 1.5, KUBELET_CPU: 2, ETCD_CPU: 2} for day in (14, 15)}, id="both phases"),
    ],
)
def test_a_kubelet_regression_is_suspected_confirmed_and_resolved_once_each(store, factors):
    results = run_nights(store, HEALTHY + [BAD] * 2 + [FIXED] * 3, factors)
    assert summarize(results) == [(6, "suspected"), (8, "confirmed"), (8,), (0, "resolved"), (0,)]
    confirmed = results[1]
    (message,) = build_notifications(confirmed, "", "")
    assert message.lines[0] == "changed: kubelet v1.32.3 -> v1.33.4 on worker-a"
    assert any(line.startswith("function in pod-fill: ") and "getAllocatedPods" in line for line in message.lines)
    assert set(message.change["metrics"]) > set(factors.get(14, ()))
    assert any("of the CPU time of kubelet" in line for line in message.lines)
    assert any(line.startswith("resolved by run r16") for line in build_notifications(results[3], "", "")[0].lines)
    assert "getAllocatedPods" in render_nightly_text(confirmed).partition("VERDICT")[2]
    assert "next: stressor compare r13 r14" in message.lines
    assert json.loads(render_nightly_json(confirmed))["next_command"] == "stressor compare r13 r14"


def test_a_function_that_is_not_fixed_stays_a_regression(store):
    assert summarize(run_nights(store, HEALTHY + [BAD] * 22, first=34)) == [(8,)] * 2


def test_a_healthy_upgrade_with_a_new_wrapper_sends_nothing(store):
    assert summarize(run_nights(store, HEALTHY + [FIXED] * 4)) == [(0,)] * 4


def test_renaming_a_slow_function_resolves_nothing(store):
    renamed = [rename_function(draw_profile(BAD, day), "getAllocated", "listAllocated") for day in range(3)]
    assert summarize(run_nights(store, HEALTHY + [BAD] * 2 + renamed, first=16)) == [(8,)] * 3


@pytest.mark.parametrize("is_short", [False, True])
def test_i12_a_night_without_a_usable_profile_confirms_and_resolves_nothing(store, is_short):
    short = draw_profile(OLD, 0, samples=100)
    unusable, reason = (short, "a profile has only 100 samples") if is_short else (FORBIDDEN, "403 Forbidden")
    results = run_nights(store, [*HEALTHY, BAD, unusable, OLD, BAD, BAD, unusable, unusable])
    suspected = (6, "suspected")
    assert summarize(results) == [suspected, (6, "not_measured"), (0,), suspected, (8, "confirmed"), (8,), (8,)]
    unchecked = results[1]
    assert f"UNKNOWN pod-fill/kubelet/functions: {reason}" in flatten(render_nightly_text(unchecked))
    assert reason in render_nightly_markdown(unchecked)
    assert f'<error message="{reason}' in render_nightly_junit(unchecked)


def test_i12_a_function_stays_undecided_when_its_phase_is_left_out(store):
    run_nights(store, HEALTHY + [BAD] * 2, first=16)
    only_api = build_run(16, build_kubelet_night(16, BAD).phases[1], suite="regression")
    assert summarize([evaluate_latest_night(store, only_api)]) == [(6, "not_measured", "undecided")]


def test_no_night_passes_in_which_a_function_grows_again(store):
    assert summarize(run_nights(store, HEALTHY + [BAD, OLD, OLD] * 3, first=20)) == [(6, "suspected"), (0,), (0,)]


def test_a_metric_that_gets_worse_later_is_a_regression_of_its_own(store):
    factors = {14: {START_TIME: None}} | {day: {START_TIME: 1.5} for day in (15, 16, 17, 18)}
    results = run_nights(store, HEALTHY + [BAD] * 3 + [OLD] * 4, factors, first=15)
    assert summarize(results) == [
        (8, "confirmed", "suspected"),
        (8, "confirmed"),
        (8,),
        (8, "resolved"),
        (8,),
        (0, "resolved"),
    ]


@pytest.mark.parametrize(
    ("metric", "run", "exit_code"),
    [
        ("pod-fill", "r14", 0),
        ("pod-fill", "r15", 0),
        (START_TIME, "r13", 0),
        pytest.param("pod-fill/startup_total_p99_s", "r14", 0, id="a metric that is now context"),
        ("pod-fill", "r9", 8),
        ("api", "r14", 8),
    ],
)
def test_one_ack_covers_the_metrics_and_functions_of_its_phase_and_first_run(store, metric, run, exit_code):
    factors = {day: {START_TIME: 1.5, KUBELET_CPU: 2} for day in (14, 15)}
    (result,) = run_nights(store, HEALTHY + [BAD] * 2, factors, [Ack(metric, run, "expected", 2e9)], first=15)
    assert (result.exit_code, len(result.history.unmatched_acks)) == (exit_code, int(exit_code == 8))


@pytest.mark.parametrize("metric", ["pod-fill", START_TIME])
def test_an_ack_does_not_cover_a_later_regression_of_a_function(store, metric):
    factors = {day: {START_TIME: 1.5} for day in range(14, 18)}
    acks = [Ack(metric, "r14", "expected", 2e9)]
    (result,) = run_nights(store, [*HEALTHY, OLD, OLD, BAD, BAD], factors, acks, first=17)
    assert summarize([result]) == [(8, "confirmed")]


@pytest.mark.parametrize(
    ("kubelet", "text"),
    [(BAD, ": reproduced by the rerun"), (OLD, ": not reproduced by the rerun"), (FORBIDDEN, "not measured by the")],
)
def test_the_message_about_a_suspect_has_the_result_of_its_rerun(store, kubelet, text):
    (result,) = run_nights(store, [*HEALTHY, BAD])
    checks = check_suspects(result, store, build_kubelet_night(15, kubelet), DEFAULT_RULES)
    (message,) = build_notifications(replace(result, rerun_checks=checks), "", "")
    assert text in "\n".join(message.lines)


def test_i12_a_rerun_with_another_load_does_not_clear_a_suspect(store):
    (result,) = run_nights(store, [*HEALTHY, BAD])
    rerun = build_kubelet_night(15, OLD)
    unlike = replace(rerun, conditions=replace(rerun.conditions, probe_rate_per_s=1.0))
    for run, code in ((rerun, 0), (unlike, 6)):
        assert replace(result, rerun_checks=check_suspects(result, store, run, DEFAULT_RULES)).exit_code == code


def test_a_metric_that_the_cluster_never_has_is_named_and_does_not_hold_the_night(store):
    (result,) = run_nights(store, HEALTHY, {day: {ETCD_CPU: None} for day in range(14)}, first=13)
    assert summarize([result]) == [(0,)]
    assert "SKIPPED api: etcd's CPU time: no run has a value" in flatten(render_nightly_text(result))


def test_i4_a_metric_that_is_missing_for_one_night_is_inconclusive(store):
    assert summarize(run_nights(store, HEALTHY, {13: {ETCD_CPU: None}}, first=13)) == [(6, "not_measured")]


def test_each_phase_is_resolved_by_itself(store):
    factors = {day: {ETCD_CPU: 2} for day in (14, 15)}
    results = run_nights(store, HEALTHY + [BAD] * 4 + [OLD] * 2, factors, [Ack("pod-fill", "r14", "", 2e9)], first=17)
    assert summarize(results) == [(0, "resolved"), (0,), (0, "resolved")]


def set_kubelet_cpu(levels):
    """Return the factors that give the kubelet's CPU time these levels from position 14 on, and 1 before."""
    levels = [1.0] * 14 + levels
    return {day: {KUBELET_CPU: 0.1 * level / VALUES[day][KUBELET_CPU]} for day, level in enumerate(levels)}


@pytest.mark.parametrize(("acks", "exit_code"), [((), 8), ((Ack("pod-fill", "r14", "expected", 2e9),), 0)])
def test_noise_on_a_metric_that_a_regression_raised_is_no_second_regression(store, acks, exit_code):
    results = run_nights(store, HEALTHY + [BAD] * 5, set_kubelet_cpu([1.4, 1.4, 1.3, 1.5, 1.5]), acks, first=17)
    assert summarize(results) == [(exit_code,)] * 2


def test_a_metric_that_reaches_its_smallest_step_a_night_later_adds_no_message(store):
    assert summarize(run_nights(store, HEALTHY + [BAD] * 2, set_kubelet_cpu([1.3, 1.6]), first=15)) == [
        (8, "confirmed")
    ]


@pytest.mark.parametrize("levels", [[1.1, 1.1, 1.1, 1.6, 1.6], [1.4, 1.4, 1.0, 2.4, 2.4]])
def test_an_ack_does_not_hide_a_later_step_in_its_phase(store, levels):
    acks = [Ack("pod-fill", "r14", "expected", 2e9)]
    results = run_nights(store, HEALTHY + [BAD] * 5, set_kubelet_cpu(levels), acks, first=18)
    assert summarize(results) == [(8, "confirmed")]


def test_a_fault_that_returns_is_a_regression_although_most_earlier_runs_had_it(store):
    (result,) = run_nights(store, [BAD] * 30 + [FIXED] * 20 + [BAD] * 2, first=51)
    assert summarize([result]) == [(8, "confirmed")]
    (update,) = result.updates
    assert all(item.functions[0].before < 0.05 for item in update.metrics.values())


@pytest.mark.parametrize(("samples", "is_checked"), [(150, True), (40, False)])
def test_a_fast_node_with_short_profiles_passes(store, samples, is_checked):
    (result,) = run_nights(store, [draw_profile(OLD, day, samples=samples) for day in range(14)], first=13)
    assert summarize([result]) == [(0,)]
    assert ("unchecked_functions" not in json.loads(render_nightly_json(result))) == is_checked


def test_a_fast_node_with_short_profiles_shows_a_regression(store):
    healthy = [draw_profile(OLD, day, samples=150) for day in range(16)]
    slow = [draw_profile(BAD, day, samples=180) for day in range(2)]
    results = run_nights(store, healthy[:14] + slow + healthy[14:])
    assert summarize(results) == [(6, "suspected"), (8, "confirmed"), (8,), (0, "resolved")]


def test_client_medians_stay_context_when_their_phase_is_invalid(store):
    for day in range(15):
        run = build_night(day, VALUES[day] | {"api/client_list_p50_s": 0.01 if day < 11 else 0.03})
        store.save_run(run)
    fill, api, _ = run.phases
    result = evaluate_latest_night(store, replace(run, phases=(fill, replace(api, invalid_reason="load was stopped"))))
    assert result.exit_code == 6
    assert "api/client_list_p50_s" not in result.history.series


def test_the_first_night_says_that_it_is_the_baseline(store):
    first, second = run_nights(store, [OLD, FORBIDDEN], first=0)
    assert "this one is the baseline" in render_nightly_text(first)
    assert "NOT WORSE" not in render_nightly_text(first)
    assert "pod-fill/kubelet/functions: 403 Forbidden" in render_nightly_text(second)


def test_the_advised_comparison_reads_the_same_history(store):
    (result,) = run_nights(store, [*HEALTHY, BAD])
    assert "stressor compare r13 r14 --store /h.db" in render_nightly_text(replace(result, store_name="/h.db"))
