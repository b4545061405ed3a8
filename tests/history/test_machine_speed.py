"""A slower machine is no regression, and hides none. The nights are those of an unchanged lab on a shared host."""

from dataclasses import replace

import pytest

from stressor.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.history.machine_speed import hash_platform, read_speed
from stressor.history.model import ComponentVersion
from stressor.history.render import render_comparison
from stressor.history.store import open_store
from stressor.history.verdict import evaluate_comparison
from stressor.nightly.notifications import build_notifications
from stressor.nightly.render import render_nightly_junit, render_nightly_markdown
from stressor.nightly.rerun import check_suspects
from stressor.nightly.result import render_nightly_text
from stressor.regression.detect import RerunOutcome
from tests.support.simulated_nights import CONDITIONS, START_TIME, build_night, evaluate_latest_night

RATE, KUBELET_CPU = "pod-fill/pod_starts_per_s", "pod-fill/kubelet_cpu_per_start_s"
RUNTIME_CPU = "pod-fill/runtime_cpu_per_start_s"
MEASURED = {
    START_TIME: "2.1 2.02 2.32 2.32 2.08 2.14 2.05 2.27 2.75 2.64 2.6 3.18 2.77",
    RATE: "1.53 1.55 1.42 1.35 1.46 1.46 1.53 1.42 1.16 1.29 1.37 1.04 1.14",
    KUBELET_CPU: ".0739 .0732 .0852 .0863 .0794 .0785 .0763 .0849 .101 .0976 .0958 .115 .099",
    RUNTIME_CPU: ".0478 .0457 .0524 .0541 .049 .0502 .048 .0527 .0622 .0592 .0575 .0675 .0592",
    "pod-fill/kubelet_memory_bytes": "50.7 49.4 52 57.9 54.3 59.1 54.7 62.5 63.4 65.6 70.4 65.7 64.1",
    "api/at 30 requests/s: probe_write_p50_s": (
        ".0148 .0147 .0141 .0158 .0146 .0159 .0256 .0156 .0198 .019 .0261 .0232 .021"
    ),
    "api/apiserver_cpu_per_request_s": "8.23 8.01 8.62 9.36 8.7 9.61 10.4 9.47 10.7 10.7 11.8 11.8 9.51",
    "api/etcd_cpu_per_request_s": "8.02 8.03 8.28 8.98 8.22 9.18 10.6 9.23 10.6 10.3 11.1 11.4 9.22",
}
NIGHTS = [{name: float(text.split()[day]) for name, text in MEASURED.items()} for day in range(13)]
QUIET, SLOWEST = NIGHTS[:8] + NIGHTS[:4], NIGHTS[11]
"""Twelve nights of an undisturbed machine, and the night on which it was slowest."""
OTHER_KERNEL = replace(CONDITIONS, platforms={"pod-fill": "other", "api": "other"})
UNKNOWN_KERNEL = replace(CONDITIONS, platforms={})


def scale(night, factor, *names):
    return night | {name: night[name] * factor for name in names}


def build_runs(nights, conditions=CONDITIONS, first_day=0):
    return [replace(build_night(day, night), conditions=conditions) for day, night in enumerate(nights, first_day)]


@pytest.fixture
def evaluate(tmp_path):
    """Return a function that stores runs, and returns the results of the last `count`."""

    def evaluate_runs(runs, count=1):
        with open_store(str(tmp_path / "history.db")) as store:
            for run in runs[:-count]:
                store.save_run(run)
            return [evaluate_latest_night(store, run) for run in runs[-count:]]

    return evaluate_runs


def list_failed(result):
    return [name for name, evaluation in result.evaluations.items() if evaluation.get_verdict() == "fail"]


