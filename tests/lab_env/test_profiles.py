"""Tests for the files that profiles generate, and for the profile that `lab up` selects."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.config.inventory import load_inventory
from stressor.core.member import Distro
from stressor.core.node_config import DISTRO_EVICTION_HARD
from stressor.lab import faults, hostfiles, inventory, kubeadm, network, requirements, spindle
from stressor.lab import places as p
from stressor.lab.command import lab
from stressor.lab.faults import Bench, Fault
from stressor.lab.flavours import Flavour, layout
from stressor.lab.ledger import Ledger, Record, from_json, to_json
from stressor.lab.profiles import PROFILES, ProfileName, profile
from stressor.lab.up import Shape

PLAIN, REPORT = profile("plain"), profile("report-003")
HOSTS = p.hosts(3)
WHOLE = kubeadm.Capacity(24 << 30, 2)


def test_kubelets_of_the_report_evict_nobody_for_memory() -> None:
    config = kubeadm.kubelet_config(WHOLE, 3, layout("rke2"), REPORT)
    assert config["evictionHard"] == DISTRO_EVICTION_HARD[Distro.RKE2]
    assert config["failSwapOn"] is False
    usual = kubeadm.kubelet_config(WHOLE, 3, layout("rke2"), PLAIN)
    assert usual["evictionHard"]["memory.available"] == "100Mi"


@pytest.mark.parametrize(("cpus", "reserved"), [(2, "800m"), (16, "14800m"), (1, "0m")])
def test_pods_may_ask_for_as_much_on_every_machine(cpus: int, reserved: str) -> None:
    whole = kubeadm.Capacity(24 << 30, cpus)
    kept = kubeadm.kubelet_config(whole, 3, layout("rke2"), REPORT)["systemReserved"]
    assert kept["cpu"] == reserved
    usual = kubeadm.kubelet_config(whole, 3, layout("rke2"), PLAIN)["systemReserved"]
    assert usual == {"memory": kept["memory"]}


def _written(name: str) -> dict[str, hostfiles.HostFile]:
    identity = hostfiles.Identity("PRIVATE", "ssh-ed25519 AAAA")
    found = hostfiles.host_files(HOSTS[0], HOSTS, identity, layout("rke2"), profile(name))
    return {one.path: one for one in found}


def test_the_network_plugin_of_the_report_is_there_and_takes_turns(tmp_path: Path) -> None:
    """Runs the generated script with a fake bridge plugin that echoes its input."""
    files = _written("report-003")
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
        done = subprocess.run(
            ("sh", "-c", script.replace("sleep 2.8", f"touch {tmp_path}/slept-$CNI_COMMAND")),
            env={**os.environ, "CNI_COMMAND": command},
            input="{}",
            capture_output=True,
            text=True,
            check=True,
        )
        assert done.stdout == f"{command} {{}}\n"
    assert [path.name for path in tmp_path.glob("slept-*")] == ["slept-ADD"]


def test_a_plain_lab_has_the_bridge_itself() -> None:
    files = _written("plain")
    bridge = json.loads(files["etc/cni/net.d/10-stressor.conflist"].text)["plugins"][0]
    assert (bridge["type"], "mtu" in bridge) == ("bridge", False)
    assert not [path for path in files if path.startswith("usr/lib/cni/")]


def test_pods_leave_room_for_the_second_header() -> None:
    files = _written("report-003")
    bridge = json.loads(files["etc/cni/net.d/10-stressor.conflist"].text)["plugins"][0]
    assert bridge["mtu"] == network.OVERLAY_MTU == 1500 - 50


def test_the_inventory_says_that_all_hosts_stand_on_one(tmp_path: Path) -> None:
    places = p.places({"STRESSOR_STATE": str(tmp_path)})
    places.keys.mkdir(parents=True)
    for host in HOSTS:
        (places.keys / f"{host.name}_ed25519.pub").write_text("ssh-ed25519 AAAA x\n")
    for one, expected in ((REPORT, {"compute1"}), (PLAIN, {None})):
        text = inventory.text(places, HOSTS, "i:1", layout("rke2"), one.hypervisor)
        places.inventory.write_text(text)
        found = {host.hypervisor for host in load_inventory(places.inventory).hosts}
        assert found == expected


RUNNING = Record("b", "up", 3, flavour="rke2", profile="report-003")
OTHER = Record("b", "up", 3, flavour="systemd")


@pytest.mark.parametrize(
    ("asked", "record", "settled"),
    [
        (Shape(), None, ("plain", "kubeadm")),
        (Shape(), RUNNING, ("report-003", "rke2")),
        (Shape(profile=ProfileName.REPORT_003), None, ("report-003", "rke2")),
        (Shape(profile=ProfileName.PLAIN), RUNNING, ("plain", "kubeadm")),
        (Shape(profile=ProfileName.PLAIN), OTHER, ("plain", "systemd")),
        (Shape(flavour=Flavour.KUBEADM), RUNNING, ("report-003", "kubeadm")),
        (
            Shape(profile=ProfileName.REPORT_003, flavour=Flavour.KUBEADM),
            None,
            ("report-003", "kubeadm"),
        ),
    ],
)
def test_a_lab_keeps_its_profile_until_another_is_asked_for(
    asked: Shape, record: Record | None, settled: tuple[str, str]
) -> None:
    found = asked.settled(record)
    assert (found.profile, found.flavour) == settled


def test_a_lab_from_before_there_were_profiles_is_a_plain_one() -> None:
    data = json.loads(to_json(Record("b", "up", 3, "kubeadm")))
    del data["profile"]
    assert from_json(json.dumps(data)).profile == ProfileName.PLAIN


def test_healing_brings_back_the_slowness_of_the_profile(tmp_path: Path) -> None:
    places = p.places({"STRESSOR_STATE": str(tmp_path)})
    places.spindle_delay.parent.mkdir(parents=True)
    bench = Bench(Ledger(places.ledger, RUNNING), places)
    faults.break_(bench, Fault.SPINDLE, None, 100)
    assert spindle.read_delay_ms(places.spindle_delay) == 100
    assert [entry.fault for entry in faults.heal(bench)] == [Fault.SPINDLE]
    assert spindle.read_delay_ms(places.spindle_delay) == REPORT.flush_ms
    faults.break_(bench, Fault.SPINDLE, None, spindle.DEFAULT_DELAY_MS)
    assert faults.load(places.breaks), "any delay other than the profile's is a fault"
    faults.break_(bench, Fault.SPINDLE, None, REPORT.flush_ms)
    assert not faults.load(places.breaks)


def test_profiles_are_listed_with_what_they_set() -> None:
    said = CliRunner().invoke(lab, ["profile"]).stdout
    for name, one in PROFILES.items():
        assert f"{name}: {one.about[0]}" in said
        assert all(line in said for line in one.about)


TALK = """\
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
        wiring = network.host_commands(host, HOSTS, overlay=True)
        # The bridge that a first pod brings; there is no way out.
        pods = ["link add cni0 type bridge", f"addr add 10.244.{host.number}.1/24 dev cni0"]
        links = [line for line in (*wiring, *pods, "link set cni0 up") if "default" not in line]
        for name, lines in (("links", links), ("ends", network.tunnel_ends(host, HOSTS))):
            files.append(tmp_path / f"{host.name}-{name}")
            files[-1].write_text("\n".join(lines) + "\n")
    assert not list(requirements.lacking_links(overlay=True))
    argv = ("unshare", "--net", sys.executable, "-c", TALK, *map(str, files))
    done = subprocess.run(argv, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 0, done.stderr
    assert "dev vx0" in done.stdout
    assert done.stdout.splitlines()[-1] == "10.244.11.1"
