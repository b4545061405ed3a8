"""Check that a host resolves its own name without DNS. Otherwise sudo hangs when the resolvers are down."""

import shlex

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "own-name"
_CHECK = Check(NAME)
_MAX_HOSTNAME_LENGTH = 64
"""HOST_NAME_MAX on Linux."""
# After `-s KILL`, the timeout of GNU and busybox exits with 137, and that of uutils with 124.
_SCRIPT = """\
name=$(hostname 2>/dev/null </dev/null) || name=$(cat /proc/sys/kernel/hostname)
echo "name=$name"
[ -r /etc/hosts ] && echo hosts=read && while read -r word rest; do
    case $word in '#'*) continue ;; esac
    for entry in $rest; do [ "$entry" = "$name" ] && echo "known=hosts"; done
done </etc/hosts
command -v timeout >/dev/null 2>&1 && {
    { timeout -s KILL 3 getent hosts "$name" >/dev/null </dev/null; } 2>/dev/null
    case $? in 124 | 137) echo lookup=slow ;; esac
}
while read -r word rest; do
    [ "$word" = nameserver ] && echo "resolver=$rest"
    [ "$word" = hosts: ] && case " $rest " in *' myhostname '*) echo known=myhostname ;; esac
done <<END
$(cat /etc/resolv.conf /etc/nsswitch.conf 2>/dev/null)
END
"""


def build_command(host: Host) -> tuple[str, ...]:
    """Read the hostname, its local sources and the resolvers, and time a lookup (3 s limit)."""
    return build_script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """WARN if only DNS can resolve the name, because sudo always looks it up (sudoers(5), `fqdn`)."""
    facts, host = reading.facts, reading.host
    name = facts.get_last("name")
    if name is None or facts.get_last("hosts") is None:
        reason = "the hostname or /etc/hosts could not be read"
        return (_CHECK.warn_unknown(reason, "hostname; cat /etc/hosts", host, code="hostname-unknown"),)
    remedy = f"echo {shlex.quote(f'127.0.1.1 {name[:_MAX_HOSTNAME_LENGTH]}')} >>/etc/hosts"
    if facts.get_last("lookup") == "slow":
        # This is the same lookup that sudo makes, so it overrides what the files say.
        text = f"looking up {name[:20]} takes more than 3 s, which delays sudo -n"
        return (_CHECK.warn(text, remedy, host, code="hostname-lookup-slow"),)
    if facts.get_last("known") is not None:
        return (_CHECK.ok(f"resolves {name[:30]} without DNS", host),)
    resolvers = facts.get_all("resolver")
    if not resolvers:
        text = f"{name[:30]} is not in /etc/hosts, and there is no resolver to wait for"
        return (_CHECK.ok(text, host),)
    text = f"{name[:30]} is not in /etc/hosts: sudo depends on resolver {resolvers[0][:40]}"
    return (_CHECK.warn(text, remedy, host, code="hostname-needs-dns"),)