def test_nights_on_a_slower_machine_send_nothing_and_say_so(evaluate):
    results = evaluate(build_runs(NIGHTS), 4)
    assert [(result.exit_code, build_notifications(result, "", "")) for result in results] == [(0, [])] * 4
    for render in (render_nightly_text, render_nightly_markdown, render_nightly_junit):
        assert "pod-fill: both measured processes needed 28% more CPU" in render(results[2]).replace("\\", "")


def test_i11_without_a_recorded_platform_nothing_is_corrected(evaluate):
    (result,) = evaluate(build_runs(NIGHTS, UNKNOWN_KERNEL))
    assert START_TIME in list_failed(result)


@pytest.mark.parametrize("day", [1, 11], ids=["fastest night", "slowest night"])
def test_starts_that_take_half_as_long_again_are_confirmed_at_any_speed(evaluate, day):
    slow = scale(NIGHTS[day], 1.5, START_TIME)
    suspected, confirmed = evaluate(build_runs([*NIGHTS, slow, slow]), 2)
    assert (suspected.exit_code, list_failed(confirmed)) == (0, [START_TIME])
    assert check_suspects(suspected, build_night(99, slow))[START_TIME].outcome is RerunOutcome.REPRODUCED
    assert check_suspects(suspected, build_night(99, NIGHTS[day]))[START_TIME].outcome is RerunOutcome.REFUTED


@pytest.mark.parametrize(("factor", "failed"), [(1.7, [KUBELET_CPU, START_TIME]), (0.5, [])])
def test_the_cpu_time_of_one_process_is_not_the_machine(evaluate, factor, failed):
    night = scale(scale(NIGHTS[2], factor, KUBELET_CPU), max(1, factor), START_TIME)
    (result,) = evaluate(build_runs([*QUIET, night, night]))
    assert list_failed(result) == failed


def test_i11_a_slowdown_that_comes_with_another_kernel_is_a_regression(evaluate):
    (result,) = evaluate(build_runs(QUIET) + build_runs([SLOWEST] * 2, OTHER_KERNEL, len(QUIET)))
    assert START_TIME in list_failed(result)


def test_the_recovery_of_a_machine_is_no_regression_of_a_new_kernel(evaluate):
    later = build_runs([NIGHTS[day] for day in (9, 9, 9, 7, 1, 2, 2)], OTHER_KERNEL, len(QUIET))
    (result,) = evaluate(build_runs(QUIET) + later)
    assert max(result.history.metrics[START_TIME].values[-4:]) <= NIGHTS[2][START_TIME]


def test_a_machine_that_is_far_slower_is_a_regression(evaluate):
    night = scale(NIGHTS[2], 1.6, START_TIME, KUBELET_CPU, RUNTIME_CPU)
    (result,) = evaluate(build_runs([*QUIET, night, night]))
    assert START_TIME in list_failed(result)
    assert START_TIME in compare(NIGHTS[0], night)[0]


def test_a_later_slow_night_does_not_undo_a_regression_of_a_steady_machine(evaluate):
    steady = [scale(NIGHTS[0], 1 + day % 2 / 100, START_TIME) for day in range(12)]
    worse = scale(scale(NIGHTS[0], 1.4, START_TIME), 1.2, KUBELET_CPU, RUNTIME_CPU)
    disturbed = scale(worse, 1.2, START_TIME, KUBELET_CPU, RUNTIME_CPU)
    results = evaluate(build_runs([*steady, worse, worse, worse, disturbed, *[worse] * 3]), 6)
    assert [list_failed(result) for result in results] == [[START_TIME]] * 6


def test_less_cpu_time_of_both_processes_makes_nothing_worse(evaluate):
    cheaper = scale(NIGHTS[0], 0.7, KUBELET_CPU, RUNTIME_CPU)
    results = evaluate(build_runs([*NIGHTS, cheaper, cheaper]), 2)
    assert [build_notifications(result, "", "") for result in results] == [[], []]
    assert compare(NIGHTS[2], scale(cheaper, 1.08, START_TIME), NIGHTS)[0] == []


