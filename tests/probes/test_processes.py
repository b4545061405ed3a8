"""Parsing of look.sh and words.sh output that was recorded from real etcd members."""

import os
import re
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.member import (
    DiskUse,
    Distro,
    Executable,
    Listener,
    RuntimeSocket,
    Storage,
    Try,
)
from stressor.probes import papers, processes, site
from stressor.probes.etcd_flags import EtcdFlags, of_file
from stressor.probes.identity import client_files, identify, listeners
from stressor.probes.member_facts import Answers, facts

FOLDER = Path(__file__).parent / "fixtures" / "member"


def text(name: str) -> str:
    return (FOLDER / name).read_text()


def look(name: str) -> processes.Look:
    found = processes.parse(text(f"look-{name}.txt"))
    assert found is not None
    return found


def told(name: str = "stopped", folder: str = "/srv/etcd/n2") -> Answers:
    again = look("stopped-again") if name == "stopped" else None
    return Answers(folder, look(name), again)


def test_a_stopped_member_shows_it_in_every_thread() -> None:
    own = facts("n2", told())
    assert own.threads
    assert {(thread.state, thread.wchan) for thread in own.threads} == {("T", "do_signal_stop")}
    assert own.threads_again == own.threads


def test_the_queue_of_a_listener_is_what_waits_to_be_accepted() -> None:
    own = facts("n2", told())
    assert own.listeners == (Listener(22379, 0, 812), Listener(22380, 5, 812))
    assert own.queued_again == own.listeners


def test_each_data_folder_has_its_own_member() -> None:
    """Three members, and a fourth etcd in a pod's network, on one machine."""
    for number, pid in ((1, 811), (2, 812), (3, 813)):
        found = identify(look("healthy"), None, {}, f"/srv/etcd/n{number}/")
        assert [one.run.pid for one in found.etcds or ()] == [pid]
        assert found.client_port == 2379 + 10000 * number


def test_an_etcd_on_the_members_ports_with_another_folder_may_be_the_member() -> None:
    """As after a cluster rebuild: the inventory is out of date."""
    told = Answers("/srv/old", look("healthy"), metrics_port=22379, health=Try(True, 0.1), addresses=("a",))
    own = facts("n2", told)
    assert (own.data_dir, own.other_data_dir) == ("/srv/old", "/srv/etcd/n2")
    assert (own.processes, own.listeners, own.health) == (None, None, None)
    assert own.addresses == ("a",)
    mute = replace(told, look=processes.parse(re.sub("(?m)^argv:.*\n", "", text("look-healthy.txt"))))
    unread = facts("n2", mute)
    assert (unread.processes, unread.other_data_dir) == (None, None)
    free = facts("n2", replace(told, metrics_port=2381))
    assert (free.processes, free.other_data_dir) == ((), None)


def test_an_etcd_in_a_pods_network_is_somebody_elses() -> None:
    """Inside its pod, it uses the same data directory path."""
    assert identify(look("healthy"), None, {}, "/var/lib/etcd").etcds == ()


def test_of_several_on_unusual_ports_nobody_says_which() -> None:
    own = facts("h", Answers(None, look("healthy")))
    assert own.processes is None
    assert "several etcd processes run on the host" in own.problem


def test_a_folder_that_nobody_uses_has_no_process_and_no_listener() -> None:
    own = facts("n9", told("healthy", "/srv/etcd/n9"))
    assert own.processes == ()
    assert own.listeners == ()


@pytest.mark.parametrize("line", ["", "user=root\nhidden=4711\n"])
def test_who_does_not_see_all_cannot_say_that_there_is_none(line: str) -> None:
    """Without root, or as root in a container that cannot inspect other processes."""
    seen = processes.parse(text("look-healthy.txt").replace("user=root\n", line))
    assert facts("n9", Answers("/srv/etcd/n9", seen)).processes is None


