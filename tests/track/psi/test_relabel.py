"""The relabeling rule, applied with Prometheus's semantics to the labels of real kubelets."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import pytest
import yaml

from stressor.base.common.text import WIDTH
from stressor.track.psi.render import ScrapeSetup, render_relabel_snippet
from stressor.track.psi.status import CadvisorCounts, parse_cadvisor_metrics
from tests.support.cadvisor_metrics import PRESSURE, RUNTIMES, list_cgroup_labels, render_cadvisor_metrics

CONTAINER_ONLY_RULE = {
    "sourceLabels": ["__name__", "container"],
    "regex": "container_pressure_.*;(POD|)",
    "action": "drop",
}
"""A rule in circulation that matches on `container` alone."""
CONTAINERS = {"containerd": 1, "crio": 1}
NODE = {"containerd": 5, "crio": 2}
"""Cgroups of the node, its slices and its services."""


def is_kept(rules: Sequence[Mapping[str, Any]], series: Mapping[str, str]) -> bool:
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


def list_kept_series(rules: Sequence[Mapping[str, Any]], runtime: str, name: str) -> list[dict[str, str]]:
    return [labels for labels in list_cgroup_labels(runtime) if is_kept(rules, {**labels, "__name__": name})]


def load_rules(setup: ScrapeSetup) -> list[dict[str, Any]]:
    """Parse the rules from the printed YAML."""
    document = yaml.safe_load(render_relabel_snippet(setup))
    if setup is ScrapeSetup.OPENSHIFT:
        (target,) = document["prometheusK8s"]["remoteWrite"]
        document = {"rules": target["writeRelabelConfigs"]}
    (parsed,) = document.values()
    assert isinstance(parsed, list)
    return parsed


@pytest.mark.parametrize("runtime", RUNTIMES)
@pytest.mark.parametrize("setup", ScrapeSetup)
def test_rule_keeps_containers_and_node_and_drops_pod_level_series(setup: ScrapeSetup, runtime: str) -> None:
    counted = parse_cadvisor_metrics(render_cadvisor_metrics(runtime))
    assert isinstance(counted, CadvisorCounts)
    for name in PRESSURE:
        remaining = list_kept_series(load_rules(setup), runtime, name)
        assert len([labels for labels in remaining if labels["container"]]) == CONTAINERS[runtime]
        assert len([labels for labels in remaining if not labels["pod"]]) == NODE[runtime]
        assert len(remaining) == CONTAINERS[runtime] + NODE[runtime]
        # `psi estimate` reports this number as dropped by relabeling.
        assert counted.cgroups - len(remaining) == counted.pod_level


@pytest.mark.parametrize("runtime", RUNTIMES)
def test_container_only_rule_loses_the_node_and_its_slices(runtime: str) -> None:
    remaining = list_kept_series([CONTAINER_ONLY_RULE], runtime, PRESSURE[0])
    assert len(remaining) == CONTAINERS[runtime]
    lost = [labels["id"] for labels in list_cgroup_labels(runtime) if labels not in remaining and not labels["pod"]]
    assert len(lost) == NODE[runtime]
    assert "/" in lost


@pytest.mark.parametrize("setup", ScrapeSetup)
def test_other_metrics_are_left_alone(setup: ScrapeSetup) -> None:
    for name in ("container_memory_working_set_bytes", "container_cpu_usage_seconds_total"):
        assert list_kept_series(load_rules(setup), "crio", name) == list_cgroup_labels("crio")


def test_openshift_snippet_explains_that_the_rule_is_rejected() -> None:
    assert 'unknown field "kubelet"' in render_relabel_snippet(ScrapeSetup.OPENSHIFT)


@pytest.mark.parametrize("setup", ScrapeSetup)
def test_snippet_fits_80_columns(setup: ScrapeSetup) -> None:
    assert max(map(len, render_relabel_snippet(setup).splitlines())) <= WIDTH
