"""A night on other nodes is no regression for that reason alone, and neither a worse nor a recovered one is a pass."""

from dataclasses import replace

import pytest

from stressor.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.history.model import ComponentVersion, RunConditions
from stressor.history.store import open_store
from stressor.nightly.notifications import build_notifications
from stressor.nightly.render import render_nightly_junit, render_nightly_markdown
from stressor.nightly.result import NightlyResult, render_nightly_text
from stressor.notify.messages import NotificationEvent
from stressor.regression.ack_matching import Ack
from stressor.regression.detect import evaluate_regressions
from stressor.regression.overrides import RuleOverrides
from stressor.regression.service import ChangeQuery, build_context, evaluate_stored_history
from stressor.regression.sources import find_causes, read_suite_history
from stressor.stats.changepoint import DetectionRules
from tests.support.stored_runs import build_measurement, build_phase, build_run

pytestmark = pytest.mark.slow
BOTH, ONE, OTHERS, UNRECORDED = ("w1", "w2"), ("w1",), ("w3", "w4"), ()
BASELINE = [(BOTH, 1.0)] * 12
REGRESSED = BASELINE + [(BOTH, 2.0)] * 2
WITHOUT_SLOW_NODE = REGRESSED + [(ONE, 1.0)] * 2
SHARED_METRIC, W2_METRIC = "disk/fsync_p99_s", "disk/fsync_p99_s (fio on w2)"
EITHER_METRIC = pytest.mark.parametrize(
    ("metric", "options"), [(SHARED_METRIC, {}), (W2_METRIC, {"per_host": True, "steady_host": "w1"})]
)


def evaluate_nights(tmp_path, nights, acks=(), *, per_host=False, steady_host=None, cores=None, removed=()):
    """Each night is the nodes and the latency of the phase `disk`. `steady_host` and the phase `steady` never vary.

    `cores` has the size of each node, if it is recorded. The `removed` nodes leave the cluster when their load ends.
    """
    with open_store(str(tmp_path / "history.db")) as store:
        for day, (nodes, latency_s) in enumerate(nights):
            hosts = nodes if per_host else ("w1",)
            latencies_s = {host: 1.0 if host == steady_host else latency_s for host in hosts}
            disk = build_phase(*(build_measurement("fsync_p99_s", latencies_s[host], host) for host in hosts))
            steady = build_phase(build_measurement("fsync_p99_s", 1.0), name="steady")
            conditions = RunConditions(0.0, "load:1", {}, {}, nodes={"disk": nodes, "steady": ("cp1",)})
            snapshot = tuple(
                SettingsGroup(ConfigTopic.NODE, (node,), (("allocatable cpu", count), ("allocatable memory", "8GiB")))
                for node, count in (cores or {}).items()
                if node in nodes or node not in removed
            )
            versions = tuple(ComponentVersion(node, "kubelet", "v1" if node in BOTH else "v2") for node in nodes)
            run = replace(build_run(day, disk, steady), conditions=conditions)
            run = replace(run, config_snapshot=snapshot, versions=versions)
            store.save_run(run)
        stored = read_suite_history(store, run, DetectionRules())
        status = evaluate_regressions(stored.history, acks)
        causes = find_causes(store, stored.stored_runs, status.evaluations)
    context = replace(build_context(stored), causes=causes).with_acks(status)
    return NightlyResult(0, 1.0, run.run, run, "", stored.history, status.evaluations, context, status.updates)


def evaluate_changepoints(tmp_path):
    """Evaluate the stored nights as `stressor changepoints` does without --ack."""
    query = ChangeQuery(RuleOverrides.from_options((), (), 0.01), None, (), None)
    return evaluate_stored_history(query, str(tmp_path / "history.db"), None, None).evaluations


def list_metric_notifications(nightly):
    return [notification for notification in build_notifications(nightly, "nightly", "") if notification.change]


def list_events(nightly):
    return [notification.event for notification in list_metric_notifications(nightly)]


@pytest.mark.parametrize(
    ("nights", "exit_code"),
    [
        ([(ONE, 1.0)] * 2, 0),
        ([(OTHERS, 1.0)] * 10, 0),
        ([(BOTH, 2.0)] * 2, 8),
        ([(ONE, 2.0)], 6),
        ([(ONE, 2.0)] * 2, 6),
        ([(OTHERS, 2.0)] * 12, 6),
        ([(BOTH, 2.0), (ONE, 2.0)], 6),
        ([(BOTH, 2.0), (BOTH, 2.0), (ONE, 2.0)], 8),
        ([(ONE, 2.0)] * 2 + [(BOTH, 2.0)] * 2, 8),
        ([(ONE, 2.0)] * 3 + [(BOTH, 1.0)] * 3, 0),
        ([(ONE, 1.0)] * 2 + [(ONE, 2.0)] * 2, 8),
        ([(BOTH, 2.0)] * 2 + [(BOTH, 1.0)] * 2, 0),
        ([(BOTH, 2.0)] * 2 + [(BOTH + OTHERS, 1.0)] * 10, 0),
        ([(BOTH, 2.0)] * 2 + [(ONE, 1.0)] * 2, 6),
        ([(BOTH, 2.0)] * 2 + [(ONE, 1.0)] * 12, 6),
        ([(BOTH, 2.0)] * 2 + [(ONE, 2.0)] + [(ONE, 1.0)] * 3, 0),
        ([(OTHERS, 2.0)] * 3 + [(BOTH, 1.0)] * 3, 0),
        ([(OTHERS, 2.0)] * 3 + [(ONE, 1.0)] * 3, 6),
    ],
)
def test_exit_code_after_a_baseline_on_two_nodes(tmp_path, nights, exit_code):
    assert evaluate_nights(tmp_path, BASELINE + nights).exit_code == exit_code
    evaluations = evaluate_changepoints(tmp_path)
    assert evaluations["disk/fsync_p99_s"].get_verdict() == {0: "pass", 6: "unknown", 8: "fail"}[exit_code]


