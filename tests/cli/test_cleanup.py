"""`stressor cleanup`: its text, JSON and log output."""

import json
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.cli.cleanup import Outcome, as_json, as_text
from stressor.cli.wiring import _cleanup_argv
from stressor.kube.verbs import ApiKube
from stressor.lifeline import Lifeline, RunEntry
from stressor.model import Host, Route
from stressor.testing.kube import FakeKube, MemoryApi
from stressor.workloads.job import build_namespace_manifests
from tests.cli.child import run
from tests.contract.kube.conftest import serve

pytestmark = [pytest.mark.slow, pytest.mark.ci]
HEAD = ["schema_version", "verdict", "exit_code", "next_command"]
DEAD_END = Host("node1", (Route("127.0.0.1", 1),))
CLEAN = Outcome("c", "r1", {"node1": None}, 3, ())


class Desk:
    """A state directory with one run, and an API on loopback."""

    def __init__(self, path: Path, port: int, api: MemoryApi) -> None:
        self.path, self.state, self.api = path, path / "state", api
        config = {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{port}"}}],
            "users": [{"name": "u", "user": {"token": "sesame"}}],
        }
        (path / "kubeconfig").write_text(json.dumps(config))

    def knows(self, *hosts: str) -> None:
        entry = RunEntry(
            run="r1",
            started_unix_s=1.0,
            deadline_unix_s=2.0,
            journal_path="",
            namespace="stressor-r1",
            kubeconfig_path=str(self.path / "kubeconfig"),
            hosts=hosts,
        )
        lifeline.write_lifeline(self.state, Lifeline("c", 1.0, (DEAD_END,), (entry,)))

    def stressor(self, *words: str) -> subprocess.CompletedProcess[str]:
        return run(sys.executable, "-m", "stressor", *words, state=self.state)


@pytest.fixture
def desk(tmp_path: Path) -> Iterator[Desk]:
    api = MemoryApi()
    server = serve(api)
    yield Desk(tmp_path, server.server_address[1], api)
    server.shutdown()
    server.server_close()


def test_nothing_left_is_exit_0_and_closes_the_run(desk: Desk) -> None:
    desk.knows()
    done = desk.stressor("cleanup", "--run", "r1")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == "api    nothing found\nCLEAN  nothing of run r1 is left\n"
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(desk.state, "c")).open_runs == ()


def test_a_dry_run_names_what_would_go_and_leaves_it(desk: Desk) -> None:
    desk.knows("node1")
    kube = FakeKube(desk.api)
    manifests = build_namespace_manifests(run="r1", namespace="stressor-r1", jobs=1, host_path=False)
    kube.apply_namespace(manifests, deadline_s=1.0)
    done = desk.stressor("cleanup", "--run", "r1", "--dry-run")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines()[:2] == [
        "host   node1: its load, units, folder and scratch files",
        "api    Namespace stressor-r1",
    ]
    assert kube.list_leftovers("r1", deadline_s=1.0)
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(desk.state, "c")).open_runs


def test_complaint_24_what_a_run_left_that_died_is_found_and_removed(desk: Desk) -> None:
    """Only the entry that the run wrote before its first Job remains."""
    desk.knows()
    kube = FakeKube(desk.api)
    manifests = build_namespace_manifests(run="r1", namespace="stressor-r1", jobs=1, host_path=False)
    kube.apply_namespace(manifests, deadline_s=1.0)
    assert kube.list_leftovers("r1", deadline_s=1.0)
    done = desk.stressor("cleanup", "--run", "r1")
    assert (done.returncode, done.stderr) == (0, "")
    assert kube.list_leftovers("r1", deadline_s=1.0) == ()


def test_json_of_a_clean_up_that_left_nothing(desk: Desk) -> None:
    desk.knows()
    done = desk.stressor("cleanup", "--run", "r1", "-o", "json")
    said = json.loads(done.stdout)
    assert list(said)[:4] == HEAD
    assert (done.returncode, said["verdict"], said["exit_code"]) == (0, "pass", 0)
    assert said["next_command"] == "stressor report r1"
    assert (said["cluster"], said["run"], said["objects_deleted"]) == ("c", "r1", 0)


def test_json_of_a_host_that_was_not_proven(desk: Desk) -> None:
    desk.knows("node1", "lost")
    done = desk.stressor("cleanup", "--run", "r1", "-o", "json")
    said = json.loads(done.stdout)
    assert (done.returncode, said["verdict"], said["exit_code"]) == (4, "fail", 4)
    assert said["next_command"] == "stressor cleanup --run r1"
    assert [(host["host"], host["tidied"]) for host in said["hosts"]] == [
        ("node1", False),
        ("lost", False),
    ]
    assert "UNREACHABLE" in said["hosts"][0]["detail"]
    assert "no route in the lifeline file" in said["hosts"][1]["detail"]
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(desk.state, "c")).open_runs != ()


