"""The parts of the profile `in-use` that need no running lab."""

import json
from http import HTTPStatus

import pytest

from stressor.access.kube.parse import parse_node
from stressor.lab import cluster
from stressor.lab.access import admin_api, in_use_objects
from stressor.lab.access.admin_api import ApiRequest
from stressor.lab.errors import LabError
from stressor.lab.faults import RunningLab
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabRecord, LabState
from stressor.load.plan.excluded_nodes import find_exclusion_reason

RECORD = LabRecord(boot_id="b", phase="up", nodes=3, flavour="kubeadm", profile="in-use")
EXTRA_NODES = in_use_objects.build_nodes("v1.34.4")


def test_extra_nodes_are_passed_over_and_have_no_address_of_a_lab_host():
    nodes = [parse_node(node) for node in EXTRA_NODES]
    assert {node.name: find_exclusion_reason(node) for node in nodes} == {
        "worker-c": "not_ready",
        "windows-a": "windows",
    }
    assert {host.address for host in RECORD.hosts}.isdisjoint(node.internal_ips[0] for node in nodes)


def test_health_check_ignores_the_extra_nodes_but_not_a_real_worker():
    names = frozenset(host.name for host in RECORD.hosts)
    ready_status = {"conditions": [{"type": "Ready", "status": "True"}]}
    ready_nodes = [{"metadata": {"name": name}, "status": ready_status} for name in names - {"worker-b"}]
    node_list = json.dumps({"items": [*ready_nodes, *EXTRA_NODES]})
    assert cluster.find_unready_nodes(node_list, names) == {"worker-b"}


@pytest.fixture
def running_lab(tmp_path):
    paths = resolve_lab_paths({"STRESSOR_STATE": str(tmp_path), "STRESSOR_CACHE": str(tmp_path)})
    return RunningLab(LabState(paths.state_file, RECORD), paths)


@pytest.fixture
def sent(monkeypatch):
    """The host and path of each request. A request for /rejected fails."""
    requests = []

    class RecordingConnection:
        def __init__(self, _lab, host):
            self.host = host

        def send(self, request, _expected_statuses):
            if request.path == "/rejected":
                raise LabError("rejected")
            requests.append((self.host.name, request.path))

        def close(self):
            """There is no connection to close."""

    monkeypatch.setattr(admin_api, "AdminConnection", RecordingConnection)
    return requests


@pytest.mark.parametrize("count", [3, 50])
def test_concurrent_requests_are_each_sent_once_over_all_api_servers(running_lab, sent, count):
    paths = [f"/{number}" for number in range(count)]
    admin_api.send_concurrently(running_lab, [ApiRequest("DELETE", path) for path in paths], {HTTPStatus.OK})
    assert sorted(path for _, path in sent) == sorted(paths)
    assert {host for host, _ in sent} == {"cp-a", "cp-b", "cp-c"}


def test_one_failed_request_fails_all(running_lab, sent):
    requests = [ApiRequest("DELETE", "/accepted"), ApiRequest("DELETE", "/rejected")]
    with pytest.raises(LabError, match="rejected"):
        admin_api.send_concurrently(running_lab, requests, {HTTPStatus.OK})


def test_a_ready_node_is_unready_while_it_has_the_not_ready_taint():
    node = {"metadata": {"name": "a"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    node["spec"] = {"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}]}
    assert cluster.find_unready_nodes(json.dumps({"items": [node]}), frozenset("a")) == {"a"}
