"""`stressor etcd restore` on the lab's kubeadm cluster, after two or all three members have lost their data."""

import json
import shlex
import subprocess
import threading
import time
from functools import partial
from statistics import median

import pytest

from stressor.lab import host as hosting
from stressor.lab.components import Component
from stressor.lab.paths import resolve_lab_paths
from tests.e2e.harness import wait_for
from tests.e2e.quorum_loss import crash_members, delete_data_at_once, etcdctl, get_data_hashes, list_nodes, run_lab
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

DATA_DIR, PREFIX = "/var/lib/etcd", "stressor-restore-test/"
JOB = {
    "apiVersion": "batch/v1",
    "kind": "Job",
    "metadata": {"name": "restored", "namespace": "default", "labels": {"stressor.dev/run": "restored"}},
    "spec": {
        "parallelism": 0,
        "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "load", "image": "none"}]}},
    },
}
MAX_TIME_RATIO, ROUNDS = 1.5, 3
RESTART_S = 330.0
"""The kubelet's longest back-off is five minutes."""
PLAIN_RESTORE = """\
etcdutl snapshot restore /run/backup.db --data-dir=/var/lib/etcd/restored --name="$1" \
    --initial-advertise-peer-urls="$2" --initial-cluster="$3" --initial-cluster-token="$4" \
    --bump-revision=1000000000 --mark-compacted &&
    rm -rf /var/lib/etcd/member && mv /var/lib/etcd/restored/member /var/lib/etcd/member
"""


@pytest.fixture
def cluster(bed):
    """The lab with a lifeline file. Its storage is memory, so the copies are removed afterwards."""
    # The state directory outlives the lab. A restore that failed on an earlier lab would be continued on this one.
    (resolve_lab_paths().state.parent / "restore/lab/unfinished.json").unlink(missing_ok=True)
    bed.stressor("preflight", str(ROOT / "phases" / "demo-cpu.yaml"))
    yield bed
    nodes = list_nodes()
    for node in nodes:
        run_on(node, "sh", "-c", f"rm -rf {DATA_DIR}/stressor-r* {DATA_DIR}/restored")
    etcdctl(nodes[0], "del", "--prefix", PREFIX)


def run_on(node, *argv):
    return hosting.run_in_host(node.state, node.host, list(argv))


def destroy_data(nodes):
    """Delete the data under running kubelets, which start etcd again on the empty disks.

    Return the options that set those members aside.
    """
    delete_data_at_once(nodes)
    for node in nodes:
        is_restarted = partial(run_on, node, "find", DATA_DIR, "-path", f"{DATA_DIR}/member/snap/db")
        wait_for(lambda check=is_restarted: check() or None, RESTART_S, lambda: "the kubelet did not restart etcd")
    return [f"--set-aside={node.host.name}" for node in nodes]


def damage_database(node):
    """Overwrite the meta pages, so that etcd fails each time that the kubelet starts it."""
    with crash_members([node]):
        run_on(node, "dd", "if=/dev/urandom", f"of={DATA_DIR}/member/snap/db", "bs=4096", "count=2", "conv=notrunc")


def list_keys(node, *options):
    return etcdctl(node, "get", "--prefix", PREFIX, "--keys-only", *options).split()


def restore(bed, *options):
    done = bed.stressor("etcd", "restore", "--cluster", "lab", *options, "--confirm", "lab", timeout_s=600)
    print(done.stderr, done.stdout)
    assert done.returncode == 0
    return " ".join(done.stdout.split())


def read_resource_version(bed):
    return json.loads(bed.kubectl("get", "--raw", "/api/v1/namespaces/default/configmaps"))["metadata"][
        "resourceVersion"
    ]


def assert_cluster_works(bed, old_version):
    """A new pod runs on each node, and a watch from before gets the error on which a client lists again."""
    assert len(get_data_hashes(list_nodes())) == 1
    watch = f"/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=5&resourceVersion={old_version}"
    event = json.loads(bed.kubectl("get", "--raw", watch).splitlines()[0])
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
    bed.wait_until_ready()