def test_a_rerun_is_corrected_by_its_own_speed(evaluate):
    (suspected,) = evaluate(build_runs([*NIGHTS, scale(SLOWEST, 1.5, START_TIME)]))
    rerun = build_night(99, scale(NIGHTS[0], 1.5, START_TIME))
    assert check_suspects(suspected, rerun)[START_TIME].outcome is RerunOutcome.REPRODUCED


def test_a_machine_that_stays_slower_becomes_a_regression(evaluate):
    (result,) = evaluate(build_runs(QUIET + [SLOWEST] * (len(QUIET) + 2)))
    assert START_TIME in list_failed(result)


def test_a_time_that_does_not_follow_the_machine_is_not_corrected(evaluate):
    nights = [night | {START_TIME: 2.0 + day % 2 / 100} for day, night in enumerate(NIGHTS)]
    (result,) = evaluate(build_runs([*nights, *[SLOWEST | {START_TIME: 2.7}] * 2]))
    assert list_failed(result) == [START_TIME]


def compare(before, after, earlier=(), conditions=CONDITIONS):
    *history, first = build_runs([*earlier, before])
    (second,) = build_runs([after], conditions, 99)
    comparison = evaluate_comparison(first, second, history)
    text = " ".join(" ".join(render_comparison(first, second, comparison, ())).split())
    return [f"{entry.phase}/{entry.name}" for entry in comparison.measurements if entry.is_worse], text


@pytest.mark.parametrize("earlier", [(), QUIET], ids=["without a history", "with one"])
def test_compare_excuses_a_slower_machine_only_on_the_same_platform(earlier):
    worse, text = compare(NIGHTS[0], SLOWEST, earlier)
    assert worse == []
    assert "UNKNOWN pod-fill: in B, both measured processes needed 41% more CPU time than in A" in text
    assert START_TIME in compare(NIGHTS[0], SLOWEST, earlier, OTHER_KERNEL)[0]


@pytest.mark.parametrize("earlier", [(), NIGHTS], ids=["without a history", "with one"])
def test_compare_finds_slower_starts_on_a_slower_machine(earlier):
    worse, text = compare(NIGHTS[2], scale(NIGHTS[9], 1.5, START_TIME), earlier)
    assert worse == [START_TIME]
    assert "2.32 -> 3.96 (+71%), or 3.505 at A's machine speed" in text


def test_compare_calls_no_time_worse_that_fell():
    assert compare(SLOWEST, NIGHTS[0] | {START_TIME: 3.1}, NIGHTS)[0] == []


def test_one_process_is_not_its_own_reference():
    run = build_night(0, {})
    assert read_speed(run, "api", {"apiserver_cpu_per_request_s": 0.02, "etcd_cpu_per_request_s": 0.01})
    assert read_speed(run, "api", {"apiserver_cpu_per_request_s": 0.02, "etcd_cpu_per_request_s": 0.02}) is None


def hash_node(node="a", kubelet="1.32", kernel="6.1", topic=ConfigTopic.MACHINE, value="1"):
    versions = [ComponentVersion(node, "kubelet", kubelet), ComponentVersion(node, "kernel", kernel)]
    machine = SettingsGroup(ConfigTopic.MACHINE, (node,), (("name", "1"),))
    return hash_platform(versions, (machine, SettingsGroup(topic, (node,), (("name", value),))), [node])


def test_the_platform_is_all_that_could_slow_every_process():
    assert hash_node() == hash_node(node="b") == hash_node(kubelet="1.33") == hash_node(topic=ConfigTopic.KUBELET)
    changed = [hash_node(kernel="6.2"), hash_node(value="2")]
    changed += [hash_node(topic=topic) for topic in (ConfigTopic.BOOT, ConfigTopic.SYSCTL, ConfigTopic.IMAGES)]
    assert hash_node() not in changed
    assert hash_platform([ComponentVersion("a", "kernel", "6.1")], (), ["a"]) == ""
