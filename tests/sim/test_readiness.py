"""The verdict of the suite `readiness` on simulated clusters. STRESSOR_SIM_CLUSTERS=0:100 runs 100 of each."""

import math
import os
from collections import Counter
from dataclasses import replace

import pytest

from stressor.engine.controller import need_hold
from stressor.measure.report.model import Requirements
from stressor.measure.report.results.assessment.judge import assess_runs
from stressor.measure.report.results.assessment.model import Readiness
from tests.support.assessed_runs import build_facts
from tests.support.staging_run import NO_FAULTS, SMALL, Faults, simulate_plan
from tests.support.suite_clusters import plan_command

pytestmark = pytest.mark.slow

SEEDS = range(*map(int, os.environ.get("STRESSOR_SIM_CLUSTERS", "0:3").split(":")))
COMMAND = "stressor run readiness"


def assess(report, requirements=None):
    """Preflight is not simulated, and finds no fault."""
    return assess_runs([replace(report, cluster_facts=build_facts())], requirements or Requirements()).verdict


def list_codes(report):
    return [finding.code for finding in report.phases[0].findings]


@pytest.mark.timeout(60 + 30 * len(SEEDS))
@pytest.mark.parametrize(
    ("stall_period_s", "fewest_percent", "most_percent"), [(math.inf, 97, 100), (300.0, 97, 100), (60.0, 0, 3)]
)
def test_share_of_ready_clusters(tmp_path, stall_period_s, fewest_percent, most_percent):
    plan, faults = plan_command(SMALL, COMMAND, tmp_path), Faults(stall_period_s=stall_period_s)
    verdicts = Counter(assess(simulate_plan(SMALL, plan, COMMAND, faults, seed)) for seed in SEEDS)
    assert fewest_percent <= 100 * verdicts[Readiness.READY] / len(SEEDS) <= most_percent, verdicts


@pytest.mark.parametrize(("limit_per_s", "verdict"), [(800.0, Readiness.READY), (150.0, Readiness.NOT_READY)])
def test_api_below_the_need_is_not_ready_and_fires_no_gate(tmp_path, limit_per_s, verdict):
    (tmp_path / "needs.yaml").write_text("api_requests_per_s: 400")
    cluster, command = replace(SMALL, server_limit_per_s=limit_per_s), f"{COMMAND} --requirements needs.yaml"
    report = simulate_plan(cluster, plan_command(cluster, command, tmp_path), command, NO_FAULTS)
    assert (report.stop, assess(report, Requirements(api_requests_per_s=400))) == (None, verdict)


@pytest.mark.parametrize("from_s", [5, 100], ids=["fill", "hold"])
def test_disk_that_the_load_slows_is_not_ready_and_only_the_margin_keeps_its_gate_from_firing(
    tmp_path, monkeypatch, from_s
):
    def is_disk_slow(run):
        has_load = run.full_s is not None or run.has_load("soak")
        return has_load and run.get_time_since_start_s("soak") > from_s

    plan, faults = plan_command(SMALL, COMMAND, tmp_path), Faults(is_disk_slow=is_disk_slow)
    report = simulate_plan(SMALL, plan, COMMAND, faults)
    assert (report.stop, assess(report), "need-margin" in list_codes(report)) == (None, Readiness.NOT_READY, True)
    monkeypatch.setattr(need_hold, "describe_margin", lambda _state: "")
    assert simulate_plan(SMALL, plan, COMMAND, faults).stop is not None
