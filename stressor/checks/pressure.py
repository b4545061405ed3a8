"""Check that PSI can be read. Some kernels expose the files but fail the read with EOPNOTSUPP."""

import re

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.model import Host

NAME = "psi"
_RESOURCES = ("cpu", "io", "memory")
_SCRIPT = """\
for what in cpu io memory; do
    cat "/proc/pressure/$what" 2>&1 </dev/null | while IFS= read -r line; do
        echo "$what=$line"
    done
done
"""
_SOME = re.compile(r"some avg10=\S+ avg60=\S+ avg300=\S+ total=\d+")


def argv(host: Host) -> tuple[str, ...]:
    return script_argv(NAME, _SCRIPT)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """WARN if a resource cannot be read, because its gates would have no value."""
    lines = {what: reading.facts.all(what) for what in _RESOURCES}
    if not any(lines.values()):
        why = "no output from /proc/pressure"
        return (unknown(NAME, reading.host, Level.WARN, why, "run cat /proc/pressure/io as root", code="psi-unknown"),)
    unread = [what for what in _RESOURCES if not any(map(_SOME.fullmatch, lines[what]))]
    if not unread:
        return (Finding(NAME, reading.host, Level.PASS, "cpu, io, memory can be read"),)
    why = _reason((*lines[unread[0]], "no total")[0])
    text = f"{', '.join(unread)} cannot be read ({why})"
    remedy = "boot with psi=1 (kernel: CONFIG_PSI=y)"
    return (Finding(NAME, reading.host, Level.WARN, text, remedy, code="psi-unavailable"),)


def _reason(line: str) -> str:
    """Return the message at the end of `cat: FILE: message`."""
    return line.rpartition(": ")[2][:30]
