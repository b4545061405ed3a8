"""A new user on a cluster that others use, who starts in an empty directory and follows only the printed advice."""

import json
import re
import shlex
import shutil
import time

import pytest

from stressor.access.state.lifeline import get_runs_dir, get_state_dir
from stressor.lab import faults
from stressor.lab.access.in_use_objects import QUEUE_NAMESPACE, TEAM_NAMESPACE
from stressor.lab.admission import SIDECAR_NAME
from stressor.lab.fault_names import LabFault
from tests.e2e.access import CONTROL_PLANE, WORKERS, Operator, start_profile
from tests.e2e.harness import LabHarness
from tests.support.paths import ROOT

pytestmark = pytest.mark.lab(profile="in-use")

PASSED_OVER = {"worker-c": "not_ready", "windows-a": "windows"}
STAYING_WORKER, LEAVING_WORKER = WORKERS
SMOKE_LIMIT_S, CAPACITY_LIMIT_S, NIGHT_LIMIT_S = 900.0, 3600.0, 1800.0
"""These only end a hung test. A search usually takes up to 25 minutes."""
MAX_COMMANDS_PER_NIGHT = 3


def switch_lab(profile):
    started_s = time.monotonic()
    lab = start_profile(profile)
    print(f"lab up --profile {profile} took {time.monotonic() - started_s:.0f} s")
    return lab


def run_kubectl(*argv):
    return LabHarness.from_lab().kubectl(*argv)


def list_names(*query):
    return run_kubectl("get", *query, "-o", "jsonpath={.items[*].metadata.name}").split()


@pytest.fixture
def operator(tmp_path):
    """An operator without any state. The journals are copied to `tmp_path`, because the profile's end deletes them."""
    # A lab that already has the profile would keep an earlier operator's home.
    switch_lab("stock")
    lab = switch_lab("in-use")
    (folder := tmp_path / "work").mkdir()
    operator = Operator(lab, folder)
    operator.env |= {"STRESSOR_IMAGE": lab.state.record.facts["load_image"], "PYTHONPATH": str(ROOT)}
    yield operator
    runs_dir = get_runs_dir(get_state_dir(operator.env))
    if runs_dir.exists():
        shutil.copytree(runs_dir, tmp_path / "runs", ignore=shutil.ignore_patterns("*.sock"))
    faults.heal_faults(lab)
    switch_lab("stock")
    assert list_names("nodes") == [*CONTROL_PLANE, *WORKERS]
    assert {TEAM_NAMESPACE, QUEUE_NAMESPACE}.isdisjoint(list_names("namespaces"))
    assert list_names("mutatingwebhookconfigurations,validatingadmissionpolicies") == []


def parse_command(command):
    """Return the arguments of a printed command."""
    program, *argv = shlex.split(command)
    assert program == "stressor", command
    return argv


def parse_next_command(output):
    """The next command ends the last line."""
    return parse_command(output.splitlines()[-1].removeprefix("NEXT"))


def unwrap_text(output):
    return " ".join(output.split())


def read_team_containers(nodes=WORKERS):
    """Return the ID of each container that the other team runs on `nodes`. None may have restarted or ended."""
    container_ids = {}
    for pod in json.loads(run_kubectl("get", "pods", "--namespace", TEAM_NAMESPACE, "-o", "json"))["items"]:
        if pod["spec"]["nodeName"] not in nodes:
            continue
        for status in pod["status"]["containerStatuses"]:
            assert (status["restartCount"], list(status["state"])) == (0, ["running"]), status
            container_ids[pod["metadata"]["name"], status["name"]] = status["containerID"]
    assert container_ids
    return container_ids


def map_exclusions(document):
    return {node["name"]: node["reason"] for node in document["excluded_nodes"]}


def prepare_as_advised(operator):
    """Run init and its next command, add the label that the policy asks for, and run the next command again."""
    init = operator.run("init")
    assert init.returncode == 0
    assert "worker-c: NotReady" in init.stderr
    assert "node windows-a" in init.stderr

    refusal = operator.run(*parse_next_command(init.stdout))
    assert refusal.returncode == 3
    advice = unwrap_text(refusal.stdout)
    assert "fix the failure above (admission)" in advice
    label = re.search(r"the label (\w+) is required", advice)[1]
    variable = re.search(r"in the inventory's vars of `all`, as in (\w+):", advice)[1]
    inventory = operator.folder / "inventory.yaml"
    head = "\nall:\n  vars:\n"
    inventory.write_text(inventory.read_text().replace(head, f"{head}    {variable}: {{{label}: sre}}\n"))

    ready = operator.succeed(*parse_next_command(refusal.stdout))
    assert parse_next_command(ready) == ["run", "capacity"]


