"""The component versions that a node reports."""

from stressor.access.kube.parse import parse_node


def test_versions_include_only_reported_components() -> None:
    node_info = {
        "kubeletVersion": "v1.34.0",
        "kernelVersion": "6.1.0",
        "osImage": "Debian 12",
        "containerRuntimeVersion": "containerd://1.7.2",
    }
    assert parse_node({"status": {"nodeInfo": node_info}}).versions == {
        "kubelet": "v1.34.0",
        "kernel": "6.1.0",
        "os": "Debian 12",
        "runtime": "containerd://1.7.2",
    }
    assert parse_node({"status": {}}).versions == {}