def test_who_holds_the_lock_is_the_member_whatever_its_flags_say() -> None:
    """A container may see the directory under a different path than the host."""
    seen = look("healthy")
    lock = next(one for one in seen.locks if one.pid == 811)
    minor_device = lock.device[0] * 256 + lock.device[1]
    place = papers.Place(Storage(), (minor_device, lock.inode))
    found = identify(seen, None, {}, "/srv/elsewhere", place)
    assert (found.lock_owner, [one.run.pid for one in found.etcds or ()]) == (811, [811])


def test_a_member_whose_command_line_was_not_read_is_not_gone() -> None:
    """The process memory may be locked or the host too busy, so only the first frame arrived."""
    seen = processes.parse(text("look-healthy.txt").partition("stressor-facts words")[0])
    own = facts("n1", Answers("/srv/etcd/n1", seen))
    assert (own.processes, own.listeners) == (None, None)
    assert "command lines could not be read" in own.problem


def test_a_lock_on_another_device_is_no_lock_on_ours() -> None:
    seen = look("healthy")
    lock = next(one for one in seen.locks if one.pid == 811)
    assert identify(seen, None, {}, None, papers.Place(Storage(), (1, 7))).lock_owner is None
    # Some file systems report another device to stat(2). The inode then decides for the member's process.
    same = papers.Place(Storage(), (9999, lock.inode))
    assert identify(seen, None, {}, "/srv/etcd/n1", same).lock_owner == 811
    # It does not decide for another etcd, whose db may have the same inode on another disk.
    elsewhere = identify(seen, None, {}, "/srv/elsewhere", same)
    assert (elsewhere.lock_owner, elsewhere.etcds) == (None, ())


def test_a_kubeadm_node_by_itself() -> None:
    answers = Answers(None, look("kubeadm"), site=site.parse(text("site-kubeadm.txt")))
    own = facts("node1", answers)
    assert (own.distro, own.unit, own.unit_state) == (Distro.KUBEADM, "kubelet.service", "active")
    assert own.distro_evidence == ("manifest /etc/kubernetes/manifests/etcd.yaml",)
    assert own.data_dir == "/var/lib/etcd"
    assert own.listeners == (Listener(2379, 0, 19027), Listener(2380, 2, 19027))
    assert own.initial_corrupt_check is True
    assert (own.kill_mode, own.restarts) == ("process", None)
    assert own.runtime_socket == RuntimeSocket("/run/containerd/containerd.sock", served=True)
    assert own.shim is not None
    assert own.shim.exe == "/usr/bin/containerd-shim-runc-v2"
    assert own.apiserver is not None
    assert own.apiserver.pid == 7973


def test_an_rke2_member_that_is_gone_is_known_by_its_manifest() -> None:
    path = "/var/lib/rancher/rke2/server/db/etcd/config"
    gone = processes.parse(re.sub("(?m)^(etcd|apiserver)=.*\n", "", text("look-kubeadm.txt")))
    configs = {path: of_file(text("config-rke2.yaml"))}
    answers = Answers(None, gone, site=site.parse(text("site-rke2.txt")), configs=configs)
    own = facts("cp-1", answers)
    assert (own.distro, own.unit, own.kill_mode) == (Distro.RKE2, "rke2-server.service", "process")
    assert (own.processes, own.threads, own.unit_state) == ((), None, "activating")
    assert (own.req_timeout_s, own.heartbeat_s, own.initial_corrupt_check) == (15.0, 0.5, True)
    assert own.data_dir == "/var/lib/rancher/rke2/server/db/etcd"
    assert own.runtime_socket == RuntimeSocket("/run/k3s/containerd/containerd.sock", served=False)


def k3s(words: str) -> processes.Look:
    """Return the recorded node with etcd inside k3s, whose command line is `cmdline`."""
    changed = text("look-kubeadm.txt").replace("/usr/local/bin/etcd", "/var/lib/rancher/k3s/bin/k3s")
    changed = re.sub("(?m)^argv:19027=.*\n", "", changed)
    argv = "".join(f"argv:19027={word}\n" for word in words.split(" "))
    found = processes.parse(changed.replace("stressor-facts words\n", f"stressor-facts words\n{argv}"))
    assert found is not None
    return found


