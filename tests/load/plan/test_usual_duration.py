"""`--help` and `plan` give the same usual time, for nodes that were not read and with the follow-up run."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.kube.capacity import FreeResources
from stressor.base.common.run_options import RunOptions
from stressor.load.plan.service import apply_usable_resources, load_plan_source
from stressor.load.plan.suites import SUITE_GROUPS, resolve_phase_file
from stressor.load.plan.usual_duration import USUAL_NODE, add_follow_up_time, build_plan_for_estimate
from stressor.measure.report.live.duration import estimate_run_s
from tests.load.plan.test_overview import INVENTORY
from tests.support.paths import STAGED_CHAIN

HELP_MINUTES = {name: minutes for suites in SUITE_GROUPS.values() for name, minutes, _ in suites}


@pytest.fixture
def load_source(tmp_path: Path, monkeypatch):
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.chdir(tmp_path)
    env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_INVENTORY": "inventory.yaml"}
    return lambda name, **options: load_plan_source(resolve_phase_file(name), RunOptions(**options), env)


def estimate_s(source) -> float:
    return estimate_run_s(build_plan_for_estimate(source, has_follow_up=True))


@pytest.mark.parametrize("name", HELP_MINUTES)
def test_help_has_the_minutes_of_the_estimate(load_source, name):
    assert HELP_MINUTES[name] == round(estimate_s(load_source(name)) / 60), "copy the estimate into SUITE_GROUPS"


def test_node_that_was_read_replaces_the_usual_one(load_source):
    source = load_source("regression")
    large = replace(USUAL_NODE, memory_bytes=2**36, free=FreeResources(16.0, 2**36, 250), max_pods=250)
    assert estimate_s(apply_usable_resources(source, {"w1": large})) > estimate_s(source) + 60


def test_follow_up_counts_only_if_it_starts_automatically(load_source):
    source = load_source(STAGED_CHAIN, soak_for="8h")
    assert add_follow_up_time(source.plan, source).follow_up_s > 8 * 3600
    assert add_follow_up_time(source.plan, replace(source, is_saved_plan=True)).follow_up_s == 0
    assert build_plan_for_estimate(source, has_follow_up=False).follow_up_s == 0
