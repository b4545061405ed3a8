"""Parse the output of network.sh into snapshots, and compute the traffic between two of them."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from stressor.core.fabric import Machine
from stressor.core.overlay import TUNNELS, Device, End, Held, Traffic
from stressor.framing import Facts, parse_facts, script_argv
from stressor.probes.host_scripts import shipped

NAME = "network"
HOST_ID_LABEL = "topology.openstack.org/host-id"
"""Set by the cloud provider at node creation, and not updated on migration. Comparable only within one project."""
_SOFTIRQ, _GUEST = 6, 8
"""Columns of /proc/stat after the core's name. Guest time is already included in user time (proc(5))."""

Rows = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Look:
    """A node's network state at uptime `boot_s`. Counters are since boot: packets per device in both directions, and
    (softirq, total) ticks per core."""

    host: str
    boot_s: float
    machine: Machine
    underlay: Device | None
    overlay: Device | None
    packets: Mapping[str, int]
    cores: Mapping[int, tuple[int, int]]
    queueing: Mapping[str, Held]


def argv(node: str, pod: str = "") -> tuple[str, ...]:
    """Return the command to run on a node. `node` and `pod` are the addresses of the other node and a pod on it."""
    return script_argv(NAME, shipped("network"), node, pod)


def parse(
    host: str, text: str, *, hypervisor: str | None = None, labels: Mapping[str, str] | None = None
) -> Look | None:
    """Return None for truncated or invalid output. `hypervisor` is from the inventory, and `labels` are the node's."""
    facts = parse_facts(NAME, text)
    if facts is None or facts.one("asked") is None:
        return None
    try:
        return _look(host, facts, hypervisor, (labels or {}).get(HOST_ID_LABEL))
    except (AttributeError, KeyError, OverflowError, RecursionError, TypeError, ValueError):
        return None


def _look(host: str, facts: Facts, hypervisor: str | None, host_id: str | None) -> Look:
    virtual = {"yes": True, "no": False}.get(facts.one("virtual") or "")
    maker = " ".join(filter(None, (facts.one("sys_vendor"), facts.one("product_name"))))
    links = {str(one.get("ifname")): one for one in _rows(facts.one("links"))}
    devices = {name: _device(name, link, facts, virtual) for name, link in links.items()}
    return Look(
        host,
        float(facts.one("uptime") or ""),
        Machine(host, facts.one("boot"), virtual, hypervisor, host_id, maker),
        devices.get(facts.one("underlay") or ""),
        _overlay(devices, facts.one("overlay")),
        {name: _packets(link) for name, link in links.items() if "stats64" in link},
        dict(_cores(facts.all("core"))),
        dict(_held(_rows(facts.one("qdiscs")))),
    )


def end_of(look: Look, before: Look | None = None) -> End:
    """Return a node's devices, with its traffic if there is an earlier snapshot."""
    traffic = None if before is None else difference(before, look)
    return End(look.host, look.underlay, look.overlay, traffic)


def difference(before: Look, after: Look) -> Traffic | None:
    """Return the traffic between two snapshots, or None if the host rebooted or no time passed."""
    window_s = after.boot_s - before.boot_s
    if window_s <= 0.0 or before.machine.boot_id != after.machine.boot_id:
        return None
    packets = {
        name: (count - before.packets[name]) / window_s
        for name, count in after.packets.items()
        if count >= before.packets.get(name, count + 1)
    }
    return Traffic(packets, dict(_shares(before, after)), tuple(_grown(before, after)))


def _shares(before: Look, after: Look) -> Iterator[tuple[int, float]]:
    for core, (soft, total) in after.cores.items():
        old_soft, old_total = before.cores.get(core, (soft, total))
        if total > old_total and soft >= old_soft:
            yield core, (soft - old_soft) / (total - old_total)


def _grown(before: Look, after: Look) -> Iterator[Held]:
    """A qdisc that was added or recreated in between counts from zero."""
    for key, now in after.queueing.items():
        old = before.queueing.get(key)
        base = (0, 0) if old is None or old.overlimits > now.overlimits else _counts(old)
        overlimits, drops = now.overlimits - base[0], max(0, now.drops - base[1])
        yield Held(now.device, now.kind, overlimits, drops, now.rate_bps)


def _counts(one: Held) -> tuple[int, int]:
    return one.overlimits, one.drops


def _rows(text: str | None) -> Rows:
    """Return the objects in a JSON list, or none if it is not JSON, as with an old `ip`."""
    try:
        found = json.loads(text or "")
    except ValueError:
        return ()
    return [one for one in found if isinstance(one, dict)] if isinstance(found, list) else ()


def _device(name: str, link: Mapping[str, Any], facts: Facts, virtual: bool | None) -> Device:
    kind = str((link.get("linkinfo") or {}).get("info_kind", ""))
    queues = [one for one in facts.all(f"queue:{name}") if one.startswith("tx-")]
    speed = facts.one(f"speed:{name}") or ""
    # Virtual and emulated devices report a fictitious speed (veth: 10 Gbit/s).
    real = kind == "" and virtual is False and speed.isdigit()
    return Device(
        name,
        kind,
        link.get("mtu"),
        len(queues) or None,
        dict(_features(_rows(facts.one(f"features:{name}")))),
        float(speed) * 1e6 if real else None,
    )


def _features(rows: Rows) -> Iterator[tuple[str, bool]]:
    for row in rows:
        for name, state in row.items():
            if isinstance(state, dict) and isinstance(state.get("active"), bool):
                yield name, state["active"]


def _overlay(devices: Mapping[str, Device], routed: str | None) -> Device | None:
    """Return the device that pod traffic is routed to. If that is not a tunnel (Cilium redirects with eBPF), return the
    host's tunnel if it has exactly one."""
    found = devices.get(routed or "")
    tunnels = [one for one in devices.values() if one.kind in TUNNELS]
    if found is None or found.kind in TUNNELS or len(tunnels) != 1:
        return found
    return tunnels[0]


def _packets(link: Mapping[str, Any]) -> int:
    return sum(int(link["stats64"].get(way, {}).get("packets", 0)) for way in ("rx", "tx"))


def _cores(lines: Iterable[str]) -> Iterator[tuple[int, tuple[int, int]]]:
    for line in lines:
        name, *ticks = line.split()
        if len(ticks) > _SOFTIRQ and all(one.isdigit() for one in (name[3:], *ticks)):
            counts = [int(one) for one in ticks[:_GUEST]]
            yield int(name[3:]), (counts[_SOFTIRQ], sum(counts))


def _held(rows: Rows) -> Iterator[tuple[str, Held]]:
    """Key by device, parent and kind, because a device may have one qdisc per queue."""
    for row in rows:
        rate = (row.get("options") or {}).get("rate")
        name, kind = str(row["dev"]), str(row["kind"])
        # tc counts bytes.
        rate_bps = rate * 8.0 if isinstance(rate, int) else None
        place = f"{name} {row.get('parent', 'root')} {kind}"
        yield place, Held(name, kind, int(row["overlimits"]), int(row["drops"]), rate_bps)
