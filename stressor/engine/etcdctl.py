"""Finding and running etcdctl. If the host has none, the static binary in etcd's container is run from the host; anyone
who can change it already controls the cluster. It never joins the container's mount namespace, because a guard would
then take etcd for load (guard/marks.sh)."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.core.member import MemberFacts
from stressor.core.write_capacity import DbSize
from stressor.engine.etcd_tls import resolve_host_paths
from stressor.framing import host_port, parse_facts, script_argv
from stressor.model import Host
from stressor.probes import etcdctl
from stressor.remote.base import Completed, Outcome, Remote

LOCATE_S = 20.0
"""An SSH login, plus 5 s for each command that may hang."""
ASK_S = 8
"""For one query on the host. Each unresponsive member costs 2 s."""
SEAT_S = 3
DELETE_S = 30
"""The same as etcdctl allows for deleting the keys of `check perf`."""
ENVIRONMENT = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "ETCDCTL_API=3")
"""A clean environment: etcdctl fails if ETCDCTL_ENDPOINTS is set beside the flag."""
_OWN_CLIENT = ", or give the phase `params: {client: gateway}`"

_SAME = """\
same() { [ "$(sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20)" = "$2" ]; }
"""
_AS_IT_LIES = f"""\
{_SAME}
if ! same "$1" "$2"; then
    echo "stressor: the etcd process has changed" >&2
    exit 127
fi
shift 2
exec "$@"
"""
"""The start time is checked because any pod could reuse etcd's pid and supply a program at that path."""
_FIND = (
    _SAME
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
    words: tuple[str, ...]

    @property
    def program(self) -> str:
        """The path of the binary."""
        return [word for word in self.words if not word.startswith("--")][-1]


@dataclass(frozen=True, slots=True)
class Lack:
    """Why a host's etcd cannot be accessed, and what to do about it."""

    host: str
    why: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.host}: {self.why}: {self.remedy}"


def locate(remote: Remote, own: MemberFacts, *, loads: bool = True) -> Etcdctl | Lack:
    """Find a working etcdctl on the member's host. With `for_load`, a systemd scope is required too."""
    files, gateway, port = own.client_files, own.gateway, own.client_port
    if files is None or gateway is None or port is None:
        why = own.problem or "no client certificate for etcd was found"
        return Lack(own.host, why, "stressor diagnose")
    known = own.process
    etcd = ("none", "none") if known is None else (str(known.pid), str(known.start_ticks))
    outcome = remote.run(script_argv("etcdctl", _FIND, *etcd), deadline_s=LOCATE_S)
    if not isinstance(outcome, Completed):
        return Lack(own.host, "the search for etcdctl failed", "try again")
    facts = parse_facts("etcdctl", outcome.stdout.decode("utf-8", "replace"))
    path, scope = (None, None) if facts is None else (facts.one("etcdctl"), facts.one("scope"))
    if path is None:
        version = own.status[-1].version if own.status else "(same version as etcd)"
        remedy = f"install etcdctl {version} in /usr/local/bin"
        remedy += _OWN_CLIENT if loads else ""
        return Lack(own.host, "no etcdctl on the host or in the etcd container", remedy)
    if loads and scope != "yes":
        remedy = f"install systemd 244 or newer{_OWN_CLIENT}"
        return Lack(own.host, f"cannot create a systemd scope with a time limit: {scope}", remedy)
    url = f"https://{host_port(gateway.address, port)}"
    ca, cert, key = resolve_host_paths(files, own.distro)
    papers = (f"--cacert={ca}", f"--cert={cert}", f"--key={key}")
    lent = ("sh", "-c", _AS_IT_LIES, "etcdctl", *etcd) if path.startswith("/proc/") else ()
    ctl = Etcdctl(remote.host, (*lent, path, f"--endpoints={url}", *papers))
    if not sizes(remote, ctl, ()):
        return Lack(own.host, f"{path} got no response from {url}", "stressor diagnose")
    return ctl


def sizes(remote: Remote, ctl: Etcdctl, hosts: tuple[Host, ...]) -> tuple[DbSize, ...]:
    """Return the database size of each member that answers, named after `hosts`."""
    said = _ask(remote, ctl, ASK_S, "endpoint", "status", "--cluster", "--command-timeout=2s")
    names = {route.address: host.name for host in hosts for route in host.routes}
    found = (None if said is None else etcdctl.sizes(said)) or ()
    return tuple(replace(one.size, member=names.get(one.address, one.address or one.size.member)) for one in found)


def emptied(remote: Remote, ctl: Etcdctl, prefix: str, stopped: Callable[[], bool] = lambda: False) -> int | None:
    """Delete all keys under `prefix` unless the run is stopped. Return how many remain by a quorum read, or None if
    unknown. `check perf` deletes its keys unless it is interrupted."""
    left = _count(remote, ctl, prefix)
    if not left or stopped():
        return left
    _ask(remote, ctl, DELETE_S, "del", prefix, "--prefix", f"--command-timeout={DELETE_S}s")
    return _count(remote, ctl, prefix)


def _count(remote: Remote, ctl: Etcdctl, prefix: str) -> int | None:
    said = _ask(remote, ctl, ASK_S, "get", prefix, "--prefix", "--keys-only", "--limit=1")
    return None if said is None else etcdctl.key_count(said)


def seat(remote: Remote, ctl: Etcdctl) -> etcdctl.Seat | None:
    """Return the id and leader of the host's member, or None without a response."""
    said = _ask(remote, ctl, SEAT_S, "endpoint", "status", "--command-timeout=2s")
    return None if said is None else etcdctl.seat(said)


def asked(remote: Remote, ctl: Etcdctl, most_s: int, *words: str) -> Outcome:
    """Run etcdctl with `args`. The host kills it after `timeout_s`."""
    bounded = ("timeout", "-s", "KILL", str(most_s))
    argv = (*ENVIRONMENT, *bounded, *ctl.words, "--write-out=json", *words)
    return remote.run(argv, deadline_s=most_s + 2.0)


def _ask(remote: Remote, ctl: Etcdctl, most_s: int, *words: str) -> str | None:
    """Return stdout, or None if the command did not complete. Unreachable members appear only in stderr."""
    outcome = asked(remote, ctl, most_s, *words)
    return outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else None
