"""A restore's copy of a large snapshot over a distant link, beside plain ssh: `make experiment NAME=restore-copy`."""

import contextlib
import filecmp
import json
import os
import pickle
import queue
import shlex
import socket
import socketserver
import subprocess
import sys
import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.pages.recovery import evaluate_copy_memory, evaluate_copy_time
from stressor.base.model.hosts import Transport
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from tests.support.etcd_cluster import running_etcds
from tests.support.faulty_disks import mount_tmpfs
from tests.support.restore_cluster import find_etcd, put_key, put_namespace, save_snapshot
from tests.support.sshd import running_sshd

ROUND_TRIP_S = 0.080
SIZES_MIB = [int(size) for size in os.environ.get("STRESSOR_COPY_MIB", "100,1024").split(",")]


def forward_with_delay(sender, receiver):
    """Deliver each piece half a round trip after it arrived, without a limit on the bandwidth."""
    pieces = queue.SimpleQueue()

    def deliver():
        with contextlib.suppress(OSError):
            for due_s, data in iter(pieces.get, None):
                time.sleep(max(0.0, due_s - time.monotonic()))
                receiver.sendall(data)
            receiver.shutdown(socket.SHUT_WR)

    receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    thread = threading.Thread(target=deliver)
    thread.start()
    with contextlib.suppress(OSError):
        while data := sender.recv(2**18):
            pieces.put((time.monotonic() + ROUND_TRIP_S / 2, data))
    pieces.put(None)
    thread.join()


@contextlib.contextmanager
def open_delayed_port(port):
    """Yield a loopback port that leads to `port`. Not every kernel has netem."""

    def relay(client, _address, _server):
        with socket.create_connection(("127.0.0.1", port)) as upstream:
            replies = threading.Thread(target=forward_with_delay, args=(upstream, client))
            replies.start()
            forward_with_delay(client, upstream)
            replies.join()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), relay) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def fill_database(etcds, size_mib):
    """etcdctl writes large values several times faster than the JSON gateway."""
    member = etcds.members[0]
    tls = (f"--cacert={etcds.ca.cert}", f"--cert={etcds.key_pair.cert}", f"--key={etcds.key_pair.key}")
    etcdctl = (etcds.program.with_name("etcdctl"), f"--endpoints=https://127.0.0.1:{member.client_port}", *tls)
    while int(etcds.request(member, "/v3/maintenance/status", {})["dbSize"]) < size_mib * 2**20:
        subprocess.check_output((*etcdctl, "put", "large"), input=os.urandom(1_500_000))


def put_small_keys(etcds):
    """As in a real cluster, the oldest and the newest pages hold small objects."""
    for number in range(20):
        put_key(etcds, b"small-%d" % number, os.urandom(500))


def create_snapshots(etcd_dir, folder):
    paths = []
    with running_etcds(find_etcd("3.6"), etcd_dir, names=("n1",)) as etcds:
        put_namespace(etcds)
        put_small_keys(etcds)
        for size_mib in SIZES_MIB:
            fill_database(etcds, size_mib)
            put_small_keys(etcds)
            paths.append(folder / f"{size_mib}.db")
            save_snapshot(etcds, paths[-1])
    return paths


def measure_plain_ssh(sshd, source, target):
    known_hosts = Path(sshd.key_path).with_name("known_hosts")
    known_hosts.write_text(f"[127.0.0.1]:{sshd.port} {sshd.host_key}\n")
    options = (f"-oUserKnownHostsFile={known_hosts}", "-oStrictHostKeyChecking=yes", "-oIdentityAgent=none")
    ssh = ("ssh", "-F/dev/null", *options, "-i", sshd.key_path, "-p", str(sshd.port), "root@127.0.0.1")
    read = ("cat", source.path)
    if source.host:
        read = (*ssh, shlex.join(read))
    started_s = time.monotonic()
    with subprocess.Popen(read, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as reader:
        subprocess.run((*ssh, f"cat > {shlex.quote(target.path)}"), stdin=reader.stdout, check=True)
    return round(time.monotonic() - started_s, 2)


def measure_stressor(sshd, transport, source, target):
    hosts = [replace(sshd.host(transport), name=name) for name in ("n1", "n2")]
    argv = (sys.executable, "-m", "tests.scale.snapshot_copy")
    started_s = time.monotonic()
    result = json.loads(subprocess.check_output(argv, input=pickle.dumps((hosts, source, target))))
    return {"time_s": round(result["copied_at_s"] - started_s, 2), "memory_mib": result["memory_mib"]}


def check_and_remove_copy(source, target):
    assert filecmp.cmp(source.path, target.path, shallow=False)
    os.unlink(target.path)


def measure_copies(sshd, snapshot):
    copies, target = [], FileLocation("n2", str(snapshot.with_name("copy.db")))
    for direction, host in (("upload", ""), ("between hosts", "n1")):
        source = FileLocation(host, str(snapshot))
        ssh_s = measure_plain_ssh(sshd, source, target)
        check_and_remove_copy(source, target)
        for transport in (Transport.PARAMIKO, Transport.OPENSSH):
            result = measure_stressor(sshd, transport, source, target)
            check_and_remove_copy(source, target)
            copies.append({"direction": direction, "transport": transport.value, "ssh_s": ssh_s, **result})
            print(snapshot.name, copies[-1])
    return {"snapshot_bytes": snapshot.stat().st_size, "copies": copies}


@pytest.mark.evidence
@pytest.mark.timeout(1200)
def test_evidence_restore_copy(tmp_path, record):
    folder = tmp_path / "files"
    with mount_tmpfs(folder), running_sshd(tmp_path / "sshd") as sshd, open_delayed_port(sshd.port) as port:
        snapshots = create_snapshots(tmp_path / "etcd", folder)
        small, large = (measure_copies(replace(sshd, port=port), snapshot) for snapshot in snapshots)
    data = {"round_trip_s": ROUND_TRIP_S, "small": small, "large": large}
    record(data)
    for text, is_met in (evaluate_copy_time(data), evaluate_copy_memory(data)):
        assert is_met, text
