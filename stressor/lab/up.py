"""`lab up`: start a healthy cluster from the cached artifacts, recording every resource."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from stressor import known_clusters
from stressor.lab import build as building
from stressor.lab import (
    cluster,
    images,
    inventory,
    keys,
    kubeadm,
    network,
    requirements,
    rke2,
    spindle,
)
from stressor.lab import host as hosting
from stressor.lab import places as p
from stressor.lab.components import Site
from stressor.lab.down import take_down
from stressor.lab.errors import LabError, LabSick
from stressor.lab.flavours import Flavour
from stressor.lab.launch import launch
from stressor.lab.ledger import Ledger, Record, alive, boot_id, write_atomic
from stressor.lab.profiles import ProfileName, profile

_MOUNT_LIMIT_S = 15.0
_SIZE = "size=4g"
"""Four etcds take 0.3 GiB, and the largest load of the demo 0.5 GiB."""
_RECOVERY_LIMIT_S = 60.0
"""How long a running lab may take to become healthy, e.g. after `heal`, before it is replaced."""
Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Shape:
    """The options of `lab up`."""

    nodes: int = 3
    flavour: Flavour | None = None
    """None: the existing lab's, or the new profile's default if the profile changes."""
    profile: ProfileName | None = None
    """None: the existing lab's, or else plain."""

    def settled(self, record: Record | None) -> Shape:
        known = None if record is None else ProfileName(record.profile)
        name = self.profile or known or ProfileName.PLAIN
        usual = profile(name).flavour
        if record is not None and name is known:
            usual = Flavour(record.flavour)
        return replace(self, profile=name, flavour=self.flavour or usual)


def _capacity() -> kubeadm.Capacity:
    memory_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return kubeadm.Capacity(memory_bytes, os.sysconf("SC_NPROCESSORS_ONLN"))


def _facts(places: p.Places, hosts: tuple[p.Host, ...], kit: building.Kit) -> dict[str, Any]:
    return {
        "kubernetes": p.KUBERNETES_VERSION,
        "etcd": p.ETCD_VERSION,
        "load_image": kit.load_image,
        "images": list(kit.images),
        "programs": {name: str(path) for name, path in kit.programs.items()},
        "kubeconfig": str(places.kubeconfig),
        "inventory": str(places.inventory),
        "known_hosts": str(places.known_hosts),
        "client_key": str(places.client_key),
        "spindle_delay_file": str(places.spindle_delay),
        "api_endpoints": [host.api_url for host in p.select_control_plane(hosts)],
        "addresses": {host.name: host.address for host in hosts},
    }


def _in_memory(ledger: Ledger, places: p.Places) -> None:
    """Back the slow disk with memory, so that only the configured delay counts.

    On the machine's disk, an idle etcd saw flushes over 0.5 s whenever other programs wrote.
    """
    hosting.mount(ledger, ["-t", "tmpfs", "-o", _SIZE, "stressor-lab"], places.spindle_backing)


def _spin(ledger: Ledger, places: p.Places) -> None:
    """Start the shared slow disk and wait until it is mounted."""
    places.spindle_mount.mkdir(parents=True, exist_ok=True)
    spindle.set_delay_ms(places.spindle_delay, spindle.DEFAULT_DELAY_MS)
    ledger.append("mounts", str(places.spindle_mount))
    places_argv = map(str, (places.spindle_backing, places.spindle_mount, places.spindle_delay))
    argv = [sys.executable, "-m", "stressor.lab.spindle", *places_argv]
    package_root = str(Path(__file__).resolve().parents[2])
    env = {"PYTHONPATH": package_root, "PYTHONDONTWRITEBYTECODE": "1"}
    process = launch(ledger, "spindle", argv, places.logs / "spindle.log", env=env)
    limit = time.monotonic() + _MOUNT_LIMIT_S
    while not os.path.ismount(places.spindle_mount):
        if not alive(process) or time.monotonic() > limit:
            raise LabError(f"the slow disk did not mount: see {places.logs}/spindle.log")
        time.sleep(0.05)


def _all(work: Callable[[p.Host], None], hosts: Iterable[p.Host]) -> None:
    """Run `work` for all hosts. Raises the first error after all have finished."""
    with ThreadPoolExecutor(max_workers=8) as pool:
        for done in [pool.submit(work, host) for host in hosts]:
            done.result()


def _without_offloads(ledger: Ledger, node: p.Host) -> None:
    for argv in network.NO_TUNNEL_OFFLOADS:
        hosting.inside(ledger, node, argv)