def test_a_run_that_cleans_up_after_itself_keeps_its_lock(desk: Desk) -> None:
    """The run may still work on etcd. A manual cleanup releases the lock of a killed run."""
    desk.knows()
    kube = ApiKube(desk.api)
    known = {"holder": "ann@desk", "run": "r1", "abort_command": "stressor abort"}
    kube.acquire_lease(**known, expires_s=60, deadline_s=5.0)
    own = _cleanup_argv("r1", suspend_only=False)
    assert run(*own, state=desk.state).returncode == 0
    assert kube.read_lease(deadline_s=5.0) is not None
    assert desk.stressor("cleanup", "--run", "r1").returncode == 0
    assert kube.read_lease(deadline_s=5.0) is None


def test_i11_lock_stays_while_a_host_is_not_proven(desk: Desk) -> None:
    desk.knows("node1")
    kube = ApiKube(desk.api)
    kube.acquire_lease(holder="ops", run="r1", abort_command="", expires_s=60, deadline_s=5.0)
    assert desk.stressor("cleanup", "--run", "r1").returncode == 4
    assert kube.read_lease(deadline_s=5.0) is not None


def test_complaint_11_a_run_is_kept_on_file_while_its_load_may_live(desk: Desk) -> None:
    desk.knows("node1")
    for words in (("abort", "--budget", "1"), ("cleanup",)):
        assert desk.stressor(*words, "--run", "r1").returncode == 4
        (kept,) = lifeline.read_lifeline(lifeline.get_lifeline_path(desk.state, "c")).open_runs
        assert (kept.run, kept.hosts) == ("r1", ("node1",))


def test_suspended_is_no_word_on_the_load(desk: Desk) -> None:
    desk.knows()
    done = desk.stressor("cleanup", "--run", "r1", "--suspend", "-o", "json")
    said = json.loads(done.stdout)
    assert list(said)[:4] == HEAD
    assert (done.returncode, said["verdict"], said["exit_code"]) == (0, "unknown", 0)
    assert said["suspended"] == []
    assert said["next_command"] == "stressor abort --cluster c --run r1"


def test_text_ends_in_the_verdict_or_in_what_comes_next() -> None:
    assert as_text(CLEAN) == "api    3 objects deleted\nCLEAN  nothing of run r1 is left\n"
    left = replace(CLEAN, troubles={"n": "n: \x1b[2J"}, deleted=None, left=("API objects: down",))
    assert as_text(left).splitlines() == [
        "LEFT   n: \\x1b[2J",
        "LEFT   API objects: down",
        "NEXT   stressor cleanup --run r1",
    ]
    assert json.loads(as_json(left))["objects_deleted"] is None


def test_the_log_says_what_was_done_where(desk: Desk) -> None:
    desk.knows("node1")
    file = desk.path / "stressor.log"
    done = desk.stressor("-v", "--log-file", str(file), "cleanup", "--run", "r1")
    asked, cleaned = file.read_text().splitlines()
    assert 'level=info event="host scanned" run=r1 node=node1 state=UNREACHABLE' in asked
    assert 'event="api cleaned" run=r1 deleted=0 left=' in cleaned
    assert done.stderr == file.read_text()
    assert "event=" not in done.stdout
    quiet = desk.stressor("cleanup", "--run", "r1")
    assert quiet.stderr == ""


@pytest.mark.parametrize("args", [(), ("--suspend",)])
def test_a_broken_config_file_keeps_nobody_from_cleaning_up(desk: Desk, words: tuple[str, ...]) -> None:
    desk.knows()
    broken = desk.path / "broken.yaml"
    broken.write_text("inventroy: x\n")
    env = ("env", f"STRESSOR_CONFIG={broken}")
    call = (sys.executable, "-m", "stressor", "cleanup", "--run", "r1", *words)
    done = run(*env, *call, state=desk.state)
    assert done.returncode == 0, done.stderr
    warned = f"WARNING  {broken}:1: unknown key `inventroy`" in done.stderr
    assert warned is not bool(words), "cleanup --suspend reads no config file"


def test_a_log_that_cannot_be_opened_keeps_nobody_from_cleaning_up(desk: Desk) -> None:
    desk.knows()
    done = desk.stressor("--log-file", "/nowhere/x.log", "cleanup", "--run", "r1")
    assert done.returncode == 0
    assert "WARNING  /nowhere/x.log: the log cannot be written: " in done.stderr
