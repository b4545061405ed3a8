"""The planted limits have exactly their value, and healing removes them. No cluster is needed."""

import http.client
import json
import os
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from ipaddress import IPv4Network

import pytest
from click.testing import CliRunner

from stressor.lab import faults, pod_network_limits
from stressor.lab.access.certificates import create_authority, issue_certificate
from stressor.lab.cli import lab as lab_command
from stressor.lab.errors import LabRefused
from stressor.lab.fault_names import LabFault
from stressor.lab.faults import RunningLab
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabRecord, LabState
from stressor.lab.throttled_disk import BURST_S, TokenBucket
from stressor.lab.write_webhook import WebhookServer, WriteRule

LOOPBACK = "127.0.0.1"
SUBNET = "10.244.31.0/24"
PLUGIN_S = 0.4
PLUGIN = f'#!/bin/sh\ndate +%s.%N\n[ "$CNI_COMMAND" != ADD ] || sleep {PLUGIN_S}\ncat\n'
"""Prints when it began, takes time, and echoes its configuration."""


@pytest.fixture
def start_webhook(tmp_path):
    """Return a function that starts a webhook with that rate, and returns a function that connects to it."""
    authority = create_authority("test")
    key_pair = issue_certificate(authority, LOOPBACK)
    (tmp_path / "key.pem").write_text(key_pair.certificate + key_pair.key)
    tls = ssl.create_default_context(cadata=authority.certificate)
    servers = []

    def start(writes_per_s):
        server = WebhookServer((LOOPBACK, 0), tmp_path / "key.pem", WriteRule([LOOPBACK], writes_per_s=writes_per_s))
        servers.append(server)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        return lambda: closing(http.client.HTTPSConnection(*server.server_address, context=tls, timeout=20))

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


def send_review(connection):
    connection.request("POST", "/", json.dumps({"request": {"uid": "1"}}))


def wait_until_allowed(connection):
    assert json.load(connection.getresponse())["response"] == {"uid": "1", "allowed": True}
    return time.monotonic()


@pytest.mark.slow
@pytest.mark.parametrize("writes_per_s", [20, 50])
def test_overloaded_webhook_serves_its_rate(start_webhook, writes_per_s):
    connect = start_webhook(writes_per_s)

    def write_ten_times(_):
        answers_s = []
        with connect() as connection:
            for _ in range(10):
                send_review(connection)
                answers_s.append(wait_until_allowed(connection))
        return answers_s

    clients = writes_per_s // 5
    with ThreadPoolExecutor(clients) as pool:
        answers_s = sorted(at_s for times_s in pool.map(write_ten_times, range(clients)) for at_s in times_s)
    assert (len(answers_s) - 1) / (answers_s[-1] - answers_s[0]) == pytest.approx(writes_per_s, rel=0.08)


@pytest.mark.slow
def test_abandoned_writes_use_no_slot(start_webhook):
    connect = start_webhook(1)
    with connect() as patient:
        started_s = time.monotonic()
        send_review(patient)
        assert wait_until_allowed(patient) - started_s < 0.7, "a write that finds no queue does not wait"
        for _ in range(5):
            with connect() as impatient:
                send_review(impatient)
                time.sleep(0.02)
        send_review(patient)
        assert 1.0 <= wait_until_allowed(patient) - started_s < 2.9


def simulate_paced_writer(iops, offered_per_s, stall_s=0.0, duration_s=60):
    """Return the achieved rate and the share of syncs over 10 ms. As fio does, the writer catches up after a delay."""
    bucket, now_s, waits_s = TokenBucket(iops), 0.0, []
    while now_s < duration_s:
        now_s = max(now_s, len(waits_s) / offered_per_s)
        waits_s.append(bucket.take_token(now_s))
        now_s += waits_s[-1] + 0.0005 + (stall_s if len(waits_s) == 1000 else 0.0)
    return len(waits_s) / now_s, sum(wait_s > 0.01 for wait_s in waits_s) / len(waits_s)


@pytest.mark.parametrize("iops", [80, 200, 800])
def test_disk_never_waits_below_its_limit_and_is_slow_just_above(iops):
    assert simulate_paced_writer(iops, 0.99 * iops, stall_s=0.8 * BURST_S)[1] == 0
    achieved, slow_share = simulate_paced_writer(iops, 1.04 * iops)
    assert achieved == pytest.approx(iops, rel=0.01)
    assert slow_share > 0.01


