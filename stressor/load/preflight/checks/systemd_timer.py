"""Check that systemd can run the kill at the deadline, even if the guard has died."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "host-timer"
_CHECK = Check(NAME)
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
        return (_CHECK.warn_unknown(reason, "systemctl is-system-running", host, code="systemd-unresponsive"),)
    if state not in _READY_STATES:
        return (_report_missing_timer(host, f"systemd is {state[:20]}", "wait until it is running"),)
    return (_CHECK.ok(f"systemd-run, systemd is {state}", host),)


def _report_missing_timer(host: str, reason: str, remedy: str) -> CheckFinding:
    return _CHECK.warn(f"{reason}: no host timer at the deadline", remedy, host, code="host-timer-unavailable")