@pytest.mark.ci
def test_i7_restore_keeps_the_survivors_writes_and_old_data_and_suspends_jobs(cluster):
    """A restored Job could start load again after a stop (I3)."""
    survivor, emptied, damaged = nodes = list_nodes()
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(JOB))
    old_version, acknowledged = read_resource_version(cluster), []

    def write_until_failure():
        enter = hosting.build_enter_prefix(survivor.state, survivor.host)
        while True:
            key = f"{PREFIX}{len(acknowledged):06d}"
            put = (*enter, *survivor.state.layout.etcdctl, "--command-timeout=3s", "put", key, "value")
            if subprocess.run(put, capture_output=True, timeout=30, check=False).returncode:
                return
            acknowledged.append(key)

    writer = threading.Thread(target=write_until_failure, daemon=True)
    writer.start()
    wait_for(lambda: len(acknowledged) >= 20 or None, 60.0, lambda: f"{len(acknowledged)} writes")
    # An emptied third member would join again by itself and bring the quorum back.
    damage_database(damaged)
    set_aside = destroy_data([emptied])
    writer.join()
    committed = list_keys(survivor, "--consistency=s")
    damaged_checksum = run_on(damaged, "sha256sum", f"{DATA_DIR}/member/snap/db").split()[0]

    output = restore(cluster, "--from-member", survivor.host.name, *set_aside)

    assert [list_keys(node) for node in nodes] == [committed] * 3
    assert committed[: len(acknowledged)] == acknowledged
    assert damaged_checksum in run_on(damaged, "sh", "-c", f"sha256sum {DATA_DIR}/*/old-member/snap/db")
    assert "had not committed may be lost" in output
    assert cluster.kubectl("get", "job", "restored", "-n", "default", "-o", "jsonpath={.spec.suspend}") == "true"
    cluster.kubectl("delete", "job", "restored", "-n", "default")
    assert_cluster_works(cluster, old_version)


def save_snapshot(bed, path):
    done = bed.stressor("etcd", "snapshot", "--cluster", "lab", "--out", str(path))
    assert done.returncode == 0, done.stderr
    # The copy is of unknown origin until its cluster UID is read.
    for record in (resolve_lab_paths().state.parent / "snapshots/lab").glob("*.json"):
        if json.loads(record.read_text())["path"] == str(path):
            record.unlink()


def test_snapshot_gives_exactly_its_keys_with_tools_from_the_image(cluster, tmp_path):
    nodes = list_nodes()
    refusal = cluster.stressor("etcd", "restore", "--cluster", "lab", "-o", "json")
    assert (refusal.returncode, json.loads(refusal.stdout)["code"]) == (3, "quorum-holds")
    etcdctl(nodes[0], "put", f"{PREFIX}early", "value")
    save_snapshot(cluster, tmp_path / "backup.db")
    etcdctl(nodes[0], "put", f"{PREFIX}late", "value")
    old_version = read_resource_version(cluster)
    set_aside = destroy_data(nodes)
    run_on(nodes[2], "mount", "--bind", "/dev/null", "/usr/local/bin/etcdutl")
    try:
        restore(cluster, "--snapshot", str(tmp_path / "backup.db"), *set_aside)
    finally:
        run_on(nodes[2], "umount", "/usr/local/bin/etcdutl")

    assert [list_keys(node) for node in nodes] == [[f"{PREFIX}early"]] * 3
    assert "etcdutl" in run_on(nodes[2], "ls", "/var/lib/stressor/restore/bin")
    assert_cluster_works(cluster, old_version)
    verified = cluster.stressor("etcd", "restore", "--cluster", "lab", "--verify", timeout_s=400)
    assert verified.returncode == 0, verified.stdout + verified.stderr


