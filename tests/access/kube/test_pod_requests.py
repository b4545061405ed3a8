"""A pod that is being resized counts as in the scheduler."""

import pytest

from stressor.access.kube.parse import sum_pod_requests


def make_pod(sizes, reason="Deferred"):
    """`sizes` has each container's wanted, allocated and running cores."""
    containers, statuses = [], []
    for index, (wanted, allocated, running) in enumerate(sizes):
        containers.append({"name": f"c{index}", "resources": {"requests": {"cpu": wanted}}})
        current = {"allocatedResources": {"cpu": allocated}, "resources": {"requests": {"cpu": running}}}
        statuses.append({"name": f"c{index}", **current})
    status = {"conditions": [{"type": "PodResizePending", "reason": reason}], "containerStatuses": statuses}
    return {"spec": {"containers": containers}, "status": status}


@pytest.mark.parametrize(
    ("sizes", "reason", "cores"),
    [
        ([("2", "12", "12")], "Deferred", 12),
        ([("2", "2", "12")], "Deferred", 12),
        ([("12", "2", "2")], "Deferred", 12),
        ([("99", "2", "2")], "Infeasible", 2),
        # Cores that move from one container to another count once.
        ([("1", "3", "3"), ("3", "1", "1")], "Deferred", 4),
        ([("2", "garbage", "2")], "Deferred", None),
    ],
)
def test_largest_size_counts(sizes, reason, cores):
    assert sum_pod_requests([make_pod(sizes, reason)], "cpu") == cores


def test_pod_level_request_that_is_being_lowered_still_counts():
    pod = make_pod([("1", "1", "1")])
    pod["spec"]["resources"] = {"requests": {"cpu": "2"}}
    pod["status"]["resources"] = {"requests": {"cpu": "6"}}
    assert sum_pod_requests([pod], "cpu") == 6
