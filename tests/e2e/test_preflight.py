"""Preflight passes a healthy lab, and reports each fault on its host."""

import json
import re

import pytest

from stressor.safety.abort.kill import KILL_DEADLINE_S
from tests.e2e.harness import LabHarness

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def run_preflight(bed: LabHarness) -> tuple[int, dict[tuple[str, str], str]]:
    """The exit code, and the worst level of each check on each host."""
    result = bed.stressor("preflight", "-o", "json")
    document = json.loads(result.stdout)
    assert document["exit_code"] == result.returncode, result.stderr
    order = ("pass", "skip", "warn", "fail")
    worst: dict[tuple[str, str], str] = {}
    for finding in document["findings"]:
        key = (finding["host"], finding["check"])
        worst[key] = max(worst.get(key, "pass"), finding["level"], key=order.index)
    return result.returncode, worst


def test_a_healthy_lab_may_be_loaded(bed: LabHarness) -> None:
    code, levels = run_preflight(bed)
    assert code == 0, levels
    assert levels["", "nodes"] == "pass"
    for host in bed.inventory.hosts:
        for check in ("login", "clock", "psi", "host-timer", "leftovers", "cgroup"):
            assert levels[host.name, check] == "pass", (host.name, check)
    assert [levels[f"node{n}", "api"] for n in (1, 2, 3)] == ["pass"] * 3


def test_an_api_server_that_is_down_fails_on_its_host_alone(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "apiserver", "node2").returncode == 0
    code, levels = run_preflight(bed)
    assert code == 3
    assert [levels[f"node{n}", "api"] for n in (1, 2, 3)] == ["pass", "fail", "pass"]


def test_a_host_whose_sshd_is_silent_is_waited_for_only_once(bed: LabHarness) -> None:
    """Discovery waits for it. The checks, whose times are printed, reuse that failure."""
    assert bed.stressor("lab", "break", "sshd", "node3").returncode == 0
    result = bed.stressor("preflight", "--all")
    assert result.returncode == 3
    took_s = {host: float(time) for time, host in re.findall(r"^ +([0-9.]+)s (\S+)", result.stdout, re.MULTILINE)}
    assert took_s.keys() == {"node1", "node2", "node3", "bystander", "(cluster)"}, result.stdout
    assert took_s["node3"] < KILL_DEADLINE_S, result.stdout
    assert "node3: login: " in result.stdout
