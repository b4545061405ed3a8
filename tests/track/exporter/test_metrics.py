"""The Prometheus metrics of a finished run."""

import math
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.engine.signals.registry import SIGNALS
from stressor.track.exporter.families import (
    MEASUREMENT_PREFIX,
    SIGNAL_PREFIX,
    MetricFamilies,
    is_load_unproven,
    to_prometheus_name,
)
from stressor.track.exporter.metrics import MAX_SOURCES, build_finished_run_metrics
from stressor.track.history.ingest import build_stored_run
from stressor.track.history.model import StoredRun
from stressor.track.history.store import open_store
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.verdict import HistoryVerdict
from tests.support.exposition import get_value, lint_metric_name, scrape_families
from tests.support.journals import build_aborted_run, build_journal, build_passed_run, build_unproven_run
from tests.support.simulated_nights import evaluate_latest_night
from tests.support.stored_runs import build_measurement, build_phase, build_run

END_S = 1_790_000_068.0
RUN_LABELS = {"cluster": "lab", "suite": "nightly"}


def scrape_run(
    stored_run: StoredRun, is_open: bool | None = False
) -> dict[tuple[str, frozenset[tuple[str, str]]], float]:
    return scrape_families(build_finished_run_metrics(stored_run, END_S, is_open, HistoryVerdict()))


def test_finished_run_exports_verdict_time_and_measurements() -> None:
    series = scrape_run(build_stored_run(build_journal(build_passed_run())))
    assert get_value(series, "stressor_run_exit_code", cluster="lab", suite="demo") == 0
    assert get_value(series, "stressor_run_end_timestamp_seconds") == END_S
    assert get_value(series, "stressor_run_load_unproven") == 0
    assert get_value(series, "stressor_run_info", run="7f3a") == 1
    verdicts = [get_value(series, "stressor_run_verdict", verdict=item) for item in ("pass", "fail")]
    assert verdicts == [1, 0]
    assert get_value(series, "stressor_phase_verdict", phase="disk", verdict="pass") == 1
    # Two hosts have this one, so each is named.
    assert get_value(series, "stressor_figure_sync_iops", phase="disk", source="fio on node1") == 812.5
    assert get_value(series, "stressor_run_figures", state="valid") == 3


def test_series_continues_when_worst_host_changes() -> None:
    runs = [build_run(day, build_phase(build_measurement("ready_p99_s", 2.0, host))) for day, host in enumerate("ab")]
    values = [get_value(scrape_run(item), "stressor_figure_ready_p99_seconds", source="fio on *") for item in runs]
    assert values == [2.0, 2.0]


def test_i4_invalid_measurement_has_no_series() -> None:
    invalid = build_phase(build_measurement("sync_iops", 5.0), invalid_reason="load was stopped")
    series = scrape_run(build_run(1, build_phase(build_measurement("sync_p99_s", None), name="cpu"), invalid))
    assert not [name for name, _ in series if name.startswith(MEASUREMENT_PREFIX)]
    assert get_value(series, "stressor_run_figures", state="void") == 2
    assert get_value(series, "stressor_phase_verdict", phase="disk", verdict="unknown") == 1
    families = MetricFamilies()
    for unknown in (None, math.nan, math.inf):
        families.add("stressor_run_exit_code", unknown)
    assert scrape_families(families) == {}


def test_i5_load_is_unproven_without_exit_code_or_lifeline_proof() -> None:
    proven = [code for code in ExitCode if is_load_unproven(code, None) is False]
    assert set(ExitCode) - set(proven) == {
        ExitCode.INTERNAL,
        ExitCode.UNVERIFIED_HOSTS,
        ExitCode.NOT_PROVEN_DEAD,
        ExitCode.BUDGET,
    }
    assert is_load_unproven(98, None) is True
    assert is_load_unproven(98, False) is False, "an abort has proven it since"
    killed = (None, 137, 1)
    assert [is_load_unproven(code, True) for code in killed] == [True] * 3
    assert [is_load_unproven(code, None) for code in killed] == [None] * 3


@pytest.mark.parametrize(("items", "code", "is_open"), [(build_aborted_run(), 99, 0), (build_unproven_run(), 98, 1)])
def test_stopped_run_exports_whether_load_is_unproven(
    items: list[tuple[float, str, object]], code: int, is_open: int
) -> None:
    series = scrape_run(build_stored_run(build_journal(items)), True)
    assert get_value(series, "stressor_run_exit_code") == code
    assert get_value(series, "stressor_run_load_unproven") == is_open


def scrape_history(folder, nights, acks=()):
    """`nights` have the phases of each run."""
    with open_store(str(folder / "history.db")) as store:
        *_, last = (evaluate_latest_night(store, build_run(day, *phases), acks) for day, phases in enumerate(nights))
    return scrape_families(build_finished_run_metrics(last.run, END_S, False, last.history))


