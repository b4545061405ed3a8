import json
import os
import secrets
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence

import click

from stressor import wire
from stressor.cli.clusters import open_cluster
from stressor.cli.holder import holder
from stressor.cli.identity import refuse_stranger
from stressor.cli.inventories import open_inventory
from stressor.cli.output import output_option
from stressor.cli.protection import refuse_protected
from stressor.config.settings import settings
from stressor.core.nodes import match_nodes
from stressor.core.pulls import ImageState
from stressor.engine.clock import BootClock
from stressor.engine.lock import ClusterLock
from stressor.engine.pull import API_DEADLINE_S, Pull, Puller
from stressor.errors import ConfigError, ExitCode, Refused
from stressor.kube.base import Kube
from stressor.model import Inventory, Role
from stressor.report.lines import RULE, row

SCHEMA_VERSION = 1


@click.command()
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--image", help="Load image. Default: the inventory's stressor_load_image.")
@click.option(
    "--host", multiple=True, metavar="NAME", help="Inventory host to pull on. Repeatable. Default: all workers."
)
@click.option(
    "--timeout", type=click.IntRange(1, 3600), default=300, help="Time limit per node in seconds. Default: 300."
)
@output_option
def pull(inventory: str | None, image: str | None, host: tuple[str, ...], timeout: int, output: str) -> None:
    """Pull the load image on each node, one at a time, and report how long it took.

    Exit codes: 0 every node has the image and nothing is left in the cluster; 4 otherwise, or unknown.

    \b
    Example:
      stressor pull --host worker-1
    """
    chosen = settings(os.environ, inventory_flag=inventory, flags={})
    site = open_inventory(chosen.inventory_path)
    refuse_protected(site.cluster, site.hosts)
    image = image or site.load_image
    if image is None:
        raise ConfigError(("no load image: pass --image, or set stressor_load_image in the inventory",))
    kube = open_cluster(site)
    refuse_stranger(chosen.state_dir, site, kube)
    nodes = nodes_for(site, host, kube)
    puller = Puller(f"p{secrets.token_hex(3)}", kube, image, timeout, BootClock.start())
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    found, left = pulled(puller, nodes, lambda line: click.echo(line, err=output != "text"))
    code = ExitCode.UNVERIFIED_HOSTS if left or any(p.problem for p in found) else ExitCode.PASS
    if output == "json":
        click.echo(_json(image, found, left, code))
    else:
        have = sum(not one.problem for one in found)
        click.echo("\n".join((RULE, *row("IMAGE", f"{image} started on {have} of {len(found)} nodes"))))
    sys.exit(int(code))


def nodes_for(site: Inventory, names: Sequence[str], kube: Kube) -> Mapping[str, str]:
    """Return the hostname label of each selected host. Raises Refused for a host that is not a node."""
    wanted = names or [host.name for host in site.list_hosts_with_role(Role.WORKER)]
    nodes = match_nodes(site.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S))
    if not wanted:
        raise Refused("REFUSED: the inventory has no worker; name nodes with --host")
    if missing := [name for name in wanted if name not in nodes]:
        raise Refused(f"REFUSED: not nodes of the cluster: {', '.join(missing)}")
    return {name: nodes[name].hostname for name in wanted}


def pulled(
    puller: Puller, nodes: Mapping[str, str], say: Callable[[str], None]
) -> tuple[tuple[Pull, ...], tuple[str, ...]]:
    """Pull while holding the cluster lock, because a pull would distort a run's measurements.

    Return each node's result and any leftover objects. Raises LockHeld or KubeError.
    """
    lock = ClusterLock.take(puller.kube, holder(), puller.run, lambda _topic, _text: None)
    found = list[Pull]()
    try:
        for one in puller.pull(nodes):
            found.append(one)
            say("\n".join(row("FAIL" if one.problem else "PASS", f"{one.host}: {_words(one)}")))
    finally:
        left = puller.remove()
        lock.release()
        for line in _left(puller.namespace, left):
            say(line)
    return tuple(found), left


def _words(one: Pull) -> str:
    if one.problem:
        return one.problem
    if one.image is ImageState.PRESENT:
        return "already present"
    if one.image is ImageState.UNKNOWN:
        return "present; no kubelet event shows whether it was pulled"
    return "pulled, duration unknown" if one.pull_s is None else f"pulled in {one.pull_s:.1f} s"


def _left(namespace: str, left: Sequence[str]) -> Iterator[str]:
    if left:
        yield from row("LEFT", ", ".join(left))
        yield from row("NEXT", f"kubectl delete namespace {namespace}")


def _json(image: str, found: Sequence[Pull], left: Sequence[str], code: ExitCode) -> str:
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass" if code is ExitCode.PASS else "unknown",
        "exit_code": int(code),
        "image": image,
        "nodes": [wire.to_dict(one) for one in found],
        "left": left,
    }
    return json.dumps(document, indent=2)
