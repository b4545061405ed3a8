"""The verdict of `stressor compare`: healthy pairs are not worse, planted regressions are, and gaps never pass."""

from dataclasses import replace
from random import Random

import pytest

from stressor.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.common.results import Measurement
from stressor.history.compare import DifferenceStatus
from stressor.history.conditions import select_comparable_runs
from stressor.history.ingest import build_stored_run
from stressor.history.model import ComponentVersion, StoredMeasurement, StoredPhase, StoredProfile
from stressor.history.render import render_comparison
from stressor.history.service import load_earlier_runs
from stressor.history.store import open_store
from stressor.history.verdict import evaluate_comparison
from stressor.journal.records import RecordKind
from stressor.model import Verdict
from tests.support.journals import PLAN, STEP, build_journal, build_passed_run
from tests.support.pprof_fixtures import draw_kubelet_shares, load_kubelet_shares
from tests.support.simulated_nights import CONDITIONS, KINDS, VARIATIONS, simulate_values
from tests.support.stored_runs import build_measurement, build_phase, build_run

API_MEDIAN = next(metric for metric in VARIATIONS if "probe" in metric).partition("/")[2]
LEVELS = {"pod-fill/startup_max_s": 3.5} | {metric: entry.level for metric, entry in VARIATIONS.items()}


def build_night(day, factors=None, shares=None, values=LEVELS):
    """`factors` multiply the values, by the measurement's name. Only the mean start has an interval."""
    measurements = {phase: [] for phase in KINDS}
    for metric, level in values.items():
        phase, _, name = metric.partition("/")
        value = level * (factors or {}).get(name, 1.0)
        interval = (0.95 * value, 1.05 * value) if name == "startup_mean_s" else (None, None)
        measurements[phase].append(StoredMeasurement(Measurement(name, value, "lab", None, None, *interval), "lab"))
    fill, api = (StoredPhase(name, KINDS[name], Verdict.PASS, "", "", tuple(measurements[name])) for name in KINDS)
    profiles = () if shares is None else (StoredProfile("kubelet", shares),)
    return replace(build_run(day, replace(fill, profiles=profiles), api, suite="regression"), conditions=CONDITIONS)


def simulate_pair(seed, nights, last_factors, noise_scale=1.0):
    """Return A, B, and the `nights` runs before A. Their variation and drift are those of the simulated nights."""
    *earlier, before, after = simulate_values(seed, nights + 2, noise_scale)
    runs = [build_night(day, values=values) for day, values in enumerate(earlier)]
    return build_night(nights, values=before), build_night(nights + 1, last_factors, values=after), runs


def list_worse(before, after, earlier=()):
    return [entry.name for entry in evaluate_comparison(before, after, earlier).measurements if entry.is_worse]


def get_exit_code(before, after):
    return evaluate_comparison(before, after).get_exit_code(fail_if_worse=True)


def render(before, after):
    return " ".join(" ".join(render_comparison(before, after, evaluate_comparison(before, after), ())).split())


def change_fill(run, **fields):
    return replace(run, phases=(replace(run.phases[0], **fields), *run.phases[1:]))


def count_alarms_of_healthy_pairs(pairs, nights, noise_scale=1.0):
    """Count the pairs that do not pass, each with `nights` earlier runs."""
    random, worse = Random(nights), 0
    profiles = [draw_kubelet_shares("1.32.3", 300, random) for _ in range(60)]
    for seed in range(pairs):
        before, after, earlier = simulate_pair(seed, nights, {}, noise_scale)
        runs = []
        for run, shares in zip((before, after, *earlier), random.sample(profiles, nights + 2), strict=True):
            runs.append(change_fill(run, profiles=(StoredProfile("kubelet", shares),)))
        worse += evaluate_comparison(runs[0], runs[1], runs[2:]).get_exit_code(fail_if_worse=True) != 0
    return worse


@pytest.mark.slow
@pytest.mark.parametrize("nights", [0, 9, 30])
def test_at_most_5_of_100_healthy_pairs_are_worse(nights):
    assert count_alarms_of_healthy_pairs(200, nights) <= 10


@pytest.mark.slow
@pytest.mark.parametrize("nights", [0, 9, 30])
def test_starts_that_go_from_2_to_3_s_are_worse(nights):
    # Four pods start at a time, so the rate falls with it.
    slower = {"startup_mean_s": 1.5, "pod_starts_per_s": 1 / 1.5}
    pairs = [simulate_pair(seed, nights, slower) for seed in range(200)]
    assert sum(not slower.keys().isdisjoint(list_worse(*pair)) for pair in pairs) >= 170


