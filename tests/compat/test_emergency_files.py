"""`abort`, `recover` and the snapshot check work from files that the released program left."""

import json
import os
import shutil
import signal
import subprocess
import time
import uuid
from contextlib import ExitStack

import pytest

from tests.compat.workspace import RELEASE, RELEASES, SECOND_RELEASE
from tests.support.sshd import running_sshd

LOOPBACK_INVENTORY = """\
all:
  vars: {{stressor_cluster: lab, stressor_bystanders_none: test, stressor_kubeconfig: missing}}
  children:
    control_plane:
      hosts:
        node1: {{ansible_host: 127.0.0.1, ansible_port: {port}}}
"""


@pytest.fixture
def run_id():
    """A run name of this test's own, so that the abort kills no other load on this machine."""
    name = f"t{uuid.uuid4().hex[:10]}"
    yield name
    shutil.rmtree(f"/run/stressor/{name}", ignore_errors=True)


@pytest.fixture
def start_process():
    def start(run):
        # Like a container, load has its own mount namespace: abort spares the host's processes.
        argv = ["unshare", "--mount", "sh", "-c", "echo ready; exec sleep 60"]
        env = {"PATH": os.environ["PATH"], "STRESSOR_RUN": run}
        process = stack.enter_context(subprocess.Popen(argv, env=env, stdout=subprocess.PIPE))
        stack.callback(process.kill)
        assert process.stdout.readline() == b"ready\n"
        return process

    with ExitStack() as stack:
        yield start


@pytest.mark.ssh
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_abort_through_released_lifeline_file_kills_load(workspace, run_id, start_process):
    text = workspace.lifeline.read_text()
    last_run = json.loads(text)["runs"][-1]["run"]
    lifeline = json.loads(text.replace(last_run, run_id))
    hosts = [host["name"] for host in lifeline["hosts"]]
    # Reopen the last run. Its deadline is in the past, so no killer stays behind for late pods.
    lifeline["runs"][-1] |= {"closed_unix_s": None, "started_unix_s": 1.0, "deadline_unix_s": 2.0}
    load, unrelated = start_process(run_id), start_process(f"{run_id}x")

    with running_sshd(workspace.path / "sshd") as sshd:
        for host in lifeline["hosts"]:
            (route,) = host["routes"]
            assert route["address"] == "127.0.0.1"
            route |= {"port": sshd.port, "key_path": sshd.key_path, "host_key": sshd.host_key}
            # The test's sshd has only this user.
            route["user"], host["become"] = "root", False
        workspace.lifeline.write_text(json.dumps(lifeline))
        output = workspace.run_json("abort", "--run", run_id, "--budget", "30")

    assert (output["process_exit_code"], output["verdict"]) == (0, "pass"), output
    assert {host["host"]: host["proven"] for host in output["hosts"]} == dict.fromkeys(hosts, True)
    assert any(host["state"] == "STOPPED" and host["stopped"] == 1 for host in output["hosts"])
    assert (load.poll(), unrelated.poll()) == (-signal.SIGKILL, None)

    # The abort closes the run and writes back everything else that it read.
    rewritten = json.loads(workspace.lifeline.read_text())
    assert rewritten["runs"][-1]["closed_unix_s"] is not None
    del lifeline["runs"][-1]["closed_unix_s"]
    assert list(find_changes(lifeline, rewritten)) == []


def find_changes(before, after, path=""):
    if isinstance(before, dict):
        for key, value in before.items():
            yield from find_changes(value, after[key], f"{path}.{key}")
    elif isinstance(before, list):
        for old, new in zip(before, after, strict=True):
            yield from find_changes(old, new, path)
    elif before != after:
        yield f"{path} is {after!r}, was {before!r}"


def resume_recovery(workspace, line_count):
    """Cut the released recovery journal after `line_count` lines, as if its process had just died,
    and recover again. The hosts refuse connections. Return the old and the new journal."""
    (path,) = workspace.state.glob("recover/lab/*.jsonl")
    old = [json.loads(line) for line in path.read_text().splitlines()][:line_count]
    old[0]["anchor_unix_s"] = time.time() - old[-1]["t"] - 1
    path.write_text("".join(json.dumps(record) + "\n" for record in old))

    output = workspace.run_json("recover", "--confirm", "lab", "--hold", "0", "--budget", "20")

    assert output["process_exit_code"] not in (0, 1, 2), output
    (new_path,) = set(workspace.state.glob("recover/lab/*.jsonl")) - {path}
    return old, [json.loads(line) for line in new_path.read_text().splitlines()]


@pytest.mark.slow
@pytest.mark.parametrize(("release", "run"), [(RELEASE, "r1798268980-55b917"), (SECOND_RELEASE, "r1798561390-5e125b")])
def test_recover_resumes_the_plan_in_a_released_journal(workspace, run):
    # The recovery journal of fcc26c1 is from a lab with other host names than its lifeline file.
    text = workspace.lifeline.read_text()
    workspace.lifeline.write_text(text.replace("cp-a", "node1").replace("cp-b", "node2").replace("cp-c", "node3"))

    old, new = resume_recovery(workspace, line_count=6)

    assert new[0]["run"] == old[0]["run"] == run
    assert new[1]["kind"] == "effect.PlanBegun"
    assert list(find_changes(old[1]["data"]["plan"], new[1]["data"]["plan"])) == []
    assert new[1]["data"]["done"] == [[0, "node1"], [0, "node2"], [0, "node3"]]


@pytest.mark.slow
def test_recover_starts_anew_after_a_finished_released_journal(workspace):
    old, new = resume_recovery(workspace, line_count=None)

    assert old[-1]["kind"] == "event.RecoveryEnded"
    assert new[0]["run"] != old[0]["run"]
    # No host answers the first abort, so it is repeated before the refusal.
    assert [record["data"]["plan"]["rung"] for record in new if record["kind"] == "effect.PlanBegun"] == ["R0", "R0"]


@pytest.mark.slow
def test_preflight_finds_the_snapshot_in_a_released_note(workspace):
    (path,) = workspace.state.glob("snapshots/lab/*.json")
    note = json.loads(path.read_text())
    # Preflight looks only at the size of a snapshot, so a file of zeros stands in for it.
    snapshot = workspace.path / "snapshot.db"
    snapshot.write_bytes(bytes(note["size_bytes"]))
    path.write_text(json.dumps(note | {"path": str(snapshot), "at_unix_s": time.time() - 7200}))
    inventory = workspace.path / "loopback.yaml"
    inventory.write_text(LOOPBACK_INVENTORY.format(port=workspace.closed_port))

    output = workspace.run_json("preflight", "--only", "snapshot", "--inventory", inventory)

    (finding,) = (item for item in output["findings"] if item["check"] == "snapshot" and not item["host"])
    assert finding["level"] == "pass"
    assert "2.0 h" in finding["text"]
