"""What the operator reads when etcd's disk is slow without any load."""

import re
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.results.headline import build_headline
from tests.support.suite_clusters import STORAGE_BOUND, plan_command
from tests.support.suite_run import simulate_command


def simulate_phases(phases, folder, **changes):
    return simulate_command(replace(STORAGE_BOUND, **changes), f"stressor run capacity --phases {phases}", folder)


def parse_mean_s(text):
    return float(re.search(r"too slow for any load: at idle, a mean fsync took ([\d.]+) ms", text)[1]) / 1000


def test_gate_that_fires_at_idle_gives_the_fsync_time_and_the_remedy(tmp_path):
    report = simulate_phases("cpu", tmp_path, fsync_mean_s=0.12)
    assert (report.exit_code, report.steps) == (ExitCode.REFUSED, ())
    assert parse_mean_s(report.summary) == pytest.approx(0.12, rel=0.1)
    assert "faster or dedicated disk" in report.summary
    assert build_headline(report).fixes == ()


@pytest.mark.slow
def test_load_is_not_blamed_for_a_disk_that_was_beyond_its_gate_at_idle(tmp_path):
    report = simulate_phases("cpu", tmp_path, fsync_mean_s=0.085)
    # This disk crosses its gate's limit at any load, so chance decides whether a margin or the gate ends the search.
    assert report.exit_code in (ExitCode.INCONCLUSIVE, ExitCode.BREACH)
    headline = build_headline(report)
    assert parse_mean_s(headline.bottleneck) == pytest.approx(0.085, rel=0.1)
    assert "faster or dedicated disk" in headline.first_limit
    assert headline.fixes == ()

    was_good_at_idle = tuple(replace(fsync, slow_count=2) for fsync in report.idle_fsyncs)
    control = build_headline(replace(report, idle_fsyncs=was_good_at_idle))
    assert "too slow for any load" not in control.bottleneck
    assert any("--phases cpu" in fix.command for fix in control.fixes)


@pytest.mark.slow
def test_node_that_is_late_with_a_single_pod_gets_its_rate_with_no_option(tmp_path):
    report = simulate_phases("pod-starts", tmp_path, pod_starts_per_s=0.23)
    assert report.phases[0].capacity.carried == pytest.approx(0.23, rel=0.05)
    assert "0 of " in render_screen_report(report).partition("Pod starts ")[2]


def test_network_phase_has_the_probe_rate_of_a_search(tmp_path):
    for phases in ("network", "api,network"):
        plan = plan_command(STORAGE_BOUND, f"stressor run capacity --phases {phases}", tmp_path)
        assert plan.get_probe_rate_per_s("network") == pytest.approx(9.2 / 3, rel=0.01)


@pytest.mark.slow
def test_slow_overlay_counts_as_measured_and_the_refused_disk_asks_for_a_worker(tmp_path):
    headline = build_headline(simulate_phases("network,disk", tmp_path))
    network, disk = headline.capacities
    assert headline.title == "1 of 2 resources measured; 1 phase failed"
    assert network.detail == "between pods, 6% of host throughput"
    assert "add a worker with storage of its own" in disk.detail