ALIKE = {"w1": "4", "w2": "4", "w3": "3.92", "w4": "3.92"}


@pytest.mark.parametrize(
    ("nights", "cores", "removed", "exit_code"),
    [
        ([(OTHERS, 2.0)] * 2, ALIKE, BOTH, 8),
        ([(OTHERS, 2.0)] * 2, ALIKE | {"w4": "2"}, BOTH, 6),
        ([(("w3",), 2.0)] * 2, ALIKE, BOTH, 6),
        ([(BOTH, 2.0)] * 2 + [(OTHERS, 1.0)] * 2, ALIKE, BOTH, 0),
        ([(BOTH, 2.0)] * 2 + [(OTHERS, 1.0)] * 2, ALIKE | {"w4": "8"}, BOTH, 6),
        pytest.param([(BOTH, 2.0)] * 2 + [(OTHERS, 1.0)] * 2, ALIKE, ONE, 6, id="the slow node may still be there"),
    ],
)
def test_replaced_nodes_of_the_same_size_are_compared(tmp_path, nights, cores, removed, exit_code):
    nightly = evaluate_nights(tmp_path, BASELINE + nights, cores=cores, removed=removed)
    assert nightly.exit_code == exit_code
    if nights[-1][1] == 2.0:
        assert "changed: kubelet v1 -> v2 on w3" in render_nightly_text(nightly), "decided or not, it has its causes"


@pytest.mark.parametrize(
    ("later", "removed", "exit_code"),
    [
        ([], (), 6),
        ([(ONE, 1.0)] * 3, (), 0),
        pytest.param([(ONE, 1.0)] * 3 + [(("w3",), 1.0)], ONE, 0, id="the usual node is replaced later"),
    ],
)
def test_a_slower_node_that_only_stands_in_confirms_nothing(tmp_path, later, removed, exit_code):
    nights = [(ONE, 1.0)] * 12 + [(("w2",), 2.0)] * 2 + later
    assert evaluate_nights(tmp_path, nights, cores=ALIKE, removed=removed).exit_code == exit_code


def test_undecided_change_names_the_nodes(tmp_path):
    nightly = evaluate_nights(tmp_path, BASELINE + [(ONE, 2.0)] * 2)
    text = " ".join(render_nightly_text(nightly).split())
    assert "worse since run r12 (1 -> 2), but the loaded nodes changed from w1, w2 to w1" in text


def test_change_on_other_nodes_is_notified_once_as_undecided(tmp_path):
    first_night = evaluate_nights(tmp_path, [*BASELINE, (OTHERS, 2.0)])
    (notification,) = list_metric_notifications(first_night)
    assert (notification.event, notification.change["metric"]) == ("regression_undecided", SHARED_METRIC)
    assert notification.title == "Regression undecided: the runs are not comparable"
    assert "from w1, w2 to w3, w4: run on the earlier nodes or their replacements, or" in notification.lines[3]
    assert not any("the next run will confirm" in line for line in notification.lines)
    assert (SHARED_METRIC, len(BASELINE)) in first_night.context.causes
    for night_count in (2, 3):
        later_night = evaluate_nights(tmp_path, BASELINE + [(OTHERS, 2.0)] * night_count)
        assert (later_night.exit_code, list_events(later_night)) == (6, [])


def test_suspect_is_notified_as_undecided_when_the_nodes_change(tmp_path):
    nightly = evaluate_nights(tmp_path, [*BASELINE, (BOTH, 2.0), (ONE, 2.0)])
    assert list_events(nightly) == [NotificationEvent.UNDECIDED]


@EITHER_METRIC
def test_regression_is_notified_once_as_undecided_when_its_slow_node_leaves(tmp_path, metric, options):
    notifications = []
    for night_count in (1, 2, 3):
        nightly = evaluate_nights(tmp_path, REGRESSED + [(ONE, 1.0)] * night_count, **options)
        notifications += list_metric_notifications(nightly)
    (notification,) = notifications
    assert notification.event is NotificationEvent.UNDECIDED
    assert (notification.change["metric"], notification.change["resolved_by_run"]) == (metric, None)


