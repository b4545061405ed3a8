"""What ended an API search, and its printed command: real planning, controller and report on planted limits."""

import json
import math
import random
import shlex
from dataclasses import replace

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.base.common.results import Capacity
from stressor.base.common.search_results import ApiLimit, SearchLimit, SearchSummary
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStopReason
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.writer import encode_value
from stressor.lab.simulation.api_models import ApiModel, Curve
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import CONTROL_PLANE, make_capacity_plan
from stressor.lab.simulation.incident import to_journal_records
from stressor.load.plan.levels import resolve_levels
from stressor.load.preflight.cluster_collector import check_plan_admission
from stressor.load.run.execution import RULES_VERSION
from stressor.measure.registry import list_unmet_requirements
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.results.search.api_advice import find_api_limit
from stressor.measure.workloads.api_distributed import spec
from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup, serialize_snapshot
from tests.support.fitting_cluster import MIB, FittingCluster
from tests.support.search_runs import build_search_journal

pytestmark = pytest.mark.slow
COMMAND = "stressor run capacity --inventory lab.yaml --set api.params.lists=20% --set api.ramp.from=800"
SERVER_PER_S = 4000
DB_SIZE = "etcd_db_size_bytes"


class PlantedCluster(CapacityCluster):
    """Each generator pod sends at most `pod_per_s`. etcd's database grows by `growth_mib` at the second step."""

    pod_per_s = math.inf
    size_mib = growth_mib = 0

    def _start_load(self, effect):
        super()._start_load(effect)
        generator = self._generators[effect.step.index]
        generator.rate_per_s = min(generator.rate_per_s, self.pod_per_s * effect.step.params["pods"])

    def read_signal(self, signal, source):
        if signal != DB_SIZE:
            return super().read_signal(signal, source)
        return MIB * (self.size_mib + (self.growth_mib if len(self._generators) > 1 else 0))


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path, quota_mib=8192).install(monkeypatch)


def fit_command(cluster, command):
    overrides = [arg for arg in shlex.split(command) if arg.startswith("api.")]
    source = cluster.fit(*overrides, phases="api").source
    assert not list_unmet_requirements(source.plan, source.inventory)
    findings = check_plan_admission(source.plan, {}, cluster.kube)
    assert [finding for finding in findings if finding.level is CheckLevel.FAIL] == []
    return source


def run_command(cluster, command=COMMAND, *, pod_per_s=math.inf, cores=32, growth_mib=0):
    """Return the search's result, the printed report on one line, and the printed command."""
    (phase,) = fit_command(cluster, command).planned_phases
    assert phase.kind == spec.KIND
    nodes = CONTROL_PLANE[:1]
    phase = resolve_levels(replace(phase, nodes=nodes), {})
    plan = make_capacity_plan(phase, signals=("apiserver_ready", DB_SIZE), servers=nodes)
    api = ApiModel(Curve.SHARP, knee=SERVER_PER_S / phase.ramp.levels[-1].value, error_share=0.0)
    simulation = PlantedCluster(1, random.Random(1), plan, api=api)
    simulation.pod_per_s, simulation.size_mib, simulation.growth_mib = pod_per_s, cluster.db_mib["cp1"], growth_mib
    simulation.run()
    snapshot = (
        SettingsGroup(ConfigTopic.NODE, nodes, (("allocatable cpu", str(cores)),)),
        SettingsGroup(ConfigTopic.ETCD, nodes, (("quota", f"{cluster.quota_mib / 1024:g}GiB"),)),
    )
    records = (
        JournalRecord(0.0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION}),
        JournalRecord(0.0, RecordKind.CONFIG_SNAPSHOT, serialize_snapshot(snapshot)),
        *to_journal_records(simulation),
    )
    journal = build_search_journal("reads", records=records)
    report = build_report(replace(journal, header=replace(journal.header, argv=tuple(shlex.split(command)))))
    screen = render_screen_report(report)
    printed_command = screen.partition("go higher: ")[2].partition("\n")[0]
    return report.phases[0], " ".join(screen.split()), printed_command


