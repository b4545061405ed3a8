"""A known_hosts file is read once for all its hosts, and a change still counts at once."""

import os
import time

import pytest

from stressor.access.ssh import host_keys
from stressor.base.common import userfile
from stressor.base.model.hosts import Route

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"


@pytest.fixture
def known_hosts(tmp_path):
    path = tmp_path / "known_hosts"
    path.write_text(f"n1 {KEY}\n")
    return path


@pytest.fixture
def reads(monkeypatch):
    paths, read_bytes = [], userfile.read_bytes

    def record_read(path, *args, **kwargs):
        paths.append(path)
        return read_bytes(path, *args, **kwargs)

    monkeypatch.setattr(userfile, "read_bytes", record_read)
    return paths


def is_trusted(name, path):
    return bool(host_keys.load_trusted_keys(Route(name, 22, "ops", known_hosts_path=str(path))).keys)


def test_file_is_read_once_until_it_changes(known_hosts, reads, monkeypatch):
    monkeypatch.setattr(host_keys, "_TIMESTAMP_STEP_S", 0.0)
    assert [is_trusted(name, known_hosts) for name in ("n1", "n2", "n3")] == [True, False, False]
    assert len(reads) == 1
    before = known_hosts.stat()
    while known_hosts.stat().st_ctime_ns == before.st_ctime_ns:
        known_hosts.write_text(f"n2 {KEY}\n")
        os.utime(known_hosts, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert [is_trusted(name, known_hosts) for name in ("n1", "n2")] == [False, True]


def test_file_that_has_just_changed_is_read_each_time(known_hosts, reads, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: known_hosts.stat().st_ctime + 1.0)
    assert [is_trusted("n1", known_hosts) for _ in range(2)] == [True, True]
    assert len(reads) == 2


def test_entries_after_leading_zero_bytes_are_read(known_hosts):
    known_hosts.write_bytes(bytes(512) + f"\nn1 {KEY}\n".encode())
    assert is_trusted("n1", known_hosts)
