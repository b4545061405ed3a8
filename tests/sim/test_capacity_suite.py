"""The whole suite `capacity`, with its default gates, on a storage-bound cluster and on a large one.

A run is costly, so each test checks everything about its run.
"""

import re
from dataclasses import replace

import pytest

from stressor.base.common.search_results import ApiLimit, SearchLimit
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.results.headline import build_headline
from tests.support.suite_clusters import CONTROL_PLANE, LARGE, STORAGE_BOUND
from tests.support.suite_run import simulate_command

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

WHOLE_SUITE, API_SEARCH = "stressor run capacity", "stressor run capacity --phases api"
GIB = 2**30


def get_capacities(report):
    return {phase.phase: phase.capacity for phase in report.phases}


def assert_no_gate_fired(report):
    assert report.stop is None
    assert not report.warnings


def assert_api_limit_found(report, cluster):
    """An answer can be a whole rise of 25% below the limit."""
    api = get_capacities(report)["api"]
    assert 0.8 * cluster.api_limit_per_s <= api.carried <= cluster.api_limit_per_s
    assert api.search.api_limit is ApiLimit.SERVER


def test_storage_bound_cluster_gets_six_answers_and_its_limit(tmp_path):
    report = simulate_command(STORAGE_BOUND, WHOLE_SUITE, tmp_path)
    assert_no_gate_fired(report)
    assert report.last_s <= 50 * 60

    assert report.exit_code == 7
    (failed,) = [phase for phase in report.phases if phase.verdict is not Verdict.PASS]
    (failure,) = [finding for finding in failed.findings if finding.severity is Verdict.FAIL]
    assert failure.code.startswith("overlay-cause-")

    capacities = get_capacities(report)
    assert list(capacities) == ["cpu", "memory", "api", "pods-held", "pod-starts", "network"]
    # 1% of the writes miss at 3.76 cores. Two misses in a confirmation, which is 0.3%, are expected at 3.4.
    assert 2.7 <= capacities["cpu"].carried <= 3.76
    # The ceilings: 75% of what the reserves leave of 6.5 GiB, and 80% of 110 pods.
    assert capacities["memory"].carried == pytest.approx(3.6 * GIB, rel=0.05)
    assert capacities["memory"].search.ended_by is SearchLimit.CEILING
    assert capacities["pods-held"].carried == 88
    assert 0.3 <= capacities["pod-starts"].carried <= 0.4
    assert "pod-starts" not in {step.phase for step in report.steps}
    assert capacities["network"].carried == pytest.approx(0.8, rel=0.03)
    assert_api_limit_found(report, STORAGE_BOUND)

    headline, text = build_headline(report), " ".join(render_text_report(report).split())
    assert headline.cluster_limit.idle_fsync_s == pytest.approx(0.043, rel=0.05)
    assert "etcd's disk" in headline.bottleneck
    assert headline.bottleneck in text

    assert "disk" not in {step.phase for step in report.steps}
    (disk,) = [line for line in headline.capacities if line.phase == "disk"]
    assert "shares its storage" in disk.detail
    assert tuple(fsync.member for fsync in report.idle_fsyncs) == CONTROL_PLANE
    assert re.search(r"idle fsync: mean 4[1-4](\.\d)? ms.*10 ms", disk.note)
    assert disk.note in text


@pytest.mark.ci
def test_fast_disk_is_not_named_as_the_limit_of_an_equally_slow_api(tmp_path):
    cluster = replace(STORAGE_BOUND, fsync_mean_s=0.002, server_limit_per_s=STORAGE_BOUND.api_limit_per_s)
    report = simulate_command(cluster, API_SEARCH, tmp_path)
    assert report.exit_code == ExitCode.PASS
    assert_api_limit_found(report, cluster)
    assert build_headline(report).cluster_limit is None
    assert "etcd's disk" not in " ".join(render_text_report(report).split())


def test_large_cluster_takes_at_most_45_minutes_and_the_printed_command_finds_its_limit(tmp_path):
    cluster = replace(LARGE, quota_mib=8192)
    report = simulate_command(cluster, WHOLE_SUITE, tmp_path)
    assert_no_gate_fired(report)
    assert report.last_s <= 45 * 60
    assert report.exit_code == ExitCode.PASS
    assert [phase.verdict for phase in report.phases] == [Verdict.PASS] * 7
    api = get_capacities(report)["api"]
    assert (api.carried, api.search.api_limit) == (2000, ApiLimit.CEILING)

    (command,) = set(re.findall(rf"go higher: ({API_SEARCH} .*)", render_text_report(report)))
    higher = simulate_command(cluster, command, tmp_path)
    assert_no_gate_fired(higher)
    assert higher.exit_code == ExitCode.PASS
    assert_api_limit_found(higher, cluster)


def test_default_quota_ends_the_large_clusters_search_below_its_limit(tmp_path):
    report = simulate_command(LARGE, f"{API_SEARCH} --set api.ramp.from=2000 --set api.ramp.to=8000", tmp_path)
    api = get_capacities(report)["api"]
    assert (api.exceeded, api.search.api_limit) == (None, ApiLimit.ETCD_QUOTA)
    assert "--quota-backend-bytes" in render_text_report(report)