@pytest.mark.parametrize(
    ("name", "factor", "is_worse"),
    [
        ("startup_mean_s", 1.29, False),
        ("startup_mean_s", 1.31, True),
        ("startup_mean_s", 0.5, False),
        ("pod_starts_per_s", 0.78, False),
        ("pod_starts_per_s", 0.76, True),
        ("pod_starts_per_s", 2.0, False),
        ("startup_max_s", 5.0, False),
        ("kubelet_cpu_per_start_s", 3.0, False),
        ("kubelet_memory_bytes", 3.0, False),
        (API_MEDIAN, 1.7, False),
        (API_MEDIAN, 1.8, True),
    ],
)
def test_without_a_history_only_a_much_worse_time_or_rate_counts(name, factor, is_worse):
    assert list_worse(build_night(0), build_night(1, {name: factor})) == ([name] if is_worse else [])


def test_api_median_of_a_few_milliseconds_may_double():
    assert list_worse(build_night(0, {API_MEDIAN: 0.2}), build_night(1, {API_MEDIAN: 0.4})) == []


def build_history(name, factors):
    return [build_night(day, {name: factor}) for day, factor in enumerate(factors)]


def test_history_lets_cpu_decide_although_it_has_an_earlier_regression():
    name = "kubelet_cpu_per_start_s"
    *earlier, before, after = build_history(name, [0.97, 1.03] * 5 + [2.0, 2.0, 1.0, 2.0])
    assert list_worse(before, after, earlier) == [name]


def test_history_of_an_unsteady_time_hides_a_change_within_it():
    *earlier, before, after = build_history("startup_mean_s", [0.7, 1.4] * 6 + [1.0, 1.4])
    assert (list_worse(before, after), list_worse(before, after, earlier)) == (["startup_mean_s"], [])


def test_return_to_the_level_of_the_history_is_worse():
    *earlier, before, after = build_history("startup_mean_s", [1.48, 1.52] * 6 + [1.0, 1.5])
    assert list_worse(before, after, earlier) == ["startup_mean_s"]


@pytest.mark.slow
def test_variation_comes_only_from_earlier_runs_with_the_versions_of_a(tmp_path):
    runs = []
    for day, version in enumerate(("1.32", "1.33", "1.32", "1.32", "1.32", "1.33")):
        runs.append(replace(build_night(day), versions=(ComponentVersion("node1", "kubelet", version),)))
    runs[0] = replace(runs[0], suite="other")
    location = str(tmp_path / "history.db")
    with open_store(location) as store:
        for run in runs:
            store.save_run(run)
    assert load_earlier_runs(runs[3], runs[5], location) == [runs[2]]


def test_i12_verdict_names_what_was_not_checked():
    unchecked = change_fill(build_night(0), profiles=(StoredProfile("kubelet", reason="forbidden"),))
    text = render(unchecked, unchecked)
    assert get_exit_code(unchecked, unchecked) == 0
    assert "B is not worse than A in 3 measurements." in text
    assert "the functions of kubelet were not checked: in B, forbidden" in text
    assert "CPU and memory totals were not judged" in text


def test_i11_run_that_lost_evidence_does_not_pass():
    before = build_night(0, shares=load_kubelet_shares("1.32.3"))
    slowest, rate, *others = before.phases[0].measurements
    no_rate = replace(rate, measurement=replace(rate.measurement, value=None))
    assert get_exit_code(before, before) == 0
    for after in (
        change_fill(before, invalid_reason="load was stopped"),
        replace(before, verdict=Verdict.UNKNOWN),
        change_fill(before, measurements=(slowest, no_rate, *others)),
        change_fill(before, profiles=(StoredProfile("", reason="no such directory"),)),
        replace(before, verdict=Verdict.FAIL),
        replace(before, phases=()),
        replace(before, phases=before.phases[:1]),
        change_fill(before, measurements=(slowest, *others)),
        build_night(0, shares=draw_kubelet_shares("1.32.3", 100, Random(0))),
    ):
        assert get_exit_code(before, after) == 6
        assert render(before, after).startswith("VERDICT cannot tell")


def test_i11_fill_that_measured_nothing_in_a_does_not_pass():
    before = change_fill(build_night(0), invalid_reason="no pod started", measurements=())
    assert get_exit_code(before, build_night(1)) == 6


def store_fill(day, version, node="node1", warm_up_s=100.0, **params):
    """Return a night with the conditions that are read from a plan with these parameters."""
    params = {"max_pods": 110, "fill_pods": 87, "starts_per_s": 3.0, **params}
    plan = replace(PLAN, steps=(replace(STEP, phase="pod-fill", nodes=(node,), warm_up_s=warm_up_s, params=params),))
    items = [(at_s, kind, plan if kind == "note.Plan" else data) for at_s, kind, data in build_passed_run()]
    stored = build_stored_run(build_journal([(0.0, RecordKind.VERDICT_RULES, {"version": 2}), *items]))
    return replace(build_night(day, {"startup_mean_s": 1.0 + day}), version=version, conditions=stored.conditions)


