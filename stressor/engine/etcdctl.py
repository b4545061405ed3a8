"""etcdctl on the host of a member: which one there is, and what is asked of it beside load.

Where the host has none, the one in etcd's own container is run as it lies there, by the host: it is
linked statically, and whoever could change it has the cluster anyway. It never joins the
container's mount namespace: a guard would take etcd itself for load then (guard/marks.sh, of_load).
"""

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
"""A login, and 5 s for each of what may hang there."""
ASK_S = 8
"""For one question, on the host. Members that do not answer cost 2 s each."""
SEAT_S = 3
"""For what a member tells of itself."""
DELETE_S = 30
"""What etcdctl itself allows for removing the keys of `check perf`."""
ENVIRONMENT = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "ETCDCTL_API=3")
"""Nothing of the login: an ETCDCTL_ENDPOINTS beside the flag makes etcdctl give up."""
_OWN_CLIENT = ", or give the phase `params: {client: gateway}`"

_SAME = """\
same() { [ "$(sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20)" = "$2" ]; }
"""
_AS_IT_LIES = f"""\
{_SAME}
if ! same "$1" "$2"; then
    echo "stressor: its etcd is another process by now" >&2
    exit 127
fi
shift 2
exec "$@"
"""
"""What has taken the pid of an etcd may be any pod, with a program of its own under that name."""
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
    echo 'scope=there is no systemd-run'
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
    """How the member on `host` is talked to there: the program, and the words that lead it to its
    own etcd with a certificate that this one accepts."""

    host: Host
    words: tuple[str, ...]

    @property
    def program(self) -> str:
        """Where it lies."""
        return [word for word in self.words if not word.startswith("--")][-1]


@dataclass(frozen=True, slots=True)
class Lack:
    """Why a host's etcd cannot be worked on, and what to do about it."""

    host: str
    why: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.host}: {self.why}: {self.remedy}"


def locate(remote: Remote, own: MemberFacts, *, loads: bool = True) -> Etcdctl | Lack:
    """What to call on the host of the member that `own` tells of. `loads`: it is to make load, and
    that needs a scope."""
    files, gateway, port = own.client_files, own.gateway, own.client_port
    if files is None or gateway is None or port is None:
        why = own.problem or "not known which certificate its etcd accepts"
        return Lack(own.host, why, "stressor diagnose")
    known = own.process
    etcd = ("none", "none") if known is None else (str(known.pid), str(known.start_ticks))
    outcome = remote.run(script_argv("etcdctl", _FIND, *etcd), deadline_s=LOCATE_S)
    if not isinstance(outcome, Completed):
        return Lack(own.host, "it does not say whether it has etcdctl", "try again")
    facts = parse_facts("etcdctl", outcome.stdout.decode("utf-8", "replace"))
    path, scope = (None, None) if facts is None else (facts.one("etcdctl"), facts.one("scope"))
    if path is None:
        version = own.status[-1].version if own.status else "its version"
        remedy = f"put that of etcd {version} into /usr/local/bin"
        remedy += _OWN_CLIENT if loads else ""
        return Lack(own.host, "no etcdctl, nor one in its etcd's container", remedy)
    if loads and scope != "yes":
        remedy = f"systemd 244 or newer{_OWN_CLIENT}"
        return Lack(own.host, f"no scope with a time limit: {scope}", remedy)
    url = f"https://{host_port(gateway.address, port)}"
    ca, cert, key = resolve_host_paths(files, own.distro)
    papers = (f"--cacert={ca}", f"--cert={cert}", f"--key={key}")
    lent = ("sh", "-c", _AS_IT_LIES, "etcdctl", *etcd) if path.startswith("/proc/") else ()
    ctl = Etcdctl(remote.host, (*lent, path, f"--endpoints={url}", *papers))
    if not sizes(remote, ctl, ()):
        return Lack(own.host, f"{path} gets no answer at {url}", "stressor diagnose")
    return ctl


def sizes(remote: Remote, ctl: Etcdctl, hosts: tuple[Host, ...]) -> tuple[DbSize, ...]:
    """The db of each member that answers, by the names of `hosts`; none where nobody could be
    asked."""
    said = _ask(remote, ctl, ASK_S, "endpoint", "status", "--cluster", "--command-timeout=2s")
    names = {route.address: host.name for host in hosts for route in host.routes}
    found = (None if said is None else etcdctl.sizes(said)) or ()
    return tuple(replace(one.size, member=names.get(one.address, one.address or one.size.member)) for one in found)


def emptied(remote: Remote, ctl: Etcdctl, prefix: str, stopped: Callable[[], bool] = lambda: False) -> int | None:
    """Remove all keys below `prefix`, unless the run is `stopped` by then, and say how many are
    left by a read that the quorum answers; None: nobody knows. `check perf` removes them by itself
    unless it is ended early."""
    left = _count(remote, ctl, prefix)
    if not left or stopped():
        return left
    _ask(remote, ctl, DELETE_S, "del", prefix, "--prefix", f"--command-timeout={DELETE_S}s")
    return _count(remote, ctl, prefix)


def _count(remote: Remote, ctl: Etcdctl, prefix: str) -> int | None:
    said = _ask(remote, ctl, ASK_S, "get", prefix, "--prefix", "--keys-only", "--limit=1")
    return None if said is None else etcdctl.key_count(said)


def seat(remote: Remote, ctl: Etcdctl) -> etcdctl.Seat | None:
    """Who the host's own member is, and whom it follows; None without an answer."""
    said = _ask(remote, ctl, SEAT_S, "endpoint", "status", "--command-timeout=2s")
    return None if said is None else etcdctl.seat(said)


def asked(remote: Remote, ctl: Etcdctl, most_s: int, *words: str) -> Outcome:
    """What became of etcdctl with these words. On the host it is killed after `most_s`."""
    bounded = ("timeout", "-s", "KILL", str(most_s))
    argv = (*ENVIRONMENT, *bounded, *ctl.words, "--write-out=json", *words)
    return remote.run(argv, deadline_s=most_s + 2.0)


def _ask(remote: Remote, ctl: Etcdctl, most_s: int, *words: str) -> str | None:
    """The answer; None without one. What it could not ask of some members is in stderr."""
    outcome = asked(remote, ctl, most_s, *words)
    return outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else None
