"""The component versions that a node reports."""

from stressor.kube.facts import node_facts


def test_a_node_tells_its_versions_and_none_that_the_api_does_not_know() -> None:
    told = {
        "kubeletVersion": "v1.34.0",
        "kernelVersion": "6.1.0",
        "osImage": "Debian 12",
        "containerRuntimeVersion": "containerd://1.7.2",
    }
    assert node_facts({"status": {"nodeInfo": told}}).versions == {
        "kubelet": "v1.34.0",
        "kernel": "6.1.0",
        "os": "Debian 12",
        "runtime": "containerd://1.7.2",
    }
    assert node_facts({"status": {}}).versions == {}
