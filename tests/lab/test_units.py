"""Unit tests of the lab, which need neither root nor a running lab."""

import datetime
import itertools
import json
import os
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from cryptography import x509

from stressor.lab import cgroups, cluster, faults, golang, host, host_files, images, kubeadm, requirements, slow_disk
from stressor.lab import paths as lab_paths
from stressor.lab.down import find_mounts_below
from stressor.lab.errors import LabError
from stressor.lab.presets import Flavour, get_layout, get_profile
from stressor.lab.slow_disk import DEFAULT_DELAY_MS, read_delay_ms, set_delay_ms
from stressor.lab.state import LabProcess, LabRecord, LabState, is_alive, read_start_time
from tests.support import etcd_cluster

HYBRID = """\
30 1 0:28 / /sys/fs/cgroup rw - tmpfs tmpfs rw
31 30 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
32 30 0:40 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,name=systemd
33 30 0:41 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
"""


def test_host_trees_are_below_the_current_cgroup_in_each_hierarchy() -> None:
    mounted = cgroups.parse_hierarchies("9:name=systemd:/\n4:memory:/here\n0::/\n", HYBRID)
    assert cgroups.is_cgroup_v1(mounted)
    trees = {str(folder) for folder in cgroups.list_tree_paths(mounted, "lab-node1")}
    assert trees == {
        "/sys/fs/cgroup/systemd/lab-node1",
        "/sys/fs/cgroup/memory/here/lab-node1",
        "/sys/fs/cgroup/unified/lab-node1",
    }


def test_nspawn_mirror_paths_are_listed() -> None:
    """`down` has to remove those, too."""
    mounted = cgroups.parse_hierarchies("9:name=systemd:/\n4:memory:/here\n0::/there\n", HYBRID)
    assert set(map(str, cgroups.list_mirror_paths(mounted, "lab-node1"))) == {
        "/sys/fs/cgroup/systemd/there/lab-node1",
        "/sys/fs/cgroup/unified/lab-node1",
    }


def test_mirror_cgroups_are_not_listed_as_host_cgroups(tmp_path: Path) -> None:
    """Commands join a host cgroup, so `up` would fail on a mirror that does not exist."""
    state = LabState(tmp_path / "lab.json", LabRecord(boot_id="b", phase="starting", nodes=1))
    state.append("cgroups", "/own/lab-node1", "/own/lab-node2")
    state.append("cgroup_copies", "/other/lab-node1")
    assert host.list_host_cgroups(state, lab_paths.list_default_hosts(1)[0]) == (Path("/own/lab-node1"),)


def test_version_2_alone_is_not_legacy() -> None:
    mounted = cgroups.parse_hierarchies("0::/user.slice\n", "33 30 0:41 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")
    assert not cgroups.is_cgroup_v1(mounted)
    assert cgroups.list_mirror_paths(mounted, "lab-node1") == ()


def test_state_file_round_trips_and_rejects_other_versions(tmp_path: Path) -> None:
    state = LabState(tmp_path / "lab.json", LabRecord(boot_id="b", phase="starting", nodes=3))
    state.append("mounts", "/a", "/b")
    state.append("mounts", "/a")
    state.add_process(LabProcess("spindle", 1, 2))
    reloaded = LabState.load(tmp_path / "lab.json")
    assert reloaded is not None
    assert reloaded.record == state.record
    assert reloaded.record.mounts == ("/a", "/b")
    (tmp_path / "lab.json").write_text('{"schema_version": 99}')
    with pytest.raises(LabError, match="another version"):
        LabState.load(tmp_path / "lab.json")


def test_reused_pid_is_not_alive() -> None:
    import os

    started = read_start_time(os.getpid())
    assert started is not None
    assert is_alive(LabProcess("me", os.getpid(), started))
    assert not is_alive(LabProcess("before me", os.getpid(), started - 1))


def test_mounts_are_listed_innermost_first_without_unrelated_ones() -> None:
    text = "1 0 8:1 / /s/a rw - x x rw\n2 1 8:1 / /s/a/b\\040c rw - x x rw\n3 0 8:1 / /s/ab rw - x x\n"
    assert find_mounts_below(("/s/a",), text) == ("/s/a/b c", "/s/a")


def test_unreadable_delay_file_gives_the_default(tmp_path: Path) -> None:
    delay_file = tmp_path / "delay_ms"
    assert read_delay_ms(delay_file) == DEFAULT_DELAY_MS
    set_delay_ms(delay_file, 20)
    assert read_delay_ms(delay_file) == 20
    delay_file.write_text("-3")
    assert read_delay_ms(delay_file) == DEFAULT_DELAY_MS
    with pytest.raises(ValueError, match="-1 ms"):
        set_delay_ms(delay_file, -1)


