"""Check the guard's privileges: root, OOM killer exemption and a higher priority than the load."""

from stressor.common.checks import CheckFinding, CheckLevel, HostReading, build_script_argv, make_unknown_finding
from stressor.model import Host

NAME = "privileges"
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
        return make_unknown_finding(
            NAME, reading.host, CheckLevel.FAIL, "id -u printed nothing", "run id -u on the host", code="uid-unknown"
        )
    if uid != "0":
        remedy = "log in as root, or set ansible_become: true"
        return CheckFinding(NAME, reading.host, CheckLevel.FAIL, f"uid {uid[:10]}, not root", remedy, code="not-root")
    return CheckFinding(NAME, reading.host, CheckLevel.PASS, "root")


def _check_oom_score(reading: HostReading) -> CheckFinding:
    if reading.facts.get_last("oom") == "-1000":
        return CheckFinding(NAME, reading.host, CheckLevel.PASS, "the guard is exempt from the OOM killer")
    text = "oom_score_adj -1000 was refused: the OOM killer may kill the guard"
    return CheckFinding(
        NAME, reading.host, CheckLevel.WARN, text, "grant CAP_SYS_RESOURCE", code="oom-protection-denied"
    )


def _check_priority(reading: HostReading) -> CheckFinding:
    """Real-time priority is best effort: CONFIG_RT_GROUP_SCHED causes EPERM in a cgroup (systemd #329)."""
    facts = reading.facts
    if facts.get_last("fifo"):
        return CheckFinding(NAME, reading.host, CheckLevel.PASS, "real-time priority is granted")
    reason = "chrt is missing" if facts.get_last("chrt") == "missing" else "real-time priority is refused"
    if facts.get_last("niceness") == "-20":
        return CheckFinding(NAME, reading.host, CheckLevel.PASS, f"nice -20 is granted ({reason})")
    text = f"the guard cannot raise its priority ({reason}): a kill may be slow"
    return CheckFinding(
        NAME, reading.host, CheckLevel.WARN, text, "grant CAP_SYS_NICE and install util-linux", code="priority-denied"
    )
