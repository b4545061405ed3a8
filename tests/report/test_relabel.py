"""The relabeling rule, applied with Prometheus's semantics to the labels of real kubelets."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import pytest
import yaml

from stressor.probes.cadvisor import CadvisorPage, parse
from stressor.report.lines import WIDTH
from stressor.report.relabel import Setup, relabelling
from tests.cadvisors import PRESSURE, RUNTIMES, cgroups, page

OF_THE_REPORT = {
    "sourceLabels": ["__name__", "container"],
    "regex": "container_pressure_.*;(POD|)",
    "action": "drop",
}
"""A rule in circulation that matches on `container` alone."""
CONTAINERS = {"containerd": 1, "crio": 1}
NODE = {"containerd": 5, "crio": 2}
"""Cgroups of the node, its slices and its services."""


def stays(rules: Sequence[Mapping[str, Any]], series: Mapping[str, str]) -> bool:
    """Apply the rules as Prometheus does (model/relabel).

    Values are joined by `;`, a missing label is empty, and the regex must match all of it.
    """
    for rule in rules:
        names = rule.get("source_labels") or rule["sourceLabels"]
        value = ";".join(series.get(name, "") for name in names)
        matches = re.fullmatch(rule["regex"], value, re.DOTALL) is not None
        if matches is (rule["action"] == "drop"):
            return False
    return True


def left(rules: Sequence[Mapping[str, Any]], runtime: str, name: str) -> list[dict[str, str]]:
    return [one for one in cgroups(runtime) if stays(rules, {**one, "__name__": name})]


def rules(setup: Setup) -> list[dict[str, Any]]:
    """Parse the rules from the printed YAML."""
    document = yaml.safe_load(relabelling(setup))
    if setup is Setup.OPENSHIFT:
        (target,) = document["prometheusK8s"]["remoteWrite"]
        document = {"rules": target["writeRelabelConfigs"]}
    (found,) = document.values()
    assert isinstance(found, list)
    return found


@pytest.mark.parametrize("runtime", RUNTIMES)
@pytest.mark.parametrize("setup", Setup)
def test_containers_and_the_node_stay_and_what_is_around_pods_goes(setup: Setup, runtime: str) -> None:
    counted = parse(page(runtime))
    assert isinstance(counted, CadvisorPage)
    for name in PRESSURE:
        found = left(rules(setup), runtime, name)
        assert len([one for one in found if one["container"]]) == CONTAINERS[runtime]
        assert len([one for one in found if not one["pod"]]) == NODE[runtime]
        assert len(found) == CONTAINERS[runtime] + NODE[runtime]
        # `psi estimate` reports this number as dropped by relabeling.
        assert counted.cgroups - len(found) == counted.around


@pytest.mark.parametrize("runtime", RUNTIMES)
def test_the_rule_of_field_report_000_loses_the_node_and_its_slices(runtime: str) -> None:
    found = left([OF_THE_REPORT], runtime, PRESSURE[0])
    assert len(found) == CONTAINERS[runtime]
    lost = [one["id"] for one in cgroups(runtime) if one not in found and not one["pod"]]
    assert len(lost) == NODE[runtime]
    assert "/" in lost


@pytest.mark.parametrize("setup", Setup)
def test_other_metrics_are_left_alone(setup: Setup) -> None:
    for name in ("container_memory_working_set_bytes", "container_cpu_usage_seconds_total"):
        assert left(rules(setup), "crio", name) == cgroups("crio")


def test_openshift_is_told_that_its_own_monitoring_refuses() -> None:
    assert 'unknown field "kubelet"' in relabelling(Setup.OPENSHIFT)


@pytest.mark.parametrize("setup", Setup)
def test_it_can_be_read_in_a_terminal(setup: Setup) -> None:
    assert max(map(len, relabelling(setup).splitlines())) <= WIDTH
