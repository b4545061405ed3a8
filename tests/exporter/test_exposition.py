"""The Prometheus metrics of a finished run."""

import math
from dataclasses import replace

import pytest

from stressor.core.changepoint import Change, Judgement, Settled, Standing
from stressor.core.past import PastRun
from stressor.core.tonight import Ack, Known
from stressor.errors import ExitCode
from stressor.probes import SIGNALS
from stressor.report.exposition import FIGURE, SIGNAL, Families, load_unproven, named
from stressor.report.past import past
from stressor.report.textfile import MOST_SOURCES, ended
from tests.exporter.pages import mistakes, told, value
from tests.history.runs import figure, phase, run
from tests.report.journals import build_aborted_run, build_journal, build_passed_run, build_unproven_run

END_S = 1_790_000_068.0
WHERE = {"cluster": "lab", "suite": "nightly"}


def page(one: PastRun, is_open: bool | None = False) -> dict[tuple[str, frozenset[tuple[str, str]]], float]:
    return told(ended(one, END_S, is_open, {}))


def test_a_run_that_has_ended_says_how_when_and_what_it_measured() -> None:
    found = page(past(build_journal(build_passed_run())))
    assert value(found, "stressor_run_exit_code", cluster="lab", suite="demo") == 0
    assert value(found, "stressor_run_end_timestamp_seconds") == END_S
    assert value(found, "stressor_run_load_unproven") == 0
    assert value(found, "stressor_run_info", run="7f3a") == 1
    verdicts = [value(found, "stressor_run_verdict", verdict=one) for one in ("pass", "fail")]
    assert verdicts == [1, 0]
    assert value(found, "stressor_phase_verdict", phase="disk", verdict="pass") == 1
    # Two hosts have this one, so each is named.
    assert value(found, "stressor_figure_sync_iops", phase="disk", source="fio on node1") == 812.5
    assert value(found, "stressor_run_figures", state="valid") == 2


def test_a_series_goes_on_when_another_host_is_the_worst_one() -> None:
    nights = [run(night, phase(figure("ready_p99_s", 2.0, host))) for night, host in enumerate("ab")]
    places = [value(page(one), "stressor_figure_ready_p99_seconds", source="fio on *") for one in nights]
    assert places == [2.0, 2.0]


def test_i4_what_does_not_count_has_no_series_and_is_no_zero() -> None:
    void = phase(figure("sync_iops", 5.0), doubt="load was stopped")
    found = page(run(1, phase(figure("sync_p99_s", None), name="cpu"), void))
    assert not [name for name, _ in found if name.startswith(FIGURE)]
    assert value(found, "stressor_run_figures", state="void") == 2
    assert value(found, "stressor_phase_verdict", phase="disk", verdict="unknown") == 1
    families = Families()
    for unknown in (None, math.nan, math.inf):
        families.add("stressor_run_exit_code", unknown)
    assert told(families) == {}


def test_i5_load_is_proven_dead_by_somebody_or_it_is_not() -> None:
    proven = [code for code in ExitCode if load_unproven(code, None) is False]
    assert set(ExitCode) - set(proven) == {
        ExitCode.INTERNAL,
        ExitCode.UNVERIFIED_HOSTS,
        ExitCode.NOT_PROVEN_DEAD,
        ExitCode.BUDGET,
    }
    assert load_unproven(98, None) is True
    assert load_unproven(98, False) is False, "an abort has proven it since"
    killed = (None, 137, 1)
    assert [load_unproven(code, True) for code in killed] == [True] * 3
    assert [load_unproven(code, None) for code in killed] == [None] * 3


@pytest.mark.parametrize(("items", "code", "is_open"), [(build_aborted_run(), 99, 0), (build_unproven_run(), 98, 1)])
def test_a_run_that_was_stopped_says_whether_its_load_is_dead(
    items: list[tuple[float, str, object]], code: int, is_open: int
) -> None:
    found = page(past(build_journal(items)), True)
    assert value(found, "stressor_run_exit_code") == code
    assert value(found, "stressor_run_load_unproven") == is_open


def change(standing: Standing, *, regression: bool = True) -> Change:
    return Change(8, 9, 1.0, 2.0, 2.0, 1e-6, standing, regression)


def judgement(*changes: Change, unknown: str = "") -> Judgement:
    return Judgement(changes, (), unknown, Settled())


