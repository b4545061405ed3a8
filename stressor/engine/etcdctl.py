"""Finding and running etcdctl. If the host has none, the static binary in etcd's container is run from the host; anyone
who can change it already controls the cluster. It never joins the container's mount namespace, because a guard would
then take etcd for load (guard/marks.sh)."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.common.framing import build_script_argv, format_host_port, parse_facts
from stressor.core.write_capacity import DbSize
from stressor.etcd.model import MemberFacts
from stressor.etcd.tls import resolve_host_paths
from stressor.model import Host
from stressor.probes import etcdctl
from stressor.ssh.base import CommandOutcome, Completed, Remote

LOCATE_TIMEOUT_S = 20.0
"""An SSH login, plus 5 s for each command that may hang."""
QUERY_TIMEOUT_S = 8
"""For one query on the host. Each unresponsive member costs 2 s."""
STATUS_TIMEOUT_S = 3
DELETE_TIMEOUT_S = 30
"""The same as etcdctl allows for deleting the keys of `check perf`."""
ETCDCTL_ENVIRONMENT = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "ETCDCTL_API=3")
"""A clean environment: etcdctl fails if ETCDCTL_ENDPOINTS is set beside the flag."""
_GATEWAY_HINT = ", or give the phase `params: {client: gateway}`"

_SAME_PROCESS_FUNCTION = """\
same() { [ "$(sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20)" = "$2" ]; }
"""
_CONTAINER_EXEC_SCRIPT = f"""\
{_SAME_PROCESS_FUNCTION}
if ! same "$1" "$2"; then
    echo "stressor: the etcd process has changed" >&2
    exit 127
fi
shift 2
exec "$@"
"""
"""The start time is checked because any pod could reuse etcd's pid and supply a program at that path."""
_LOCATE_SCRIPT = (
    _SAME_PROCESS_FUNCTION
    + """\
for program in etcdctl "/proc/$1/root/usr/local/bin/etcdctl" "/proc/$1/root/usr/bin/etcdctl"; do
    case $program in /proc/*) same "$1" "$2" || break ;; esac
    path=$(command -v "$program") || continue
    timeout -s KILL 5 env ETCDCTL_API=3 "$path" version >/dev/null 2>&1 </dev/null || continue
    echo "etcdctl=$path"
    break
done
if ! command -v systemd-run >/dev/null 2>&1; then
    echo 'scope=systemd-run is not installed'
elif said=$(timeout -s KILL 5 systemd-run --quiet --collect --scope \\
    --property=RuntimeMaxSec=5 true 2>&1 </dev/null); then
    echo scope=yes
else
    echo "scope=$(printf '%s\\n' "${said:-systemd-run does not answer}" | tail -n 1)"
fi
"""
)


@dataclass(frozen=True, slots=True)
class Etcdctl:
    """The etcdctl command for the member on `host`, with its endpoint and certificates."""

    host: Host
    argv: tuple[str, ...]

    @property
    def program(self) -> str:
        """The path of the binary."""
        return [arg for arg in self.argv if not arg.startswith("--")][-1]


@dataclass(frozen=True, slots=True)
class EtcdAccessProblem:
    """Why a host's etcd cannot be accessed, and what to do about it."""

    host: str
    reason: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.host}: {self.reason}: {self.remedy}"


