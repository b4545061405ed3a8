"""Limits on a node's pod network: how many pods it sets up a second, and how many addresses it has.

Both act on the IPAM plugin host-local. `root` is the node's root filesystem as this machine sees it.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network
from pathlib import Path

from stressor.lab.errors import LabRefused
from stressor.lab.state import write_atomic

IPAM_PLUGIN = "usr/lib/cni/host-local"
ADDRESS_STORE = "var/lib/cni/networks/stressor-lab"
"""host-local keeps a file for each address in use, named after the address and containing its holder."""
_FAULT_HOLDER = "stressor-lab-fault"

# Each pod reserves the next free time slot and waits for it without the lock. The real plugin's time therefore does
# not lower the rate, and a pod that finds no queue does not wait.
_PACING_SCRIPT = """\
#!/bin/sh
if [ "$CNI_COMMAND" = ADD ]; then
    exec 9<>"$0.slot"
    flock 9
    now_us=$(date +%s%6N)
    read -r slot_us <&9 || slot_us=0
    [ "$slot_us" -gt "$now_us" ] || slot_us=$now_us
    echo $((slot_us + {interval_us})) 1<>"$0.slot"
    exec 9>&-
    [ "$slot_us" -eq "$now_us" ] || sleep $((slot_us - now_us))e-6
fi
exec "$0.unlimited"
"""


def limit_pod_rate(root: Path, pods_per_s: float) -> None:
    """Let the node set up the network of at most `pods_per_s` pods a second. The others queue."""
    plugin = root / IPAM_PLUGIN
    original = plugin.with_suffix(".unlimited")
    if not original.exists():
        os.link(plugin, original)
    write_atomic(plugin, _PACING_SCRIPT.format(interval_us=round(1e6 / pods_per_s)), 0o755)


def remove_pod_rate_limit(root: Path) -> None:
    """Idempotent. The plugin keeps its second name, because pods that still wait for their slot will run it."""
    plugin = root / IPAM_PLUGIN
    original, restored = plugin.with_suffix(".unlimited"), plugin.with_suffix(".restored")
    if original.exists() and not original.samefile(plugin):
        restored.unlink(missing_ok=True)
        os.link(original, restored)
        restored.replace(plugin)
    plugin.with_suffix(".slot").unlink(missing_ok=True)


def limit_addresses(root: Path, subnet: str, count: int) -> None:
    """Take free addresses until the node has only `count`, including those that pods hold. Raises LabRefused."""
    # The first address is the gateway's.
    usable = [str(address) for address in IPv4Network(subnet).hosts()][1:]
    with _lock_store(root) as store:
        held = _list_pod_addresses(store)
        if count > len(usable):
            raise LabRefused(f"--limit {count} is above the {len(usable)} addresses of {subnet}: lower it")
        if count < len(held):
            raise LabRefused(f"pods already hold {len(held)} addresses of {subnet}: raise --limit, or delete some")
        _release_fault_addresses(store)
        free = [address for address in usable if address not in held]
        for address in free[count - len(held) :]:
            (store / address).write_text(_FAULT_HOLDER)


def remove_address_limit(root: Path) -> None:
    """Idempotent. Pods keep their addresses."""
    with _lock_store(root) as store:
        _release_fault_addresses(store)


def count_pod_addresses(root: Path) -> int:
    with _lock_store(root) as store:
        return len(_list_pod_addresses(store))


@contextmanager
def _lock_store(root: Path) -> Iterator[Path]:
    """Hold host-local's own lock, so that no pod takes or returns an address meanwhile."""
    store = root / ADDRESS_STORE
    store.mkdir(parents=True, exist_ok=True)
    with (store / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield store


def _read_holders(store: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in store.glob("[0-9]*")}


def _list_pod_addresses(store: Path) -> set[str]:
    return {address for address, holder in _read_holders(store).items() if holder != _FAULT_HOLDER}


def _release_fault_addresses(store: Path) -> None:
    for address, holder in _read_holders(store).items():
        if holder == _FAULT_HOLDER:
            (store / address).unlink()
