"""Parse the output of network.sh into snapshots, and compute the traffic between two of them."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from stressor.base.common.framing import HostQuery, ScriptFacts, build_script_query
from stressor.base.common.host_scripts import load_scripts
from stressor.measure.workloads.network.overlay import (
    TUNNELS,
    MachineIdentity,
    NetworkDevice,
    NodeNetwork,
    NodeTraffic,
    QdiscStats,
)

HOST_ID_LABEL = "topology.openstack.org/host-id"
"""Set by the cloud provider at node creation, and not updated on migration. Comparable only within one project."""
_SOFTIRQ_COLUMN, _GUEST_COLUMN = 6, 8
"""Columns of /proc/stat after the core's name. Guest time is already included in user time (proc(5))."""

JsonRows = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class NetworkSnapshot:
    """A node's network state at uptime `boot_s`. Counters are since boot: packets per device in both directions, and
    (softirq, total) ticks per core."""

    host: str
    boot_s: float
    machine: MachineIdentity
    underlay: NetworkDevice | None
    overlay: NetworkDevice | None
    packets: Mapping[str, int]
    cores: Mapping[int, tuple[int, int]]
    qdiscs: Mapping[str, QdiscStats]


def build_network_query(
    host: str, node: str = "", pod: str = "", *, hypervisor: str | None = None, labels: Mapping[str, str] | None = None
) -> HostQuery[NetworkSnapshot]:
    """Build the query for a snapshot of `host`. `node` and `pod` are the addresses of the other node and a pod on it.

    `hypervisor` is from the inventory, and `labels` are the node's.
    """

    def parse_snapshot(facts: ScriptFacts) -> NetworkSnapshot | None:
        if facts.get_last("asked") is None:
            return None
        try:
            return _build_snapshot(host, facts, hypervisor, (labels or {}).get(HOST_ID_LABEL))
        except AttributeError, KeyError, OverflowError, RecursionError, TypeError, ValueError:
            return None

    return build_script_query(
        "network", load_scripts("stressor.measure.workloads.network", "network"), node, pod, parse=parse_snapshot
    )


def _build_snapshot(host: str, facts: ScriptFacts, hypervisor: str | None, host_id: str | None) -> NetworkSnapshot:
    virtual = {"yes": True, "no": False}.get(facts.get_last("virtual") or "")
    maker = " ".join(filter(None, (facts.get_last("sys_vendor"), facts.get_last("product_name"))))
    links = {str(row.get("ifname")): row for row in _parse_json_rows(facts.get_last("links"))}
    devices = {name: _parse_device(name, link, facts, virtual) for name, link in links.items()}
    overlay, route_mtu = _find_overlay_device(devices, facts.get_last("overlay")), facts.get_last("route_mtu")
    if overlay is not None and route_mtu:
        overlay = replace(overlay, route_mtu=int(route_mtu))
    return NetworkSnapshot(
        host,
        float(facts.get_last("uptime") or ""),
        MachineIdentity(host, facts.get_last("boot"), virtual, hypervisor, host_id, maker),
        devices.get(facts.get_last("underlay") or ""),
        overlay,
        {name: _count_packets(link) for name, link in links.items() if "stats64" in link},
        dict(_parse_core_ticks(facts.get_all("core"))),
        dict(_parse_qdiscs(_parse_json_rows(facts.get_last("qdiscs")))),
    )


def build_node_network(snapshot: NetworkSnapshot, before: NetworkSnapshot | None = None) -> NodeNetwork:
    """Return a node's devices, with its traffic if there is an earlier snapshot."""
    traffic = None if before is None else diff_network_snapshots(before, snapshot)
    return NodeNetwork(snapshot.host, snapshot.underlay, snapshot.overlay, traffic)


def diff_network_snapshots(before: NetworkSnapshot, after: NetworkSnapshot) -> NodeTraffic | None:
    """Return the traffic between two snapshots, or None if the host rebooted or no time passed."""
    window_s = after.boot_s - before.boot_s
    if window_s <= 0.0 or before.machine.boot_id != after.machine.boot_id:
        return None
    packets = {
        name: (count - before.packets[name]) / window_s
        for name, count in after.packets.items()
        if count >= before.packets.get(name, count + 1)
    }
    return NodeTraffic(packets, dict(_compute_softirq_ratios(before, after)), tuple(_diff_qdiscs(before, after)))