def test_k3s_has_its_etcd_inside() -> None:
    own = facts("s1", Answers(None, k3s("/usr/local/bin/k3s server")))
    assert (own.distro, own.unit) == (Distro.K3S, "k3s.service")
    assert [one.pid for one in own.processes or ()] == [19027]
    assert own.election_timeout_s is None, "its configuration was not read: nothing is known"


def test_the_containerd_of_k3s_is_the_same_file_and_no_etcd() -> None:
    assert k3s("containerd -c /var/lib/rancher/k3s/agent/etc/containerd/config.toml").etcds == ()


def test_without_command_lines_the_threads_are_known_all_the_same() -> None:
    """The memory of a stuck process may be locked, so the second frame never ends."""
    cut = text("look-stopped.txt").partition("stressor-facts words")[0]
    found = processes.parse(cut)
    assert found is not None
    assert all(one.threads and not one.run.argv for one in found.etcds)


@pytest.mark.parametrize("missing", ["end look", "looked=yes"])
def test_half_a_look_is_none(missing: str) -> None:
    assert processes.parse(text("look-stopped.txt").replace(missing, "")) is None


def test_a_recycled_pid_is_not_seen_again() -> None:
    other = text("look-stopped-again.txt")
    stat = re.search(r"(?m)^stat:812=.*$", other)
    assert stat is not None
    words = stat[0].split(" ")
    words[21] = "99999999"
    again = processes.parse(other.replace(stat[0], " ".join(words)))
    own = facts("n2", Answers("/srv/etcd/n2", look("stopped"), again))
    assert own.threads_again is None
    assert own.io_bytes is None


def test_listeners_of_another_etcd_are_not_ours() -> None:
    seen = look("healthy")
    found = identify(seen, None, {}, "/srv/etcd/n9")
    assert listeners(seen, found) == ()


def test_certificates_are_offered_by_the_folder_of_the_servers_own() -> None:
    flags = EtcdFlags({"cert-file": "/pki/etcd/server.crt", "key-file": "/pki/etcd/server.key"})
    names = [one.cert for one in client_files(flags)]
    assert names == [
        "/pki/etcd/healthcheck-client.crt",
        "/pki/etcd/client.crt",
        "/pki/etcd/server.crt",
    ]
    assert client_files(EtcdFlags()) == ()


DISKS = """\
disk=   8       2 sda2 70 0 0 0 900 0 0 0 3 5000 0 0 0 0 0 11 0
disk=   9       0 md0 70 0 0 0 900 0 0 0 0 0 0 0 0 0 0 0 0
disk= 259       1 nvme0n1p1 70 0 0 0 900 0 0 0 0 5000 0
uncounted=/sys/block/nvme0n1/queue/iostats:0
"""


def test_a_disk_that_counts_what_it_does() -> None:
    """The rows are a partition, a device without busy time, and one with iostats off. The last two are unknown."""
    raw = text("look-healthy.txt").replace("looked=yes\n", f"{DISKS}looked=yes\n")
    first = processes.parse(raw)
    again = processes.parse(raw.replace("900 0 0 0 3", "907 0 0 0 2"))
    assert first is not None
    assert again is not None
    assert first.disks == {(8, 2): DiskUse(70, 911, 3)}
    place = papers.Place(Storage(), (os.makedev(8, 2), 7))
    own = facts("n2", Answers("/srv/etcd/n2", first, again, place=place))
    assert own.disk == (DiskUse(70, 911, 3), DiskUse(70, 918, 2))
    assert own.watched_s == 0.0
    elsewhere = papers.Place(Storage(), (os.makedev(0, 44), 7))
    assert facts("n2", Answers("/srv/etcd/n2", first, again, place=elsewhere)).disk is None


def test_an_unlooked_host_has_unknown_processes() -> None:
    own = facts("n1", Answers("/var/lib/etcd"))
    assert (own.processes, own.listeners, own.threads, own.alarms) == (None, None, None, None)
    assert own.data_dir == "/var/lib/etcd"
    assert isinstance(own.shim, Executable | None)
