"""Copies of a file on each backend, with this machine as every host."""

import hashlib
import os
import random
import signal
from dataclasses import replace

import pytest

from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host, Transport
from stressor.safety.etcd.maintenance import snapshot
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from stressor.safety.etcd.restore import transfer
from stressor.safety.etcd.restore.connections import HostConnections
from stressor.safety.etcd.restore.transfer import copy_file, hash_file
from tests.support.sshd import running_sshd

pytestmark = pytest.mark.ssh

MIB = 2**20
SSH = (Transport.PARAMIKO, Transport.OPENSSH)


@pytest.fixture(scope="module")
def content():
    """More than SSH's windows, and than one piece of transfer.sh."""
    return random.Random(1).randbytes(20 * MIB + 32)


@pytest.fixture(scope="module")
def sshd(tmp_path_factory):
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.fixture(params=[*SSH, Transport.LOCAL])
def connections(request, sshd, stack):
    host = sshd.host(request.param) if request.param in SSH else Host("", (), transport=Transport.LOCAL)
    hosts = [replace(host, name=name) for name in ("n1", "n2", "n3")]
    opened = HostConnections(hosts, lambda host, route: connect_with_fallback(host, route=route))
    stack.callback(opened.close)
    return opened


@pytest.fixture
def source(tmp_path, content):
    path = tmp_path / "the cluster's $backup"
    path.write_bytes(content)
    return FileLocation("n1", str(path))


def copy_to(connections, source, folder, *hosts):
    copy_file(connections, source, [FileLocation(host, f"{folder}/{host}.db") for host in hosts])


def list_wrong_copies(folder, content, *hosts):
    return [host for host in hosts if (folder / f"{host}.db").read_bytes() != content]


def observe_sent_bytes(monkeypatch, on_send=lambda _total: None):
    sizes, send_chunk = [], transfer._FileCommand.send_chunk

    def send_and_count(command, chunk):
        send_chunk(command, chunk)
        sizes.append(len(chunk))
        on_send(sum(sizes))

    monkeypatch.setattr(transfer._FileCommand, "send_chunk", send_and_count)
    return sizes


def test_copies_are_private_and_the_one_within_a_host_is_not_sent(
    connections, source, content, tmp_path, monkeypatch, capsys
):
    monkeypatch.setattr(snapshot, "PROGRESS_INTERVAL_S", 0)
    sizes = observe_sent_bytes(monkeypatch)
    copy_to(connections, source, tmp_path, "n1", "n2", "")
    assert list_wrong_copies(tmp_path, content, "n1", "n2", "") == []
    assert {path.stat().st_mode & 0o777 for path in tmp_path.glob("*.db")} == {0o600}
    assert sum(sizes) == 2 * len(content)
    progress = capsys.readouterr().err
    assert "16 of 20 MiB copied within n1\n" in progress
    assert "10 of 20 MiB copied\n" in progress


def test_each_target_gets_only_what_it_lacks(connections, source, content, tmp_path, monkeypatch):
    for host, missing_bytes in (("n1", 0), ("n2", 7), ("n3", MIB + 1)):
        (tmp_path / f"{host}.db").write_bytes(content[: len(content) - missing_bytes])
    sizes = observe_sent_bytes(monkeypatch)
    copy_to(connections, replace(source, host=""), tmp_path, "n1", "n2", "n3")
    assert list_wrong_copies(tmp_path, content, "n1", "n2", "n3") == []
    assert sum(sizes) == MIB + 8


def test_copy_of_another_source_is_replaced(connections, source, content, tmp_path):
    for host, earlier in (("n1", content + b"x"), ("n2", b"other"), ("n3", content[::-1])):
        (tmp_path / f"{host}.db").write_bytes(earlier)
    copy_to(connections, source, tmp_path, "n1", "n2", "n3")
    assert list_wrong_copies(tmp_path, content, "n1", "n2", "n3") == []


@pytest.mark.parametrize("host", ["n1", "n2"])
def test_full_disk_is_reported_with_its_host(connections, source, host):
    with pytest.raises(RemoteError, match=f"{host}:.*No space left"):
        copy_file(connections, source, [FileLocation(host, "/dev/full")])


def test_i4_unreadable_file_gives_no_copy_and_no_hash(connections, source, content, tmp_path):
    assert hash_file(connections, source, 17 * MIB) == hashlib.sha256(content[: 17 * MIB]).hexdigest()
    folder = FileLocation("n1", str(tmp_path))
    with pytest.raises(RemoteError, match="Is a directory"):
        hash_file(connections, folder, 10)
    for host in ("n1", "n2"):
        with pytest.raises(RemoteError, match="Is a directory"):
            copy_to(connections, folder, tmp_path, host)
    os.unlink(source.path)
    with pytest.raises(RemoteError, match="missing or empty"):
        copy_to(connections, source, tmp_path, "n2")


@pytest.mark.parametrize("connections", SSH, indirect=True)
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
@pytest.mark.parametrize("hosts", [("", "n2"), ("n1", "")])
def test_copy_continues_after_a_lost_or_silent_connection(
    connections, sshd, source, content, tmp_path, monkeypatch, capsys, fault, hosts
):
    monkeypatch.setattr(transfer, "SILENCE_LIMIT_S", 2.0)
    sessions = []

    def break_connection_once(sent_bytes):
        if sent_bytes > 8 * MIB and not sessions:
            sessions.extend(sshd.list_sessions())
            for process in sessions:
                process.signal(fault)

    sizes = observe_sent_bytes(monkeypatch, break_connection_once)
    copy_to(connections, replace(source, host=hosts[0]), tmp_path, hosts[1])
    assert list_wrong_copies(tmp_path, content, hosts[1]) == []
    assert "continuing the copy at" in capsys.readouterr().err
    assert sum(sizes) < len(content) + 6 * MIB


def test_target_that_never_advances_ends_the_copy(connections, source, tmp_path, monkeypatch):
    monkeypatch.setattr(transfer, "SILENCE_LIMIT_S", 2.0)
    os.mkfifo(tmp_path / "n2.db")
    with (tmp_path / "n2.db").open("r+b", buffering=0), pytest.raises(RemoteError, match=r"n2:.*no progress for 2 s"):
        copy_to(connections, source, tmp_path, "n2")
