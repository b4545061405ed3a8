"""Check that a host resolves its own name without DNS. Otherwise sudo hangs when the resolvers are down."""

import shlex

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.model import Host

NAME = "own-name"
_LONGEST = 64
"""HOST_NAME_MAX on Linux."""
_SCRIPT = """\
name=$(hostname 2>/dev/null </dev/null) || name=$(cat /proc/sys/kernel/hostname)
echo "name=$name"
[ -r /etc/hosts ] && echo hosts=read && while read -r word rest; do
    case $word in '#'*) continue ;; esac
    for one in $rest; do [ "$one" = "$name" ] && echo "known=hosts"; done
done </etc/hosts
command -v timeout >/dev/null 2>&1 && {
    { timeout -s KILL 3 getent hosts "$name" >/dev/null </dev/null; } 2>/dev/null
    [ "$?" -eq 137 ] && echo lookup=slow
}
while read -r word rest; do
    [ "$word" = nameserver ] && echo "resolver=$rest"
    [ "$word" = hosts: ] && case " $rest " in *' myhostname '*) echo known=myhostname ;; esac
done <<END
$(cat /etc/resolv.conf /etc/nsswitch.conf 2>/dev/null)
END
"""


def argv(host: Host) -> tuple[str, ...]:
    """Read the hostname, its local sources and the resolvers, and time a lookup (3 s limit)."""
    return script_argv(NAME, _SCRIPT)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """WARN if only DNS can resolve the name, because sudo always looks it up (sudoers(5), `fqdn`)."""
    facts, host = reading.facts, reading.host
    name = facts.one("name")
    if name is None or facts.one("hosts") is None:
        why = "the hostname or /etc/hosts could not be read"
        return (unknown(NAME, host, Level.WARN, why, "hostname; cat /etc/hosts", code="hostname-unknown"),)
    remedy = f"echo {shlex.quote(f'127.0.1.1 {name[:_LONGEST]}')} >>/etc/hosts"
    if facts.one("lookup") == "slow":
        # This is the same lookup that sudo makes, so it overrides what the files say.
        text = f"looking up {name[:20]} takes more than 3 s, which delays sudo -n"
        return (Finding(NAME, host, Level.WARN, text, remedy, code="hostname-lookup-slow"),)
    if facts.one("known") is not None:
        return (Finding(NAME, host, Level.PASS, f"resolves {name[:30]} without DNS"),)
    resolvers = facts.all("resolver")
    if not resolvers:
        text = f"{name[:30]} is not in /etc/hosts, and there is no resolver to wait for"
        return (Finding(NAME, host, Level.PASS, text),)
    text = f"{name[:30]} is not in /etc/hosts: sudo depends on resolver {resolvers[0][:40]}"
    return (Finding(NAME, host, Level.WARN, text, remedy, code="hostname-needs-dns"),)
