"""Parsing of process_scan.sh and cmdlines.sh output that was recorded from real etcd members."""

import os
import re
from dataclasses import replace

import pytest

from stressor.safety.etcd.model.readings import (
    DeviceCounters,
    Distro,
    FilesystemSpace,
    Listener,
    ProcessInfo,
    RequestResult,
    RuntimeSocket,
)
from stressor.safety.etcd.probes import discovery
from stressor.safety.etcd.probes import host as probes_host
from stressor.safety.etcd.probes.discovery import identify_member, list_client_certificates, list_member_listeners
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts
from stressor.safety.etcd.probes.flags import EtcdFlags, parse_etcd_config
from tests.support.paths import FIXTURE_DIR

FOLDER = FIXTURE_DIR / "member"


def read_fixture(name: str) -> str:
    return (FOLDER / name).read_text()


def load_scan(name: str) -> probes_host.ProcessScan:
    result = probes_host.parse_process_scan(read_fixture(f"scan-{name}.txt"))
    assert result is not None
    return result


def build_responses(name: str = "stopped", folder: str = "/srv/etcd/n2") -> HostResponses:
    again = load_scan("stopped-again") if name == "stopped" else None
    return HostResponses(folder, load_scan(name), again)


def test_stopped_member_has_all_threads_in_state_t() -> None:
    member = build_member_facts("n2", build_responses())
    assert member.threads
    assert {(thread.state, thread.wchan) for thread in member.threads} == {("T", "do_signal_stop")}
    assert member.threads_again == member.threads


def test_i11_k3s_without_command_lines_is_not_taken_as_absent() -> None:
    scan = "stressor-facts process_scan\nuser=root\netcd=7 /bin/k3s\nlooked=yes\nend process_scan\n"
    truncated = scan + "stressor-facts cmdlines\nargv:7=k3s server\n"
    assert not probes_host.parse_process_scan(truncated).sees_all
    assert probes_host.parse_process_scan(truncated + "end cmdlines\n").sees_all


def test_listener_reports_its_accept_queue() -> None:
    member = build_member_facts("n2", build_responses())
    assert member.listeners == (Listener(22379, 0, 812), Listener(22380, 5, 812))
    assert member.queued_again == member.listeners


def test_data_dir_selects_the_member() -> None:
    """Three members, and a fourth etcd in a pod's network, on one machine."""
    for number, pid in ((1, 811), (2, 812), (3, 813)):
        result = identify_member(load_scan("healthy"), None, {}, f"/srv/etcd/n{number}/")
        assert [item.info.pid for item in result.etcds or ()] == [pid]
        assert result.client_port == 2379 + 10000 * number


def test_etcd_on_the_members_ports_with_another_data_dir_is_reported() -> None:
    """As after a cluster rebuild: the inventory is out of date."""
    responses = HostResponses(
        "/srv/old", load_scan("healthy"), metrics_port=22379, health=RequestResult(True, 0.1), addresses=("a",)
    )
    member = build_member_facts("n2", responses)
    assert (member.data_dir, member.other_data_dir) == ("/srv/old", "/srv/etcd/n2")
    assert (member.processes, member.listeners, member.health) == (None, None, None)
    assert member.addresses == ("a",)
    mute = replace(
        responses, scan=probes_host.parse_process_scan(re.sub("(?m)^argv:.*\n", "", read_fixture("scan-healthy.txt")))
    )
    unread = build_member_facts("n2", mute)
    assert (unread.processes, unread.other_data_dir) == (None, None)
    free = build_member_facts("n2", replace(responses, metrics_port=2381))
    assert (free.processes, free.other_data_dir) == ((), None)


def test_etcd_in_a_pod_network_is_ignored() -> None:
    """Inside its pod, it uses the same data directory path."""
    assert identify_member(load_scan("healthy"), None, {}, "/var/lib/etcd").etcds == ()


def test_several_etcds_on_unusual_ports_are_ambiguous() -> None:
    member = build_member_facts("h", HostResponses(None, load_scan("healthy")))
    assert member.processes is None
    assert "several etcd processes run on the host" in member.problem


def test_unused_data_dir_has_no_process_and_no_listener() -> None:
    member = build_member_facts("n9", build_responses("healthy", "/srv/etcd/n9"))
    assert member.processes == ()
    assert member.listeners == ()


@pytest.mark.parametrize("line", ["", "user=root\nhidden=4711\n"])
def test_incomplete_process_list_gives_unknown(line: str) -> None:
    """Without root, or as root in a container that cannot inspect other processes."""
    scan = probes_host.parse_process_scan(read_fixture("scan-healthy.txt").replace("user=root\n", line))
    assert build_member_facts("n9", HostResponses("/srv/etcd/n9", scan)).processes is None