def test_each_node_has_routes_to_other_nodes_pods() -> None:
    from stressor.lab.network import build_host_commands

    hosts = lab_paths.list_default_hosts(3)
    assert [line for line in build_host_commands(hosts[0], hosts) if "10.244" in line] == [
        "route add 10.244.12.0/24 via 10.203.77.12",
        "route add 10.244.13.0/24 via 10.203.77.13",
    ]


def test_kubelets_leave_memory_to_each_other() -> None:
    total = 24 << 30
    capacity = kubeadm.MachineCapacity(total, 2)
    config = kubeadm.build_kubelet_config(capacity, 3, get_layout("kubeadm"), get_profile("plain"))
    reserved = int(config["systemReserved"]["memory"].removesuffix("Mi")) << 20
    assert 3 * (total - reserved) <= total - (4 << 30) + 3 * (1 << 20)


def test_incomplete_or_invalid_etcd_health_is_unhealthy() -> None:
    healthy = json.dumps([{"endpoint": str(i), "health": True} for i in range(3)])
    assert cluster.describe_unhealthy_members(healthy, 3) == ""
    assert "2 of 3" in cluster.describe_unhealthy_members(json.dumps(json.loads(healthy)[:2]), 3)
    assert cluster.describe_unhealthy_members("", 3) != ""
    assert cluster.describe_unhealthy_members("no json", 3) != ""


@pytest.mark.parametrize("flavour", Flavour)
def test_configuration_for_kubeadm_parses(flavour: Flavour) -> None:
    nodes, flavour_layout = lab_paths.list_default_hosts(2)[:2], get_layout(flavour)
    capacity = kubeadm.MachineCapacity(8 << 30, 2)
    init = kubeadm.render_init_config(nodes[0], nodes, capacity, flavour_layout, get_profile("plain"))
    documents = {document["kind"]: document for document in yaml.safe_load_all(init)}
    assert list(documents) == ["InitConfiguration", "ClusterConfiguration", "KubeletConfiguration"]
    assert documents["ClusterConfiguration"]["apiServer"]["extraEnvs"] == [{"name": "GOMAXPROCS", "value": "1"}]
    assert documents["KubeletConfiguration"]["staticPodPath"] == flavour_layout.manifests
    assert list(documents["ClusterConfiguration"]["etcd"]) == ["external" if flavour is Flavour.SYSTEMD else "local"]
    registration = yaml.safe_load(kubeadm.render_join_config(nodes[1], flavour_layout, get_profile("plain")))[
        "nodeRegistration"
    ]
    assert registration["name"] == "node2"
    assert registration["criSocket"] == f"unix://{flavour_layout.runtime_socket}"


def test_an_expired_certificate_differs_in_its_dates_alone(tmp_path: Path) -> None:
    authority = etcd_cluster.create_ca(tmp_path)
    good = etcd_cluster.issue_certificate(tmp_path, "server", authority)
    now = datetime.datetime.now(tz=datetime.UTC)
    served = good.cert.read_bytes()
    old, new = map(
        x509.load_pem_x509_certificate,
        (served, faults.make_expired_certificate(served, authority.key.read_bytes(), now)),
    )
    assert new.not_valid_after_utc < now < old.not_valid_after_utc
    assert new.public_key() == old.public_key()
    assert list(new.extensions) == list(old.extensions)
    new.verify_directly_issued_by(x509.load_pem_x509_certificate(authority.cert.read_bytes()))


def test_unread_pipe_fills_and_drained_pipe_raises() -> None:
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    assert faults.fill_pipe(writer) >= 1 << 15
    with open("/dev/null", "wb", buffering=0) as never_full:
        seconds = itertools.count(step=0.6)
        with pytest.raises(LabError, match="still reading it"):
            faults.fill_pipe(never_full.fileno(), lambda: next(seconds))
    os.close(reader)
    os.close(writer)


def test_held_flushes_block_one_host_until_released(tmp_path: Path) -> None:
    delay = tmp_path / "delay_ms"
    slow_disk.set_delay_ms(delay, 0.0)
    slow_disk.set_flushes_held(delay, "node1", True)
    slept: list[float] = []

    def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 3:
            slow_disk.set_flushes_held(delay, "node1", False)

    disk = slow_disk.SlowDiskOperations(tmp_path, delay, lambda: (0, 0, 0), sleep)
    with (tmp_path / "wal").open("wb") as file:
        assert disk.fsync("/node2/etcd/wal", 1, file.fileno()) == 0
        assert slept == [0.0]
        assert disk.fsync("/node1/etcd/wal", 1, file.fileno()) == 0
    assert slept[1:3] == [slow_disk.HOLD_POLL_S] * 2
    assert len(slept) == 4