def list_run_namespaces():
    """An earlier test on the same lab may have left one: a stopped run keeps its namespace until `cleanup`."""
    return set(list_names("namespaces", "--selector=stressor.dev/run"))


def run_smoke(operator):
    earlier_namespaces = list_run_namespaces()
    result = operator.run("run", "smoke")
    assert result.returncode == 0
    assert f"admission adds containers to the load pods ({SIDECAR_NAME})" in unwrap_text(result.stderr + result.stdout)
    report = operator.read_report()
    assert [phase["verdict"] for phase in report["phases"]] == ["pass"] * 4
    assert map_exclusions(report["plan"]) == PASSED_OVER
    assert "EXCLUDED no load on worker-c (NotReady); windows-a (Windows)" in unwrap_text(operator.succeed("report"))
    assert list_run_namespaces() <= earlier_namespaces


def run_night(operator, argv):
    """Run `nightly`, and after a refusal of some phases the command for the others. Return its arguments and result."""
    for _ in range(MAX_COMMANDS_PER_NIGHT):
        night = json.loads(operator.run(*argv, timeout_s=NIGHT_LIMIT_S).stdout)
        if "other_phases_command" not in night:
            return argv, night
        argv = parse_command(night["other_phases_command"])
    pytest.fail(f"the advised command was still refused after {MAX_COMMANDS_PER_NIGHT} tries")


def remove_worker(lab, name):
    """Drain the node, take its machine away and delete its Node, as an autoscaler does. `lab heal` brings it back."""
    run_kubectl("drain", name, "--force")
    faults.inject_fault(lab, LabFault.KUBELET, name, None)
    faults.inject_fault(lab, LabFault.CUT, name, None)
    run_kubectl("delete", "node", name)


@pytest.mark.timeout(SMOKE_LIMIT_S, func_only=True)
def test_smoke_passes_after_the_printed_advice_and_disturbs_no_other_pod(operator):
    assert len(list_names("pods", "--namespace", QUEUE_NAMESPACE, "--field-selector=status.phase=Pending")) == 2000
    containers = read_team_containers()
    prepare_as_advised(operator)
    run_smoke(operator)
    assert read_team_containers() == containers


@pytest.mark.evidence
@pytest.mark.timeout(SMOKE_LIMIT_S + CAPACITY_LIMIT_S + 2 * NIGHT_LIMIT_S, func_only=True)
def test_evidence_in_use(operator, record):
    """Smoke and two nights, between which the CPU search runs and a worker leaves. `-s` shows the output."""
    containers, staying_containers = read_team_containers(), read_team_containers([STAYING_WORKER])
    earlier_namespaces = list_run_namespaces()
    prepare_as_advised(operator)
    run_smoke(operator)
    # Without the option, the first night exits with 6, and advises it.
    argv, first_night = run_night(operator, ["nightly", "--pass-while-learning", "-o", "json"])
    # The rest takes half an hour, and compares with this night.
    assert first_night["exit_code"] == 0
    capacity = operator.run("run", "capacity", "--phases", "cpu", timeout_s=CAPACITY_LIMIT_S)
    assert read_team_containers() == containers

    remove_worker(operator.lab, LEAVING_WORKER)
    # A schedule repeats the command that worked.
    _, second_night = run_night(operator, argv)
    assert read_team_containers([STAYING_WORKER]) == staying_containers

    record({"commands": operator.transcript})
    assert [capacity.returncode, first_night["exit_code"], second_night["exit_code"]] == [0, 0, 0]
    assert first_night["figures_that_count"] > 0
    assert second_night["figures_that_count"] > 0
    assert map_exclusions(first_night) == PASSED_OVER
    assert map_exclusions(second_night) == {**PASSED_OVER, LEAVING_WORKER: "departed"}
    assert list_run_namespaces() <= earlier_namespaces
