"""Scratch directories are created only where that is safe. The host's script runs here, in a temporary directory."""

import os
import stat
import subprocess
from dataclasses import replace

import pytest

from stressor.access.ssh.base import Completed, Unreachable, UnreachableReason
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.safety.storage import scratch
from stressor.safety.storage.scratch import DEFAULT_SCRATCH_DIR, ScratchDirectory
from tests.support.paths import ROOT

WORKER = Host("w1", (), frozenset({Role.WORKER}))


class LocalShell:
    def __init__(self, outcome=None):
        self.outcome = outcome

    def run(self, argv, *, deadline_s):
        if self.outcome is not None:
            return self.outcome
        done = subprocess.run(argv, capture_output=True, timeout=deadline_s, check=False)
        return Completed(done.returncode, done.stdout, done.stderr, 0.0)

    def close(self):
        pass


@pytest.fixture(autouse=True)
def use_an_owner_that_needs_no_root(monkeypatch):
    if os.getuid() != 0:
        monkeypatch.setattr(scratch, "_OWNER", f"{os.getuid()}:{os.getgid()}")


def create(path, host=WORKER, outcome=None):
    (result,) = scratch.create_scratch_directories([ScratchDirectory(host, str(path))], lambda _: LocalShell(outcome))
    return result


@pytest.mark.parametrize("name", ["scratch", "-p a b; $(echo c) *"])
def test_missing_directory_is_created_for_the_load_user(tmp_path, name):
    assert create(f"{tmp_path}/{name}/").is_created
    assert os.listdir(tmp_path) == [name]
    status = (tmp_path / name).stat()
    assert (stat.S_IMODE(status.st_mode), status.st_uid) == (0o700, os.getuid() or 65534)


def test_existing_directory_is_not_changed(tmp_path):
    tmp_path.chmod(0o751)
    result = create(tmp_path)
    assert (result.is_created, result.problem) == (False, "")
    assert (stat.S_IMODE(tmp_path.stat().st_mode), tmp_path.stat().st_uid) == (0o751, os.getuid())


@pytest.mark.parametrize(
    ("path", "problem"),
    [
        ("dangling", "symbolic link"),
        ("link/scratch", "symbolic link"),
        ("unmounted/scratch", "parent directory is missing"),
        ("file", "a file of that name"),
        ("etcd/scratch", "etcd's data directory"),
        ("real/../etcd/scratch", "`..`"),
    ],
)
def test_unsafe_path_is_reported_and_nothing_is_created(tmp_path, path, problem):
    (tmp_path / "real").mkdir()
    (tmp_path / "etcd").mkdir()
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("real")
    (tmp_path / "dangling").symlink_to("real/missing")
    before = sorted(tmp_path.rglob("*"))
    assert problem in create(tmp_path / path, replace(WORKER, etcd_data_dir=str(tmp_path / "etcd"))).problem
    assert sorted(tmp_path.rglob("*")) == before


def test_directory_whose_owner_cannot_be_set_is_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(scratch, "_OWNER", "no-such-user")
    assert "chown" in create(tmp_path / "scratch").problem
    assert os.listdir(tmp_path) == []


@pytest.mark.parametrize("outcome", [Unreachable("w1", UnreachableReason.AUTH, "refused"), Completed(0, b"", b"", 0.0)])
def test_i11_missing_answer_is_a_problem(tmp_path, outcome):
    assert create(tmp_path / "scratch", outcome=outcome).problem


def test_only_workers_and_only_declared_paths_are_chosen():
    declared = replace(WORKER, name="w2", scratch_dir="/srv/scratch")
    others = [Host(role.value, (), frozenset({role})) for role in (Role.CONTROL_PLANE, Role.ETCD, Role.BYSTANDER)]
    inventory = Inventory("c", (WORKER, declared, *others))
    expected = (ScratchDirectory(WORKER, DEFAULT_SCRATCH_DIR), ScratchDirectory(declared, "/srv/scratch"))
    assert scratch.list_worker_directories(inventory) == expected
    paths = {"w1": (DEFAULT_SCRATCH_DIR, "/srv/scratch"), "w2": ("/srv/scratch", "/mnt/typo")}
    assert scratch.list_planned_directories(inventory, paths) == expected


def test_default_is_the_path_of_the_builtin_disk_suite():
    assert f"host_path: {DEFAULT_SCRATCH_DIR}" in (ROOT / "phases" / "disk.yaml").read_text()
