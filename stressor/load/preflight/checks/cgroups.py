"""Check how the guard can kill a load cgroup on the host."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.common.host_scripts import LIST_MOUNTS
from stressor.base.model.hosts import Host

NAME = "cgroup"
_CHECK = Check(NAME)
_SCRIPT = """\
mounts=$(list_mounts ' cgroup2? ') && echo mounts=read
printf '%s\\n' "$mounts" | {
    while read -r _ at type opts _; do
        case $type,$opts, in
        cgroup2,*) echo "v2=$at" && v2=$at ;;
        cgroup,*,freezer,*) echo "freezer_v1=$at" ;;
        esac
    done
    for file in "${v2:-/nowhere}"/*/cgroup.kill; do [ -e "$file" ] && echo "kill=$file" && break; done
    for file in "${v2:-/nowhere}"/*/cgroup.freeze; do [ -e "$file" ] && echo "freeze=$file" && break; done
}
"""


def build_command(host: Host) -> tuple[str, ...]:
    """List the cgroup mounts and the files that a kill would write."""
    return build_script_argv(NAME, LIST_MOUNTS + _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """PASS if a process tree can be killed at once, and name the method.

    On hybrid hosts the guard prefers the v1 freezer. cgroup.kill needs Linux 5.14 and handles racing forks (runc
    #3199), as does freezing first.
    """
    facts = reading.facts
    if facts.get_last("mounts") is None:
        reason = "/proc/self/mounts could not be read"
        return (_CHECK.fail_unknown(reason, "check that /proc is mounted", reading.host, code="cgroups-unknown"),)
    if facts.get_last("freezer_v1"):
        return (_CHECK.ok("v1 freezer: freeze, kill, thaw", reading.host),)
    if facts.get_last("kill"):
        return (_CHECK.ok("v2 with cgroup.kill", reading.host),)
    if facts.get_last("freeze"):
        return (_CHECK.ok("v2 without cgroup.kill: freeze, kill", reading.host),)
    text = "no freezer and no cgroup.kill: processes are killed individually"
    return (_CHECK.warn(text, _suggest_remedy(facts.get_last("v2")), reading.host, code="cgroup-kill-unavailable"),)


def _suggest_remedy(v2: str | None) -> str:
    if v2 is None:
        return "mount cgroup v2, or the v1 freezer hierarchy"
    return "upgrade to Linux 5.14 (cgroup.kill) or 5.2 (v2 freezer)"
