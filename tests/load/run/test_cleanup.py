"""`stressor cleanup`: its text, JSON and log output."""

import gzip
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.kube.api import ApiKube
from stressor.access.kube.job import build_namespace_manifests
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.model.hosts import Host, Route
from stressor.engine.journal.records import RecordKind
from stressor.load.run.cleanup.render import format_cleanup_json, format_cleanup_text
from stressor.load.run.cleanup.service import CleanupResult
from stressor.load.run.cleanup_process import build_cleanup_command
from tests.contract.kube.conftest import serve
from tests.support.child_process import run_isolated
from tests.support.fake_kube import FakeKube, MemoryApi

pytestmark = pytest.mark.slow
HEAD = ["schema_version", "verdict", "exit_code", "next_command"]
UNREACHABLE_HOST = Host("node1", (Route("127.0.0.1", 1),))
ENDED_JOURNAL = Path(__file__).parents[2] / "compat/df6fafe/state/runs/rc4e96a/journal.jsonl.gz"
UNUSED_PID = 2**22 + 1
CLEAN = CleanupResult("c", "r1", {"node1": None}, 3, ())


class CleanupEnv:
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

    def record_run(self, *hosts: str) -> None:
        entry = RunEntry(
            run="r1",
            started_unix_s=1.0,
            deadline_unix_s=2.0,
            journal_path="",
            namespace="stressor-r1",
            kubeconfig_path=str(self.path / "kubeconfig"),
            hosts=hosts,
        )
        lifeline.write_lifeline(self.state, Lifeline("c", 1.0, (UNREACHABLE_HOST,), (entry,)))

    def write_journal(self, run: str, *, has_verdict: bool, pid: int, modified_unix_s: int) -> None:
        header, *records = map(json.loads, gzip.decompress(ENDED_JOURNAL.read_bytes()).splitlines())
        header["pid"] = pid
        if not has_verdict:
            records = [record for record in records if record["kind"] != RecordKind.FINISH]
        path = lifeline.get_journal_path(self.state, run)
        path.parent.mkdir(parents=True)
        path.write_text("".join(json.dumps(line) + "\n" for line in (header, *records)))
        os.utime(path, (modified_unix_s, modified_unix_s))

    def run_stressor(self, *args: str) -> subprocess.CompletedProcess[str]:
        return run_isolated(sys.executable, "-m", "stressor", *args, state=self.state)


@pytest.fixture
def cleanup_env(tmp_path: Path) -> Iterator[CleanupEnv]:
    api = MemoryApi()
    server = serve(api)
    yield CleanupEnv(tmp_path, server.server_address[1], api)
    server.shutdown()
    server.server_close()


@pytest.mark.ci
def test_clean_run_exits_0_and_is_closed(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run()
    done = cleanup_env.run_stressor("cleanup", "--run", "r1")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == [
        "api    nothing found",
        "scope  not checked: other runs",
        "scope  not checked: hosts outside the run (node1)",
        "scope  not checked: etcd keys (the run's journal cannot be read)",
        "CLEAN  nothing of run r1 is left",
    ]
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(cleanup_env.state, "c")).open_runs == ()


@pytest.mark.parametrize(
    ("has_verdict", "pid", "exit_code", "last_words"),
    [
        (True, UNUSED_PID, 0, "nothing of run r1 is left"),
        (False, UNUSED_PID, 2, "clean up: stressor cleanup r1"),
        (True, 1, 2, "clean up: stressor cleanup r1"),
    ],
)
def test_latest_run_is_the_default_only_if_it_has_ended(
    cleanup_env: CleanupEnv, has_verdict: bool, pid: int, exit_code: int, last_words: str
) -> None:
    cleanup_env.record_run()
    cleanup_env.write_journal("r2", has_verdict=True, pid=UNUSED_PID, modified_unix_s=1)
    cleanup_env.write_journal("r1", has_verdict=has_verdict, pid=pid, modified_unix_s=2)
    kube = FakeKube(cleanup_env.api)
    manifests = build_namespace_manifests(run="r1", namespace="stressor-r1", jobs=1, host_path=False)
    kube.apply_namespace(manifests, deadline_s=1.0)
    done = cleanup_env.run_stressor("cleanup")
    assert done.returncode == exit_code
    assert (done.stdout + done.stderr).endswith(f"{last_words}\n")
    is_removed = not kube.list_leftovers("r1", deadline_s=1.0)
    assert is_removed is (exit_code == 0)