def test_direct_io_is_served(tmp_path: Path) -> None:
    """The kernel opens the backing file as the reader asked; Python's buffers are not aligned."""
    (tmp_path / "data").write_bytes(b"x" * 8192)
    disk = slow_disk.SlowDiskOperations(tmp_path, tmp_path / "delay", lambda: (0, 0, 0))
    handle = disk.open("/data", os.O_RDWR | os.O_DIRECT)
    assert disk.read("/data", 4096, 4096, handle) == b"x" * 4096
    assert disk.write("/data", b"y" * 100, 0, handle) == 100
    assert disk.release("/data", handle) == 0


def test_images_are_the_same_bytes_every_time(tmp_path: Path) -> None:
    program = tmp_path / "pause"
    program.write_bytes(b"x")
    for name in ("one.tar", "two.tar"):
        images.write_image(images.define_pause_image(program), tmp_path / name)
    assert (tmp_path / "one.tar").read_bytes() == (tmp_path / "two.tar").read_bytes()


def test_links_in_a_root_are_followed_within_it(tmp_path: Path) -> None:
    (tmp_path / "usr/lib").mkdir(parents=True)
    (tmp_path / "usr/lib/real.so.1.2").write_text("x")
    (tmp_path / "usr/lib/real.so.1").symlink_to("real.so.1.2")
    (tmp_path / "lib").symlink_to("usr/lib")
    (tmp_path / "usr/lib/absolute").symlink_to("/lib/real.so.1")
    resolved = images.resolve_rootfs_file(tmp_path, "/lib/absolute")
    assert resolved == tmp_path / "usr/lib/real.so.1.2"
    with pytest.raises(LabError, match="missing"):
        images.resolve_rootfs_file(tmp_path, "/lib/nothing")


def test_missing_programs_are_named_with_their_package() -> None:
    problems = requirements.check_programs(lambda name: None if name == "gcc" else name)
    assert problems == ["program gcc is missing: apt-get install gcc"]


def test_minimum_go_version_comes_from_the_pins() -> None:
    assert golang.read_min_go_version() >= (1, 24)


def test_hosts_have_no_name_server_and_one_key_each() -> None:
    hosts = lab_paths.list_default_hosts(3)
    identity = host_files.SshIdentity("PRIVATE", "ssh-ed25519 AAAA")
    written = host_files.list_host_files(hosts[0], hosts, identity, get_layout("rke2"), get_profile("plain"))
    files = {f.path: f for f in written}
    assert files["etc/resolv.conf"].text == ""
    assert files["etc/ssh/ssh_host_ed25519_key"].mode == 0o600
    assert "UseDNS no" in files["etc/ssh/sshd_config.d/stressor.conf"].text
    assert "KillMode=process" in files["etc/systemd/system/rke2-server.service"].text


def test_lab_paths_follow_the_environment() -> None:
    paths = lab_paths.resolve_lab_paths({"HOME": "/h"})
    assert str(paths.cache) == "/h/.cache/stressor"
    assert str(paths.state) == "/h/.local/state/stressor/lab"
    chosen = lab_paths.resolve_lab_paths({"STRESSOR_CACHE": "/c", "STRESSOR_STATE": "/s"})
    assert (str(chosen.cache), str(chosen.state), chosen.is_cache_explicit) == ("/c", "/s/lab", True)


def test_wait_for_extra_controllers_ends_only_when_they_have_exited(tmp_path, monkeypatch):
    """A copy of `sleep` imitates the controller manager of a joined node."""
    program = shutil.copy(shutil.which("sleep"), tmp_path / "kube-controller-manager")
    joined = (SimpleNamespace(name="node2"),)
    monkeypatch.setattr(cluster, "_READY_LIMIT_S", 0.0)
    with subprocess.Popen(("sleep", "30"), executable=program) as process:
        monkeypatch.setattr(host, "list_host_pids", lambda state, node: {process.pid})
        try:
            with pytest.raises(LabError, match="kube-controller-manager on node2 did not exit"):
                cluster.wait_for_extra_controllers(None, None, joined)
        finally:
            process.kill()
    cluster.wait_for_extra_controllers(None, None, joined)
