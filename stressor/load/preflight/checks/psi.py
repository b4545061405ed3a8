"""Check that PSI can be read. Some kernels expose the files but fail the read with EOPNOTSUPP."""

import re

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "psi"
_CHECK = Check(NAME)
_RESOURCES = ("cpu", "io", "memory")
_SCRIPT = """\
for resource in cpu io memory; do
    cat "/proc/pressure/$resource" 2>&1 </dev/null | while IFS= read -r line; do
        echo "$resource=$line"
    done
done
"""
_SOME = re.compile(r"some avg10=\S+ avg60=\S+ avg300=\S+ total=\d+")


def build_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """WARN if a resource cannot be read, because its gates would have no value."""
    lines = {resource: reading.facts.get_all(resource) for resource in _RESOURCES}
    if not any(lines.values()):
        reason = "no output from /proc/pressure"
        return (_CHECK.warn_unknown(reason, "run cat /proc/pressure/io as root", reading.host, code="psi-unknown"),)
    unreadable = [resource for resource in _RESOURCES if not any(map(_SOME.fullmatch, lines[resource]))]
    if not unreadable:
        return (_CHECK.ok("cpu, io, memory can be read", reading.host),)
    reason = _extract_error((*lines[unreadable[0]], "no total")[0])
    text = f"{', '.join(unreadable)} cannot be read ({reason})"
    remedy = "boot with psi=1 (kernel: CONFIG_PSI=y)"
    return (_CHECK.warn(text, remedy, reading.host, code="psi-unavailable"),)


def _extract_error(line: str) -> str:
    """Return the message at the end of `cat: FILE: message`."""
    return line.rpartition(": ")[2][:30]
