"""`stressor plan` shows the suite capacity briefly, and a saved plan stays valid and safe while the cluster changes."""

import json
import re
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.access.kube.capacity import FreeResources
from stressor.base.errors import ConfigError
from stressor.base.model.signals import Comparison, Gate
from stressor.load.plan.cli import plan
from stressor.load.plan.overview import render_phase_table
from stressor.load.plan.plan_file import read_plan, write_plan
from stressor.load.plan.service import apply_usable_resources
from stressor.load.preflight.checks.credentials import CLEANUP_MARGIN_S
from stressor.measure.workloads.base.scaling import UsableResources
from stressor.safety.storage.isolation import Isolation
from tests.load.plan.test_overview import INVENTORY
from tests.support.fitting_cluster import FittingCluster


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def run_plan(*args):
    return CliRunner().invoke(plan, args, catch_exceptions=False)


def join_lines(result):
    return " ".join(result.stdout.split())


def test_short_hold_is_warned_of_by_the_writes_to_all_servers(cluster):
    text = join_lines(run_plan("capacity", "--set", "cpu.hold=30s"))
    assert "gives 165 requests to judge on all API servers, and showing 99% takes 299: use 55 s or more" in text
    assert text.count("may report too high a capacity") == 1
    assert "on all API servers together" in text
    assert "SEARCH memory: one fill to a ceiling of 75% of spare memory" in text


def test_expected_time_on_large_nodes_is_at_most_40_minutes(cluster):
    cluster.cores, cluster.memory_mib, cluster.available_mib = 8, 131072, 120000
    for name in ("cp1", "cp2", "cp3", "w1", "w2"):
        cluster.get_node(name)["status"]["allocatable"] |= {"cpu": "8", "memory": "128Gi"}
    times = re.findall(r"(\d+)m(\d\d)s", "\n".join(render_phase_table(cluster.fit().source.plan)))
    assert len(times) == 6  # The pod starts take no time of their own.
    total_minutes = sum(int(minutes) + int(seconds) / 60 for minutes, seconds in times)
    assert 25 <= total_minutes <= 40


def test_the_short_plan_has_each_ceiling_and_a_realistic_time(cluster):
    result = run_plan("capacity")
    assert (result.exit_code, cluster.kube.api.requests) == (0, [])
    assert "SEARCH cpu: from 39% to a ceiling of 100% of usable CPU" in join_lines(result)
    assert result.stdout.count("SEARCH") == 6
    minutes = [int(text) for text in re.findall(r"up to \d+ +(\d+)m\d\ds", result.stdout)]
    assert len(minutes) == 6
    assert "PODS pods-held fills at the pace of pod-starts" in join_lines(result)
    assert 1 <= min(minutes) <= max(minutes) <= 12
    assert len(result.stdout.splitlines()) <= 44


@pytest.mark.slow
def test_the_whole_suite_fits_a_credential_of_eight_hours(cluster):
    fitted_plan = cluster.fit().source.plan
    assert len(fitted_plan.ramps) == 6
    assert fitted_plan.deadline_s < 7 * 3600


@pytest.mark.slow
def test_the_whole_suite_fits_a_credential_of_eight_hours_on_large_nodes(cluster):
    source = cluster.fit().unfitted
    large = UsableResources(128, 128, memory_bytes=512 * 2**30, free=FreeResources(128, 512 * 2**30, 250))
    large_plan = apply_usable_resources(source, {host.name: large for host in source.inventory.hosts}).plan
    assert large_plan.ramps["memory"].levels[-1].value > 300 * 2**30
    assert large_plan.deadline_s + CLEANUP_MARGIN_S < 8 * 3600


@pytest.mark.parametrize(("probe", "search_rate"), [("", 9.2 / 3), ("probe: {requests_per_s: 10}\n", 10)])
def test_only_a_suite_without_a_written_rate_shares_the_probes_budget(cluster, probe, search_rate):
    (cluster.folder / "own.yaml").write_text(f"suite: own\n{probe}phases:\n  - {{from: capacity}}\n")
    fitted_plan = cluster.fit(suite="own.yaml").source.plan
    assert (fitted_plan.get_probe_rate_per_s("api"), fitted_plan.get_probe_rate_per_s("network")) == (search_rate,) * 2


def test_the_verbose_plan_does_not_list_spare_steps(cluster):
    lines = run_plan("capacity", "--verbose", "--phases", "cpu,memory").stdout.splitlines()
    assert [line.split()[0] for line in lines if line.startswith("STEP")] == ["STEP", "STEPS"] * 2
    assert sum("Job stressor-RUN/" in line for line in lines) == 2


@pytest.mark.parametrize(
    ("args", "token"),
    [
        (("capacity", "--phases", "api"), "a service account token that may read and write the"),
        (("api-distributed",), "a service account token that may read the"),
        (("capacity", "--phases", "disk"), "no service account token"),
    ],
)
def test_the_verbose_plan_says_what_a_pods_token_allows(cluster, args, token):
    assert f"seccomp RuntimeDefault, {token}" in join_lines(run_plan(*args, "--verbose"))


