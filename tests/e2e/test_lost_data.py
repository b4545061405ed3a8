"""Members lose their data while their hosts keep running. The operator types only what stressor prints."""

import json
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from stressor.lab.access import home
from stressor.lab.components import LabNode
from stressor.lab.versions import DEFAULT_ETCD
from tests.e2e.access import CONTROL_PLANE, FROM_CHECKOUT, Operator, start_profile
from tests.e2e.harness import LabHarness
from tests.e2e.quorum_loss import delete_data, delete_data_at_once, etcdctl, get_data_hashes

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(1800)]

MAX_COMMANDS, WAIT_S = 4, 30.0
NEXT_COMMAND = re.compile(r"^(?:next:?)? *(stressor .*)$", re.MULTILINE | re.IGNORECASE)


@dataclass(frozen=True)
class Loss:
    hosts: tuple[str, ...]
    flavour: str = "kubeadm"
    etcd_version: str = DEFAULT_ETCD
    delete: Callable = delete_data


LOSSES = {
    "joined": Loss(("cp-b",)),
    "first": Loss(("cp-a",)),
    "first-and-joined": Loss(("cp-a", "cp-b")),
    "all": Loss(("cp-a", "cp-b", "cp-c"), delete=delete_data_at_once),
    "two-under-systemd": Loss(("cp-a", "cp-b"), "systemd", "3.5"),
}


@pytest.fixture
def loss(request):
    return LOSSES[request.param]


@pytest.fixture
def operator(loss, tmp_path):
    """A new lab for each loss, because a recovery changes the flags with which an emptied member starts."""
    down = (*FROM_CHECKOUT, "lab", "down")
    subprocess.run(down, check=True, timeout=300)
    lab = start_profile("stock", loss.flavour, "--etcd-version", loss.etcd_version)
    lab.state.append("folders", str(lab.paths.access))
    home.write_direct_ssh_files(lab)
    home.write_kubeconfig(lab)
    yield Operator(lab, tmp_path)
    subprocess.run(down, check=True, timeout=300)


def move_leader_to_survivor(members, loss):
    """A new leader refills an emptied member by itself. One that stays in office is the harder case."""
    survivors = [member for member in members if member.host.name not in loss.hosts]
    if not survivors:
        return
    (status,) = json.loads(etcdctl(survivors[0], "endpoint", "status", "-w", "json"))
    target_id, leader_id = status["Status"]["header"]["member_id"], status["Status"]["leader"]
    if target_id == leader_id:
        return
    for member in members:
        (status,) = json.loads(etcdctl(member, "endpoint", "status", "-w", "json"))
        if status["Status"]["header"]["member_id"] == leader_id:
            etcdctl(member, "move-leader", f"{target_id:x}")


def follow_printed_commands(operator):
    """Start with `diagnose`, and end when a confirmed command succeeds or no command is printed."""
    argv = ["diagnose"]
    for _ in range(MAX_COMMANDS):
        result = operator.run(*argv)
        commands = NEXT_COMMAND.findall(result.stderr + result.stdout)
        if result.returncode == 0 and ("--confirm" in argv or not commands):
            return
        assert commands, "the operator is left without a command"
        argv = shlex.split(commands[-1])[1:]
    pytest.fail(f"the cluster does not work after {MAX_COMMANDS} commands")


@pytest.fixture
def result(request, record):
    """A failure is recorded too, so that it replaces an earlier success."""
    result = {"title": request.node.callspec.id.replace("-", " "), "is_recovered": False}
    yield result
    record(result)


@pytest.mark.parametrize("loss", LOSSES, indirect=True)
def test_evidence_lost_data(loss, operator, result):
    lab, bed = operator.lab, LabHarness.from_lab()
    members = [LabNode(lab.state, lab.paths, host) for host in lab.state.record.hosts if host.name in CONTROL_PLANE]
    move_leader_to_survivor(members, loss)
    operator.succeed("init")
    bed.kubectl("create", "configmap", "before-snapshot", "-n", "default")
    operator.succeed("etcd", "snapshot", "--out", "backup.db")
    bed.kubectl("create", "configmap", "after-snapshot", "-n", "default")
    operator.transcript.clear()

    loss.delete([member for member in members if member.host.name in loss.hosts])
    time.sleep(WAIT_S)
    follow_printed_commands(operator)

    voters = json.loads(etcdctl(members[0], "member", "list", "-w", "json"))["members"]
    assert sorted(voter["name"] for voter in voters if not voter.get("isLearner")) == CONTROL_PLANE
    has_survivor = len(loss.hosts) < len(members)
    for member in members:
        keys = etcdctl(member, "get", "--prefix", "--keys-only", "/registry/configmaps/default/")
        assert ("before-snapshot" in keys, "after-snapshot" in keys) == (True, has_survivor)
    assert len(get_data_hashes(members)) == 1
    bed.wait_until_ready()
    steps = [{"exit_code": step["exit_code"], "took_s": step["took_s"]} for step in operator.transcript]
    operator.succeed("diagnose")
    result.update(is_recovered=True, commands=steps)