def test_lock_holder_is_the_member_regardless_of_its_flags() -> None:
    """A container may see the directory under a different path than the host."""
    scan = load_scan("healthy")
    lock = next(item for item in scan.locks if item.pid == 811)
    minor_device = lock.device[0] * 256 + lock.device[1]
    place = probes_host.DataDirInfo(FilesystemSpace(), (minor_device, lock.inode))
    result = identify_member(scan, None, {}, "/srv/elsewhere", place)
    assert (result.lock_owner, [item.info.pid for item in result.etcds or ()]) == (811, [811])


def test_unread_command_line_gives_unknown_instead_of_absent() -> None:
    """The process memory may be locked or the host too busy, so only the first frame arrived."""
    scan = probes_host.parse_process_scan(read_fixture("scan-healthy.txt").partition("stressor-facts cmdlines")[0])
    member = build_member_facts("n1", HostResponses("/srv/etcd/n1", scan))
    assert (member.processes, member.listeners) == (None, None)
    assert "command lines could not be read" in member.problem


def test_lock_on_another_device_counts_only_for_the_members_process() -> None:
    scan = load_scan("healthy")
    lock = next(item for item in scan.locks if item.pid == 811)
    assert identify_member(scan, None, {}, None, probes_host.DataDirInfo(FilesystemSpace(), (1, 7))).lock_owner is None
    # Some file systems report another device to stat(2). The inode then decides for the member's process.
    same = probes_host.DataDirInfo(FilesystemSpace(), (9999, lock.inode))
    assert identify_member(scan, None, {}, "/srv/etcd/n1", same).lock_owner == 811
    # It does not decide for another etcd, whose db may have the same inode on another disk.
    elsewhere = identify_member(scan, None, {}, "/srv/elsewhere", same)
    assert (elsewhere.lock_owner, elsewhere.etcds) == (None, ())


def test_kubeadm_node_is_identified_without_an_inventory() -> None:
    answers = HostResponses(
        None, load_scan("kubeadm"), installation=discovery.parse_installation(read_fixture("installation-kubeadm.txt"))
    )
    member = build_member_facts("node1", answers)
    assert (member.distro, member.unit, member.unit_state) == (Distro.KUBEADM, "kubelet.service", "active")
    assert member.distro_evidence == ("manifest /etc/kubernetes/manifests/etcd.yaml",)
    assert member.data_dir == "/var/lib/etcd"
    assert member.listeners == (Listener(2379, 0, 19027), Listener(2380, 2, 19027))
    assert member.initial_corrupt_check is True
    assert (member.kill_mode, member.restarts) == ("process", None)
    assert member.runtime_socket == RuntimeSocket("/run/containerd/containerd.sock", served=True)
    assert member.shim is not None
    assert member.shim.exe == "/usr/bin/containerd-shim-runc-v2"
    assert member.apiserver is not None
    assert member.apiserver.pid == 7973


def test_an_rke2_member_that_is_gone_is_known_by_its_manifest() -> None:
    path = "/var/lib/rancher/rke2/server/db/etcd/config"
    gone = probes_host.parse_process_scan(re.sub("(?m)^(etcd|apiserver)=.*\n", "", read_fixture("scan-kubeadm.txt")))
    configs = {path: parse_etcd_config(read_fixture("config-rke2.yaml"))}
    answers = HostResponses(
        None, gone, installation=discovery.parse_installation(read_fixture("installation-rke2.txt")), configs=configs
    )
    member = build_member_facts("cp-1", answers)
    assert (member.distro, member.unit, member.kill_mode) == (Distro.RKE2, "rke2-server.service", "process")
    assert (member.processes, member.threads, member.unit_state) == ((), None, "activating")
    assert (member.req_timeout_s, member.heartbeat_s, member.initial_corrupt_check) == (15.0, 0.5, True)
    assert member.data_dir == "/var/lib/rancher/rke2/server/db/etcd"
    assert member.runtime_socket == RuntimeSocket("/run/k3s/containerd/containerd.sock", served=False)


def build_k3s_scan(cmdline: str, *, has_listeners: bool = True) -> probes_host.ProcessScan:
    """Return the recorded node with etcd inside k3s, whose command line is `cmdline`."""
    changed = read_fixture("scan-kubeadm.txt").replace("/usr/local/bin/etcd", "/var/lib/rancher/k3s/bin/k3s")
    changed = re.sub("(?m)^argv:19027=.*\n", "", changed)
    if not has_listeners:
        changed = re.sub("(?m)^owns:19027=.*\n", "", changed)
    argv = "".join(f"argv:19027={word}\n" for word in cmdline.split(" "))
    result = probes_host.parse_process_scan(
        changed.replace("stressor-facts cmdlines\n", f"stressor-facts cmdlines\n{argv}")
    )
    assert result is not None
    return result


