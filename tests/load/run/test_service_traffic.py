"""Traffic pods start in three waves behind one Service, and each learns the addresses of those before it."""

from dataclasses import replace

import pytest

from stressor.access.kube.job import ENDPOINT_LABEL, LoadRequirements
from stressor.base.model.plans import StepPart
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.preflight.checks.rbac import list_run_permissions
from stressor.load.run.load_creation import format_neighbours, split_waves
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, list_permissions
from tests.load.run.test_launcher import STEP, LauncherHarness

TRAFFIC_STEP = replace(STEP, parts=(StepPart("service_traffic", STEP.nodes, {}, 30.0),))


def list_objects(harness, kind):
    return [resource for resource in harness.kube.api.objects.values() if resource["kind"] == kind]


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5, 200])
def test_three_waves_cover_every_link_of_the_ring(count):
    nodes = [str(number) for number in range(count)]
    waves, addresses, links = split_waves(nodes, LoadRequirements(has_service=True)), {}, set()
    for wave in waves:
        for node in wave:
            for neighbour in format_neighbours(nodes, node, addresses).split():
                links.add(frozenset((node, neighbour.partition("=")[0])))
        addresses |= dict.fromkeys(wave, "fd00::1")
    ring = {frozenset((node, nodes[position - 1])) for position, node in enumerate(nodes) if count > 1}
    assert (len(waves), links, addresses.keys()) == (min(count, 3), ring, set(nodes))


def test_first_pod_is_the_endpoint_of_the_one_service():
    harness = LauncherHarness(plan=make_plan(TRAFFIC_STEP))
    assert isinstance(harness.start(), ev.LoadCreated)
    (service,), (quota,) = list_objects(harness, "Service"), list_objects(harness, "ResourceQuota")
    first, second, *others = list_objects(harness, "Pod")
    assert quota["spec"]["hard"]["services"] == "1"
    assert service["spec"]["selector"].items() <= first["metadata"]["labels"].items()
    assert not any(ENDPOINT_LABEL in pod["metadata"]["labels"] for pod in (second, *others))
    address = first["status"]["podIP"]
    assert second["spec"]["containers"][0]["command"][-3:] == [service["spec"]["clusterIP"], address, f"0={address}"]


@pytest.mark.parametrize(("step", "event", "jobs"), [(TRAFFIC_STEP, ev.StartDropped, 0), (STEP, ev.LoadCreated, 2)])
def test_only_traffic_needs_the_permission(step, event, jobs):
    harness = LauncherHarness(plan=make_plan(step))
    harness.kube.api.denied.add(("create", "services"))
    assert (type(harness.start()), harness.count_jobs()) == (event, jobs)


def test_i1_next_wave_does_not_start_without_its_guards():
    class FailingGuards(LauncherHarness):
        def find_unresponsive_hosts(self, hosts, deadline_s):
            return hosts if list_objects(self, "Job") else ()

    harness = FailingGuards(plan=make_plan(TRAFFIC_STEP))
    assert (type(harness.start()), harness.count_jobs()) == (ev.StartDropped, 1)


def test_role_allows_the_service_and_other_runs_do_not_ask_for_it():
    role = list_permissions(RbacProfile.RUN, ExtraPermissions())
    assert [permission.verb for permission in role if permission.resource == "services"] == ["create", "get"]
    plain = list_run_permissions("run", storage_class=False, cluster_quotas=False)
    assert "services" not in {permission.resource for permission in plain}
