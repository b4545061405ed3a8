"""Tests for the files that profiles generate, and for the profile that `lab up` selects."""

import json
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.lab import faults, host_files, inventory, kubeadm, network, requirements, slow_disk
from stressor.lab import paths as lab_paths
from stressor.lab.cli import lab
from stressor.lab.fault_names import LabFault
from stressor.lab.faults import RunningLab
from stressor.lab.presets import PROFILES, Flavour, ProfileName, get_layout, get_profile
from stressor.lab.state import LabRecord, LabState, decode_record, encode_record
from stressor.lab.up import LabSpec
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet.audit import DISTRO_EVICTION_HARD
from tests.support.inventories import load_inventory

PLAIN, REPORT = get_profile("plain"), get_profile("storage-bound")
HOSTS = lab_paths.list_default_hosts(3)
CAPACITY = kubeadm.MachineCapacity(24 << 30, 2)


def test_report_003_kubelets_have_no_memory_eviction() -> None:
    config = kubeadm.build_kubelet_config(CAPACITY, 3, get_layout("rke2"), REPORT)
    assert config["evictionHard"] == DISTRO_EVICTION_HARD[Distro.RKE2]
    assert config["failSwapOn"] is False
    default = kubeadm.build_kubelet_config(CAPACITY, 3, get_layout("rke2"), PLAIN)
    assert default["evictionHard"]["memory.available"] == "100Mi"


@pytest.mark.parametrize(("cpus", "reserved"), [(2, "800m"), (16, "14800m"), (1, "0m")])
def test_allocatable_cpu_is_the_same_on_every_machine(cpus: int, reserved: str) -> None:
    capacity = kubeadm.MachineCapacity(24 << 30, cpus)
    system_reserved = kubeadm.build_kubelet_config(capacity, 3, get_layout("rke2"), REPORT)["systemReserved"]
    assert system_reserved["cpu"] == reserved
    default = kubeadm.build_kubelet_config(capacity, 3, get_layout("rke2"), PLAIN)["systemReserved"]
    assert default == {"memory": system_reserved["memory"]}


def _index_host_files(name: str) -> dict[str, host_files.HostFile]:
    identity = host_files.SshIdentity("PRIVATE", "ssh-ed25519 AAAA")
    result = host_files.list_host_files(HOSTS[0], HOSTS, identity, get_layout("rke2"), get_profile(name))
    return {item.path: item for item in result}


def test_report_003_cni_plugin_delays_only_add(tmp_path: Path) -> None:
    """Runs the generated script with a fake bridge plugin that echoes its input."""
    files = _index_host_files("storage-bound")
    conflist = json.loads(files["etc/cni/net.d/10-stressor.conflist"].text)
    plugin = files[f"usr/lib/cni/{conflist['plugins'][0]['type']}"]
    assert plugin.mode == 0o755
    bridge = tmp_path / "bridge"
    bridge.write_text('#!/bin/sh\necho "$CNI_COMMAND $(cat)"\n')
    bridge.chmod(0o755)
    script = plugin.text.replace("/usr/lib/cni/bridge", str(bridge))
    script = script.replace("/run/stressor-lab-cni", str(tmp_path / "turn"))
    assert "sleep 2.8" in script
    for command in ("ADD", "DEL"):
        completed = subprocess.run(
            ("sh", "-c", script.replace("sleep 2.8", f"touch {tmp_path}/slept-$CNI_COMMAND")),
            env={**os.environ, "CNI_COMMAND": command},
            input="{}",
            capture_output=True,
            text=True,
            check=True,
        )
        assert completed.stdout == f"{command} {{}}\n"
    assert [path.name for path in tmp_path.glob("slept-*")] == ["slept-ADD"]


def test_plain_lab_uses_the_stock_bridge_plugin() -> None:
    files = _index_host_files("plain")
    bridge = json.loads(files["etc/cni/net.d/10-stressor.conflist"].text)["plugins"][0]
    assert (bridge["type"], "mtu" in bridge) == ("bridge", False)
    assert not [path for path in files if path.startswith("usr/lib/cni/")]


def test_pod_mtu_allows_for_the_vxlan_header() -> None:
    files = _index_host_files("storage-bound")
    bridge = json.loads(files["etc/cni/net.d/10-stressor.conflist"].text)["plugins"][0]
    assert bridge["mtu"] == network.OVERLAY_MTU == 1500 - 50


def test_inventory_has_the_profiles_hypervisor(tmp_path: Path) -> None:
    paths = lab_paths.resolve_lab_paths({"STRESSOR_STATE": str(tmp_path)})
    paths.keys.mkdir(parents=True)
    for host in HOSTS:
        (paths.keys / f"{host.name}_ed25519.pub").write_text("ssh-ed25519 AAAA x\n")
    for item, expected in ((REPORT, {"compute1"}), (PLAIN, {None})):
        text = inventory.render_lab_inventory(paths, HOSTS, "i:1", get_layout("rke2"), item.hypervisor)
        paths.inventory.write_text(text)
        result = {host.hypervisor for host in load_inventory(paths.inventory).hosts}
        assert result == expected


RUNNING = LabRecord("b", "up", 3, flavour="rke2", profile="storage-bound")
OTHER = LabRecord("b", "up", 3, flavour="systemd")