def _compute_softirq_ratios(before: NetworkSnapshot, after: NetworkSnapshot) -> Iterator[tuple[int, float]]:
    for core, (soft, total) in after.cores.items():
        old_soft, old_total = before.cores.get(core, (soft, total))
        if total > old_total and soft >= old_soft:
            yield core, (soft - old_soft) / (total - old_total)


def _diff_qdiscs(before: NetworkSnapshot, after: NetworkSnapshot) -> Iterator[QdiscStats]:
    """A qdisc that was added or recreated in between counts from zero."""
    for key, current in after.qdiscs.items():
        old = before.qdiscs.get(key)
        base = (0, 0) if old is None or old.overlimits > current.overlimits else (old.overlimits, old.drops)
        overlimits, drops = current.overlimits - base[0], max(0, current.drops - base[1])
        yield QdiscStats(current.device, current.kind, overlimits, drops, current.rate_bps)


def _parse_json_rows(text: str | None) -> JsonRows:
    """Return the objects in a JSON list, or none if it is not JSON, as with an old `ip`."""
    try:
        document = json.loads(text or "")
    except ValueError:
        return ()
    return [row for row in document if isinstance(row, dict)] if isinstance(document, list) else ()


def _parse_device(name: str, link: Mapping[str, Any], facts: ScriptFacts, virtual: bool | None) -> NetworkDevice:
    kind = str((link.get("linkinfo") or {}).get("info_kind", ""))
    queues = [queue for queue in facts.get_all(f"queue:{name}") if queue.startswith("tx-")]
    speed = facts.get_last(f"speed:{name}") or ""
    # Virtual and emulated devices report a fictitious speed (veth: 10 Gbit/s).
    is_physical = kind == "" and virtual is False and speed.isdigit()
    return NetworkDevice(
        name,
        kind,
        link.get("mtu"),
        len(queues) or None,
        dict(_parse_features(_parse_json_rows(facts.get_last(f"features:{name}")))),
        float(speed) * 1e6 if is_physical else None,
    )


def _parse_features(rows: JsonRows) -> Iterator[tuple[str, bool]]:
    for row in rows:
        for name, state in row.items():
            if isinstance(state, dict) and isinstance(state.get("active"), bool):
                yield name, state["active"]


def _find_overlay_device(devices: Mapping[str, NetworkDevice], routed: str | None) -> NetworkDevice | None:
    """Return the device that pod traffic is routed to. If that is not a tunnel (Cilium redirects with eBPF), return the
    host's tunnel if it has exactly one."""
    routed_device = devices.get(routed or "")
    tunnels = [device for device in devices.values() if device.kind in TUNNELS]
    if routed_device is None or routed_device.kind in TUNNELS or len(tunnels) != 1:
        return routed_device
    return tunnels[0]


def _count_packets(link: Mapping[str, Any]) -> int:
    return sum(int(link["stats64"].get(direction, {}).get("packets", 0)) for direction in ("rx", "tx"))


def _parse_core_ticks(lines: Iterable[str]) -> Iterator[tuple[int, tuple[int, int]]]:
    for line in lines:
        name, *ticks = line.split()
        if len(ticks) > _SOFTIRQ_COLUMN and all(value.isdigit() for value in (name[3:], *ticks)):
            counts = [int(value) for value in ticks[:_GUEST_COLUMN]]
            yield int(name[3:]), (counts[_SOFTIRQ_COLUMN], sum(counts))


def _parse_qdiscs(rows: JsonRows) -> Iterator[tuple[str, QdiscStats]]:
    """Key by device, parent and kind, because a device may have one qdisc per queue."""
    for row in rows:
        rate = (row.get("options") or {}).get("rate")
        name, kind = str(row["dev"]), str(row["kind"])
        # tc counts bytes.
        rate_bps = rate * 8.0 if isinstance(rate, int) else None
        key = f"{name} {row.get('parent', 'root')} {kind}"
        yield key, QdiscStats(name, kind, int(row["overlimits"]), int(row["drops"]), rate_bps)