@EITHER_METRIC
def test_acknowledged_undecided_regression_is_notified_only_when_its_ack_expires(tmp_path, metric, options):
    expiry_day = len(WITHOUT_SLOW_NODE)
    ack = Ack(metric, "r12", "w2 is retired", build_run(expiry_day).started_unix_s)
    events_by_night = []
    for night_count in (1, 2, 3, 4):
        nightly = evaluate_nights(tmp_path, REGRESSED + [(ONE, 1.0)] * night_count, [ack], **options)
        events_by_night.append(list_events(nightly))
    assert events_by_night == [[], [], [NotificationEvent.EXPIRED], []]


def test_regression_is_notified_when_the_earlier_nodes_confirm_it(tmp_path):
    (update,) = evaluate_nights(tmp_path, BASELINE + [(ONE, 2.0)] * 2 + [(BOTH, 2.0)] * 2).updates
    assert (update.metric, update.change.status, update.is_undecided) == (SHARED_METRIC, "confirmed", False)


def test_acknowledged_change_on_other_nodes_passes(tmp_path):
    ack = Ack("disk/fsync_p99_s", "r12", "smaller pool", 2e9)
    assert evaluate_nights(tmp_path, BASELINE + [(ONE, 2.0)] * 2, [ack]).exit_code == 0


@EITHER_METRIC
def test_i12_regression_stays_unknown_when_its_slow_node_leaves(tmp_path, metric, options):
    nightly = evaluate_nights(tmp_path, WITHOUT_SLOW_NODE, **options)
    assert nightly.exit_code == 6
    assert nightly.evaluations[metric].unknown == (
        "worse since run r12 (1 -> 2) on w1, w2, and no run on those nodes has shown a recovery"
        " (the latest run did not load w2): run on those nodes again, or acknowledge the change"
    )
    assert NotificationEvent.RESOLVED not in list_events(nightly)
    assert evaluate_changepoints(tmp_path)[metric].get_verdict() == "unknown"


@EITHER_METRIC
@pytest.mark.parametrize(("until_s", "exit_code"), [(2e9, 0), (1e9, 6)])
def test_regression_of_a_node_that_left_passes_until_its_ack_expires(tmp_path, metric, options, until_s, exit_code):
    nightly = evaluate_nights(tmp_path, WITHOUT_SLOW_NODE, [Ack(metric, "r12", "w2 is retired", until_s)], **options)
    assert (nightly.exit_code, nightly.context.unmatched_acks) == (exit_code, ())


def test_regression_is_resolved_once_when_its_nodes_return_healthy(tmp_path):
    returned = evaluate_nights(tmp_path, [*WITHOUT_SLOW_NODE, (BOTH, 1.0)])
    assert (returned.exit_code, list_events(returned)) == (0, [NotificationEvent.RESOLVED])
    next_night = evaluate_nights(tmp_path, WITHOUT_SLOW_NODE + [(BOTH, 1.0)] * 2)
    assert (next_night.exit_code, list_events(next_night)) == (0, [])


def test_series_of_a_healthy_host_ends_when_it_leaves(tmp_path):
    nightly = evaluate_nights(tmp_path, [*BASELINE, (ONE, 1.0)], per_host=True)
    assert nightly.exit_code == 0
    assert W2_METRIC not in nightly.evaluations
    assert W2_METRIC not in evaluate_changepoints(tmp_path)


def test_regression_without_recorded_nodes_is_resolved_on_any_nodes(tmp_path):
    nights = [(UNRECORDED, 1.0)] * 12 + [(UNRECORDED, 2.0)] * 2 + [(ONE, 1.0)] * 2
    assert evaluate_nights(tmp_path, nights).exit_code == 0


def test_i11_unrecorded_nodes_excuse_no_regression(tmp_path):
    assert evaluate_nights(tmp_path, [(UNRECORDED, 1.0)] * 12 + [(ONE, 2.0)] * 2).exit_code == 8


def test_i12_pass_on_hosts_without_a_baseline_names_them(tmp_path):
    nightly = evaluate_nights(tmp_path, BASELINE + [(OTHERS, 2.0)] * 2, per_host=True)
    assert nightly.exit_code == 0
    assert "--pass-while-learning" not in render_nightly_text(nightly)
    assert "runs on the new nodes" in render_nightly_markdown(nightly)
    assert "the loaded nodes changed from w1, w2 to w3, w4" in " ".join(render_nightly_text(nightly).split())


def test_i12_hosts_that_stood_in_before_the_baseline_have_none_when_they_return(tmp_path):
    nightly = evaluate_nights(tmp_path, [(OTHERS, 1.0), *BASELINE, (OTHERS, 2.0)], per_host=True)
    assert (nightly.exit_code, len(nightly.context.lost_baselines)) == (0, len(OTHERS))


def test_i12_junit_reports_a_lost_baseline_as_skipped(tmp_path):
    nightly = evaluate_nights(tmp_path, BASELINE + [(OTHERS, 2.0)] * 2, per_host=True)
    assert render_nightly_junit(nightly).count("<skipped ") == len(OTHERS)
    assert "<error " not in render_nightly_junit(nightly)
