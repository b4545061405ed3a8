"""All clients, in the order of the table."""

from functools import partial

from bench.abort.clients import (
    ansible,
    armed,
    asyncssh_client,
    clush,
    cold,
    floor,
    pdsh,
    pssh_client,
    ssh,
)
from bench.abort.clients.base import Client, Kind
from stressor.model import Transport

_FAST = "curve25519-sha256, ed25519 keys, no DNS, all hosts at once"

CLIENTS: tuple[Client, ...] = (
    Client("floor", Kind.FLOOR, floor.ready, "local writes to the same cgroup.kill files"),
    Client(
        "stressor, armed, paramiko",
        Kind.ARMED,
        partial(armed.ready, transport=Transport.PARAMIKO),
        "guard pool, guards armed, load seen",
    ),
    Client(
        "stressor, armed, OpenSSH",
        Kind.ARMED,
        partial(armed.ready, transport=Transport.OPENSSH),
        "guard pool, guards armed, load seen",
    ),
    Client(
        "stressor abort, cold",
        Kind.COLD,
        cold.ready,
        "the command in a new process; it replies only after a proof of two scans",
    ),
    Client("ssh", Kind.COLD, ssh.ready, _FAST),
    Client("pdsh", Kind.COLD, pdsh.ready, f"ssh module, {_FAST}"),
    Client("clush", Kind.COLD, clush.ready, f"flat, {_FAST}"),
    Client("parallel-ssh", Kind.COLD, pssh_client.ready, "imports before the clock, pool = hosts"),
    Client("asyncssh", Kind.COLD, asyncssh_client.ready, f"imports before the clock, {_FAST}"),
    Client(
        "ansible raw",
        Kind.COLD,
        partial(ansible.ready, module="raw"),
        f"forks = hosts, pipelining, no facts, {_FAST}",
    ),
    Client(
        "ansible command",
        Kind.COLD,
        partial(ansible.ready, module="command"),
        f"forks = hosts, pipelining, no facts, interpreter named, {_FAST}",
    ),
    Client("ssh, ControlMaster", Kind.WARM, ssh.ready_multiplexed, "masters up before the kill"),
)
