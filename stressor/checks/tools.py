"""Check for the programs that the guard and scrapes need on the host."""

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.model import Host

NAME = "tools"
_MUST = ("sh", "mkfifo", "mkdir", "chmod", "rm", "rmdir")
"""Arming (guard/arm.sh) fails without any of these."""
_SHOULD = {
    "grep": "the scan is slow and may block",
    "timeout": "a stuck scan is never stopped",
    "setsid": "load that starts late may not be killed",
    "sleep": "dash has no dead-man timer",
}
_SCRAPERS = ("curl", "wget", "bash")
_SCRIPT = """\
for tool; do command -v "$tool" >/dev/null 2>&1 && echo "have=$tool" || echo "lack=$tool"; done
"""


def argv(host: Host) -> tuple[str, ...]:
    return script_argv(NAME, _SCRIPT, *_MUST, *_SHOULD, *_SCRAPERS)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """FAIL for missing programs that arming needs, and WARN for missing optional ones."""
    have = set(reading.facts.all("have"))
    asked = have | set(reading.facts.all("lack"))
    unread = [tool for tool in (*_MUST, *_SHOULD, *_SCRAPERS) if tool not in asked]
    if unread:
        why = f"{', '.join(unread)[:40]}"
        return (
            unknown(NAME, reading.host, Level.FAIL, why, "run `command -v` for them on the host", code="tools-unknown"),
        )
    found = (*_needed(reading.host, have), *_useful(reading.host, have))
    return found or (Finding(NAME, reading.host, Level.PASS, "all programs found"),)


def _needed(host: str, have: set[str]) -> tuple[Finding, ...]:
    lacking = ", ".join(tool for tool in _MUST if tool not in have)
    if not lacking:
        return ()
    return (
        Finding(
            NAME,
            host,
            Level.FAIL,
            f"no {lacking}: the guard cannot be armed",
            "install coreutils",
            code="required-tool-missing",
        ),
    )


def _useful(host: str, have: set[str]) -> tuple[Finding, ...]:
    found = [
        Finding(NAME, host, Level.WARN, f"no {tool}: {cost}", f"install {_package(tool)}", code="optional-tool-missing")
        for tool, cost in _SHOULD.items()
        if tool not in have
    ]
    if not have & set(_SCRAPERS):
        text = "no curl, wget or bash: scrapes need SSH port forwarding"
        found.append(Finding(NAME, host, Level.WARN, text, "install curl", code="http-client-missing"))
    return tuple(found)


def _package(tool: str) -> str:
    return {"grep": "grep", "setsid": "util-linux"}.get(tool, "coreutils")
