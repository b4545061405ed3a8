"""Parsing network.sh output, recorded on Linux 6.18 with iproute2 6.1 and ethtool 6.1: a virtio NIC, and VXLAN over
veth before and after a 4 Mbit/s limit delayed packets."""

import shutil
import subprocess
from dataclasses import replace

import pytest

from stressor.measure.workloads.network import parse as network_parse
from stressor.measure.workloads.network.overlay import OverlayCause, QdiscStats, Throughput, diagnose_overlay
from stressor.measure.workloads.network.parse import (
    NetworkSnapshot,
    build_network_query,
    build_node_network,
    diff_network_snapshots,
)
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "network"
SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


def load_snapshot(name: str, *changes: tuple[str, str]) -> NetworkSnapshot:
    output = read_fixture(name)
    for old, new in changes:
        assert old in output
        output = output.replace(old, new)
    snapshot = build_network_query("n1").parse(output)
    assert snapshot is not None
    return snapshot


def test_virtio_nic_has_no_tunnel_offload_or_line_rate() -> None:
    nic = load_snapshot("virtio").underlay
    assert nic is not None
    assert (nic.name, nic.kind, nic.mtu, nic.tx_queues) == ("eth0", "", 1400, 1)
    assert nic.features["tx-udp_tnl-segmentation"] is False
    assert nic.features["tcp-segmentation-offload"] is True
    assert nic.line_rate_bps is None


def test_the_tunnel_is_the_device_that_leads_to_pods() -> None:
    result = load_snapshot("vxlan")
    assert result.overlay is not None
    assert (result.overlay.kind, result.overlay.mtu) == ("vxlan", 1450)
    assert result.underlay is not None
    assert result.underlay.features["tx-udp_tnl-segmentation"] is True
    assert load_snapshot("virtio").overlay is None


def test_a_tunnel_that_no_route_shows_is_found_when_it_is_the_only_one() -> None:
    """Cilium routes pods to a separate device, and eBPF redirects them to the tunnel."""
    result = load_snapshot("vxlan", ("overlay=vx0", "overlay=eth0")).overlay
    assert result is not None
    assert result.name == "vx0"


def test_only_physical_nic_has_line_rate() -> None:
    """veth reports 10 Gbit/s, and an emulated NIC reports an arbitrary speed."""
    metal = (("virtual=yes", "virtual=no"), ("speed:eth0=-1", "speed:eth0=25000"))
    real = load_snapshot("virtio", *metal).underlay
    assert real is not None
    assert real.line_rate_bps == 25e9
    for name, change in (("virtio", metal[1]), ("vxlan", metal[0])):
        nic = load_snapshot(name, change).underlay
        assert nic is not None
        assert nic.line_rate_bps is None


def test_snapshot_diff_gives_packet_and_qdisc_deltas() -> None:
    result = diff_network_snapshots(load_snapshot("limited-before"), load_snapshot("limited-after"))
    assert result is not None
    assert QdiscStats("eth0", "tbf", 2036, 1978, 4e6) in result.qdiscs
    assert result.packets_per_s["vx0"] == pytest.approx(13, abs=0.1)
    assert set(result.softirq_ratio) == {0, 1}


def test_softirq_ratio_is_computed_from_ticks() -> None:
    later = load_snapshot("limited-after")
    assert later.cores[0] == (116, 16026 + 12184 + 35322 + 193 + 116 + 200)
    cores = {0: (later.cores[0][0] + 90, later.cores[0][1] + 100)}
    after = replace(later, boot_s=later.boot_s + 1.0, cores=cores)
    result = diff_network_snapshots(later, after)
    assert result is not None
    assert result.softirq_ratio == {0: 0.9}


