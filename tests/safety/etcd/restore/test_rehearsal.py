"""`stressor etcd restore --rehearse`, and the reader of etcd's database, on snapshots of real etcd."""

import base64
import hashlib
import json
import os
import random
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from stressor.safety.etcd.probes.database import DatabaseError, read_database
from tests.support.etcd_cluster import running_etcds
from tests.support.restore_cluster import CLUSTER_UID, find_etcd, put_key, put_namespace, save_snapshot
from tests.support.sshd import free_port

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(600)]

TRANSACTIONS, KEYS_PER_TRANSACTION = 200, 100
KEY_COUNT = TRANSACTIONS * KEYS_PER_TRANSACTION + 2
REVISION = 1 + TRANSACTIONS + 2


@pytest.fixture(scope="module", params=["3.5", "3.6"])
def version(request):
    return request.param


@pytest.fixture(scope="module")
def snapshot(version, tmp_path_factory):
    """A tree of three levels, a value of many pages, and the namespace as the newest key."""
    folder = tmp_path_factory.mktemp("snapshot")
    with running_etcds(find_etcd(version), folder / "etcd", names=("n1",)) as etcds:
        for transaction in range(TRANSACTIONS):
            keys = (base64.b64encode(b"%d/%d" % (transaction, key)).decode() for key in range(KEYS_PER_TRANSACTION))
            puts = [{"requestPut": {"key": key, "value": "A" * 200}} for key in keys]
            etcds.request(etcds.members[0], "/v3/kv/txn", {"success": puts})
        put_key(etcds, b"large", b"/namespaces/kube-system" * 10_000)
        put_namespace(etcds)
        save_snapshot(etcds, folder / "backup.db")
    return folder / "backup.db"


def summarize(content, max_leaves=None):
    return read_database(lambda offset, length: content[offset : offset + length], len(content), max_leaves)


def test_reader_agrees_with_what_was_written(snapshot, version):
    summary = summarize(snapshot.read_bytes())
    assert (summary.revision, summary.version, summary.cluster_uid) == (REVISION, f"{version}.0", CLUSTER_UID)
    assert [(member.name, member.is_learner) for member in summary.members] == [("n1", False)]


def test_i4_search_that_was_cut_short_does_not_deny_the_namespace(snapshot):
    content = snapshot.read_bytes()
    summary = summarize(content, max_leaves=16)
    assert (summary.revision, summary.cluster_uid, summary.lacks_namespace) == (REVISION, None, False)
    assert summarize(content.replace(b"/namespaces/", b"/namespacez/")).lacks_namespace
    encrypted = summarize(content.replace(b"k8s\0", b"k8s:"))
    assert (encrypted.cluster_uid, encrypted.lacks_namespace) == (None, False)


