"""All clients, in the order of the table."""

from functools import partial

from bench.abort.clients import ansible, armed, asyncssh_client, clush, cold, colleague, floor, pdsh, pssh_client, ssh
from bench.abort.clients.base import BenchClient, ClientKind
from stressor.base.model.hosts import Transport

_FAST = "curve25519-sha256, ed25519 keys, no DNS, all hosts at once"

CLIENTS: tuple[BenchClient, ...] = (
    BenchClient("floor", ClientKind.FLOOR, floor.prepare_client, "local writes to the same cgroup.kill files"),
    BenchClient(
        "stressor, armed, paramiko",
        ClientKind.ARMED,
        partial(armed.prepare_client, transport=Transport.PARAMIKO),
        "guard pool, guards armed, load seen",
    ),
    BenchClient(
        "stressor, armed, OpenSSH",
        ClientKind.ARMED,
        partial(armed.prepare_client, transport=Transport.OPENSSH),
        "guard pool, guards armed, load seen",
    ),
    BenchClient(
        "stressor abort, cold",
        ClientKind.COLD,
        cold.prepare_client,
        "the command in a new process; it replies only after a proof of two scans",
    ),
    BenchClient(
        "stressor abort, live run",
        ClientKind.COLD,
        colleague.prepare_client,
        "the command in a new process, with only the inventory; another process holds the armed guards",
    ),
    BenchClient("ssh", ClientKind.COLD, ssh.prepare_client, _FAST),
    BenchClient("pdsh", ClientKind.COLD, pdsh.prepare_client, f"ssh module, {_FAST}"),
    BenchClient("clush", ClientKind.COLD, clush.prepare_client, f"flat, {_FAST}"),
    BenchClient("parallel-ssh", ClientKind.COLD, pssh_client.prepare_client, "imports before the clock, pool = hosts"),
    BenchClient("asyncssh", ClientKind.COLD, asyncssh_client.prepare_client, f"imports before the clock, {_FAST}"),
    BenchClient(
        "ansible raw",
        ClientKind.COLD,
        partial(ansible.prepare_client, module="raw"),
        f"forks = hosts, pipelining, no facts, {_FAST}",
    ),
    BenchClient(
        "ansible command",
        ClientKind.COLD,
        partial(ansible.prepare_client, module="command"),
        f"forks = hosts, pipelining, no facts, interpreter named, {_FAST}",
    ),
    BenchClient("ssh, ControlMaster", ClientKind.WARM, ssh.prepare_multiplexed_client, "masters up before the kill"),
)
