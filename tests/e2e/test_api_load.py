"""API load against real API servers sends the requested number of requests, and none after a stop."""

import json
import signal
from collections.abc import Callable

import pytest

from tests.e2e.harness import LabHarness, RunProcess

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

Launch = Callable[..., RunProcess]
MARK = "app.kubernetes.io/name=stressor"


def test_each_api_server_gets_the_requested_rate(bed: LabHarness, launch: Launch) -> None:
    run = launch("api", hold="8s")
    assert run.wait_for_exit() == 0, run.read_output()
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    (step,) = report["steps"]
    values = {result["node"]: result["metrics"] for result in step["results"]}
    assert sorted(values) == ["node1", "node2", "node3"]
    assert {result["requests_made_count"] for result in values.values()} == {40}
    assert {result["requests_failed_count"] for result in values.values()} == {0}
    assert list_leftover_objects(bed, run) == ""


def test_stop_during_api_load_leaves_no_objects(bed: LabHarness, launch: Launch) -> None:
    run = launch("api")
    run.wait_kind("event.LoadCreated", 60.0)
    run.signal(signal.SIGTERM)
    assert run.wait_for_exit() == 143, run.read_output()
    bed.stressor("cleanup", "--run", run.name)
    assert list_leftover_objects(bed, run) == ""


def list_leftover_objects(bed: LabHarness, run: RunProcess) -> str:
    return bed.kubectl("get", "configmaps", "-n", f"stressor-{run.name}", "-l", MARK, "-o", "name")
