"""Check the guard's privileges: root, OOM killer exemption and a higher priority than the load."""

from stressor.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.model import Host

NAME = "privileges"
_CHECK = Check(NAME)
# Each test runs in a short-lived process, so the host is not changed.
_SCRIPT = """\
echo "uid=$(id -u 2>/dev/null </dev/null)"
sh -c 'echo -1000 >/proc/$$/oom_score_adj && read -r now </proc/$$/oom_score_adj &&
    echo "oom=$now"' 2>/dev/null </dev/null
for tool in chrt nice; do
    command -v "$tool" >/dev/null 2>&1 && echo "$tool=found" || echo "$tool=missing"
done
chrt -f 1 true >/dev/null 2>&1 </dev/null && echo fifo=granted
echo "niceness=$(nice -n -20 nice 2>/dev/null </dev/null)"
"""


def build_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(NAME, _SCRIPT)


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
    """Real-time priority is best effort: CONFIG_RT_GROUP_SCHED causes EPERM in a cgroup (systemd #329)."""
    facts = reading.facts
    if facts.get_last("fifo"):
        return _CHECK.ok("real-time priority is granted", reading.host)
    reason = "chrt is missing" if facts.get_last("chrt") == "missing" else "real-time priority is refused"
    if facts.get_last("niceness") == "-20":
        return _CHECK.ok(f"nice -20 is granted ({reason})", reading.host)
    text = f"the guard cannot raise its priority ({reason}): a kill may be slow"
    return _CHECK.warn(text, "grant CAP_SYS_NICE and install util-linux", reading.host, code="priority-denied")
