"""A memory load fills at the kubelet's former default throttling factor, and preflight names a lower one."""

from dataclasses import replace

import pytest

from stressor.base.common.checks import CheckLevel, HostReading
from stressor.load.preflight.checks.capacity import list_memory_loads
from stressor.measure.registry import get_workload
from stressor.safety.kubelet.audit import NodeConfig
from stressor.safety.kubelet.collector import NodeConfigCheck
from stressor.safety.kubelet.parse import parse_configz
from stressor.safety.kubelet.throttling import check_memory_throttling
from tests.support.journals import PLAN

THROTTLED = [("memory-load-throttled", CheckLevel.WARN)]


def check_load(settings, size, kind="memory"):
    load = get_workload(kind).get_requirements({"bytes": size})
    findings = check_memory_throttling("w1", parse_configz({"kubeletconfig": settings}), (load,))
    return [(finding.code, finding.level) for finding in findings]


@pytest.mark.parametrize("kind", ["memory", "soak", "soak_disk"])
@pytest.mark.parametrize("size", ["1MiB", "900MiB", "8GiB", "16TiB"])
def test_every_load_fills_at_the_former_default(kind, size):
    assert check_load({"memoryThrottlingFactor": 0.9}, size, kind) == []


@pytest.mark.parametrize(
    ("settings", "size", "expected"),
    [
        ({"memoryThrottlingFactor": 0.8}, "8GiB", THROTTLED),
        ({"memoryThrottlingFactor": 0.8, "featureGates": {"MemoryQoS": True}}, "8GiB", THROTTLED),
        ({"memoryThrottlingFactor": 0.8, "featureGates": {"MemoryQoS": False}}, "8GiB", []),
        ({"memoryThrottlingFactor": 0.8}, "256MiB", []),
        ({"memoryThrottlingFactor": 1}, "8GiB", []),
        ({}, "8GiB", []),
    ],
)
def test_only_a_load_that_would_stall_is_named(settings, size, expected):
    assert check_load(settings, size) == expected


@pytest.mark.parametrize(("host", "is_named"), [("w1", True), ("w2", False)])
def test_preflight_checks_the_hosts_that_hold_memory(monkeypatch, host, is_named):
    monkeypatch.setattr("stressor.safety.kubelet.parse.parse_node_config", lambda _facts: NodeConfig(1))
    memory_step = replace(PLAN.steps[0], kind="memory", nodes=("w1",), params={"bytes": "8GiB"})
    steps = (memory_step, replace(memory_step, kind="cpu", nodes=("w2",), params={}))
    kubelet = parse_configz({"kubeletconfig": {"memoryThrottlingFactor": 0.8}})
    check = NodeConfigCheck(lambda _host: kubelet, memory_loads=list_memory_loads(replace(PLAN, steps=steps)))
    codes = [finding.code for finding in check.evaluate_reading(HostReading(host, None, 0.0, 0.0))]
    assert ("memory-load-throttled" in codes) is is_named