def _start(ledger: Ledger, places: p.Places, hosts: tuple[p.Host, ...], kit: building.Kit, say: Say) -> None:
    nodes = tuple(host for host in hosts if host.kubernetes)
    whole = _capacity()
    share = kubeadm.memory_share_bytes(whole.memory_bytes, len(nodes))
    say("slow disk, network and host folders: usually 2 s")
    network.wire(ledger, hosts)
    _in_memory(ledger, places)
    _all(lambda host: hosting.lay_out(ledger, places, host, hosts, kit), hosts)
    _spin(ledger, places)
    say(f"{len(hosts)} hosts: usually 3 s")
    _all(lambda host: hosting.boot(ledger, places, host, kit, share), hosts)
    _all(lambda host: hosting.wait_booted(places, host), hosts)
    if ledger.profile.overlay:
        _all(lambda node: _without_offloads(ledger, node), nodes)
    if ledger.layout.etcd_unit:
        say("etcd as a unit on each control-plane node: usually 3 s")
        cluster.start_members(ledger, places, p.select_control_plane(nodes), whole)
    say(f"kubeadm init on {nodes[0].name}: usually 8 s")
    cluster.init(ledger, places, nodes, whole)
    for node in p.select_control_plane(nodes)[1:]:
        say(f"kubeadm join of {node.name}: usually 10-20 s")
        cluster.join(ledger, places, nodes[0], node)
    if workers := tuple(node for node in nodes if node.worker_only):
        say(f"kubeadm join of {len(workers)} workers: usually 3 s")
        _all(lambda worker: cluster.join(ledger, places, nodes[0], worker), workers)
    if ledger.record.flavour == Flavour.RKE2:
        say("restarting the control plane as an imitation of RKE2: usually 45 s")
        control_plane = p.select_control_plane(nodes)
        rke2.convert_control_plane([Site(ledger, places, node) for node in control_plane])
    say("waiting until all nodes are Ready and all etcd members healthy")
    cluster.wait_healthy(ledger, places, kit.programs["kubectl"], hosts)
    # Not earlier: on a slow disk a join would take minutes.
    spindle.set_delay_ms(places.spindle_delay, ledger.profile.flush_ms)


def health(ledger: Ledger, places: p.Places) -> tuple[str, ...]:
    """Return the lab's problems; empty if it is healthy. Never raises."""
    record = ledger.record
    if record.boot_id != boot_id():
        return ("the machine has rebooted since the lab started",)
    if record.phase != "up":
        return (f"the lab is {record.phase}",)
    dead = [entry.role for entry in record.processes if not alive(entry)]
    if dead:
        return (f"processes exited: {', '.join(dead)}",)
    return cluster.faults(ledger, places, Path(record.facts["programs"]["kubectl"]), record.hosts)


def _wait_well(ledger: Ledger, places: p.Places, say: Say, found: tuple[str, ...]) -> tuple[str, ...]:
    """Return the problems that remain after up to 60 s. Members and leases take time to recover."""
    say("the lab is running but not healthy yet: " + "; ".join(found))
    limit = time.monotonic() + _RECOVERY_LIMIT_S
    while found and time.monotonic() < limit:
        time.sleep(1.0)
        found = health(ledger, places)
    return found


def _refresh(ledger: Ledger, places: p.Places, shape: Shape, say: Say) -> bool:
    """Return whether the existing lab matches `spec` and is healthy."""
    record = ledger.record
    known = (record.nodes, record.flavour, record.profile)
    if record.phase == "up" and known != (shape.nodes, shape.flavour, shape.profile):
        say(f"replacing the lab with {record.nodes} nodes ({record.flavour}, {record.profile})")
        return False
    found = health(ledger, places)
    if not found:
        return True
    running = record.boot_id == boot_id() and all(map(alive, record.processes))
    if record.phase == "up" and running:
        if places.breaks.exists():
            raise LabSick("the lab has injected faults; run `stressor lab heal` first: " + found[0])
        found = _wait_well(ledger, places, say, found)
        if not found:
            return True
    say("cleaning up an earlier lab: " + "; ".join(found))
    return False


def _write_inventory(ledger: Ledger, places: p.Places, hosts: tuple[p.Host, ...], load_image: str) -> None:
    hypervisor = ledger.profile.hypervisor
    text = inventory.text(places, hosts, load_image, ledger.layout, hypervisor)
    write_atomic(places.inventory, text)


def _renew_load_image(ledger: Ledger, places: p.Places, say: Say) -> None:
    """Import a new load image into the running nodes if `image/` has changed."""
    facts = ledger.record.facts
    image = building.load_image(places)
    if image.name == facts["load_image"]:
        return
    say(f"importing {image.name} into the running nodes: usually 5 s")
    hosts = ledger.record.hosts
    tar = places.state / image.file_name
    images.write(image, tar)
    nodes = tuple(host for host in hosts if host.kubernetes)
    _all(lambda host: hosting.import_image(ledger, places, host, tar), nodes)
    tar.unlink()
    _write_inventory(ledger, places, hosts, image.name)
    ledger.update(facts={**facts, "load_image": image.name})


def bring_up(places: p.Places, shape: Shape, say: Say) -> Record:
    """Start the lab unless it is already healthy, and return its record.

    Raises LabRefused (requirements not met, names in use), LabUnhealthy or LabError.
    """
    ledger = Ledger.load(places.ledger)
    shape = shape.settled(None if ledger is None else ledger.record)
    if ledger is not None:
        if _refresh(ledger, places, shape, say):
            _renew_load_image(ledger, places, say)
            return ledger.record
        take_down(places, say)
    wanted = profile(str(shape.profile))
    requirements.check(places, building.cold(places), overlay=wanted.overlay)
    hosts = wanted.list_hosts(shape.nodes)
    network.require_free(hosts)
    kit = building.build(places, say)
    keys.make(places, hosts)
    record = Record(
        boot_id=boot_id(),
        phase="starting",
        nodes=shape.nodes,
        flavour=str(shape.flavour),
        profile=str(shape.profile),
        folders=(str(places.nodes), str(places.spindle_backing.parent)),
        facts=_facts(places, hosts, kit),
    )
    ledger = Ledger(places.ledger, record)
    ledger.update()
    _write_inventory(ledger, places, hosts, kit.load_image)
    # This is a new cluster with the old name, so forget the old cluster's identity.
    known_clusters.get_uid_path(places.state.parent, inventory.CLUSTER).unlink(missing_ok=True)
    _start(ledger, places, hosts, kit, say)
    ledger.update(phase="up")
    return ledger.record