def test_dry_run_lists_objects_without_deleting(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run("node1")
    kube = FakeKube(cleanup_env.api)
    manifests = build_namespace_manifests(run="r1", namespace="stressor-r1", jobs=1, host_path=False)
    kube.apply_namespace(manifests, deadline_s=1.0)
    done = cleanup_env.run_stressor("cleanup", "--run", "r1", "--dry-run")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines()[:2] == [
        "host   node1: its load, units, folder and scratch files",
        "api    Namespace stressor-r1",
    ]
    assert kube.list_leftovers("r1", deadline_s=1.0)
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(cleanup_env.state, "c")).open_runs


@pytest.mark.ci
def test_complaint_24_leftovers_of_a_dead_run_are_removed(cleanup_env: CleanupEnv) -> None:
    """Only the entry that the run wrote before its first Job remains."""
    cleanup_env.record_run()
    kube = FakeKube(cleanup_env.api)
    manifests = build_namespace_manifests(run="r1", namespace="stressor-r1", jobs=1, host_path=False)
    kube.apply_namespace(manifests, deadline_s=1.0)
    assert kube.list_leftovers("r1", deadline_s=1.0)
    done = cleanup_env.run_stressor("cleanup", "--run", "r1")
    assert (done.returncode, done.stderr) == (0, "")
    assert kube.list_leftovers("r1", deadline_s=1.0) == ()


