"""`cleanup` and `unlock` claim only what they checked. The API is imitated, and so are unlock's hosts."""

import os
import subprocess
import time
from contextlib import ExitStack
from dataclasses import replace
from unittest.mock import Mock

import pytest

from stressor.access.state.known_clusters import write_known_uid
from stressor.access.state.lifeline import Lifeline, RunEntry, get_state_dir, write_lifeline
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host, Transport
from stressor.load.run.cleanup import service as cleanup
from stressor.load.run.cleanup.render import format_cleanup_text
from stressor.load.run.unlock import service as unlock
from stressor.load.run.unlock.render import format_unlock_text
from stressor.safety.guard.cleanup import _SCRIPT
from tests.load.run.test_unlock import STAT, acquire_lock, build_reading
from tests.safety.guard.trees import new_run_id, start_process_tree
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.sshd import running_sshd

EMPTY = build_reading(folder=("none",))
GUARDED = build_reading(folder=("read",), run=("r2",), guard=(f"r2 9 77 {STAT}",))
UNPROVEN = build_reading(folder=("read",), run=("r2",))


@pytest.fixture
def kube(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path / "state"))
    assert get_state_dir(os.environ) == tmp_path / "state"
    kube = FakeKube()
    for service in (cleanup, unlock):
        monkeypatch.setattr(service, "open_run_cluster", lambda _: kube)
    return kube


def record_run(run, *hosts):
    entry = RunEntry(run, 1.0, 2.0, "", "ns", None, tuple(host.name for host in hosts))
    write_lifeline(get_state_dir(os.environ), Lifeline("c", 1.0, (*hosts, Host("outside", ())), (entry,)))
    return entry


def run_unlock(monkeypatch, inside=EMPTY, outside=EMPTY):
    record_run("r1", Host("inside", ()))
    readings = {"inside": inside, "outside": outside}
    monkeypatch.setattr(unlock, "read_host_states", lambda hosts, _: {host.name: readings[host.name] for host in hosts})
    host_locks, result = unlock.unlock_run("r1", None)
    return result.code, " ".join(" ".join(format_unlock_text("r1", host_locks, result)).split())


@pytest.mark.parametrize(
    ("inside", "outside", "code", "text"),
    [
        (EMPTY, EMPTY, 0, "- scope locks and stored proofs only; no host was scanned for load UNLOCK"),
        (GUARDED, EMPTY, 5, "run r2 has a guard on inside"),
        (EMPTY, GUARDED, 5, "run r2 has a guard on outside"),
        (UNPROVEN, EMPTY, 0, "WARNING run r2 is not proven dead on inside"),
        (EMPTY, None, 0, "WARNING no answer from outside"),
        (EMPTY, build_reading(), 0, "WARNING no answer from outside"),
    ],
)
def test_i12_unlock_of_a_stale_run_reports_other_runs_and_hosts(kube, monkeypatch, inside, outside, code, text):
    acquire_lock(kube)
    exit_code, output = run_unlock(monkeypatch, inside, outside)
    assert exit_code == code
    assert text in output
    assert kube.read_lease(deadline_s=1.0) is None


def test_i12_unlock_does_not_call_another_cluster_unlocked(kube, monkeypatch):
    record_run("r1")
    write_known_uid(get_state_dir(os.environ), "c", "first")
    for uid, expected in (("first", 0), ("second", 4)):
        monkeypatch.setattr(FakeKube, "get_cluster_uid", Mock(return_value=uid))
        assert run_unlock(monkeypatch)[0] == expected


def test_i12_unlock_reports_a_lease_that_another_run_took_meanwhile(kube, monkeypatch):
    acquire_lock(kube)
    release = kube.release_lease

    def hand_over(_, lease, deadline_s):
        release(lease, deadline_s=deadline_s)
        acquire_lock(kube, "r2")

    monkeypatch.setattr(FakeKube, "release_lease", hand_over)
    assert unlock.release_lease("r1", kube, kube.api.unix_s).refusal_code == "cluster-locked"


def test_i12_cleanup_is_not_clean_while_the_run_renews_its_lease(kube):
    acquire_lock(kube)
    kube.api.inject_fault(ApiFault("DELETE", "/leases/", status=409))
    result = cleanup.clean_up_run("c", record_run("r1"), 5.0, Mock(), keep_lock=False)
    assert result.exit_code == 4
    assert "LEFT   Lease: renewed by ann@desk:7" in format_cleanup_text(result)


