"""API load against real API servers sends the requested number of requests, and none after a stop."""

import json
import signal
from collections.abc import Callable

import pytest

from tests.lab.bed import LabHarness, RunProcess

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]

Launch = Callable[..., RunProcess]
MARK = "app.kubernetes.io/name=stressor"


def test_each_api_server_gets_what_was_asked_for(bed: LabHarness, launch: Launch) -> None:
    run = launch("api", hold="8s")
    assert run.wait_for_exit() == 0, run.read_output()
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    (step,) = report["steps"]
    values = {one["node"]: one["metrics"] for one in step["results"]}
    assert sorted(values) == ["node1", "node2", "node3"]
    assert {one["requests_made_count"] for one in values.values()} == {40}
    assert {one["requests_failed_count"] for one in values.values()} == {0}
    assert left(bed, run) == ""


def test_a_stop_in_its_middle_leaves_nothing(bed: LabHarness, launch: Launch) -> None:
    run = launch("api")
    run.wait_kind("event.LoadCreated", 60.0)
    run.signal(signal.SIGTERM)
    assert run.wait_for_exit() == 143, run.read_output()
    bed.stressor("cleanup", "--run", run.name)
    assert left(bed, run) == ""


def left(bed: LabHarness, run: RunProcess) -> str:
    return bed.kubectl("get", "configmaps", "-n", f"stressor-{run.name}", "-l", MARK, "-o", "name")
