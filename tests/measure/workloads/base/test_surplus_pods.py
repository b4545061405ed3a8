"""A paced Job's surplus pod is forgotten once it is deleted. A pod that the Job needs is not."""

from dataclasses import replace

import pytest

from stressor.access.kube.model import PodFacts
from stressor.lab.simulation.scenarios import make_step
from stressor.measure.registry import schedule_paced_pods
from stressor.measure.workloads.base.fill_rules import count_ready_pods, find_fault
from stressor.measure.workloads.base.pod_ledger import PacedJob, PodLedger

REAL = PodFacts("ns", "real", "real", "r", "0", "job", "n1", "Running", "running", is_owned_by_job=True)
SURPLUS = replace(REAL, name="surplus", uid="surplus")


def build_ledger(*pods):
    step = make_step(kind="pods_held", params={"held_pods": 2}, nodes=("n1",), warm_up_s=60.0)
    ledger = PodLedger(step, schedule_paced_pods(step), began_s=0.0)
    ledger.add_job(PacedJob("job", "n1", 1, 0.0, 500.0))
    ledger.add_list(1.0, pods)
    return ledger


@pytest.mark.parametrize("surplus", [SURPLUS, replace(SURPLUS, container_state="waiting")], ids=["ran", "pending"])
@pytest.mark.parametrize("is_seen_deleting", [True, False])
def test_deleted_surplus_pod_is_no_fault(surplus, is_seen_deleting):
    ledger = build_ledger(surplus, REAL)
    ledger.add_list(2.0, [replace(surplus, deleting=True), REAL] if is_seen_deleting else [REAL])
    assert (find_fault(ledger, 2.0), count_ready_pods(ledger, "n1")) == (None, 1)


@pytest.mark.parametrize("listed", [[], [replace(REAL, deleting=True)]], ids=["gone", "deleting"])
def test_deleted_real_pod_is_a_fault_even_after_a_surplus_pod(listed):
    ledger = build_ledger(SURPLUS, REAL)
    ledger.add_list(2.0, [REAL])
    ledger.add_list(3.0, listed)
    assert "it was deleted" in find_fault(ledger, 3.0).detail
