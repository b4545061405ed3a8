"""Log in to the drafted hosts to learn whether they need sudo, and where etcd and the API server listen.

Nothing on a host is changed. A failure is a result with a remedy, never an exception.
"""

import shlex
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, replace

from stressor.access.ssh.base import CommandOutcome, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.query import (
    QueryFailure,
    run_query,
)
from stressor.access.ssh.start_advice import PENALTY_ADVICE, describe_start_failure, suggest_start_remedy
from stressor.base.common.checks import ALLOW_FORWARDING
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import (
    ScriptFacts,
    build_script_query,
    parse_unsigned_int,
)
from stressor.base.model.hosts import Host, Transport
from stressor.load.init.matching import DraftHost
from stressor.safety.discovery.collector import DISCOVERY_DEADLINE_S, discover_host
from stressor.safety.discovery.model import HostDiscovery

LOGIN_DEADLINE_S = 10.0
_SCRIPT = """\
echo "uid=$(id -u)"
read -r boot </proc/sys/kernel/random/boot_id && echo "boot=$boot"
for comm in $(grep -lsx kube-apiserver /proc/[0-9]*/comm </dev/null); do
    tr '\\0' '\\n' <"${comm%comm}cmdline" 2>/dev/null | sed -n 's/^--secure-port=/port=/p'
done
"""
_QUERY = build_script_query("init", _SCRIPT, parse=lambda facts: facts)
_REMEDIES = {
    UnreachableReason.AUTH: (
        "load the key with ssh-add, or pass --user and --key. If each node has its own key, as with Rancher, "
        "pass --user, and their directory with --key-dir"
    ),
    UnreachableReason.LOST: f"check the VPN and sshd; {PENALTY_ADVICE}",
    UnreachableReason.KEY_UNKNOWN: "verify the host key of the host and of its jump hosts, and add it to known_hosts",
    UnreachableReason.KEY_CHANGED: "find out why the host key changed before you trust the new one",
    UnreachableReason.SUDO: "allow this user sudo without a password (NOPASSWD)",
    UnreachableReason.FORBIDDEN: f"{ALLOW_FORWARDING} on the jump host",
}
_NETWORK_REMEDY = "check the VPN and sshd; behind a bastion, pass --jump or set ProxyJump in ssh_config"

Connect = Callable[[Host], Remote]


@dataclass(frozen=True, slots=True)
class LoginResult:
    """What a login showed. `problem` is empty if commands ran as root. None means unknown."""

    problem: str = ""
    remedy: str = ""
    reason: UnreachableReason | None = None
    needs_sudo: bool | None = None
    apiserver_port: int | None = None
    discovery: HostDiscovery | None = None


def inspect_host(host: DraftHost, become: bool | None, connect: Connect, deadline: Deadline) -> LoginResult:
    """Log in over the host's route. `become` is the operator's choice, or None to use sudo where it is needed."""
    if deadline.is_expired():
        return LoginResult("the time for all logins was used up", "stressor preflight checks the remaining hosts")
    target = _build_host(host)
    if not become:
        with closing(connect(target)) as remote:
            result = _inspect_as_root(host, remote, deadline)
        if not result.needs_sudo or become is not None:
            return result
    with closing(connect(replace(target, become=True))) as remote:
        return replace(_inspect_as_root(host, remote, deadline), needs_sudo=True)


def _inspect_as_root(host: DraftHost, remote: Remote, deadline: Deadline) -> LoginResult:
    facts = run_query(remote, _QUERY, min(LOGIN_DEADLINE_S, deadline.remaining_s()))
    if isinstance(facts, QueryFailure):
        return _explain_failure(host, facts.outcome)
    if _is_other_machine(host, facts):
        remedy = "correct this name in ssh_config, or list the hosts with --hosts FILE"
        return LoginResult("it leads to another machine: the boot ID differs from the node's", remedy)
    if facts.get_last("uid") != "0":
        return LoginResult("commands do not run as root", "set ansible_become: true", needs_sudo=True)
    discovery = discover_host(remote, deadline_s=min(DISCOVERY_DEADLINE_S, deadline.remaining_s()))
    return LoginResult(needs_sudo=False, apiserver_port=_parse_apiserver_port(facts), discovery=discovery)


def _explain_failure(host: DraftHost, outcome: CommandOutcome) -> LoginResult:
    if isinstance(outcome, Unreachable | TimedOut) and outcome.host_line:
        return LoginResult(describe_start_failure(outcome.host_line), suggest_start_remedy(outcome.host_line))
    if isinstance(outcome, Unreachable):
        return LoginResult(outcome.detail, _REMEDIES.get(outcome.reason, _NETWORK_REMEDY), outcome.reason)
    return LoginResult("a test command did not finish", f"try ssh {shlex.quote(host.destination)} sudo true")


def _is_other_machine(host: DraftHost, facts: ScriptFacts) -> bool:
    """Node names such as cp1 recur in other clusters, and ssh_config may mean one of those."""
    expected, actual = host.node.boot_id if host.node else "", facts.get_last("boot")
    return bool(expected and actual) and expected != actual


def _parse_apiserver_port(facts: ScriptFacts) -> int | None:
    """Several ports mean that the host also runs the API servers of hosted clusters."""
    ports = {parse_unsigned_int(text) for text in facts.get_all("port")}
    port = ports.pop() if len(ports) == 1 else None
    return port if port and port < 2**16 else None


def _build_host(host: DraftHost) -> Host:
    assert host.route is not None
    values = {name: value for name, value in host.variables.items() if isinstance(value, str)}
    return Host(
        host.name,
        (host.route,),
        host.roles,
        transport=Transport(values.get("stressor_transport", Transport.PARAMIKO)),
        etcd_metrics_url=values.get("etcd_metrics_url"),
        etcd_data_dir=values.get("etcd_data_dir"),
        etcd_ca_file=values.get("etcd_ca_file"),
        etcd_cert_file=values.get("etcd_cert_file"),
        etcd_key_file=values.get("etcd_key_file"),
    )
