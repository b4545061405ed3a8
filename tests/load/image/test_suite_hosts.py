"""The nodes on which a suite needs the image, and on which its tools are checked."""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from stressor.load.image.model import RuntimeState
from stressor.load.image.service import fetch_load_nodes, list_suite_hosts
from stressor.load.preflight import image_collector
from stressor.load.preflight.checks.image_tools import OLDEST_TESTED
from tests.support.fitting_cluster import FittingCluster

CHECK_TOOLS = image_collector.RuntimeInspector.check_tools


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def test_image_goes_to_every_host_that_may_lead_etcd(cluster):
    assert list_suite_hosts(cluster.fit(phases="cpu").unfitted, cluster.kube) == ("cp1", "cp2", "cp3")


def test_image_goes_to_the_smallest_worker_and_not_to_the_first(cluster):
    cluster.get_node("w2")["status"]["allocatable"]["memory"] = "1Gi"
    assert list_suite_hosts(cluster.fit(phases="memory").unfitted, cluster.kube) == ("w2",)


@pytest.mark.parametrize(("old_host", "is_missing"), [("w1", True), ("w2", False), ("cp1", False)])
def test_vegeta_is_looked_for_on_the_nodes_that_run_it(cluster, monkeypatch, old_host, is_missing):
    source = cluster.fit(phases="cpu,api").source
    listed = fetch_load_nodes(source.inventory, ("cp1", "w1", "w2"), cluster.kube)
    nodes = {host: replace(node, runtime="containerd://2.0") for host, node in listed.items()}
    old_tools = {tool: version for tool, version in OLDEST_TESTED.items() if tool != "vegeta"}
    states = dict.fromkeys(nodes, RuntimeState("amd64", "new", tool_versions=OLDEST_TESTED))
    states[old_host] = RuntimeState("amd64", "old", tool_versions=old_tools)
    monkeypatch.setattr(image_collector, "query_runtimes", lambda _, hosts, *_args: {h: states[h] for h in hosts})
    monkeypatch.setattr(image_collector, "open_runtime", lambda _, host, *_args: nullcontext(host))
    monkeypatch.setattr(image_collector, "read_tool_versions", lambda host, *_args, **_options: states[host])
    inspector = image_collector.RuntimeInspector(source.inventory, cluster.folder)
    findings = CHECK_TOOLS(inspector, source.plan.image, nodes, source.plan)
    assert findings
    assert any(finding.code == "image-tool-missing" for finding in findings) is is_missing
