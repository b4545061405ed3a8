"""The parts of the tests' kubelet replacement that need no lab."""

import pytest

from stressor.lab import host_files
from tests.support.kubelet_release import describe_mismatch, render_drop_in


def test_drop_in_changes_only_the_executable() -> None:
    (command,) = [line for line in host_files._KUBELET_UNIT.splitlines() if line.startswith("ExecStart=")]
    lines = render_drop_in(host_files._KUBELET_UNIT, "/opt/other/kubelet").splitlines()
    assert lines == ["[Service]", "ExecStart=", command.replace("/usr/bin/kubelet", "/opt/other/kubelet")]
    assert "--config=/var/lib/kubelet/config.yaml" in lines[-1]


@pytest.mark.parametrize(
    ("version", "ready", "problem"),
    [
        ("v1.33.4", "True", ""),
        ("v1.34.3", "True", "it reports kubelet v1.34.3"),
        ("v1.33.4", "False", "it is not Ready"),
    ],
)
def test_node_must_report_the_release_and_be_ready(version: str, ready: str, problem: str) -> None:
    conditions = [{"type": "MemoryPressure", "status": "True"}, {"type": "Ready", "status": ready}]
    node = {"status": {"nodeInfo": {"kubeletVersion": version}, "conditions": conditions}}
    assert describe_mismatch(node, "v1.33.4") == problem
