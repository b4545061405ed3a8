"""A login parses a shared key once, still notices a changed key file, and does not delay its acknowledgements."""

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from stressor.access.ssh.base import SshError, UnreachableReason
from stressor.access.ssh.paramiko_connection import _open_socket
from stressor.access.ssh.paramiko_keys import load_keys
from stressor.base.model.hosts import Route


def make_key(path):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True, timeout=20)
    return path


def load_key(path):
    return load_keys(Route("127.0.0.1", key_path=str(path)))[str(path)]


@pytest.fixture
def key_path(tmp_path):
    return make_key(tmp_path / "key")


def test_concurrent_logins_share_one_parsed_key(key_path):
    with ThreadPoolExecutor(8) as threads:
        keys = list(threads.map(load_key, [key_path] * 8))
    assert all(key is keys[0] for key in keys)


def test_replaced_key_is_parsed_again(key_path, tmp_path):
    first = load_key(key_path)
    key_path.write_bytes(make_key(tmp_path / "other").read_bytes())
    assert load_key(key_path).fingerprint != first.fingerprint


def test_new_certificate_is_loaded(key_path, tmp_path):
    assert load_key(key_path).public_blob is None
    authority = make_key(tmp_path / "authority")
    subprocess.run(["ssh-keygen", "-q", "-s", authority, "-I", "test", f"{key_path}.pub"], check=True, timeout=20)
    assert load_key(key_path).public_blob is not None


def test_i1_key_that_was_damaged_after_a_login_is_refused_every_time(key_path):
    load_key(key_path)
    key_path.write_text("damaged")
    for _ in range(2):
        with pytest.raises(SshError) as raised:
            load_key(key_path)
        assert raised.value.reason is UnreachableReason.AUTH


def test_sending_turns_delayed_acknowledgements_off():
    with socket.create_server(("127.0.0.1", 0)) as server, _open_socket(Route(*server.getsockname()), 5.0) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        assert client.send(b"x") == 1
        assert client.getsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK) == 1
        assert client.gettimeout() == 5.0
