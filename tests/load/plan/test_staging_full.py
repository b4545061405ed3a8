"""`staging-full` leaves out what cannot run, and a staged soak that follows searches is never sized by guess."""

import re

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.dependencies import find_skip_reason
from tests.load.plan.test_overview import INVENTORY
from tests.support.fitting_cluster import MANAGED_INVENTORY, FittingCluster
from tests.support.paths import STAGED_CHAIN

SOURCES = ("cpu", "memory", "api", "pods-held")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def fit_source(cluster, *overrides, phases=None):
    return cluster.fit(*overrides, suite=STAGED_CHAIN, phases=phases).source


def list_names(phases):
    return [phase.name for phase in phases]


@pytest.mark.parametrize(
    "inventory", [MANAGED_INVENTORY, re.sub(r" +cp[23]:.*\n", "", INVENTORY)], ids=["managed", "one-member"]
)
def test_load_beside_the_leader_is_left_out_without_two_members(cluster, inventory):
    cluster.write_inventory(inventory)
    plan = cluster.fit(suite="staging-full", accept=("unwatched-etcd=test",)).source.plan
    assert "cpu-placement" in list_names(plan.unmeasured)
    assert (plan.steps[0].phase, plan.steps[-1].phase) == ("soak", "density")


def test_soak_does_not_start_at_shares_of_the_node_if_its_searches_are_left_out(cluster):
    cluster.db_mib["cp1"] = cluster.quota_mib
    plan = fit_source(cluster, phases="api,cpu-placement,soak").plan
    assert (list_names(plan.unmeasured), list_names(plan.deferred)) == (["api"], ["soak"])


def test_only_a_failed_search_that_is_not_optional_skips_the_soak(cluster):
    soak, _ = fit_source(cluster, "memory.optional=false", phases="cpu,memory,soak,density").plan.deferred
    assert find_skip_reason(soak, dict.fromkeys(SOURCES, Verdict.FAIL)) == "memory failed"


def test_other_suites_go_on_after_a_later_idle_check_has_passed(cluster):
    assert fit_source(cluster, phases="cpu,soak").plan.ends_after_outage
    assert not cluster.fit(phases="cpu,memory").source.plan.ends_after_outage