@pytest.mark.parametrize(
    ("spec", "record", "expected"),
    [
        (LabSpec(), None, ("plain", "kubeadm")),
        (LabSpec(), RUNNING, ("storage-bound", "rke2")),
        (LabSpec(profile=ProfileName.STORAGE_BOUND), None, ("storage-bound", "rke2")),
        (LabSpec(profile=ProfileName.PLAIN), RUNNING, ("plain", "kubeadm")),
        (LabSpec(profile=ProfileName.PLAIN), OTHER, ("plain", "systemd")),
        (LabSpec(flavour=Flavour.KUBEADM), RUNNING, ("storage-bound", "kubeadm")),
        (LabSpec(profile=ProfileName.STORAGE_BOUND, flavour=Flavour.KUBEADM), None, ("storage-bound", "kubeadm")),
    ],
)
def test_lab_keeps_its_profile_until_another_is_requested(
    spec: LabSpec, record: LabRecord | None, expected: tuple[str, str]
) -> None:
    result = spec.resolve_defaults(record)
    assert (result.profile, result.flavour) == expected


def test_state_file_without_a_profile_is_plain() -> None:
    data = json.loads(encode_record(LabRecord("b", "up", 3, "kubeadm")))
    del data["profile"]
    assert decode_record(json.dumps(data)).profile == ProfileName.PLAIN


def test_heal_restores_the_profiles_flush_delay(tmp_path: Path) -> None:
    paths = lab_paths.resolve_lab_paths({"STRESSOR_STATE": str(tmp_path)})
    paths.slow_disk_delay_file.parent.mkdir(parents=True)
    running_lab = RunningLab(LabState(paths.state_file, RUNNING), paths)
    faults.inject_fault(running_lab, LabFault.SPINDLE, None, 100)
    assert slow_disk.read_delay_ms(paths.slow_disk_delay_file) == 100
    assert [entry.fault for entry in faults.heal_faults(running_lab)] == [LabFault.SPINDLE]
    assert slow_disk.read_delay_ms(paths.slow_disk_delay_file) == REPORT.flush_ms
    faults.inject_fault(running_lab, LabFault.SPINDLE, None, slow_disk.DEFAULT_DELAY_MS)
    assert faults.load_active_faults(paths.faults_file), "any delay other than the profile's is a fault"
    faults.inject_fault(running_lab, LabFault.SPINDLE, None, REPORT.flush_ms)
    assert not faults.load_active_faults(paths.faults_file)


def test_profiles_are_listed_with_what_they_set() -> None:
    output = CliRunner().invoke(lab, ["profile"]).stdout
    for name, item in PROFILES.items():
        assert f"{name}: {item.description[0]}" in output
        assert all(line in output for line in item.description)


TUNNEL_SCRIPT = """\
import subprocess, sys
batches = {0: sys.argv[1:3], 1: sys.argv[3:5]}
hold = ("unshare", "--net", "sh", "-c", "echo; exec sleep 20")
other = subprocess.Popen(hold, stdout=subprocess.PIPE)
enter = {0: (), 1: ("nsenter", f"--net=/proc/{other.pid}/ns/net")}
listen = "import socket; s = socket.create_server(('10.244.12.1', 7)); print(flush=True);"
listen += "c, who = s.accept(); c.sendall(who[0].encode())"
ask = "import socket; c = socket.create_connection(('10.244.12.1', 7), 5, ('10.244.11.1', 0));"
ask += "print(c.recv(99).decode())"
try:
    other.stdout.readline()
    cable = ("type", "veth", "peer", "name", "eth0", "netns", str(other.pid))
    subprocess.run(("ip", "link", "add", "eth0", *cable), check=True)
    for node, (links, ends) in batches.items():
        subprocess.run((*enter[node], "ip", "-batch", links), check=True)
        subprocess.run((*enter[node], "bridge", "-batch", ends), check=True)
    subprocess.run(("ip", "route", "get", "10.244.12.1"), check=True)
    pod = subprocess.Popen((*enter[1], sys.executable, "-c", listen), stdout=subprocess.PIPE)
    try:
        pod.stdout.readline()
        subprocess.run((sys.executable, "-c", ask), check=True, timeout=10)
    finally:
        pod.kill()
finally:
    other.kill()
"""
"""Two nodes: this namespace, and that of a child. Both end with this process."""


@pytest.mark.slow
def test_pods_of_two_nodes_reach_each_other_through_the_tunnel(tmp_path: Path) -> None:
    """The lab's own commands, as the kernel takes them."""
    files = []
    for host in HOSTS[:2]:
        commands = network.build_host_commands(host, HOSTS, overlay=True)
        # The bridge that a first pod brings; there is no way out.
        pods = ["link add cni0 type bridge", f"addr add 10.244.{host.number}.1/24 dev cni0"]
        links = [line for line in (*commands, *pods, "link set cni0 up") if "default" not in line]
        for name, lines in (("links", links), ("ends", network.build_fdb_commands(host, HOSTS))):
            files.append(tmp_path / f"{host.name}-{name}")
            files[-1].write_text("\n".join(lines) + "\n")
    assert not list(requirements.check_network_devices(overlay=True))
    argv = ("unshare", "--net", sys.executable, "-c", TUNNEL_SCRIPT, *map(str, files))
    completed = subprocess.run(argv, capture_output=True, text=True, timeout=30, check=False)
    assert completed.returncode == 0, completed.stderr
    assert "dev vx0" in completed.stdout
    assert completed.stdout.splitlines()[-1] == "10.244.11.1"


def test_record_with_the_former_name_of_storage_bound_is_read() -> None:
    assert decode_record(encode_record(replace(RUNNING, profile="report-003"))) == RUNNING
