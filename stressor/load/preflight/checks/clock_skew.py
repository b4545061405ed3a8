"""Check the host's clock against the local clock.

A load pod compares two absolute times with its node's clock: START_BY, 60 s after Job creation, and the deadline. A
node that is n seconds behind can start and end load n seconds late.
"""

import re

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "clock"
_CHECK = Check(NAME)
_SCRIPT = 'echo "unix=$(date +%s.%N </dev/null)"'
FAIL_OFFSET_S = 2.0
"""The margin between START_BY (60 s) and the 62 s for which a run watches for late load (`controller.stop`). With a
larger offset, load may start on a host that was already confirmed clean."""
WARN_OFFSET_S = 0.5
"""A synchronized clock is off by milliseconds. From this offset, a free-running clock at 100 ppm reaches FAIL_OFFSET_S
in four hours, which a soak can exceed."""
_UNIX = re.compile(r"(\d{9,11})(?:\.(\d{1,9})?.*)?")


def build_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """Estimate the offset, with half the round trip as its uncertainty.

    FAIL and PASS must hold despite the uncertainty. Otherwise WARN, as unknown if the round trip was too slow.
    """
    match = _UNIX.fullmatch(reading.facts.get_last("unix") or "")
    remedy = "synchronise the clock; check with `chronyc tracking` or `timedatectl`"
    round_trip_s = reading.received_unix_s - reading.sent_unix_s
    if match is None or round_trip_s < 0:
        reason = "`date` printed no time" if match is None else "the local clock was set back"
        return (_CHECK.fail_unknown(reason, remedy, reading.host, code="clock-unreadable"),)
    # busybox date has no nanoseconds, so the time is anywhere within that second.
    rounding_s = 0.0 if match[2] else 0.5
    host_s = float(f"{match[1]}.{match[2] or '5'}")
    offset_s = host_s - (reading.sent_unix_s + reading.received_unix_s) / 2
    return (_classify_offset(reading.host, offset_s, round_trip_s / 2 + rounding_s, remedy),)


def _classify_offset(host: str, offset_s: float, error_s: float, remedy: str) -> CheckFinding:
    text = f"offset {offset_s:+.2f} s +- {error_s:.2f} s from the local clock"
    min_offset_s, max_offset_s = abs(offset_s) - error_s, abs(offset_s) + error_s
    if min_offset_s >= FAIL_OFFSET_S:
        return _CHECK.fail(f"{text} (limit {FAIL_OFFSET_S:g} s)", remedy, host, code="clock-offset-too-large")
    if max_offset_s <= WARN_OFFSET_S:
        return _CHECK.ok(text, host)
    if min_offset_s <= WARN_OFFSET_S:
        return _CHECK.warn_unknown(text, remedy, host, code="clock-offset-uncertain")
    return _CHECK.warn(f"{text} (expected below {WARN_OFFSET_S:g} s)", remedy, host, code="clock-offset-high")