def test_active_rate_limit_is_diagnosed_as_cause() -> None:
    node = build_node_network(load_snapshot("limited-after"), load_snapshot("limited-before"))
    result = diagnose_overlay(Throughput(9e9, 8e9, 9e9), Throughput(3.9e6, 3.8e6, 4e6), (node, node))
    assert result.cause is OverlayCause.RATE_LIMIT
    assert "tbf on eth0 at 0.004 Gbit/s delayed packets 2036 times" in result.evidence[1]


def test_i4_reboot_between_snapshots_gives_no_traffic() -> None:
    before, after = load_snapshot("limited-before"), load_snapshot("limited-after")
    other = replace(after, machine=replace(after.machine, boot_id="another"))
    assert diff_network_snapshots(before, other) is None
    assert diff_network_snapshots(after, before) is None
    assert build_node_network(after).traffic is None


@pytest.mark.parametrize(
    "output",
    [
        read_fixture("vxlan")[:9000],
        read_fixture("vxlan").replace("asked=yes\n", ""),
        read_fixture("vxlan").replace("uptime=", "uptime=x"),
        read_fixture("vxlan").replace('"overlimits":0', '"overlimits":"x"'),
        "",
    ],
)
def test_i4_truncated_or_invalid_output_is_none(output: str) -> None:
    assert build_network_query("n1").parse(output) is None


def test_i4_a_host_without_the_tools_has_unknown_devices() -> None:
    lines = [line for line in read_fixture("vxlan").splitlines() if not line.startswith(("fea", "links"))]
    result = build_network_query("n1").parse("\n".join(lines))
    assert result is not None
    assert (result.underlay, result.overlay, result.packets) == (None, None, {})
    bare = [line for line in read_fixture("vxlan").splitlines() if not line.startswith("features")]
    blind = build_network_query("n1").parse("\n".join(bare))
    assert blind is not None
    assert blind.underlay is not None
    assert blind.underlay.features == {}


def test_machine_identity_combines_inventory_labels_and_dmi() -> None:
    labels = {network_parse.HOST_ID_LABEL: "5f1c"}
    result = build_network_query("n1", hypervisor="rack-2", labels=labels).parse(read_fixture("virtio"))
    assert result is not None
    assert (result.machine.hypervisor, result.machine.host_id) == ("rack-2", "5f1c")
    assert result.machine.virtual is True
    amd = read_fixture("virtio").replace("virtual=yes", "sys_vendor=Dell Inc.\nproduct_name=R650")
    other = build_network_query("n1").parse(amd)
    assert other is not None
    assert (other.machine.virtual, other.machine.maker) == (None, "Dell Inc. R650")


@pytest.mark.parametrize("shell", [name for name in SHELLS if shutil.which(SHELLS[name][0])])
def test_script_output_parses_in_every_shell(shell: str) -> None:
    argv = [*SHELLS[shell], *build_network_query("n1", "127.0.0.1", "127.0.0.2").argv[1:]]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=30)
    assert (done.stderr, done.returncode) == ("", 0)
    result = build_network_query("n1").parse(done.stdout)
    assert result is not None
    assert result.cores


@pytest.mark.parametrize(("cache", "route_mtu"), [("", None), ("mtu 1450", 1450), ("expires 9sec mtu lock 1400", 1400)])
def test_mtu_of_the_route_to_pods_is_read(tmp_path, cache, route_mtu) -> None:
    (tmp_path / "ip").write_text(f"""#!/bin/sh
case $* in
*'route get'*) echo '10.0.1.5 dev cilium_vxlan src 10.0.0.1 uid 0 \\    cache {cache} ' ;;
*-j*) echo '[{{"ifname": "cilium_vxlan", "mtu": 1500, "linkinfo": {{"info_kind": "vxlan"}}}}]' ;;
esac
""")
    (tmp_path / "ip").chmod(0o755)
    argv = build_network_query("n1", "10.0.0.2", "10.0.1.5").argv
    output = subprocess.check_output([part.replace("$limit ip ", f"{tmp_path}/ip ") for part in argv], text=True)
    assert build_network_query("n1").parse(output).overlay.route_mtu == route_mtu