def test_json_reports_pass_when_nothing_is_left(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run()
    done = cleanup_env.run_stressor("cleanup", "--run", "r1", "-o", "json")
    document = json.loads(done.stdout)
    assert list(document)[:4] == HEAD
    assert (done.returncode, document["verdict"], document["exit_code"]) == (0, "pass", 0)
    assert document["next_command"] == "stressor report r1"
    assert (document["cluster"], document["run"], document["objects_deleted"]) == ("c", "r1", 0)


@pytest.mark.ci
def test_json_reports_fail_for_unproven_host(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run("node1", "lost")
    done = cleanup_env.run_stressor("cleanup", "--run", "r1", "-o", "json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["verdict"], document["exit_code"]) == (4, "fail", 4)
    assert document["next_command"] == "stressor cleanup --run r1"
    assert [(host["host"], host["tidied"]) for host in document["hosts"]] == [("node1", False), ("lost", False)]
    assert "UNREACHABLE" in document["hosts"][0]["detail"]
    assert "no route in the lifeline file" in document["hosts"][1]["detail"]
    assert lifeline.read_lifeline(lifeline.get_lifeline_path(cleanup_env.state, "c")).open_runs != ()


def test_cleanup_started_by_the_run_keeps_the_lock(cleanup_env: CleanupEnv) -> None:
    """The run may still work on etcd. A manual cleanup releases the lock of a killed run."""
    cleanup_env.record_run()
    kube = ApiKube(cleanup_env.api)
    lease_args = {"holder": "ann@desk", "run": "r1", "abort_command": "stressor abort"}
    kube.acquire_lease(**lease_args, expires_s=60, deadline_s=5.0)
    command = build_cleanup_command("r1", suspend_only=False)
    done = run_isolated(*command, state=cleanup_env.state)
    assert (done.returncode, json.loads(done.stdout)["objects_left"]) == (0, [])
    assert kube.read_lease(deadline_s=5.0) is not None
    assert cleanup_env.run_stressor("cleanup", "--run", "r1").returncode == 0
    assert kube.read_lease(deadline_s=5.0) is None


@pytest.mark.ci
def test_i11_lock_stays_while_a_host_is_not_proven(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run("node1")
    kube = ApiKube(cleanup_env.api)
    kube.acquire_lease(holder="ops", run="r1", abort_command="", expires_s=60, deadline_s=5.0)
    assert cleanup_env.run_stressor("cleanup", "--run", "r1").returncode == 4
    assert kube.read_lease(deadline_s=5.0) is not None


@pytest.mark.ci
def test_complaint_11_run_stays_open_while_load_may_be_alive(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run("node1")
    for args in (("abort", "--budget", "1"), ("cleanup",)):
        assert cleanup_env.run_stressor(*args, "--run", "r1").returncode == 4
        (open_run,) = lifeline.read_lifeline(lifeline.get_lifeline_path(cleanup_env.state, "c")).open_runs
        assert (open_run.run, open_run.hosts) == ("r1", ("node1",))


def test_suspend_reports_unknown_verdict(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run()
    done = cleanup_env.run_stressor("cleanup", "--run", "r1", "--suspend", "-o", "json")
    document = json.loads(done.stdout)
    assert list(document)[:4] == HEAD
    assert (done.returncode, document["verdict"], document["exit_code"]) == (0, "unknown", 0)
    assert document["suspended"] == []
    assert document["next_command"] == "stressor abort --cluster c --run r1"


def test_text_ends_with_verdict_or_next_command() -> None:
    assert (
        format_cleanup_text(CLEAN)
        == "api    3 objects deleted\nscope  not checked: other runs\nCLEAN  nothing of run r1 is left\n"
    )
    incomplete = replace(CLEAN, host_problems={"n": "n: \x1b[2J"}, deleted=None, leftovers=("API objects: down",))
    assert format_cleanup_text(incomplete).splitlines() == [
        "LEFT   n: \\x1b[2J",
        "LEFT   API objects: down",
        "NEXT   stressor cleanup --run r1",
    ]
    assert json.loads(format_cleanup_json(incomplete))["objects_deleted"] is None


def test_log_records_each_host_and_the_api(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run("node1")
    file = cleanup_env.path / "stressor.log"
    done = cleanup_env.run_stressor("-v", "--log-file", str(file), "cleanup", "--run", "r1")
    started, scanned, cleaned, ended = file.read_text().splitlines()
    assert 'event="cleanup started" run=r1 cluster=c hosts=node1' in started
    assert 'event="cleanup ended" run=r1 exit_code=4 problems="node1 UNREACHABLE' in ended
    assert 'level=info event="host scanned" run=r1 node=node1 state=UNREACHABLE' in scanned
    assert 'event="api cleaned" run=r1 deleted=0 left=' in cleaned
    assert done.stderr == file.read_text()
    assert "event=" not in done.stdout
    quiet = cleanup_env.run_stressor("cleanup", "--run", "r1")
    assert quiet.stderr == ""


@pytest.mark.parametrize("args", [(), ("--suspend",)])
def test_broken_config_file_does_not_block_cleanup(cleanup_env: CleanupEnv, args: tuple[str, ...]) -> None:
    cleanup_env.record_run()
    broken = cleanup_env.path / "broken.yaml"
    broken.write_text("inventroy: x\n")
    env = ("env", f"STRESSOR_CONFIG={broken}")
    call = (sys.executable, "-m", "stressor", "cleanup", "--run", "r1", *args)
    done = run_isolated(*env, *call, state=cleanup_env.state)
    assert done.returncode == 0, done.stderr
    warned = f"WARNING  {broken}:1: unknown key `inventroy`" in done.stderr
    assert warned is not bool(args), "cleanup --suspend reads no config file"


def test_unwritable_log_file_does_not_block_cleanup(cleanup_env: CleanupEnv) -> None:
    cleanup_env.record_run()
    done = cleanup_env.run_stressor("--log-file", "/nowhere/x.log", "cleanup", "--run", "r1")
    assert done.returncode == 0
    assert "WARNING  /nowhere/x.log: cannot open the log file: " in done.stderr