@pytest.mark.parametrize(("hold", "is_warned"), [("54s", True), ("55s", False)])
def test_a_hold_with_fewer_than_299_requests_gets_a_warning(cluster, hold, is_warned):
    output = join_lines(run_plan("capacity", "--phases", "cpu", "--set", f"cpu.hold={hold}"))
    assert ("gives 298 requests" in output, "WARN" in output) == (is_warned, is_warned)


def test_an_offline_plan_knows_what_the_inventory_shows(cluster):
    cluster.write_inventory(INVENTORY.replace(" stressor_bystanders_none: a test,", ""))
    result = run_plan("capacity", "--phases", "cpu,disk", "-o", "json")
    assert (result.exit_code, [phase["name"] for phase in json.loads(result.stdout)["plan"]["unmeasured"]]) == (
        0,
        ["disk"],
    )
    result = run_plan("capacity", "--phases", "disk")
    assert (result.exit_code, "disk is not measured" in result.stdout) == (3, True)


@pytest.fixture
def saved_plan(cluster):
    cluster.leaders, cluster.isolation = ("cp2",), Isolation.UNKNOWN
    result = run_plan("capacity", "--phases", "cpu,api,disk", "--dry-run=server", "--out", "saved.plan")
    assert result.exit_code == 0, result.stdout
    return cluster.folder / "saved.plan"


def test_a_saved_plan_keeps_its_nodes_and_what_it_left_out(cluster, saved_plan):
    cluster.leaders, cluster.isolation = ("cp3",), Isolation.DISJOINT
    source = cluster.fit(suite="saved.plan").source
    assert source.plan.steps == read_plan(saved_plan).inputs.steps
    assert (source.plan.steps[0].nodes, source.notes) == (("cp2",), ())
    assert [phase.name for phase in source.plan.unmeasured] == ["disk"]


@pytest.mark.slow
def test_a_saved_budget_falls_with_etcds_space_and_never_rises(cluster, saved_plan):
    def fit_api(db_mib):
        cluster.db_mib["cp1"] = db_mib
        return cluster.fit(suite="saved.plan").source.plan.ramps["api"]

    saved, smaller_etcd, larger_etcd = fit_api(20), fit_api(5), fit_api(1500)
    cluster.db_mib = dict.fromkeys(cluster.db_mib, 1)
    for ramp in (smaller_etcd, fit_api(1)):
        assert (ramp.rules.load_budget, ramp.levels) == (saved.rules.load_budget, saved.levels)
    assert larger_etcd.rules.load_budget < saved.rules.load_budget / 2
    assert len(larger_etcd.rules.margins) == len(saved.rules.margins)


def test_a_saved_plan_never_falls_back_to_other_load(cluster, saved_plan):
    del cluster.tools["vegeta"]
    assert "api" in [phase.name for phase in cluster.fit(suite="saved.plan").source.plan.unmeasured]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"growth": "90%"}, "`growth` must be"),
        ({"load_budget": -1.0}, "load budget"),
        ({"margins": (Gate("no_such_s", Comparison.ABOVE, 1.0),)}, "unknown signal"),
    ],
)
def test_a_plan_with_an_invalid_search_is_damaged(saved_plan, change, message):
    saved = read_plan(saved_plan)
    first, *others = saved.inputs.suite.phases
    phases = (replace(first, ramp_range=replace(first.ramp_range, **change)), *others)
    inputs = replace(saved.inputs, suite=replace(saved.inputs.suite, phases=phases))
    write_plan(saved_plan, replace(saved, inputs=inputs), force=True)
    with pytest.raises(ConfigError, match=message):
        read_plan(saved_plan)


@pytest.mark.parametrize(
    ("keys", "is_search"), [("hold: 60s", True), ("steps: [{workers: 1}]", False), ("params: {cpu: 50%}", False)]
)
def test_an_include_that_sets_its_own_load_drops_the_search(cluster, keys, is_search):
    (cluster.folder / "own.yaml").write_text(f"suite: own\nphases:\n  - {{from: capacity, phases: [cpu], {keys}}}\n")
    assert bool(cluster.fit(suite="own.yaml").source.plan.ramps) == is_search


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("cpu.placement.count=2", "`etcd_leader` chooses one host"),
        ("cpu.placement.role=worker", "requires `role: control_plane`"),
        ("cpu.placement.smallest=true", "not both"),
        ("cpu.optional=maybe", "must be true or false"),
        ("memory.needs=[cpu]", "lists this optional phase under `needs`"),
        ("memory.stands_on=[cpu]", "lists this optional phase under `stands_on`"),
        ("memory.placement={nodes: [w9]}", "unknown node"),
    ],
)
def test_invalid_placement_and_optional_keys_are_errors(cluster, setting, message):
    with pytest.raises(ConfigError, match=message):
        cluster.fit(setting)