def restore_with_plain_script(bed, snapshot):
    """The documented steps and nothing else, with one OpenSSH login per step and host."""
    hosts = [bed.inventory.get_host(node.host.name) for node in list_nodes()]
    peers = {host.name: f"https://{host.routes[0].address}:2380" for host in hosts}
    initial_cluster, token = ",".join(f"{name}={url}" for name, url in peers.items()), f"plain-{time.time_ns()}"

    known_hosts = snapshot.with_name("known_hosts")
    known_hosts.write_text("".join(f"{host.routes[0].address} {host.routes[0].host_key}\n" for host in hosts))

    def ssh(host, *argv, stdin=None):
        route = host.routes[0]
        options = ("-F", "none", "-i", route.key_path, "-o", f"UserKnownHostsFile={known_hosts}")
        login = ("ssh", *options, "-o", "StrictHostKeyChecking=yes", f"{route.user}@{route.address}")
        subprocess.run((*login, shlex.join(argv)), stdin=stdin, check=True, timeout=300, capture_output=True)

    def on_each_host(script):
        for host in hosts:
            ssh(host, "sh", "-ec", script)

    on_each_host(
        "cd /etc/kubernetes; mkdir -p plain; mv manifests/*.yaml plain; "
        "pkill -KILL -x 'kube-apiserver|kube-controller|kube-scheduler|etcd'"
    )
    for host in hosts:
        with snapshot.open("rb") as file:
            ssh(host, "dd", "of=/run/backup.db", stdin=file)
        ssh(host, "sh", "-c", PLAIN_RESTORE, "sh", host.name, peers[host.name], initial_cluster, token)
    on_each_host("cd /etc/kubernetes; mv plain/etcd.yaml manifests; systemctl restart kubelet")
    health = shlex.join((*list_nodes()[0].state.layout.etcdctl, "endpoint", "health", "--cluster"))
    ssh(hosts[0], "sh", "-c", f"until {health}; do sleep 0.5; done")
    on_each_host("cd /etc/kubernetes; mv plain/*.yaml manifests")


def measure_first_write_s(bed, perform):
    """Return the time from the start of `perform` until an API server first accepts a write."""
    name, written_s = f"first-write-{time.time_ns()}", []
    create = ("create", "configmap", name, "-n", "default", "--request-timeout=2s")
    node = list_nodes()[0]
    old_servers = {process.pid for process in node.find_processes(Component.APISERVER)}

    def poll():
        # kubectl costs CPU, so it starts only once there is a new API server.
        while not {process.pid for process in node.find_processes(Component.APISERVER)} - old_servers:
            time.sleep(0.5)
        while bed._kubectl(create, None).returncode:
            time.sleep(0.3)
        written_s.append(time.monotonic())

    poller = threading.Thread(target=poll, daemon=True)
    started_s = time.monotonic()
    poller.start()
    perform()
    poller.join(300)
    run_lab(bed, "up")
    bed.wait_until_ready()
    bed.kubectl("delete", "configmap", name, "-n", "default")
    return round(written_s[0] - started_s, 1)


@pytest.mark.evidence
@pytest.mark.timeout(3600)
def test_evidence_restore(cluster, tmp_path, record):
    """The two methods take turns, so that a change of the machine's speed affects both."""
    times_s = {"stressor": [], "script": []}
    for number in range(ROUNDS):
        for method in times_s:
            snapshot = tmp_path / f"{method}-{number}.db"
            save_snapshot(cluster, snapshot)
            set_aside = destroy_data(list_nodes())
            if method == "stressor":
                perform = partial(restore, cluster, "--snapshot", str(snapshot), *set_aside)
            else:
                perform = partial(restore_with_plain_script, cluster, snapshot)
            times_s[method].append(measure_first_write_s(cluster, perform))
            print(times_s, flush=True)
    ratio = round(median(times_s["stressor"]) / median(times_s["script"]), 2)
    record({"times_s": times_s, "ratio": ratio, "snapshot_bytes": snapshot.stat().st_size})
    assert ratio <= MAX_TIME_RATIO
