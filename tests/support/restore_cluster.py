"""Real etcd members for restore tests, whose data directories are mount points with an awkward name."""

import base64
import os
import signal
import subprocess
import time
from dataclasses import replace

import pytest

from stressor.lab import binaries, golang
from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.model.readings import ClientFiles, Distro
from stressor.safety.etcd.recover.model import RecoveryOptions
from stressor.safety.etcd.recover.restore_steps.model import REVISION_BUMP
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.etcd.restore.model import RestoreChoice
from stressor.safety.etcd.restore.survey import RestoreRequest
from tests.support import etcd_clusters
from tests.support.etcd_cluster import find_etcd_binary, running_etcds
from tests.support.etcd_members import make_status
from tests.support.faulty_disks import mount_tmpfs
from tests.support.recovery_cluster import RecoveryCluster
from tests.support.restore_hosts import RestoreHosts

ETCD_UID = 4321
CLUSTER_UID = "0b6f4c1e-5d0a-4a63-9f3e-1c2d3e4f5a6b"
NAMESPACE_KEY = b"/registry/namespaces/kube-system"


def find_etcd(version):
    """Return the lab's etcd, or build the older one."""
    paths = resolve_lab_paths()
    if version == "3.6":
        return find_etcd_binary(paths.cache)
    programs = golang.list_etcd_programs(version)
    binaries.build_programs(paths, print, programs)
    return golang.get_binary_path(paths, programs[0])


def start_cluster(stack, tmp_path, distro, *options, names=etcd_clusters.HOSTS, version="3.6"):
    folder = tmp_path / "the cluster's  $data"
    for name in names:
        stack.enter_context(mount_tmpfs(folder / name))
        os.chown(folder / name, ETCD_UID, ETCD_UID)
    etcds = stack.enter_context(running_etcds(find_etcd(version), folder, *options, names=names))
    hosts = RestoreHosts(etcds, tmp_path / "hosts", distro)
    for member in etcds.members:
        stack.enter_context(hosts.supervise(member))
    return etcds, hosts


def put_key(etcds, key, value=b""):
    body = {"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()}
    return etcds.request(etcds.members[0], "/v3/kv/put", body)["header"]


def put_namespace(etcds, uid=CLUSTER_UID):
    """Store kube-system in the API server's protobuf encoding."""

    def encode(number, value):
        return bytes((number << 3 | 2, len(value))) + value

    metadata = encode(1, b"kube-system") + encode(5, uid.encode())
    envelope = encode(1, encode(1, b"v1") + encode(2, b"Namespace")) + encode(2, encode(1, metadata))
    put_key(etcds, NAMESPACE_KEY, b"k8s\0" + envelope)


def read_keys(etcds):
    """Return all keys but the namespace, after checking that the members' hashes agree."""
    keys = [base64.b64decode(pair["key"]) for pair in etcds.fingerprint_data()[1]]
    return [key for key in keys if key != NAMESPACE_KEY]


def save_snapshot(etcds, path):
    tls = (f"--cacert={etcds.ca.cert}", f"--cert={etcds.key_pair.cert}", f"--key={etcds.key_pair.key}")
    endpoint = f"--endpoints=https://127.0.0.1:{etcds.members[0].client_port}"
    subprocess.run((etcds.program.with_name("etcdctl"), endpoint, *tls, "snapshot", "save", path), check=True)


def assert_old_member_is_rejected(etcds, member):
    """Start the member on the data that it had before the restore."""
    old_data = member.data / "stressor-r1/old-member"
    if old_data.exists():
        member.signal(signal.SIGKILL)
        (member.data / "member").rename(member.data / "restored")
        old_data.rename(member.data / "member")
    log = member.log.with_name("returned.log")
    log.touch()
    with etcds.restarted(member, f"--log-outputs={log}"):
        deadline_s = time.monotonic() + 30
        while "cluster ID mismatch" not in log.read_text():
            assert time.monotonic() < deadline_s, "the old member was not rejected"
            time.sleep(0.1)
        with pytest.raises(OSError, match=r"timed out|50\d|refused"):
            etcds.request(member, "/v3/kv/range", {"key": "AA=="})


def make_request(hosts, states, *, cluster_uid=CLUSTER_UID, **choice):
    """Return a request whose diagnosis is imitated: `states` makes each host's facts. Other hosts are unreachable."""
    etcds = hosts.etcds
    files = ClientFiles(str(etcds.ca.cert), str(etcds.key_pair.cert), str(etcds.key_pair.key))
    facts = []
    for member in etcds.members:
        flags = {
            "member_name": member.name,
            "data_dir": str(member.data),
            "peer_urls": (f"https://127.0.0.1:{member.peer_port}",),
            "client_urls": (f"https://127.0.0.1:{member.client_port}",),
            "client_files": files,
        }
        make_facts = states.get(member.name)
        facts.append(
            make_facts(member.name, hosts.distro, **flags) if make_facts else etcd_clusters.unreachable(member.name)
        )
    names = tuple(member.name for member in etcds.members)
    hosts.unreachable = set(names) - set(states)
    target_hosts = tuple(replace(RecoveryCluster.build_host(member), etcd_data_dir=None) for member in etcds.members)
    target = EtcdTarget("prod", target_hosts, ("--cluster", "prod"), False, names, (), cluster_uid)
    options = RecoveryOptions("prod", "r1", target_args=target.cli_args, abort=("stressor",), control_plane_hosts=names)

    def collect_facts(_hosts, _prove):
        first = etcds.members[0]
        is_restored = any(first.data.glob("stressor-*/staged")) and not any(first.data.glob("stressor-*/staged/member"))
        if is_restored and "etcd" in hosts.list_running(first.name):
            revision = 2 * REVISION_BUMP
            return tuple(
                etcd_clusters.healthy(name, hosts.distro, status=(make_status(name, revision=revision),))
                for name in states
            )
        return tuple(facts)

    state = hosts.folder / "state"
    return RestoreRequest(target, options, RestoreChoice(**choice), state, hosts.connect, collect_facts, 20.0)


def emptied(host, distro=Distro.KUBEADM, **changes):
    """Return a member whose data directory is empty."""
    return etcd_clusters.down(host, distro, has_db=False, **changes)
