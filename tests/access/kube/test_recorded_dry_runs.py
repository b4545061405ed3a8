"""What a real API server answered to dry runs of load, with and without a mutating webhook."""

import copy
import json

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.engine.controller import events as ev
from stressor.load.preflight.checks.admission import check_admission
from tests.load.run.test_launcher import LauncherHarness
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.paths import ROOT

_LINES = (ROOT / "tests/fixtures/admission/dry-runs.jsonl").read_text().splitlines()
RECORDS = {record["name"]: record for record in map(json.loads, _LINES)}
LOADS = ("cpu", "api", "host-path", "host-network", "claim")


class ReplayingApi(MemoryApi):
    def __init__(self, answer):
        super().__init__()
        self.answer = answer

    def _handle_post(self, request):
        return 201, self.answer


def replay_dry_run(record):
    (result,) = FakeKube(ReplayingApi(record["answer"])).dry_run((record["submitted"],), deadline_s=1.0)
    return result


def list_problems(result):
    return [finding for finding in check_admission("restricted", (result,)) if finding.level is not CheckLevel.PASS]


@pytest.mark.parametrize("kind", ["Job", "Pod"])
@pytest.mark.parametrize("load", LOADS)
def test_healthy_cluster_gives_no_warning(load, kind):
    assert list_problems(replay_dry_run(RECORDS[f"{load} {kind}"])) == []


@pytest.mark.parametrize("kind", ["Job", "Pod"])
@pytest.mark.parametrize("field", ["nodeName", "hostPID", "hostIPC", "hostNetwork"])
def test_i5_added_node_or_host_namespace_is_refused(field, kind):
    result = replay_dry_run(RECORDS[f"{field} {kind}"])
    assert (result.accepted, result.is_rewritten) == (False, True)
    assert f"the {kind}'s {field}: " in result.message


@pytest.mark.parametrize("kind", ["Job", "Pod"])
def test_other_added_fields_are_named_in_a_warning(kind):
    (finding,) = list_problems(replay_dry_run(RECORDS[f"unknown {kind}"]))
    assert (finding.level, finding.code) == (CheckLevel.WARN, "admission-unknown-fields")
    assert "(envFrom, schedulingGates)" in finding.text


def test_imitated_defaults_of_openshift_and_a_default_priority_class_give_no_warning():
    record = copy.deepcopy(RECORDS["cpu Pod"])
    spec = record["answer"]["spec"]
    spec |= {"imagePullSecrets": [{"name": "default-dockercfg-x"}], "hostUsers": False, "priorityClassName": "usual"}
    spec["securityContext"]["seLinuxOptions"] = {"level": "s0:c26,c5"}
    spec["containers"][0]["securityContext"]["runAsUser"] = 1000680000
    assert list_problems(replay_dry_run(record)) == []


@pytest.mark.parametrize(("kind", "field"), [("Job", "successPolicy"), ("Pod", "runtimeClassName")])
def test_run_names_an_unknown_field_and_starts(kind, field):
    class AddingApi(MemoryApi):
        def _handle_post(self, request):
            status, body = super()._handle_post(request)
            if body.get("kind") == kind:
                body["spec"][field] = "added"
            return status, body

    harness = LauncherHarness(kube=FakeKube(AddingApi()))
    assert isinstance(harness.start(), ev.LoadCreated)
    assert [f"({field})" in note for note in harness.notes] == [True]