@pytest.mark.parametrize(
    ("change", "reason"),
    [({"max_pods": 250}, "maxPods changed from 110 to 250"), ({"starts_per_s": 1.0}, "from 3 to 1 starts a second")],
)
def test_other_max_pods_or_pace_starts_a_new_series_and_is_not_compared(change, reason):
    runs = store_fill(0, "0.4"), store_fill(1, "0.4", **change)
    comparable = select_comparable_runs(runs, "pod-fill", ())
    assert comparable.positions == {1}
    assert reason in comparable.difference
    statuses = {entry.status for entry in evaluate_comparison(*runs).measurements if entry.phase == "pod-fill"}
    assert (statuses, get_exit_code(*runs)) == ({DifferenceStatus.UNKNOWN}, 6)
    assert f"pod-fill: not compared: {comparable.difference}" in render(*runs)


def test_fewer_pods_on_another_node_stay_in_the_series_across_an_upgrade_of_stressor():
    runs = store_fill(0, "0.4"), store_fill(1, "0.5", "node2", 98.0, fill_pods=86, fill_limit="memory")
    assert select_comparable_runs(runs, "pod-fill", ()).positions == {0, 1}
    assert list_worse(*runs) == ["startup_mean_s"]


def test_what_both_runs_or_only_a_lack_does_not_block():
    short = build_night(0, shares=draw_kubelet_shares("1.32.3", 60, Random(0)))
    assert get_exit_code(short, short) == 0
    assert "a profile has only 60 samples (minimum 125)" in render(short, short)
    assert get_exit_code(replace(short, phases=short.phases[:1]), short) == 0


@pytest.mark.parametrize(("samples_a", "samples_b", "growth"), [(217, 204, "17%"), (255, 245, "14%")])
def test_a_fast_node_gets_an_answer_with_its_limit(samples_a, samples_b, growth):
    before = build_night(0, shares=draw_kubelet_shares("1.32.3", samples_a, Random(0)))
    after = build_night(1, shares=draw_kubelet_shares("1.32.3", samples_b, Random(1)))
    text = render(before, after)
    assert get_exit_code(before, after) == 0
    assert f"has only {samples_b} samples, so added work under {growth} of its CPU time may be missed" in text
    assert "not checked" not in text
    assert get_exit_code(before, build_night(1, shares=draw_kubelet_shares("1.33.4", samples_b, Random(1)))) == 8


@pytest.mark.parametrize(
    ("history", "first", "second", "exit_code"),
    [
        (["1.32.3"] * 10, "1.33.4", "1.33.4", 0),
        (["1.32.3"] * 10, "1.32.3", "1.33.4", 8),
        (["1.33.4"] * 10, "1.32.3", "1.33.4", 8),
        (["1.32.3", "1.33.4"] * 5, "1.32.3", "1.33.4", 8),
    ],
)
def test_functions_are_compared_with_a_whatever_the_history(history, first, second, exit_code):
    runs = []
    for day, release in enumerate((*history, first, second)):
        runs.append(build_night(day, shares=draw_kubelet_shares(release, 500, Random(day))))
    *earlier, before, after = runs
    assert evaluate_comparison(before, after, earlier).get_exit_code(fail_if_worse=True) == exit_code


def test_client_medians_do_not_decide_if_both_runs_have_a_probe_median():
    before = build_night(0, values={"api/at 15 requests/s: probe_write_p50_s": 0.01, "api/client_list_p50_s": 0.01})
    after = build_night(1, values={"api/at 30 requests/s: probe_write_p50_s": 0.01, "api/client_list_p50_s": 0.03})
    assert list_worse(before, after) == []
    assert list_worse(before, build_night(1, values={"api/client_list_p50_s": 0.03})) == ["client_list_p50_s"]


def test_i12_higher_quantile_of_few_samples_is_neither_worse_nor_a_pass():
    before, after = (build_run(0, build_phase(build_measurement("fsync_p99_s", value))) for value in (1.0, 2.0))
    assert (get_exit_code(before, after), get_exit_code(after, before)) == (6, 0)
    assert "disk/fsync_p99_s 1 -> 2 rests on too few samples" in render(before, after)


@pytest.mark.parametrize(("cores", "exit_code"), [("3.92", 0), ("8", 6), ("", 6)])
def test_fills_of_two_workers_name_both_and_pass_only_at_one_size(cores, exit_code):
    runs = []
    for node, count in (("node1", "4"), ("node2", cores)):
        settings = (("allocatable cpu", count), ("allocatable memory", "8GiB"))
        snapshot = (SettingsGroup(ConfigTopic.NODE, (node,), settings),)
        runs.append(replace(store_fill(0, "0.4", node), config_snapshot=snapshot))
    assert get_exit_code(*runs) == exit_code
    assert "pod-fill: A loaded node1, and B loaded node2" in render(*runs)
