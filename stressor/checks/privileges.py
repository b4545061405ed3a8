"""Check the guard's privileges: root, OOM killer exemption and a higher priority than the load."""

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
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


def argv(host: Host) -> tuple[str, ...]:
    return script_argv(NAME, _SCRIPT)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """Return one finding each for the user, the OOM score and the priority."""
    return (_user(reading), _oom(reading), _priority(reading))


def _user(reading: Reading) -> Finding:
    uid = reading.facts.one("uid")
    if uid is None:
        return unknown(
            NAME, reading.host, Level.FAIL, "id -u printed nothing", "run id -u on the host", code="uid-unknown"
        )
    if uid != "0":
        remedy = "log in as root, or set ansible_become: true"
        return Finding(NAME, reading.host, Level.FAIL, f"uid {uid[:10]}, not root", remedy, code="not-root")
    return Finding(NAME, reading.host, Level.PASS, "root")


def _oom(reading: Reading) -> Finding:
    if reading.facts.one("oom") == "-1000":
        return Finding(NAME, reading.host, Level.PASS, "the guard is exempt from the OOM killer")
    text = "oom_score_adj -1000 was refused: the OOM killer may kill the guard"
    return Finding(NAME, reading.host, Level.WARN, text, "grant CAP_SYS_RESOURCE", code="oom-protection-denied")


def _priority(reading: Reading) -> Finding:
    """Real-time priority is best effort: CONFIG_RT_GROUP_SCHED causes EPERM in a cgroup (systemd #329)."""
    facts = reading.facts
    if facts.one("fifo"):
        return Finding(NAME, reading.host, Level.PASS, "real-time priority is granted")
    why = "chrt is missing" if facts.one("chrt") == "missing" else "real-time priority is refused"
    if facts.one("niceness") == "-20":
        return Finding(NAME, reading.host, Level.PASS, f"nice -20 is granted ({why})")
    text = f"the guard cannot raise its priority ({why}): a kill may be slow"
    return Finding(
        NAME, reading.host, Level.WARN, text, "grant CAP_SYS_NICE and install util-linux", code="priority-denied"
    )