def locate_etcdctl(remote: Remote, member: MemberFacts, *, for_load: bool = True) -> Etcdctl | EtcdAccessProblem:
    """Find a working etcdctl on the member's host. With `for_load`, a systemd scope is required too."""
    files, gateway, port = member.client_files, member.gateway, member.client_port
    if files is None or gateway is None or port is None:
        reason = member.problem or "no client certificate for etcd was found"
        return EtcdAccessProblem(member.host, reason, "stressor diagnose")
    process = member.process
    etcd = ("none", "none") if process is None else (str(process.pid), str(process.start_ticks))
    outcome = remote.run(build_script_argv("etcdctl", _LOCATE_SCRIPT, *etcd), deadline_s=LOCATE_TIMEOUT_S)
    if not isinstance(outcome, Completed):
        return EtcdAccessProblem(member.host, "the search for etcdctl failed", "try again")
    facts = parse_facts("etcdctl", outcome.stdout.decode("utf-8", "replace"))
    path, scope = (None, None) if facts is None else (facts.get_last("etcdctl"), facts.get_last("scope"))
    if path is None:
        version = member.status[-1].version if member.status else "(same version as etcd)"
        remedy = f"install etcdctl {version} in /usr/local/bin"
        remedy += _GATEWAY_HINT if for_load else ""
        return EtcdAccessProblem(member.host, "no etcdctl on the host or in the etcd container", remedy)
    if for_load and scope != "yes":
        remedy = f"install systemd 244 or newer{_GATEWAY_HINT}"
        return EtcdAccessProblem(member.host, f"cannot create a systemd scope with a time limit: {scope}", remedy)
    url = f"https://{format_host_port(gateway.address, port)}"
    ca, cert, key = resolve_host_paths(files, member.distro)
    tls_flags = (f"--cacert={ca}", f"--cert={cert}", f"--key={key}")
    wrapper = ("sh", "-c", _CONTAINER_EXEC_SCRIPT, "etcdctl", *etcd) if path.startswith("/proc/") else ()
    ctl = Etcdctl(remote.host, (*wrapper, path, f"--endpoints={url}", *tls_flags))
    if not query_db_sizes(remote, ctl, ()):
        return EtcdAccessProblem(member.host, f"{path} got no response from {url}", "stressor diagnose")
    return ctl


def query_db_sizes(remote: Remote, ctl: Etcdctl, hosts: tuple[Host, ...]) -> tuple[DbSize, ...]:
    """Return the database size of each member that answers, named after `hosts`."""
    output = _query_etcdctl(remote, ctl, QUERY_TIMEOUT_S, "endpoint", "status", "--cluster", "--command-timeout=2s")
    names = {route.address: host.name for host in hosts for route in host.routes}
    endpoints = (None if output is None else etcdctl.parse_endpoint_sizes(output)) or ()
    return tuple(
        replace(endpoint.size, member=names.get(endpoint.address, endpoint.address or endpoint.size.member))
        for endpoint in endpoints
    )


def delete_keys(
    remote: Remote, ctl: Etcdctl, prefix: str, is_stopped: Callable[[], bool] = lambda: False
) -> int | None:
    """Delete all keys under `prefix` unless the run is stopped. Return how many remain by a quorum read, or None if
    unknown. `check perf` deletes its keys unless it is interrupted."""
    remaining = _count_keys(remote, ctl, prefix)
    if not remaining or is_stopped():
        return remaining
    _query_etcdctl(remote, ctl, DELETE_TIMEOUT_S, "del", prefix, "--prefix", f"--command-timeout={DELETE_TIMEOUT_S}s")
    return _count_keys(remote, ctl, prefix)


def _count_keys(remote: Remote, ctl: Etcdctl, prefix: str) -> int | None:
    output = _query_etcdctl(remote, ctl, QUERY_TIMEOUT_S, "get", prefix, "--prefix", "--keys-only", "--limit=1")
    return None if output is None else etcdctl.parse_key_count(output)


def query_member_status(remote: Remote, ctl: Etcdctl) -> etcdctl.MemberLeaderStatus | None:
    """Return the id and leader of the host's member, or None without a response."""
    output = _query_etcdctl(remote, ctl, STATUS_TIMEOUT_S, "endpoint", "status", "--command-timeout=2s")
    return None if output is None else etcdctl.parse_member_status(output)


def run_etcdctl(remote: Remote, ctl: Etcdctl, timeout_s: int, *args: str) -> CommandOutcome:
    """Run etcdctl with `args`. The host kills it after `timeout_s`."""
    timeout = ("timeout", "-s", "KILL", str(timeout_s))
    argv = (*ETCDCTL_ENVIRONMENT, *timeout, *ctl.argv, "--write-out=json", *args)
    return remote.run(argv, deadline_s=timeout_s + 2.0)


def _query_etcdctl(remote: Remote, ctl: Etcdctl, timeout_s: int, *args: str) -> str | None:
    """Return stdout, or None if the command did not complete. Unreachable members appear only in stderr."""
    outcome = run_etcdctl(remote, ctl, timeout_s, *args)
    return outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else None
