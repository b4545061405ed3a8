"""The probe in phase files, plans and preflight, and with the RBAC role of release 0.1.0."""

import copy
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from stressor.access.kube.transport import KubeRequest
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import Objective, Phase, Plan, Suite
from stressor.base.model.signals import ProbeVerb
from stressor.engine.controller.probe_grants import add_probe_baselines
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.overview import render_risks
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.load.run.preparation import adapt_probe
from stressor.measure.probe import spec
from stressor.measure.report.builder import build_report
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, build_rbac_manifests
from tests.support.fake_kube import FakeKube, derive_access_attributes
from tests.support.journals import HEADER
from tests.support.rbac_authorizer import RbacApi

WORKER = Host("w1", (Route("10.9.0.2"),), frozenset({Role.WORKER}))
SERVER = Host("cp", (Route("10.9.0.1"),), frozenset({Role.CONTROL_PLANE}), apiserver_url="https://10.9.0.1:6443")
INVENTORY = Inventory("c", (SERVER, WORKER), load_image="image:1", bystanders_none_reason="own disks")
WORKERS_ONLY = replace(INVENTORY, hosts=(WORKER,), workers_only=True)
CURRENT_ROLE = build_rbac_manifests(RbacProfile.RUN, ExtraPermissions(), "stressor")
RELEASED_ROLE = Path(__file__).parent / "fixtures" / "role-0.1.0.yaml"
"""The output of `stressor manifests rbac --profile run` in that release."""


def build_plan(inventory: Inventory = INVENTORY, kinds=("cpu",), rate_per_s: float = 10.0) -> Plan:
    suite = Suite("s", 5.0, tuple(Phase(k, k, ("w1",), 10.0, 60.0) for k in kinds), probe_rate_per_s=rate_per_s)
    return make_plan(suite, inventory, run="r1", image=None, election_timeout_s=1.0)


def render_probe_row(plan: Plan) -> str:
    return " ".join(" ".join(render_risks(plan, INVENTORY)).split()).partition("PROBE ")[2]


def load_rate(tmp_path: Path, line: str) -> float:
    path = tmp_path / "suite.yaml"
    phase = "{name: a, kind: cpu, placement: {role: worker}, hold: 5s, deadline: 60s}"
    path.write_text(f"suite: s\n{line}\nphases: [{phase}]\n")
    return load_suite(path, inventory=INVENTORY).probe_rate_per_s


@pytest.mark.parametrize(("line", "rate"), [("", 10.0), ("probe: off", 0.0), ("probe: {requests_per_s: 2.5}", 2.5)])
def test_phase_file_sets_the_rate(tmp_path, line, rate):
    assert load_rate(tmp_path, line) == rate


@pytest.mark.parametrize(
    "value", ["10", "{rate: 5}", "{requests_per_s: 0}", "{requests_per_s: 51}", "{requests_per_s: yes}"]
)
def test_i10_invalid_rate_is_refused_with_its_line(tmp_path, value):
    with pytest.raises(ConfigError, match=r"suite.yaml:2: .*probe.*(must be `off`|is not between 1 and 50)"):
        load_rate(tmp_path, f"probe: {value}")


def test_i10_plan_declares_the_probe_and_gives_a_storage_phase_its_own_baseline():
    plan, without = build_plan(kinds=("cpu", "disk")), build_plan(kinds=("cpu", "disk"), rate_per_s=0.0)
    assert render_probe_row(plan) == "10 requests/s to each API server; 60% write a ConfigMap; it only reads in disk"
    assert (plan.probe_write_phases, render_probe_row(without)) == (("cpu",), "")
    assert plan.steps == without.steps
    assert add_probe_baselines(plan).steps[0].cool_down_s - plan.steps[0].cool_down_s == 5.0
    assert plan.deadline_s - without.deadline_s == 5.0


@pytest.mark.parametrize(
    ("inventory", "accepted", "reason"),
    [
        (INVENTORY, (), ""),
        (replace(INVENTORY, bystanders_none_reason=None), (), "no bystanders are declared"),
        (INVENTORY, ("etcd-room",), "near its quota"),
        (WORKERS_ONLY, (), "etcd is not watched"),
        (WORKERS_ONLY, ("unwatched-etcd",), ""),
    ],
)
def test_probe_writes_only_where_api_load_may(inventory, accepted, reason):
    kube = FakeKube(RbacApi(CURRENT_ROLE, "stressor-run"))
    plan = adapt_probe(build_plan(inventory), inventory, kube, dict.fromkeys(accepted, "a test cluster"))
    assert ("accepted: a test cluster" in "".join(plan.accepted)) == ("unwatched-etcd" in accepted)
    assert (plan.probe_rate_per_s, plan.probe_write_phases) == (10.0, () if reason else ("cpu",))
    assert reason in render_probe_row(plan)


def test_role_of_the_last_release_passes_preflight_and_runs_without_the_probe():
    kube = FakeKube(RbacApi(list(yaml.safe_load_all(RELEASED_ROLE.read_text())), "stressor-run"))
    findings = ClusterChecker(INVENTORY, build_plan(), lambda name: name == "rbac").check_cluster(kube)
    assert {finding.level for finding in findings} <= {CheckLevel.PASS, CheckLevel.WARN}
    assert "probe-not-allowed" in [finding.code for finding in findings]
    plan = adapt_probe(build_plan(), INVENTORY, kube, {})
    assert plan.probe_rate_per_s == 0.0
    assert render_probe_row(plan).startswith("off: the login may not create configmaps, so API latency is not")
    journal = Journal(HEADER, (JournalRecord(0.0, "note.Plan", encode_value(plan)),), is_truncated=False)
    assert build_report(journal).plan.probe_note == render_probe_row(plan)


@pytest.mark.parametrize("verb", ProbeVerb)
def test_current_role_allows_the_probes_requests_and_no_other_config_map(verb):
    def is_allowed(name: str) -> bool:
        request = spec.build_request(verb, "stressor-r1", name, "v")
        return RbacApi(CURRENT_ROLE, "stressor-run")._is_allowed(
            derive_access_attributes(KubeRequest(request.method, request.path))
        )

    assert all(map(is_allowed, spec.list_object_names(spec.MAX_SERVERS - 1)))
    assert is_allowed("coredns") == (verb is ProbeVerb.LIST)


@pytest.mark.parametrize("is_limited", [True, False])
def test_role_with_one_config_map_per_server_turns_the_probe_off(is_limited):
    role = copy.deepcopy(CURRENT_ROLE)
    first_names = [spec.get_object_name(index) for index in range(spec.MAX_SERVERS)]
    for rule in (rule for manifest in role for rule in manifest.get("rules", ())):
        if is_limited and first_names[0] in rule.get("resourceNames", ()):
            rule["resourceNames"] = first_names
    kube = FakeKube(RbacApi(role, "stressor-run"))
    findings = ClusterChecker(INVENTORY, build_plan(), lambda name: name == "rbac").check_cluster(kube)
    assert ("probe-not-allowed" in [finding.code for finding in findings]) == is_limited
    plan = adapt_probe(build_plan(), INVENTORY, kube, {})
    assert plan.probe_rate_per_s == (0.0 if is_limited else 10.0)
    assert ("stressor manifests rbac" in render_probe_row(plan)) == is_limited


def test_plan_warns_if_writes_within_the_objective_can_fill_the_cap():
    assert "about 0.4 s (timeout 1 s)" in render_probe_row(build_plan(rate_per_s=50.0))
    assert "about 2 s (timeout 5 s)" in render_probe_row(replace(build_plan(), objectives={"cpu": Objective(5.0)}))
