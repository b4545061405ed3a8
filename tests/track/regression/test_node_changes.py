"""A night on other nodes is no regression for that reason alone, and neither a worse nor a recovered one is a pass."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import ComponentVersion, RunConditions
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from stressor.track.regression.verdict_render import render_text
from tests.support.stored_runs import build_measurement, build_phase, build_run
from tests.track.regression.nights import (
    build_snapshot,
    get_exit_code,
    judge_nights,
    list_exit_codes,
    list_updates,
    render_compared,
    render_last_night,
    save_runs,
)

BOTH, ONE, OTHERS, UNRECORDED = ("w1", "w2"), ("w1",), ("w3", "w4"), ()
ALIKE = {"w1": "4", "w2": "4", "w3": "3.92", "w4": "3.92"}
BASELINE = [(BOTH, 1.0)] * 12
REGRESSED = BASELINE + [(BOTH, 2.0)] * 2
WITHOUT_SLOW_NODE = REGRESSED + [(ONE, 1.0)] * 2
EITHER_METRIC = pytest.mark.parametrize(
    ("metric", "options"),
    [("disk/fsync_p99_s", {}), ("disk/fsync_p99_s (fio on w2)", {"per_host": True, "steady_host": "w1"})],
)


def build_runs(nights, *, per_host=False, steady_host=None, cores=None, removed=()):
    """Each night is the nodes and the latency of the phase `disk`. `steady_host` and the phase `steady` never vary.

    `cores` has the size of each node, if it is recorded. The `removed` nodes leave the cluster when their load ends.
    """
    runs = []
    for day, (nodes, latency_s) in enumerate(nights):
        latencies_s = {host: 1.0 if host == steady_host else latency_s for host in (nodes if per_host else ONE)}
        disk = build_phase(*(build_measurement("fsync_p99_s", value, host) for host, value in latencies_s.items()))
        steady = build_phase(build_measurement("fsync_p99_s", 1.0), name="steady")
        conditions = RunConditions(0.0, "load:1", {}, {}, nodes={"disk": nodes, "steady": ("cp1",)})
        gone = set(removed).difference(*(later_nodes for later_nodes, _ in nights[day:]))
        present = {node: count for node, count in (cores or {}).items() if node not in gone}
        versions = tuple(ComponentVersion(node, "kubelet", "v1" if node in BOTH else "v2") for node in nodes)
        run = replace(build_run(0, disk, steady), conditions=conditions, versions=versions)
        runs.append(replace(run, config_snapshot=build_snapshot(present)))
    return runs


@pytest.mark.parametrize(
    ("nights", "exit_code"),
    [
        ([(ONE, 1.0)], 6),
        ([(ONE, 1.0)] * 2, 0),
        ([(OTHERS, 1.0)] * 10, 0),
        ([(BOTH, 2.0)] * 2, 8),
        ([(ONE, 2.0)], 6),
        ([(ONE, 2.0)] * 2, 6),
        ([(OTHERS, 2.0)] * 12, 6),
        ([(BOTH, 2.0), (ONE, 2.0)], 6),
        ([(BOTH, 2.0), (BOTH, 2.0), (ONE, 2.0)], 6),
        ([(ONE, 2.0)] * 2 + [(BOTH, 2.0)] * 2, 8),
        ([(ONE, 2.0)] * 3 + [(BOTH, 1.0)] * 3, 0),
        ([(ONE, 1.0)] * 2 + [(ONE, 4.0)] * 2, 8),
        ([(BOTH, 2.0)] * 2 + [(BOTH, 1.0)] * 2, 0),
        ([(BOTH, 2.0)] * 2 + [(BOTH + OTHERS, 1.0)] * 10, 6),
        ([(BOTH, 2.0)] * 2 + [(ONE, 1.0)] * 12, 6),
        ([(OTHERS, 2.0)] * 3 + [(BOTH, 1.0)] * 3, 0),
        ([(OTHERS, 2.0)] * 3 + [(ONE, 1.0)] * 3, 6),
    ],
)
def test_exit_code_after_a_baseline_on_two_nodes(nights, exit_code):
    assert list_exit_codes(build_runs(BASELINE + nights))[-1] == exit_code


@pytest.mark.parametrize(
    ("nights", "cores", "removed", "exit_code"),
    [
        ([(OTHERS, 1.0)], ALIKE, BOTH, 0),
        ([(OTHERS, 2.0)] * 2, ALIKE, BOTH, 8),
        ([(OTHERS, 2.0)] * 2, ALIKE | {"w4": "2"}, BOTH, 6),
        ([(("w3",), 2.0)] * 2, ALIKE, BOTH, 6),
        ([(BOTH, 2.0)] * 2 + [(OTHERS, 1.0)] * 2, ALIKE, BOTH, 0),
        ([(BOTH, 2.0)] * 2 + [(OTHERS, 1.0)] * 2, ALIKE | {"w4": "8"}, BOTH, 6),
        pytest.param([(BOTH, 2.0)] * 2 + [(OTHERS, 1.0)] * 2, ALIKE, ONE, 6, id="the slow node is still there"),
    ],
)
def test_replaced_nodes_of_the_same_size_are_compared(nights, cores, removed, exit_code):
    assert list_exit_codes(build_runs(BASELINE + nights, cores=cores, removed=removed))[-1] == exit_code


@pytest.mark.slow
@pytest.mark.parametrize(("cores", "expected"), [("4", Verdict.FAIL), ("2", Verdict.UNKNOWN)])
def test_stored_snapshots_decide_and_either_result_has_its_causes(store, cores, expected):
    runs = save_runs(store, build_runs(BASELINE + [(OTHERS, 2.0)] * 2, cores=ALIKE | {"w4": cores}, removed=BOTH))
    verdict = judge_history(store, runs[-1], DEFAULT_RULES)
    assert verdict.verdict is expected
    assert "changed: kubelet v1 -> v2 on w3" in render_text(verdict)


@pytest.mark.parametrize(
    ("later", "removed", "exit_code"),
    [
        ([], (), 6),
        ([(("w2",), 2.0)], (), 6),
        ([(ONE, 2.0)], (), 8),
        ([(ONE, 1.0)] * 3, (), 0),
        pytest.param([(ONE, 1.0)] * 3 + [(("w3",), 1.0)], ONE, 0, id="the usual node is replaced later"),
    ],
)
def test_a_slower_node_that_only_stands_in_confirms_nothing(later, removed, exit_code):
    nights = [(ONE, 1.0)] * 12 + [(("w2",), 2.0)] * 2 + later
    assert list_exit_codes(build_runs(nights, cores=ALIKE, removed=removed))[-1] == exit_code


def test_nodes_that_take_turns_confirm_a_regression():
    nights = [(("w2",), 1.0), (ONE, 1.0)] * 6 + [(("w2",), 2.0)] * 2
    assert list_exit_codes(build_runs(nights, cores=ALIKE))[-1] == 8


def test_undecided_change_names_the_nodes():
    text = render_last_night(build_runs(BASELINE + [(ONE, 2.0)] * 2))
    assert "UNDECIDED disk since run r12" in text
    assert "undecided, because the loaded nodes changed from w1, w2 to w1" in text


@pytest.mark.parametrize(
    ("nights", "later_updates"),
    [
        ([(OTHERS, 2.0)] * 4, [(13, "undecided")]),
        ([(BOTH, 2.0), (ONE, 2.0)], [(13, "undecided")]),
    ],
)
def test_change_on_other_nodes_is_notified_once_as_undecided(nights, later_updates):
    assert list_updates(build_runs(BASELINE + nights)) == [(12, "suspect"), *later_updates]


def test_regression_is_notified_when_the_earlier_nodes_confirm_it():
    assert (14, "confirmed") in list_updates(build_runs(BASELINE + [(ONE, 2.0)] * 2 + [(BOTH, 2.0)]))


@EITHER_METRIC
def test_i12_regression_is_undecided_while_its_slow_node_is_away(metric, options):
    runs = build_runs(WITHOUT_SLOW_NODE + [(BOTH, 1.0)] * 3, **options)
    assert list_updates(runs) == [(12, "suspect"), (13, "confirmed"), (14, "undecided"), (17, "resolved")]
    assert list_exit_codes(runs)[13:] == [8, 6, 6, 6, 0, 0]
    assert list(judge_nights(runs)[15].regressions[0].metrics) == [metric]


@EITHER_METRIC
def test_regression_of_a_node_that_left_passes_until_its_ack_expires(metric, options):
    runs = build_runs(REGRESSED + [(ONE, 1.0)] * 4, **options)
    acks = [Ack(metric, "r12", "w2 is retired", build_run(16).started_unix_s)]
    assert list_updates(runs, acks) == [(16, "expired")]
    assert list_exit_codes(runs, acks)[15:] == [0, 6, 6]


def test_acknowledged_change_on_other_nodes_passes():
    ack = Ack("disk/fsync_p99_s", "r12", "smaller pool", 2e9)
    assert list_exit_codes(build_runs(BASELINE + [(ONE, 2.0)] * 3), [ack])[-1] == 0


def test_series_of_a_healthy_host_ends_when_it_leaves():
    assert list_exit_codes(build_runs(BASELINE + [(ONE, 1.0)] * 2, per_host=True))[-2:] == [6, 0]


def test_regression_without_recorded_nodes_is_resolved_on_any_nodes():
    assert list_exit_codes(build_runs([(UNRECORDED, 1.0)] * 12 + [(UNRECORDED, 2.0)] * 2 + [(ONE, 1.0)] * 2))[-1] == 0


def test_i11_unrecorded_nodes_excuse_no_regression():
    assert list_exit_codes(build_runs([(UNRECORDED, 1.0)] * 12 + [(ONE, 2.0)] * 2))[-1] == 8


def test_i12_hosts_without_a_baseline_do_not_pass_and_are_named():
    runs = build_runs([*BASELINE, (OTHERS, 2.0)], per_host=True)
    assert list_exit_codes(runs)[-1] == 6
    assert "the loaded nodes changed from w1, w2 to w3, w4" in render_last_night(runs)


def test_i12_hosts_that_stood_in_before_are_held_to_their_own_runs():
    assert list_exit_codes(build_runs([(OTHERS, 1.0), *BASELINE, (OTHERS, 2.0)], per_host=True))[-1] == 6


@pytest.mark.parametrize(("cores", "exit_code"), [("3.92", 0), ("8", 6), ("", 6)])
def test_comparison_of_two_workers_names_both_and_passes_only_at_one_size(cores, exit_code):
    runs = build_runs([(ONE, 1.0), (("w2",), 1.0)], cores={"w1": "4", "w2": cores})
    assert get_exit_code(*runs) == exit_code
    assert "disk: A loaded w1, and B loaded w2" in render_compared(*runs)