def test_damaged_database_raises_only_its_own_error(snapshot):
    content, generator, error_count = snapshot.read_bytes(), random.Random(1), 0
    pages_read = set()
    read_database(lambda at, size: pages_read.add(at // 4096) or content[at : at + size], len(content), 4)
    for _ in range(300):
        damaged = bytearray(content)
        offset = generator.choice(sorted(pages_read)) * 4096 + generator.randrange(64)
        damaged[offset : offset + 8] = generator.randbytes(8)
        try:
            summarize(bytes(damaged), max_leaves=4)
        except DatabaseError:
            error_count += 1
    assert error_count > 0
    with pytest.raises(DatabaseError, match="truncated"):
        summarize(content[: len(content) // 2])


def start_rehearsal(version, tmp_path, *options, **env):
    env |= {
        "PATH": f"{find_etcd(version).parent}:/usr/bin:/bin",
        "STRESSOR_STATE": str(tmp_path),
        "HOME": str(tmp_path),
    }
    argv = (sys.executable, "-m", "stressor", "etcd", "restore", "--rehearse", "-o", "json", *options)
    return subprocess.Popen(argv, env=env, stdout=subprocess.PIPE, text=True)


def wait_for_temporary_etcd(parent):
    """Return the directory and the pid of the rehearsal's etcd, once it listens."""
    deadline_s = time.monotonic() + 60
    while not (sockets := list(parent.glob("stressor-rehearsal-*/client:0"))):
        assert time.monotonic() < deadline_s, "no temporary etcd started"
        time.sleep(0.005)
    folder = sockets[0].parent
    pids = subprocess.check_output(("pgrep", "-x", "etcd"), text=True).split()
    return folder, next(pid for pid in pids if Path(f"/proc/{pid}/cwd").resolve() == folder)


def test_rehearsal_reports_revision_and_keys(snapshot, version, tmp_path):
    with start_rehearsal(version, tmp_path, "--snapshot", str(snapshot)) as rehearsal:
        result = json.load(rehearsal.stdout)
    assert (rehearsal.returncode, result["revision"], result["keys"]) == (0, REVISION, KEY_COUNT), result
    assert "nothing proves which cluster" in result["scope"][-1]


def test_temporary_etcd_is_private_and_removed_even_after_sigkill(snapshot, version, tmp_path):
    (parent := tmp_path / "work").mkdir()
    listener = {"ETCD_LISTEN_METRICS_URLS": f"http://127.0.0.1:{free_port()}"}
    with start_rehearsal(version, tmp_path, "--snapshot", str(snapshot), "--work-dir", str(parent), **listener) as run:
        folder, pid = wait_for_temporary_etcd(parent)
        os.kill(int(pid), signal.SIGSTOP)
        try:
            assert folder.stat().st_mode & 0o777 == 0o700
            assert b"ETCD_" not in Path(f"/proc/{pid}/environ").read_bytes()
            assert f"pid={pid}," not in subprocess.check_output(("ss", "-Hltnp"), text=True)
            run.kill()
        finally:
            os.kill(int(pid), signal.SIGCONT)
    deadline_s = time.monotonic() + 60
    while os.listdir(parent) and time.monotonic() < deadline_s:
        time.sleep(0.05)
    assert (os.listdir(parent), Path(f"/proc/{pid}").exists()) == ([], False)


def test_damaged_snapshot_fails_its_rehearsal(snapshot, version, tmp_path):
    (tmp_path / "cut.db").write_bytes(snapshot.read_bytes()[:-8192])
    with start_rehearsal(version, tmp_path, "--snapshot", str(tmp_path / "cut.db")) as rehearsal:
        result = json.load(rehearsal.stdout)
    assert (rehearsal.returncode, result["code"]) == (3, "snapshot-damaged")
    assert result["next_command"].endswith("stressor etcd restore --snapshot FILE --rehearse")


def rehearse(version, tmp_path, *options):
    process = start_rehearsal(version, tmp_path, *options)
    return json.loads(process.communicate(timeout=120)[0])


def test_database_without_a_checksum_is_rehearsed_with_the_printed_command(snapshot, version, tmp_path):
    (tmp_path / "db").write_bytes(snapshot.read_bytes()[:-32])
    refused = rehearse(version, tmp_path, "--snapshot", tmp_path / "db")
    assert (refused["exit_code"], refused["code"]) == (3, "checksum-missing")
    accepted = rehearse(version, tmp_path, *shlex.split(refused["next_command"])[3:])
    assert (accepted["exit_code"], accepted["keys"]) == (0, KEY_COUNT)


def test_snapshot_of_a_later_release_is_refused_without_blaming_it(snapshot, version, tmp_path):
    later = snapshot.read_bytes()[:-32].replace(f"Version{version}.0".encode(), b"Version3.9.0")
    (tmp_path / "later.db").write_bytes(later + hashlib.sha256(later).digest())
    result = rehearse(version, tmp_path, "--snapshot", tmp_path / "later.db")
    assert (result["exit_code"], result["code"]) == (3, "tool-too-old")
    assert "etcd 3.9" in result["next_command"]