def test_k3s_server_process_counts_as_etcd() -> None:
    member = build_member_facts("s1", HostResponses(None, build_k3s_scan("/usr/local/bin/k3s server")))
    assert (member.distro, member.unit) == (Distro.K3S, "k3s.service")
    assert [item.pid for item in member.processes or ()] == [19027]
    assert member.election_timeout_s is None, "its configuration was not read: nothing is known"


def test_the_containerd_of_k3s_is_the_same_file_and_no_etcd() -> None:
    cmdline = "containerd -c /var/lib/rancher/k3s/agent/etc/containerd/config.toml"
    assert build_k3s_scan(cmdline, has_listeners=False).etcds == ()


def test_without_command_lines_the_threads_are_known_all_the_same() -> None:
    """The memory of a stuck process may be locked, so the second frame never ends."""
    cut = read_fixture("scan-stopped.txt").partition("stressor-facts cmdlines")[0]
    result = probes_host.parse_process_scan(cut)
    assert result is not None
    assert all(item.threads and not item.info.argv for item in result.etcds)


@pytest.mark.parametrize("missing", ["end process_scan", "looked=yes"])
def test_incomplete_scan_parses_to_none(missing: str) -> None:
    assert probes_host.parse_process_scan(read_fixture("scan-stopped.txt").replace(missing, "")) is None


def test_recycled_pid_does_not_match_in_the_rescan() -> None:
    other = read_fixture("scan-stopped-again.txt")
    stat = re.search(r"(?m)^stat:812=.*$", other)
    assert stat is not None
    fields = stat[0].split(" ")
    fields[21] = "99999999"
    again = probes_host.parse_process_scan(other.replace(stat[0], " ".join(fields)))
    member = build_member_facts("n2", HostResponses("/srv/etcd/n2", load_scan("stopped"), again))
    assert member.threads_again is None
    assert member.io_bytes is None


def test_listeners_of_another_etcd_are_excluded() -> None:
    scan = load_scan("healthy")
    result = identify_member(scan, None, {}, "/srv/etcd/n9")
    assert list_member_listeners(scan, result) == ()


def test_client_certificates_are_sought_next_to_the_server_certificate() -> None:
    flags = EtcdFlags({"cert-file": "/pki/etcd/server.crt", "key-file": "/pki/etcd/server.key"})
    names = [item.cert for item in list_client_certificates(flags)]
    assert names == ["/pki/etcd/healthcheck-client.crt", "/pki/etcd/client.crt", "/pki/etcd/server.crt"]
    assert list_client_certificates(EtcdFlags()) == ()


DISKS = """\
disk=   8       2 sda2 70 0 0 0 900 0 0 0 3 5000 0 0 0 0 0 11 0
disk=   9       0 md0 70 0 0 0 900 0 0 0 0 0 0 0 0 0 0 0 0
disk= 259       1 nvme0n1p1 70 0 0 0 900 0 0 0 0 5000 0
uncounted=/sys/block/nvme0n1/queue/iostats:0
"""


def test_only_devices_with_statistics_are_reported() -> None:
    """The rows are a partition, a device without busy time, and one with iostats off. The last two are unknown."""
    raw = read_fixture("scan-healthy.txt").replace("looked=yes\n", f"{DISKS}looked=yes\n")
    first = probes_host.parse_process_scan(raw)
    again = probes_host.parse_process_scan(raw.replace("900 0 0 0 3", "907 0 0 0 2"))
    assert first is not None
    assert again is not None
    assert first.disks == {(8, 2): DeviceCounters(70, 911, 3)}
    place = probes_host.DataDirInfo(FilesystemSpace(), (os.makedev(8, 2), 7))
    member = build_member_facts("n2", HostResponses("/srv/etcd/n2", first, again, data_dir_info=place))
    assert member.disk == (DeviceCounters(70, 911, 3), DeviceCounters(70, 918, 2))
    assert member.watched_s == 0.0
    elsewhere = probes_host.DataDirInfo(FilesystemSpace(), (os.makedev(0, 44), 7))
    assert build_member_facts("n2", HostResponses("/srv/etcd/n2", first, again, data_dir_info=elsewhere)).disk is None


def test_host_without_a_scan_has_unknown_processes() -> None:
    member = build_member_facts("n1", HostResponses("/var/lib/etcd"))
    assert (member.processes, member.listeners, member.threads, member.alarms) == (None, None, None, None)
    assert member.data_dir == "/var/lib/etcd"
    assert isinstance(member.shim, ProcessInfo | None)