@pytest.fixture
def plugin(tmp_path):
    path = tmp_path / pod_network_limits.IPAM_PLUGIN
    path.parent.mkdir(parents=True)
    path.write_text(PLUGIN)
    path.chmod(0o755)
    return path


def call_plugin(plugin, command="ADD"):
    """Return when the real plugin began."""
    env = {"PATH": os.defpath, "CNI_COMMAND": command}
    done = subprocess.run([plugin], input="config", env=env, capture_output=True, text=True, check=True)
    began_s, config = done.stdout.split()
    assert (config, done.stderr) == ("config", "")
    return float(began_s)


@pytest.mark.slow
def test_pod_rate_is_exact_although_the_plugin_takes_time(tmp_path, plugin):
    pod_network_limits.limit_pod_rate(tmp_path, 1)
    pod_network_limits.limit_pod_rate(tmp_path, 4)
    with ThreadPoolExecutor(9) as pool:
        starts_s = sorted(pool.map(call_plugin, [plugin] * 9))
    assert starts_s[-1] - starts_s[0] == pytest.approx(8 / 4, abs=0.2)


@pytest.mark.slow
def test_pod_rate_delays_neither_a_lone_pod_nor_a_deletion_nor_a_healed_node(tmp_path, plugin):
    started_s = time.time()
    pod_network_limits.limit_pod_rate(tmp_path, 0.1)
    call_plugin(plugin)
    call_plugin(plugin, "DEL")
    for _ in range(2):
        pod_network_limits.remove_pod_rate_limit(tmp_path)
    assert plugin.read_text() == PLUGIN
    pod_network_limits.limit_pod_rate(tmp_path, 0.1)
    assert call_plugin(plugin) - started_s < 5


def give_address_to_pod(root, address):
    store = root / pod_network_limits.ADDRESS_STORE
    store.mkdir(parents=True, exist_ok=True)
    (store / address).write_text("0123abcd\r\neth0")
    (store / "last_reserved_ip.0").write_text(address)


def count_free_addresses(root):
    store = root / pod_network_limits.ADDRESS_STORE
    _gateway, *addresses = IPv4Network(SUBNET).hosts()
    return sum(not (store / str(address)).exists() for address in addresses)


def test_address_limit_includes_the_addresses_that_pods_hold(tmp_path):
    for address in ("10.244.31.2", "10.244.31.200"):
        give_address_to_pod(tmp_path, address)
    for count in (5, 20, 2):
        pod_network_limits.limit_addresses(tmp_path, SUBNET, count)
        assert count_free_addresses(tmp_path) == count - 2
    for _ in range(2):
        pod_network_limits.remove_address_limit(tmp_path)
    assert (count_free_addresses(tmp_path), pod_network_limits.count_pod_addresses(tmp_path)) == (251, 2)


def test_limit_is_recorded_replaced_kept_after_a_refusal_and_healed(tmp_path):
    paths = resolve_lab_paths({"STRESSOR_STATE": str(tmp_path), "STRESSOR_CACHE": str(tmp_path)})
    lab = RunningLab(LabState(paths.state_file, LabRecord("boot", "up", 3, "kubeadm", "stock")), paths)
    root = paths.get_root(lab.get_host("worker-a"))
    for address in ("10.244.31.7", "10.244.31.8"):
        give_address_to_pod(root, address)
    for limit in (30, 10):
        faults.inject_fault(lab, LabFault.ADDRESSES, "worker-a", None, limit=limit)
    for limit, message in ((1, "already hold 2"), (254, "above the 253")):
        with pytest.raises(LabRefused, match=message):
            faults.inject_fault(lab, LabFault.ADDRESSES, "worker-a", None, limit=limit)
    assert count_free_addresses(root) == 8
    assert list(map(str, faults.heal_faults(lab))) == ["addresses worker-a (10 pod addresses)"]
    assert count_free_addresses(root) == 251


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("writerate all", "writerate needs --limit, the number of writes a second"),
        ("iops worker-a --limit 5 --ms 3", "takes no --ms"),
        ("podrate all --limit 0", "must be a number above 0"),
        ("podrate all --limit nan", "must be a number above 0"),
        ("addresses all --limit 2.5", "whole number"),
        ("delay all --limit 3", "not to delay"),
        ("quorum-loss --limit 3", "not to quorum-loss"),
    ],
)
def test_bad_limit_is_refused(tmp_path, arguments, message):
    result = CliRunner().invoke(lab_command, ["break", *arguments.split()], env={"STRESSOR_STATE": str(tmp_path)})
    assert result.exit_code == 3
    assert message in result.stderr
