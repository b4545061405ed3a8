"""Collect and compare CPU profiles of a real cluster's components."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.harness import LabHarness

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def collect_profiles(lab: LabHarness) -> dict[str, Any]:
    result = lab.stressor("profile", "collect", "--seconds", "2", "-o", "json")
    # The lab's etcd runs without --enable-pprof.
    assert result.returncode == 6, result.stderr
    collection: dict[str, Any] = json.loads(result.stdout)
    return collection


def test_each_component_is_recorded_where_it_runs(lab: LabHarness, tmp_path: Path) -> None:
    collection = collect_profiles(replace(lab, state=tmp_path))
    states: dict[str, dict[str, str]] = {}
    for recording in collection["recordings"]:
        states.setdefault(recording["component"], {})[recording["host"]] = recording["state"]
    all_nodes = set(lab.load_hosts)
    for component in ("kubelet", "kube-apiserver"):
        assert set(states[component]) == all_nodes
        assert set(states[component].values()) <= {"recorded", "idle"}, collection
    for component in ("kube-controller-manager", "kube-scheduler"):
        # They run on the first node only.
        assert sorted(states[component].values())[:2] == ["absent", "absent"], collection
        assert set(states[component].values()) & {"recorded", "idle"}, collection
    assert {recording["why"] for recording in collection["recordings"] if recording["component"] == "etcd"} == {
        "profiling is disabled: it runs without --enable-pprof"
    }
    diff = lab.stressor("profile", "diff", collection["folder"], collection["folder"], "-o", "json")
    # Two seconds of an idle cluster are too few samples to say that nothing became slower.
    assert json.loads(diff.stdout)["verdict"] == "unknown", diff.stderr
