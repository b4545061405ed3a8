"""Check for the programs that the guard and scrapes need on the host."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "tools"
_CHECK = Check(NAME)
_REQUIRED = ("sh", "mkfifo", "mkdir", "chmod", "rm", "rmdir")
"""Arming (guard/arm.sh) fails without any of these."""
_OPTIONAL = {
    "grep": "the scan is slow and may block",
    "timeout": "a stuck scan is never stopped",
    "setsid": "load that starts late may not be killed",
    "sleep": "dash has no dead-man timer",
}
_SCRAPERS = ("curl", "wget", "bash")
_SCRIPT = """\
for tool; do command -v "$tool" >/dev/null 2>&1 && echo "have=$tool" || echo "lack=$tool"; done
"""


def build_command(host: Host) -> tuple[str, ...]:
    return build_script_argv(NAME, _SCRIPT, *_REQUIRED, *_OPTIONAL, *_SCRAPERS)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """FAIL for missing programs that arming needs, and WARN for missing optional ones."""
    installed = set(reading.facts.get_all("have"))
    reported = installed | set(reading.facts.get_all("lack"))
    unreported = [tool for tool in (*_REQUIRED, *_OPTIONAL, *_SCRAPERS) if tool not in reported]
    if unreported:
        reason = ", ".join(unreported)[:40]
        return (
            _CHECK.fail_unknown(reason, "run `command -v` for them on the host", reading.host, code="tools-unknown"),
        )
    findings = (*_check_required(reading.host, installed), *_check_optional(reading.host, installed))
    return findings or (_CHECK.ok("all programs found", reading.host),)


def _check_required(host: str, installed: set[str]) -> tuple[CheckFinding, ...]:
    missing = ", ".join(tool for tool in _REQUIRED if tool not in installed)
    if not missing:
        return ()
    return (
        _CHECK.fail(
            f"no {missing}: the guard cannot be armed", "install coreutils", host, code="required-tool-missing"
        ),
    )


def _check_optional(host: str, installed: set[str]) -> tuple[CheckFinding, ...]:
    findings = [
        _CHECK.warn(f"no {tool}: {consequence}", f"install {_get_package(tool)}", host, code="optional-tool-missing")
        for tool, consequence in _OPTIONAL.items()
        if tool not in installed
    ]
    if not installed & set(_SCRAPERS):
        text = "no curl, wget or bash: scrapes need SSH port forwarding"
        findings.append(_CHECK.warn(text, "install curl", host, code="http-client-missing"))
    return tuple(findings)


def _get_package(tool: str) -> str:
    return {"grep": "grep", "setsid": "util-linux"}.get(tool, "coreutils")
