"""How much of a full node's inotify instances and conntrack table is in use. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.base import wire
from stressor.base.common.codes import Code
from stressor.base.common.framing import ScriptFacts, parse_unsigned_int
from stressor.base.common.results import Finding
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.measure.soak.events_model import HOSTS_TOPIC
from stressor.measure.workloads.base.analysis import StepEvidence

KERNEL_LIMITS_TOPIC = "soak_kernel_limits"
READS_KERNEL_LIMITS = "reads_kernel_limits"
"""A key of the hosts' fact. It is false for a step without held pods, and absent in older runs."""
INOTIFY, CONNTRACK = "fs.inotify.max_user_instances", "net.netfilter.nf_conntrack_max"
MAX_USED_SHARE = 0.75
"""As in node_exporter's alert for the conntrack table."""
KERNEL_LIMITS_SCRIPT = r"""
sed 's/^/inotify_max=/' /proc/sys/fs/inotify/max_user_instances 2>/dev/null </dev/null
readlink /proc/1/exe >/dev/null 2>&1 && echo sees_all_processes=yes
{ timeout 3 ls -ln /proc/[0-9]*/fd 2>/dev/null </dev/null; echo "listing_status=$?"; } | sed -n '
/ -> anon_inode:inotify$/s/^[^ ]* *[0-9]* *\([0-9]*\) .*/inotify_user=\1/p
/^listing_status=/p'
table=/proc/sys/net/netfilter/nf_conntrack
if [ -e "${table}_max" ]; then
    sed 's/^/conntrack_max=/' "${table}_max" 2>/dev/null </dev/null
    sed 's/^/conntrack_count=/' "${table}_count" 2>/dev/null </dev/null
elif [ -d /proc/sys/net/core ]; then
    echo conntrack_module=absent
fi
"""
"""The kernel has no counter of inotify instances, and busybox's `find` has no `-lname`, so one `ls` lists all open
files. Three seconds in five minutes are 1% of a core (I10), and leave the rest of the poll its time."""
_COMPLETE_LISTINGS = ("0", "1", "2")
"""`ls` exits with 1 or 2 if a process ends meanwhile. Higher codes mean that it was stopped, or never ran."""
_MAX_NAMED_NODES = 3
_RULES = {
    INOTIFY: (
        Code.INOTIFY_INSTANCES_HIGH,
        "inotify instances of one user",
        f"raise the sysctl {INOTIFY} on the nodes; kubespray and kOps set 8192",
    ),
    CONNTRACK: (
        Code.CONNTRACK_TABLE_HIGH,
        "conntrack entries",
        f"raise the sysctl {CONNTRACK} on the nodes, or `conntrack.maxPerCore` if kube-proxy sets it",
    ),
}


@wire.names()
@dataclass(frozen=True, slots=True)
class LimitUsage:
    """`used` of the `limit` that the sysctl `setting` has on a host. Both are 0 if the host has no such limit."""

    host: str
    setting: str
    used: int
    limit: int

    @property
    def share(self) -> float:
        return self.used / self.limit if self.limit else 0.0


def parse_kernel_limits(host: str, facts: ScriptFacts) -> list[LimitUsage]:
    """Leave out what could not be read. For inotify, the user with the most instances counts."""
    usages = []
    inotify_limit = parse_unsigned_int(facts.get_last("inotify_max") or "")
    # A partial count would look like a node with room to spare (I11).
    is_complete = facts.get_last("sees_all_processes") and facts.get_last("listing_status") in _COMPLETE_LISTINGS
    if inotify_limit and is_complete:
        counts_by_user = Counter(facts.get_all("inotify_user"))
        usages.append(LimitUsage(host, INOTIFY, max(counts_by_user.values(), default=0), inotify_limit))

    entries = parse_unsigned_int(facts.get_last("conntrack_count") or "")
    table_size = parse_unsigned_int(facts.get_last("conntrack_max") or "")
    if entries is not None and table_size is not None:
        usages.append(LimitUsage(host, CONNTRACK, entries if table_size else 0, table_size))
    elif facts.get_last("conntrack_module") == "absent":
        usages.append(LimitUsage(host, CONNTRACK, 0, 0))
    return usages


def report_kernel_limits(steps: Sequence[StepEvidence]) -> Iterator[Finding]:
    """Judge each node's highest reading. Nothing has failed yet, so no finding fails the soak."""
    usages: list[LimitUsage] = []
    expected_hosts: set[str] = set()
    for step in steps:
        usages += step.decode_facts(KERNEL_LIMITS_TOPIC, LimitUsage)
        if step.held is not None and step.get_first_fact(HOSTS_TOPIC).get(READS_KERNEL_LIMITS):
            expected_hosts.update(step.nodes)
    usages.sort(key=lambda usage: usage.share, reverse=True)

    for setting, (code, subject, advice) in _RULES.items():
        highest_by_host: dict[str, LimitUsage] = {}
        for usage in usages:
            if usage.setting == setting:
                highest_by_host.setdefault(usage.host, usage)
        if too_high := [usage for usage in highest_by_host.values() if usage.share > MAX_USED_SHARE]:
            text = f"{subject} are over {MAX_USED_SHARE:.0%} of {setting}: {_describe_usages(too_high)}"
            yield Finding(Verdict.PASS, text, advice, code=code)
        if unread := sorted(expected_hosts - highest_by_host.keys()):
            text = f"the use of {setting} could not be read on {format_name_list(unread)} while the pods were held"
            yield Finding(Verdict.PASS, text, code=Code.KERNEL_LIMITS_UNKNOWN)


def _describe_usages(usages: Sequence[LimitUsage]) -> str:
    texts = [f"{usage.used} of {usage.limit} on {usage.host}" for usage in usages[:_MAX_NAMED_NODES]]
    if len(usages) > len(texts):
        texts.append(f"and {len(usages) - len(texts)} more")
    return ", ".join(texts)
