"""Parsing network.sh output, recorded on Linux 6.18 with iproute2 6.1 and ethtool 6.1: a virtio NIC, and VXLAN over
veth before and after a 4 Mbit/s limit delayed packets."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.overlay import Cause, Held, Throughput, attribute
from stressor.probes import network
from stressor.probes.network import Look, difference, end_of, parse

FIXTURES = Path(__file__).parent / "fixtures" / "network"
SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def text(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


def look(name: str, *changes: tuple[str, str]) -> Look:
    said = text(name)
    for old, new in changes:
        assert old in said
        said = said.replace(old, new)
    found = parse("n1", said)
    assert found is not None
    return found


def test_a_virtio_nic_segments_no_tunnels_and_has_no_line() -> None:
    nic = look("virtio").underlay
    assert nic is not None
    assert (nic.name, nic.kind, nic.mtu, nic.tx_queues) == ("eth0", "", 1400, 1)
    assert nic.features["tx-udp_tnl-segmentation"] is False
    assert nic.features["tcp-segmentation-offload"] is True
    assert nic.line_rate_bps is None


def test_the_tunnel_is_the_device_that_leads_to_pods() -> None:
    found = look("vxlan")
    assert found.overlay is not None
    assert (found.overlay.kind, found.overlay.mtu) == ("vxlan", 1450)
    assert found.underlay is not None
    assert found.underlay.features["tx-udp_tnl-segmentation"] is True
    assert look("virtio").overlay is None


def test_a_tunnel_that_no_route_shows_is_found_when_it_is_the_only_one() -> None:
    """Cilium routes pods to a separate device, and eBPF redirects them to the tunnel."""
    found = look("vxlan", ("overlay=vx0", "overlay=eth0")).overlay
    assert found is not None
    assert found.name == "vx0"


def test_only_a_real_line_has_a_rate() -> None:
    """veth reports 10 Gbit/s, and an emulated NIC reports an arbitrary speed."""
    metal = (("virtual=yes", "virtual=no"), ("speed:eth0=-1", "speed:eth0=25000"))
    real = look("virtio", *metal).underlay
    assert real is not None
    assert real.line_rate_bps == 25e9
    for name, change in (("virtio", metal[1]), ("vxlan", metal[0])):
        nic = look(name, change).underlay
        assert nic is not None
        assert nic.line_rate_bps is None


def test_what_happened_between_two_looks() -> None:
    found = difference(look("limited-before"), look("limited-after"))
    assert found is not None
    assert Held("eth0", "tbf", 2036, 1978, 4e6) in found.held
    assert found.packets_per_s["vx0"] == pytest.approx(13, abs=0.1)
    assert set(found.softirq_ratio) == {0, 1}


def test_shares_of_a_core_come_from_its_ticks() -> None:
    later = look("limited-after")
    assert later.cores[0] == (116, 16026 + 12184 + 35322 + 193 + 116 + 200)
    cores = {0: (later.cores[0][0] + 90, later.cores[0][1] + 100)}
    after = replace(later, boot_s=later.boot_s + 1.0, cores=cores)
    found = difference(later, after)
    assert found is not None
    assert found.softirq_ratio == {0: 0.9}


def test_a_limit_that_held_packets_is_the_cause() -> None:
    end = end_of(look("limited-after"), look("limited-before"))
    found = attribute(Throughput(9e9, 8e9, 9e9), Throughput(3.9e6, 3.8e6, 4e6), (end, end))
    assert found.cause is Cause.RATE_LIMIT
    assert "tbf on eth0 at 0.004 Gbit/s delayed packets 2036 times" in found.evidence[1]


def test_i4_a_host_that_was_started_anew_tells_nothing_of_the_time_between() -> None:
    before, after = look("limited-before"), look("limited-after")
    other = replace(after, machine=replace(after.machine, boot_id="another"))
    assert difference(before, other) is None
    assert difference(after, before) is None
    assert end_of(after).traffic is None


@pytest.mark.parametrize(
    "output",
    [
        text("vxlan")[:9000],
        text("vxlan").replace("asked=yes\n", ""),
        text("vxlan").replace("uptime=", "uptime=x"),
        text("vxlan").replace('"overlimits":0', '"overlimits":"x"'),
        "",
    ],
)
def test_i4_a_cut_or_impossible_answer_is_none(said: str) -> None:
    assert parse("n1", said) is None


def test_i4_a_host_without_the_tools_has_unknown_devices() -> None:
    lines = [line for line in text("vxlan").splitlines() if not line.startswith(("fea", "links"))]
    found = parse("n1", "\n".join(lines))
    assert found is not None
    assert (found.underlay, found.overlay, found.packets) == (None, None, {})
    bare = [line for line in text("vxlan").splitlines() if not line.startswith("features")]
    blind = parse("n1", "\n".join(bare))
    assert blind is not None
    assert blind.underlay is not None
    assert blind.underlay.features == {}


def test_where_a_node_stands_is_taken_from_all_who_know() -> None:
    labels = {network.HOST_ID_LABEL: "5f1c"}
    found = parse("n1", text("virtio"), hypervisor="rack-2", labels=labels)
    assert found is not None
    assert (found.machine.hypervisor, found.machine.host_id) == ("rack-2", "5f1c")
    assert found.machine.virtual is True
    amd = text("virtio").replace("virtual=yes", "sys_vendor=Dell Inc.\nproduct_name=R650")
    other = parse("n1", amd)
    assert other is not None
    assert (other.machine.virtual, other.machine.maker) == (None, "Dell Inc. R650")


@pytest.mark.parametrize("shell", [name for name in SHELLS if shutil.which(SHELLS[name][0])])
def test_the_script_answers_whole(shell: str) -> None:
    argv = [*SHELLS[shell], *network.argv("127.0.0.1", "127.0.0.2")[1:]]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=30)
    assert (done.stderr, done.returncode) == ("", 0)
    found = parse("n1", done.stdout)
    assert found is not None
    assert found.cores
