"""Reads an inventory's hosts through a child process, `stressor.access.inventory.export`.

Loading an inventory imports YAML, may start Ansible or `ssh -G`, and may block on a disk. In a child, none of this can
slow down or hang an emergency command (I6).
"""

import json
import os
import sys
from dataclasses import dataclass

from stressor.access.state.lifeline import Lifeline, parse_host
from stressor.base.common.config_files import has_inventory_source
from stressor.base.errors import ConfigError

INVENTORY_LIMIT_S = 20.0
"""A plain inventory loads in under a second. One that needs Ansible takes several."""


@dataclass(frozen=True, slots=True)
class InventoryHosts:
    """An inventory as a lifeline without runs. A host that needs DNS has no route, and `notes` say why."""

    path: str
    lifeline: Lifeline
    notes: tuple[str, ...] = ()


def read_inventory_hosts(path: str | None, limit_s: float = INVENTORY_LIMIT_S) -> InventoryHosts | None:
    """Read the inventory at `path`, or the configured one. Return None if none is configured. Raises ConfigError."""
    if path is None and not has_inventory_source(os.environ):
        return None
    output = _run_export(path, limit_s)
    try:
        return _parse_export(output)
    except (KeyError, TypeError, ValueError) as error:
        raise ConfigError((f"the inventory was not read: invalid output of its loader ({error})",)) from error


def _run_export(path: str | None, limit_s: float) -> bytes:
    # Imported late, so that the first line of an abort does not wait for them.
    from stressor.access.ssh.process import run_child
    from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall
    from stressor.base.common.supervisor import build_prefix

    # -P: a Python file in the working directory must not replace a module.
    argv = [*build_prefix(), sys.executable, "-P", "-m", "stressor.access.inventory.export"]
    if path is not None:
        argv.append(path)
    deadline = Deadline.after(limit_s)
    timeout_error = ConfigError((f"the inventory was not read within {limit_s:.0f} s",))
    try:
        # Starting the child can also block, on the disk that holds the interpreter.
        result = TimedCall(lambda: run_child(argv, b"", deadline)).wait(deadline)
    except DeadlineExceeded as error:
        raise timeout_error from error
    except (OSError, RuntimeError) as error:  # no process, no thread
        raise ConfigError((f"the inventory was not read: {error}",)) from error
    if result.returncode is None:
        raise timeout_error
    if result.returncode != 0:
        last_line = result.stderr.decode("utf-8", "replace").strip().rpartition("\n")[2]
        raise ConfigError((f"the inventory was not read: exit code {result.returncode}: {last_line}",))
    return result.stdout


def _parse_export(output: bytes) -> InventoryHosts | None:
    document = json.loads(output)
    if document is None:
        return None
    if "problems" in document:
        raise ConfigError(tuple(document["problems"]))
    hosts = tuple(parse_host(host) for host in document["hosts"])
    lifeline = Lifeline(document["cluster"], 0.0, hosts, cluster_uid=document["cluster_uid"])
    return InventoryHosts(document["path"], lifeline, tuple(document["notes"]))
