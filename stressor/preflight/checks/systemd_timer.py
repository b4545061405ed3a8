"""Check that systemd can run the kill at the deadline, even if the guard has died."""

from stressor.common.checks import CheckFinding, CheckLevel, HostReading, build_script_argv, make_unknown_finding
from stressor.model import Host

NAME = "host-timer"
_SCRIPT = """\
command -v systemd-run >/dev/null 2>&1 && echo systemd_run=found
[ -d /run/systemd/system ] && echo pid1=systemd
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
echo "state=$($limit systemctl is-system-running 2>/dev/null </dev/null)"
"""
_READY_STATES = ("running", "degraded")


def build_command(host: Host) -> tuple[str, ...]:
    """Test that systemd-run exists, and that systemd is PID 1 and responds within 3 s."""
    return build_script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """WARN at worst: the timer is one of four independent deadlines (I2)."""
    facts, host = reading.facts, reading.host
    if facts.get_last("systemd_run") is None:
        return (_report_missing_timer(host, "no systemd-run", "install systemd, or watch the deadline"),)
    if facts.get_last("pid1") is None:
        return (_report_missing_timer(host, "PID 1 is not systemd", "watch the deadline yourself"),)
    state = facts.get_last("state")
    if state is None:
        reason = "PID 1 did not respond within 3 s"
        return (
            make_unknown_finding(
                NAME, host, CheckLevel.WARN, reason, "systemctl is-system-running", code="systemd-unresponsive"
            ),
        )
    if state not in _READY_STATES:
        return (_report_missing_timer(host, f"systemd is {state[:20]}", "wait until it is running"),)
    return (CheckFinding(NAME, host, CheckLevel.PASS, f"systemd-run, systemd is {state}"),)


def _report_missing_timer(host: str, reason: str, remedy: str) -> CheckFinding:
    return CheckFinding(
        NAME, host, CheckLevel.WARN, f"{reason}: no host timer at the deadline", remedy, code="host-timer-unavailable"
    )
