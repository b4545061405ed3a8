"""Check the guard's privileges: root, OOM killer exemption and a higher priority than the load."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.common.host_scripts import LIST_MOUNTS
from stressor.base.model.hosts import Host

NAME = "privileges"
_CHECK = Check(NAME)
# Each test runs in a short-lived process, so the host is not changed.
_SCRIPT = """\
echo "uid=$(id -u 2>/dev/null </dev/null)"
sh -c 'echo -1000 >/proc/$$/oom_score_adj && read -r now </proc/$$/oom_score_adj &&
    echo "oom=$now"' 2>/dev/null </dev/null
list_mounts ' cgroup2? ' | while read -r _ at type opts _; do
    controllers=''
    case $type,$opts, in
    cgroup,rw*,cpu,*) controllers=cpu ;;
    cgroup2,rw,*) { read -r controllers <"$at/cgroup.subtree_control"; } 2>/dev/null ;;
    esac
    case " $controllers " in *' cpu '*) [ -w "$at" ] && echo "cpu_cgroup=$at" ;; esac
done
"""


def build_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(NAME, LIST_MOUNTS + _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """Return one finding each for the user, the OOM score and the priority."""
    return (_check_user(reading), _check_oom_score(reading), _check_priority(reading))


def _check_user(reading: HostReading) -> CheckFinding:
    uid = reading.facts.get_last("uid")
    if uid is None:
        return _CHECK.fail_unknown("id -u printed nothing", "run id -u on the host", reading.host, code="uid-unknown")
    if uid != "0":
        remedy = "log in as root, or set ansible_become: true"
        return _CHECK.fail(f"uid {uid[:10]}, not root", remedy, reading.host, code="not-root")
    return _CHECK.ok("root", reading.host)


def _check_oom_score(reading: HostReading) -> CheckFinding:
    if reading.facts.get_last("oom") == "-1000":
        return _CHECK.ok("the guard is exempt from the OOM killer", reading.host)
    text = "oom_score_adj -1000 was refused: the OOM killer may kill the guard"
    return _CHECK.warn(text, "grant CAP_SYS_RESOURCE", reading.host, code="oom-protection-denied")


def _check_priority(reading: HostReading) -> CheckFinding:
    """PASS if the guard can create its cgroup with the top CPU weight.

    Nothing else puts a scan ahead of the load: niceness has no effect across cgroups, and scans never run at real-time
    priority.
    """
    if reading.facts.get_last("cpu_cgroup"):
        return _CHECK.ok("the guard can raise its CPU weight", reading.host)
    text = "the guard cannot raise its CPU weight (no writable cpu cgroup): a kill may be slow"
    remedy = "mount the cgroup filesystem read-write, with the cpu controller enabled"
    return _CHECK.warn(text, remedy, reading.host, code="priority-denied")