@pytest.mark.parametrize(
    ("pod_per_s", "limit", "ending"),
    [
        (2200, ApiLimit.CEILING, "stressor's ceiling ended the search"),
        (1100, ApiLimit.GENERATOR, "could not produce more load"),
    ],
)
def test_one_printed_command_finds_the_servers_limit(cluster, pod_per_s, limit, ending):
    first, text, command = run_command(cluster, pod_per_s=pod_per_s)
    assert first.capacity.search.api_limit is limit
    assert ending in text
    assert "quota" not in text
    assert command.startswith("stressor run capacity --phases api --set api.params.lists=20% --set ")

    second, text, command = run_command(cluster, command, pod_per_s=pod_per_s)
    assert '"api_limit": "server"' in json.dumps(encode_value(second))
    assert "the server cannot keep up with more" in text
    assert 0.8 * SERVER_PER_S <= second.capacity.carried <= SERVER_PER_S < second.capacity.exceeded
    lowest = min(trial.value for trial in second.capacity.search.trials if trial.step is not None)
    assert lowest == pytest.approx(first.capacity.carried, abs=1)
    assert command == ""


def test_more_pods_keep_a_ceiling_that_the_operator_chose(cluster):
    _, _, command = run_command(cluster, f"{COMMAND} --set api.ramp.to=1500", pod_per_s=1100)
    assert "api.ramp.to=1500" in command
    assert "api.params.pods=2" in command


def test_generator_on_a_full_node_gets_no_command(cluster):
    result, text, command = run_command(cluster, pod_per_s=1100, cores=2)
    assert (result.capacity.search.api_limit, command) == (ApiLimit.GENERATOR, "")
    assert "the generator has 1 pod, the most that cp-1 can use" in text


@pytest.mark.parametrize(
    ("size_mib", "growth_mib", "limit"), [(1024, 0, ApiLimit.ETCD_QUOTA), (24, 1000, ApiLimit.CEILING)]
)
def test_quota_that_allows_no_higher_ceiling_gives_figures_and_no_command(cluster, size_mib, growth_mib, limit):
    cluster.quota_mib, cluster.db_mib["cp1"] = 2048, size_mib
    result, text, command = run_command(cluster, growth_mib=growth_mib)
    search = result.capacity.search
    assert (search.ended_by, search.api_limit, command) == (SearchLimit.CEILING, limit, "")
    assert ("etcd's quota allows no higher rate" in text) is (limit is ApiLimit.ETCD_QUOTA)
    assert "1 GiB of etcd's quota of 2 GiB is free, enough to search up to 1,213 requests/s" in text
    assert "--quota-backend-bytes" in text


def test_printed_ceiling_fits_the_database_that_the_run_left(cluster):
    cluster.quota_mib = 4096
    _, text, command = run_command(cluster, growth_mib=300)
    cluster.db_mib["cp1"] += 300
    ceiling = fit_command(cluster, command).plan.ramps["api"].levels[-1].value
    assert f"api.ramp.to={ceiling:g} " in command
    assert "8,000 needs 6.59 GiB" in text


def test_database_that_reaches_its_margin_ends_the_search_with_figures(cluster):
    result, text, command = run_command(cluster, growth_mib=7148)
    assert (result.verdict, result.capacity.search.api_limit, command) == (Verdict.UNKNOWN, ApiLimit.ETCD_QUOTA, "")
    assert "1 GiB of etcd's quota of 8 GiB is free" in text
    assert "--quota-backend-bytes" in text


@pytest.mark.parametrize(
    ("ended_by", "stop_reason", "load_budget", "limit"),
    [
        (None, RampStopReason.STEP_LIMIT, 1e5, ApiLimit.ETCD_QUOTA),
        (None, RampStopReason.STEP_LIMIT, 1e7, None),
        (SearchLimit.MARGIN, RampStopReason.NEAR_GATE, 1e7, None),
        (SearchLimit.NOT_MEASURED, RampStopReason.INVALID_STEP, 1e7, None),
    ],
    ids=["writes-used-up", "time-used-up", "one-stall", "not-measured"],
)
def test_i12_limit_is_named_only_with_evidence(cluster, ended_by, stop_reason, load_budget, limit):
    plan = fit_command(cluster, COMMAND).plan
    ramp = replace(plan.ramps["api"], rules=replace(plan.ramps["api"].rules, load_budget=load_budget))
    search = SearchSummary(ended_by, "writes", (), stop_reason=stop_reason, last_load=1000.0)
    assert find_api_limit(Capacity("API rate", ramp.unit, "", None, None), search, ramp, plan.steps[0]) is limit