def test_each_metric_says_where_it_stands_beside_the_nights_before() -> None:
    known = Known("accepted", change(Standing.CONFIRMED), Ack("accepted", "r9", "new disks", 0.0))
    judged = {
        "worse": judgement(change(Standing.SUSPECT), change(Standing.CONFIRMED)),
        "odd": judgement(change(Standing.SUSPECT)),
        "better": judgement(change(Standing.CONFIRMED, regression=False)),
        "accepted": judgement(),
        "not measured": judgement(unknown="the newest run has not measured it"),
    }
    found = told(ended(run(12), END_S, False, judged, (known,)))
    stands = {
        name: [
            value(found, "stressor_regression", metric=name, standing=one)
            for one in ("suspect", "confirmed", "accepted")
        ]
        for name in judged
    }
    assert stands == {
        "worse": [0, 1, 0],
        "odd": [1, 0, 0],
        "better": [0, 0, 0],
        "accepted": [0, 0, 1],
        "not measured": [None, None, None],
    }


def test_what_hundreds_of_hosts_have_each_stays_in_the_report() -> None:
    each = [figure("sync_iops", float(host), f"node{host}") for host in range(MOST_SOURCES + 1)]
    found = page(run(1, phase(*each, figure("ready_p50_s", 1.0))))
    assert [name for name, _ in found if name.startswith(FIGURE)] == ["stressor_figure_ready_p50_seconds"]
    assert value(found, "stressor_run_figures", state="left_out") == MOST_SOURCES + 1
    assert value(found, "stressor_run_figures", state="valid") == 1


def test_of_hundreds_of_hosts_those_that_became_worse_are_told() -> None:
    hosts = {f"disk/sync_iops (fio on node{one})": judgement() for one in range(MOST_SOURCES)}
    worse = {"disk/sync_iops (fio on far)": judgement(change(Standing.CONFIRMED))}
    alone = {"disk/ready_s": judgement()}
    found = told(ended(run(12), END_S, False, {**hosts, **worse, **alone}))
    standings = [dict(labels)["metric"] for name, labels in found if name == "stressor_regression"]
    assert set(standings) == {*worse, *alone}
    few = told(ended(run(12), END_S, False, hosts))
    assert len([name for name, _ in few if name == "stressor_regression"]) == 3 * MOST_SOURCES


def test_under_what_a_figure_was_measured_is_no_part_of_its_name() -> None:
    levels = [figure(f"at {one} cores: ready_p99_s", one) for one in (0.2, 0.41)]
    found = page(run(1, phase(*levels)))
    name = "stressor_figure_ready_p99_seconds"
    assert value(found, name, source="at 0.2 cores: fio on *") == 0.2
    assert value(found, name, source="at 0.41 cores: fio on *") == 0.41


def test_whatever_a_host_said_the_page_can_be_read() -> None:
    hostile = 'a"} 5\nstressor_run_exit_code{x="\\'
    odd = phase(figure("sync_iops", 1.0), name="half a letter: \ud800")
    found = page(replace(run(1, odd, suite=hostile), run="x" * 9999))
    assert value(found, "stressor_run_exit_code", suite=hostile) == 0
    assert value(found, "stressor_figure_sync_iops", phase="half a letter: ?") == 1
    assert max(len(word) for _, labels in found for _, word in labels) == 200


def test_of_two_series_with_the_same_labels_one_is_told() -> None:
    twice = (figure("net_bps", 8.0), figure("net_bytes_per_s", 5.0))
    assert value(page(run(1, phase(*twice))), "stressor_figure_net_bytes_per_second") == 1.0


def test_names_are_as_prometheus_wants_them() -> None:
    assert named(FIGURE, "Own-Probe_p99_s") == ("stressor_figure_own_probe_p99_seconds", 1.0)
    assert named(FIGURE, "tcp_bps") == ("stressor_figure_tcp_bytes_per_second", 0.125)
    assert named(FIGURE, "etcd_writes_per_s")[0] == "stressor_figure_etcd_writes_per_second"
    assert named(SIGNAL, "etcd_wal_fsync_slow_count")[0] == "stressor_signal_etcd_wal_fsync_slow"
    names = [named(SIGNAL, spec.name)[0] for spec in SIGNALS]
    names += [name for name, _ in page(past(build_journal(build_passed_run())))]
    assert [one for name in names for one in mistakes(name)] == []
    assert len({named(SIGNAL, spec.name)[0] for spec in SIGNALS}) == len(SIGNALS)
