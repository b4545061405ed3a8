"""Check the host's clock against the local clock.

A load pod compares two absolute times with its node's clock: START_BY, 60 s after Job creation, and the deadline. A
node that is n seconds behind can start and end load n seconds late.
"""

import re

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.model import Host

NAME = "clock"
_SCRIPT = 'echo "unix=$(date +%s.%N </dev/null)"'
FAIL_OFFSET_S = 2.0
"""The margin between START_BY (60 s) and the 62 s for which a run watches for late load (`controller.stop`). With a
larger offset, load may start on a host that was already confirmed clean."""
WARN_OFFSET_S = 0.5
"""A synchronized clock is off by milliseconds. From this offset, a free-running clock at 100 ppm reaches FAIL_OFFSET_S
in four hours, which a soak can exceed."""
_UNIX = re.compile(r"(\d{9,11})(?:\.(\d{1,9})?.*)?")


def argv(host: Host) -> tuple[str, ...]:
    return script_argv(NAME, _SCRIPT)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """Estimate the offset, with half the round trip as its uncertainty.

    FAIL and PASS must hold despite the uncertainty. Otherwise WARN, as unknown if the round trip was too slow.
    """
    found = _UNIX.fullmatch(reading.facts.one("unix") or "")
    remedy = "synchronise the clock; check with chronyc tracking or timedatectl"
    trip_s = reading.received_unix_s - reading.sent_unix_s
    if found is None or trip_s < 0:
        why = "`date` printed no time" if found is None else "the local clock was set back"
        return (unknown(NAME, reading.host, Level.FAIL, why, remedy, code="clock-unreadable"),)
    # busybox date has no nanoseconds, so the time is anywhere within that second.
    blur_s = 0.0 if found[2] else 0.5
    host_s = float(f"{found[1]}.{found[2] or '5'}")
    offset_s = host_s - (reading.sent_unix_s + reading.received_unix_s) / 2
    return (_judged(reading.host, offset_s, trip_s / 2 + blur_s, remedy),)


def _judged(host: str, offset_s: float, error_s: float, remedy: str) -> Finding:
    text = f"offset {offset_s:+.2f} s +- {error_s:.2f} s from the local clock"
    least_s, most_s = abs(offset_s) - error_s, abs(offset_s) + error_s
    if least_s >= FAIL_OFFSET_S:
        return Finding(
            NAME, host, Level.FAIL, f"{text} (limit {FAIL_OFFSET_S:g} s)", remedy, code="clock-offset-too-large"
        )
    if most_s <= WARN_OFFSET_S:
        return Finding(NAME, host, Level.PASS, text)
    if least_s <= WARN_OFFSET_S:
        return unknown(NAME, host, Level.WARN, text, remedy, code="clock-offset-uncertain")
    return Finding(
        NAME, host, Level.WARN, f"{text} (expected below {WARN_OFFSET_S:g} s)", remedy, code="clock-offset-high"
    )