@pytest.mark.parametrize(
    ("problem", "keep_lock", "is_recorded"), [(None, False, True), ("UNREACHABLE", False, False), (None, True, False)]
)
def test_i5_cleanup_records_a_proof_only_after_a_clean_second_scan(kube, monkeypatch, problem, keep_lock, is_recorded):
    record = Mock()
    monkeypatch.setattr("stressor.load.run.cleanup.reboots.record_verified_hosts", record)
    monkeypatch.setattr(cleanup, "_clean_up_hosts", Mock(side_effect=[{"n1": None}, {"n1": problem}]))
    cleanup.clean_up_run("c", record_run("r1"), 5.0, Mock(), keep_lock=keep_lock)
    assert record.called is is_recorded


@pytest.mark.parametrize(("is_api_down", "age_s", "is_kept"), [(True, 5, True), (True, 90, False), (False, 5, False)])
def test_i3_cleanup_keeps_the_late_start_loop_while_a_pod_can_start(
    kube, monkeypatch, tmp_path, is_api_down, age_s, is_kept
):
    journal = tmp_path / "journal.jsonl"
    journal.touch()
    os.utime(journal, (0, time.time() - age_s))
    clean_up_hosts = Mock(side_effect=[{"n1": None}, {"n1": None}])
    monkeypatch.setattr(cleanup, "_clean_up_hosts", clean_up_hosts)
    if is_api_down:
        monkeypatch.setattr(FakeKube, "delete_run", Mock(side_effect=KubeError("no response")))
    result = cleanup.clean_up_run(
        "c", replace(record_run("r1"), journal_path=str(journal)), 5.0, Mock(), keep_lock=False
    )
    assert [call.kwargs["remove_files"] for call in clean_up_hosts.call_args_list] == [False, not is_kept]
    assert ("n1: files kept" in format_cleanup_text(result)) is is_kept


@pytest.mark.ssh
def test_i12_cleanup_kills_load_that_starts_late_and_spares_a_colleagues_run(kube, monkeypatch, tmp_path):
    run, other_run = new_run_id(), new_run_id()
    acquire_lock(kube, other_run)
    delete_run, late_loads = kube.delete_run, []
    with running_sshd(tmp_path / "sshd") as sshd, start_process_tree(env_run=other_run) as other, ExitStack() as stack:

        def start_load_and_delete(_, run, deadline_s):
            late_loads.append(stack.enter_context(start_process_tree(env_run=run)))
            return delete_run(run, deadline_s=deadline_s)

        monkeypatch.setattr(FakeKube, "delete_run", start_load_and_delete)
        result = cleanup.clean_up_run("c", record_run(run, sshd.host(Transport.PARAMIKO)), 5.0, Mock(), keep_lock=False)
        assert result.problems == ()
        assert late_loads[0].pids == []
        assert other.pids
    assert kube.read_lease(deadline_s=1.0).run == other_run
    assert "not checked: other runs" in format_cleanup_text(result)


@pytest.mark.parametrize(
    ("systemctl", "find", "problem"),
    [
        ("exit 5", "exit 0", ""),
        ("exit 1", "exit 0", ""),
        ('[ "$1" = is-active ]', "exit 0", "stressor-r1.timer has not stopped"),
        ("exit 0", "exit 1", "scratch files may remain"),
    ],
)
def test_i12_cleanup_script_reports_what_it_could_not_remove(tmp_path, systemctl, find, problem):
    for name, body in (("systemctl", systemctl), ("find", find)):
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    argv = ("sh", "-c", _SCRIPT.replace("/run/stressor", str(tmp_path)), "cleanup", "r1", str(tmp_path))
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=20, check=False)
    assert done.returncode == (1 if problem else 0)
    assert problem in done.stderr


def test_cleanup_script_removes_a_directory_that_a_guard_writes_to(tmp_path):
    """The imitated guard writes without a pause. A real one writes a few times a second."""
    base = tmp_path / "run"
    directory = base / "r1"
    directory.mkdir(parents=True)
    # These keep `rm` busy for long enough that the writer gets a turn, also on one core.
    for number in range(2000):
        (directory / f"file.{number}").touch()
    (tmp_path / "systemctl").write_text("#!/bin/sh\nexit 5\n")
    (tmp_path / "systemctl").chmod(0o755)
    write = 'number=0; echo started; while echo >"$1/answer.$number"; do number=$((number + 1)); done'
    argv = ("sh", "-c", _SCRIPT.replace("/run/stressor", str(base)), "cleanup", "r1", "")
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    with subprocess.Popen(("timeout", "20", "sh", "-c", write, "guard", directory), stdout=subprocess.PIPE) as guard:
        guard.stdout.readline()
        done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=20, check=False)
        guard.terminate()
    assert (done.returncode, done.stderr) == (0, "")
    assert list(base.iterdir()) == []
