"""A run names the NetworkPolicies that may block its pods."""

from dataclasses import replace

import pytest

from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.model import NETWORKING_GROUP
from stressor.access.kube.pod_admission import PodAdmission
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.launcher import LoadLauncher
from tests.load.run.test_launcher import STEP, LauncherHarness
from tests.support.fake_kube import FakeKube

NETWORK_STEP = replace(STEP, kind="network", params={"path": "pod", "streams": 1})


def add_deny_policy(kube, namespace):
    kube.api.groups.add(NETWORKING_GROUP)
    policy = {"kind": "NetworkPolicy", "metadata": {"name": "default-deny", "namespace": namespace}}
    kube.api.add_object(f"/apis/{NETWORKING_GROUP}/v1/namespaces/{namespace}/networkpolicies", policy)


@pytest.mark.parametrize(
    ("needs", "namespace", "note_count"),
    [
        (LoadRequirements(server=("iperf3",)), "run", 1),
        (LoadRequirements(reads_api=True), "run", 1),
        (LoadRequirements(reads_api=True), "other", 0),
        (LoadRequirements(server=("iperf3",), host_network=True), "run", 0),
        (LoadRequirements(), "run", 0),
    ],
)
def test_policy_is_named_once_and_only_if_it_can_block_the_load(needs, namespace, note_count):
    kube, notes = FakeKube(), []
    add_deny_policy(kube, namespace)
    admission = PodAdmission(kube, 5.0, notes.append)
    for _ in range(2):
        admission.report_network_policies("run", needs)
    assert ["(default-deny)" in note for note in notes] == [True] * note_count


@pytest.mark.parametrize("may_list", [True, False])
def test_network_step_starts_whether_or_not_its_role_may_list_policies(may_list):
    harness, notes = LauncherHarness(plan=make_plan(NETWORK_STEP)), []
    add_deny_policy(harness.kube, harness.plan.namespace)
    if not may_list:
        harness.kube.api.denied.add(("list", "networkpolicies"))
    arguments = (harness.plan, harness.clock, harness.events, harness, harness, harness.kube, str)
    LoadLauncher(*arguments, notify=notes.append).start(fx.StartLoad(harness.plan.steps[0], 0.0))
    assert isinstance(harness.events.get(timeout=5.0), ev.LoadCreated)
    assert any("(default-deny)" in note for note in notes) is may_list