@pytest.mark.parametrize(
    ("values", "acks", "states"),
    [
        pytest.param([800, 800, 80, 80, 8], (), [0, 1, 0, 0], id="confirmed, and a further suspect"),
        pytest.param([800, 800, 80], (), [1, 0, 0, 0], id="suspect"),
        pytest.param([800, 800, 8000, 8000], (), [0, 0, 0, 0], id="better"),
        pytest.param([800, 800, 80, 80], [Ack("disk", "r2", "new disks", 2e9)], [0, 0, 1, 0], id="acknowledged"),
        pytest.param([800, 800, None], (), [None] * 4, id="not measured"),
    ],
)
def test_regression_state_is_exported_per_metric(tmp_path, values, acks, states) -> None:
    nights = [[build_phase(build_measurement("sync_iops", value))] for value in values]
    series = scrape_history(tmp_path, nights, acks)
    names = ("suspect", "confirmed", "accepted", "undecided")
    assert [
        get_value(series, "stressor_regression", metric="disk/sync_iops", standing=name) for name in names
    ] == states


def test_measurement_with_too_many_sources_is_omitted() -> None:
    per_host = [build_measurement("sync_iops", float(host), f"node{host}") for host in range(MAX_SOURCES + 1)]
    series = scrape_run(build_run(1, build_phase(*per_host, build_measurement("ready_p50_s", 1.0))))
    assert [name for name, _ in series if name.startswith(MEASUREMENT_PREFIX)] == ["stressor_figure_ready_p50_seconds"]
    assert get_value(series, "stressor_run_figures", state="left_out") == MAX_SOURCES + 1
    assert get_value(series, "stressor_run_figures", state="valid") == 1


@pytest.mark.parametrize(("hosts", "exported"), [(MAX_SOURCES - 1, MAX_SOURCES), (MAX_SOURCES, 1)])
def test_only_regressed_sources_are_exported_above_source_limit(tmp_path, hosts, exported) -> None:
    healthy = [build_measurement("sync_iops", 800, f"node{host}") for host in range(hosts)]
    nights = [[build_phase(*healthy, build_measurement("sync_iops", value, "far"))] for value in (800, 800, 80)]
    series = scrape_history(tmp_path, nights)
    metrics = {dict(labels)["metric"] for name, labels in series if name == "stressor_regression"}
    assert "disk/sync_iops (fio on far)" in metrics
    assert len(metrics) == exported


def test_condition_prefix_moves_into_source_label() -> None:
    levels = [build_measurement(f"at {item} cores: ready_p99_s", item) for item in (0.2, 0.41)]
    series = scrape_run(build_run(1, build_phase(*levels)))
    name = "stressor_figure_ready_p99_seconds"
    assert get_value(series, name, source="at 0.2 cores: fio on *") == 0.2
    assert get_value(series, name, source="at 0.41 cores: fio on *") == 0.41


def test_hostile_label_values_keep_exposition_valid() -> None:
    hostile = 'a"} 5\nstressor_run_exit_code{x="\\'
    odd = build_phase(build_measurement("sync_iops", 1.0), name="half a letter: \ud800")
    series = scrape_run(replace(build_run(1, odd, suite=hostile), run="x" * 9999))
    assert get_value(series, "stressor_run_exit_code", suite=hostile) == 0
    assert get_value(series, "stressor_figure_sync_iops", phase="half a letter: ?") == 1
    assert max(len(label_value) for _, labels in series for _, label_value in labels) == 200


def test_duplicate_series_is_dropped() -> None:
    twice = (build_measurement("net_bps", 8.0), build_measurement("net_bytes_per_s", 5.0))
    assert get_value(scrape_run(build_run(1, build_phase(*twice))), "stressor_figure_net_bytes_per_second") == 1.0


def test_names_follow_prometheus_conventions() -> None:
    assert to_prometheus_name(MEASUREMENT_PREFIX, "Own-Probe_p99_s") == ("stressor_figure_own_probe_p99_seconds", 1.0)
    assert to_prometheus_name(MEASUREMENT_PREFIX, "tcp_bps") == ("stressor_figure_tcp_bytes_per_second", 0.125)
    assert to_prometheus_name(MEASUREMENT_PREFIX, "etcd_writes_per_s")[0] == "stressor_figure_etcd_writes_per_second"
    assert to_prometheus_name(SIGNAL_PREFIX, "etcd_wal_fsync_slow_count")[0] == "stressor_signal_etcd_wal_fsync_slow"
    names = [to_prometheus_name(SIGNAL_PREFIX, spec.name)[0] for spec in SIGNALS]
    names += [name for name, _ in scrape_run(build_stored_run(build_journal(build_passed_run())))]
    assert [item for name in names for item in lint_metric_name(name)] == []
    assert len({to_prometheus_name(SIGNAL_PREFIX, spec.name)[0] for spec in SIGNALS}) == len(SIGNALS)
