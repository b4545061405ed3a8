"""Load on the file system of an etcd's WAL is shared, wherever that WAL is configured.

The host is this machine with its real findmnt. /dev/shm serves as the WAL's own file system, and
/proc and /etc are directories that the test writes, except where a real process is started.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from stressor.base.model.hosts import Host, Inventory, Role, Transport
from stressor.load.preflight.cluster_collector import query_storage_isolation
from stressor.safety.storage.isolation import Isolation, StorageLocation
from tests.support.fake_storage_clients import make_host_root

WAL_FILE = "0000000000000000-0000000000000000.wal"


@pytest.fixture
def root(tmp_path, monkeypatch):
    (tmp_path / "data/member").mkdir(parents=True)
    return make_host_root(tmp_path, monkeypatch)


@pytest.fixture
def wal():
    with tempfile.TemporaryDirectory(prefix="etcd wal ", dir="/dev/shm") as directory:
        yield Path(directory)


def add_process(root, *args, environment=()):
    process = root / "proc/42"
    (process / "fd").mkdir(parents=True)
    (process / "comm").write_text("etcd\n")
    (process / "status").write_text("State:\tS (sleeping)\n")
    (process / "cmdline").write_text("".join(f"{arg}\0" for arg in ("etcd", *args)))
    (process / "environ").write_text("".join(f"{line}\0" for line in environment))
    (process / "root").symlink_to(root)
    return process


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def evaluate_load_on_shm(root, role=Role.CONTROL_PLANE, data_dir="data"):
    """Evaluate as `run --accept-unknown-storage` would."""
    data = data_dir and str(root.parent / data_dir)
    host = Host("cp1", (), frozenset({role}), transport=Transport.LOCAL, etcd_data_dir=data)
    inventory = Inventory("c", (host,), bystanders_none_reason="none")
    return query_storage_isolation((StorageLocation("cp1", "/dev/shm"),), inventory, "a reason")


def assert_shared(result):
    assert [pair.isolation for pair in result.pairs] == [Isolation.UNKNOWN, Isolation.SHARED]
    (refusal,) = result.decision.refusals
    assert "same device" in refusal
    assert "etcd path: /" in refusal


@pytest.mark.parametrize("config", ["wal-dir:", 'wal-dir: ""', "wal-dir: # default"])
def test_a_wal_in_the_data_directory_adds_nothing(root, config):
    write(root / "etc/etcd/etcd.yml", config)
    (root.parent / "data/member/wal").mkdir()
    add_process(root, f"--data-dir={root.parent}/data")
    result = evaluate_load_on_shm(root)
    assert (len(result.pairs), result.decision.refusals) == (1, ())


@pytest.mark.parametrize("role", [Role.CONTROL_PLANE, Role.BYSTANDER])
def test_i11_member_wal_is_a_symlink(root, wal, role):
    (root.parent / "data/member/wal").symlink_to(wal)
    assert_shared(evaluate_load_on_shm(root, role))


@pytest.mark.parametrize("args", ["--wal-dir={}", "--wal-dir\0{}", "-wal-dir\0{}\0--name=a"])
def test_i11_wal_dir_flag(root, wal, args):
    add_process(root, args.format(wal))
    assert_shared(evaluate_load_on_shm(root))


@pytest.mark.parametrize("data_dir", ["data", "absent", None])
def test_i11_wal_dir_variable_on_a_bystander(root, wal, data_dir):
    add_process(root, environment=[f"ETCD_WAL_DIR={wal}"])
    assert_shared(evaluate_load_on_shm(root, Role.BYSTANDER, data_dir))


@pytest.mark.parametrize(
    "config",
    [
        "name: a\n# wal-dir: /old\nwal-dir: {}\n",
        "wal-dir: '{}' # fast disk\r\n",
        "wal-dir: {}  # fast disk\r\n",
        '{{"name": "a", "wal-dir": "{}", "data-dir": "/d"}}',
    ],
)
def test_i11_wal_dir_in_the_config_file(root, wal, config):
    write(root / "conf/etcd.yml", config.format(wal))
    add_process(root, "--config-file=/conf/etcd.yml", "--wal-dir=/ignored")
    assert_shared(evaluate_load_on_shm(root))


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("etc/kubernetes/manifests/etcd.yaml", "    - etcd\n    - --wal-dir={}\n"),
        ("etc/etcd.env", "ETCD_WAL_DIR={}\n"),
        ("etc/systemd/system/etcd.service", 'ExecStart=etcd --name a --wal-dir "{}" \\\n'),
        ("var/lib/rancher/rke2/server/db/etcd/config", "wal-dir: {}\n"),
    ],
)
def test_i11_wal_dir_of_a_stopped_member(root, wal, path, text):
    write(root / path, text.format(wal))
    assert_shared(evaluate_load_on_shm(root))


@pytest.mark.parametrize("fault", ["config", "directory", "environ", "symlink", "hidepid"])
def test_i11_a_wal_that_cannot_be_located_refuses_despite_a_reason(root, fault):
    args = {"config": ["--config-file=/gone"], "directory": ["--wal-dir=/only/in/the/container"]}
    process = add_process(root, *args.get(fault, ()))
    if fault == "environ":
        (process / "environ").unlink()
    elif fault == "symlink":
        (root.parent / "data/member/wal").symlink_to("/not/mounted")
    elif fault == "hidepid":
        (root / "proc/1/comm").unlink()
    (refusal,) = evaluate_load_on_shm(root).decision.refusals
    assert "the mount on cp1 could not be read" in refusal


def test_i11_an_open_wal_file_is_found_without_any_setting(root, wal):
    """A copy of `sleep` named etcd holds the file open, and its real /proc entry is read."""
    program = shutil.copy(shutil.which("sleep"), root.parent / "etcd")
    with (wal / WAL_FILE).open("w") as log, subprocess.Popen([program, "30"], stdout=log) as etcd:
        try:
            (root / f"proc/{etcd.pid}").symlink_to(f"/proc/{etcd.pid}")
            assert_shared(evaluate_load_on_shm(root))
        finally:
            etcd.kill()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace needs root")
def test_i11_a_wal_that_is_mounted_only_in_a_container_is_found(root, wal):
    """On the host, member/wal is an empty directory on the data directory's file system."""
    target = root.parent / "data/member/wal"
    target.mkdir()
    script = 'mount --bind "$1" "$2" && exec 3>"$2/$3" && printf etcd >/proc/$$/comm && echo ready && read -r _'
    argv = ["unshare", "--mount", "sh", "-c", script, "sh", wal, target, WAL_FILE]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as etcd:
        assert etcd.stdout.readline() == b"ready\n"
        (root / f"proc/{etcd.pid}").symlink_to(f"/proc/{etcd.pid}")
        assert_shared(evaluate_load_on_shm(root))
