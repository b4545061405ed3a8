"""Collect and compare CPU profiles of a real cluster's components."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.lab.bed import LabHarness

pytestmark = [pytest.mark.lab, pytest.mark.timeout(120)]


def night(lab: LabHarness) -> dict[str, Any]:
    done = lab.stressor("profile", "collect", "--seconds", "2", "-o", "json")
    # The lab's etcd runs without --enable-pprof.
    assert done.returncode == 6, done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def test_each_component_is_recorded_where_it_runs(lab: LabHarness, tmp_path: Path) -> None:
    found = night(replace(lab, state=tmp_path))
    states: dict[str, dict[str, str]] = {}
    for one in found["recordings"]:
        states.setdefault(one["component"], {})[one["host"]] = one["state"]
    everywhere = set(lab.load_hosts)
    for component in ("kubelet", "kube-apiserver"):
        assert set(states[component]) == everywhere
        assert set(states[component].values()) <= {"recorded", "idle"}, found
    for component in ("kube-controller-manager", "kube-scheduler"):
        # They run on the first node only.
        assert sorted(states[component].values())[:2] == ["absent", "absent"], found
        assert set(states[component].values()) & {"recorded", "idle"}, found
    assert {one["why"] for one in found["recordings"] if one["component"] == "etcd"} == {
        "profiling is disabled: it runs without --enable-pprof"
    }
    following = lab.stressor("profile", "diff", found["folder"], found["folder"], "-o", "json")
    # Two seconds of an idle cluster are too few samples to say that nothing became slower.
    assert json.loads(following.stdout)["verdict"] == "unknown", following.stderr
