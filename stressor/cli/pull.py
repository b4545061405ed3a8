import json
import os
import secrets
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence

import click

from stressor import wire
from stressor.cluster.connect import open_cluster
from stressor.cluster.identity import verify_cluster_identity
from stressor.cluster.lock import ClusterLock, get_lock_holder_id
from stressor.common.clock import BootClock
from stressor.common.options import output_option
from stressor.common.text import RULE, format_row
from stressor.config.settings import load_settings
from stressor.engine.pull import API_DEADLINE_S, ImagePuller, PullResult
from stressor.errors import ConfigError, ExitCode, Refused
from stressor.inventory.loader import open_inventory
from stressor.kube.model import Kube
from stressor.kube.nodes import match_nodes
from stressor.model import Inventory, Role
from stressor.state.protection import refuse_protected
from stressor.workloads.density.startup_latency import ImageState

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
    config = load_settings(os.environ, inventory_flag=inventory, flags={})
    cluster_inventory = open_inventory(config.inventory_path)
    refuse_protected(cluster_inventory.cluster, cluster_inventory.hosts)
    image = image or cluster_inventory.load_image
    if image is None:
        raise ConfigError(("no load image: pass --image, or set stressor_load_image in the inventory",))
    kube = open_cluster(cluster_inventory)
    verify_cluster_identity(config.state_dir, cluster_inventory, kube)
    nodes = select_pull_nodes(cluster_inventory, host, kube)
    puller = ImagePuller(f"p{secrets.token_hex(3)}", kube, image, timeout, BootClock.start())
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    results, leftovers = pull_under_lock(puller, nodes, lambda line: click.echo(line, err=output != "text"))
    code = ExitCode.UNVERIFIED_HOSTS if leftovers or any(p.problem for p in results) else ExitCode.PASS
    if output == "json":
        click.echo(_format_json(image, results, leftovers, code))
    else:
        succeeded = sum(not result.problem for result in results)
        click.echo("\n".join((RULE, *format_row("IMAGE", f"{image} started on {succeeded} of {len(results)} nodes"))))
    sys.exit(int(code))


def select_pull_nodes(inventory: Inventory, names: Sequence[str], kube: Kube) -> Mapping[str, str]:
    """Return the hostname label of each selected host. Raises Refused for a host that is not a node."""
    selected = names or [host.name for host in inventory.list_hosts_with_role(Role.WORKER)]
    nodes = match_nodes(inventory.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S))
    if not selected:
        raise Refused("REFUSED: the inventory has no worker; name nodes with --host")
    if missing := [name for name in selected if name not in nodes]:
        raise Refused(f"REFUSED: not nodes of the cluster: {', '.join(missing)}")
    return {name: nodes[name].hostname for name in selected}


def pull_under_lock(
    puller: ImagePuller, nodes: Mapping[str, str], print_line: Callable[[str], None]
) -> tuple[tuple[PullResult, ...], tuple[str, ...]]:
    """Pull while holding the cluster lock, because a pull would distort a run's measurements.

    Return each node's result and any leftover objects. Raises LockHeld or KubeError.
    """
    lock = ClusterLock.acquire(puller.kube, get_lock_holder_id(), puller.run, lambda _topic, _text: None)
    results = list[PullResult]()
    try:
        for result in puller.pull_on_nodes(nodes):
            results.append(result)
            print_line(
                "\n".join(format_row("FAIL" if result.problem else "PASS", f"{result.host}: {_describe_pull(result)}"))
            )
    finally:
        leftovers = puller.delete_objects()
        lock.release()
        for line in _format_leftovers(puller.namespace, leftovers):
            print_line(line)
    return tuple(results), leftovers


def _describe_pull(result: PullResult) -> str:
    if result.problem:
        return result.problem
    if result.image is ImageState.PRESENT:
        return "already present"
    if result.image is ImageState.UNKNOWN:
        return "present; no kubelet event shows whether it was pulled"
    return "pulled, duration unknown" if result.pull_s is None else f"pulled in {result.pull_s:.1f} s"


def _format_leftovers(namespace: str, leftovers: Sequence[str]) -> Iterator[str]:
    if leftovers:
        yield from format_row("LEFT", ", ".join(leftovers))
        yield from format_row("NEXT", f"kubectl delete namespace {namespace}")


def _format_json(image: str, results: Sequence[PullResult], leftovers: Sequence[str], code: ExitCode) -> str:
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass" if code is ExitCode.PASS else "unknown",
        "exit_code": int(code),
        "image": image,
        "nodes": [wire.to_dict(result) for result in results],
        "left": leftovers,
    }
    return json.dumps(document, indent=2)
