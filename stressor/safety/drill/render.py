"""Text and JSON output of `stressor drill`."""

import shlex
from collections.abc import Sequence

from stressor.base.common.text import (
    RULE,
    NextStep,
    escape_unprintable,
    format_next_step,
    format_row,
    render_json_document,
)
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Inventory
from stressor.engine.journal.writer import encode_value
from stressor.safety.drill.model import (
    BackstopResult,
    CanaryIsolation,
    DrillVerdict,
    KillMethod,
    KillResult,
    get_backstop_key,
)

_VERDICT_LABELS = {
    ExitCode.PASS: ("PASS", "pass"),
    ExitCode.INCONCLUSIVE: ("UNKNOWN", "unknown"),
    ExitCode.UNVERIFIED_HOSTS: ("FAIL", "fail"),
}


def decide_drill_exit_code(
    hosts: Sequence[Host], kills: Sequence[KillResult], backstops: Sequence[BackstopResult]
) -> ExitCode:
    """A failure takes precedence over an unknown result, and that over a pass."""
    proven = {(kill.host, kill.method) for kill in kills if kill.proven}
    all_proven = all((host.name, method) in proven for host in hosts for method in KillMethod)
    verdicts = {result.verdict for result in backstops}
    if not all_proven or DrillVerdict.FAILED in verdicts:
        return ExitCode.UNVERIFIED_HOSTS
    return ExitCode.INCONCLUSIVE if DrillVerdict.UNKNOWN in verdicts else ExitCode.PASS


def format_kill_result(kill: KillResult) -> str:
    state = "PROVEN" if kill.proven else "FAILED"
    text = _describe_kill(kill) if kill.proven else kill.detail
    return (
        f"{_format_duration(kill.took_s)}  {escape_unprintable(kill.host):<14} {kill.method:<7} {state:<7} "
        f"{escape_unprintable(text)}"
    )


def format_backstop_result(result: BackstopResult) -> str:
    text = ", ".join(escape_unprintable(text) for text in (result.route, result.detail) if text)
    line = f"{_format_duration(result.took_s)}  {escape_unprintable(result.host):<14} {result.backstop:<8} "
    return f"{line}{result.verdict.upper():<7} {text}".rstrip()


def _format_duration(took_s: float | None) -> str:
    return "     " if took_s is None else f"{took_s:4.1f}s"


def _describe_kill(kill: KillResult) -> str:
    note = " (no systemd scope)" if kill.isolation is CanaryIsolation.NAMESPACE else ""
    return f"{kill.stopped} processes killed, none left{note}"


def format_drill_summary(
    inventory: Inventory,
    kills: Sequence[KillResult],
    backstops: Sequence[BackstopResult],
    code: ExitCode,
    inventory_option: str | None = None,
) -> str:
    """List the failures, the verdict and the next command."""
    failures = [kill for kill in kills if not kill.proven]
    lines = [RULE]
    for kill in failures:
        lines += format_row("FAILED", f"{kill.host}: {kill.method}: {kill.detail}")
    for result in backstops:
        if result.verdict is not DrillVerdict.PROVEN:
            lines += format_row(result.verdict.upper(), f"{result.host}: {get_backstop_key(result)}: {result.detail}")
    count = len(kills) + len(backstops)
    proven_count = len(kills) - len(failures) + sum(o.verdict is DrillVerdict.PROVEN for o in backstops)
    lines += format_row(_VERDICT_LABELS[code][0], f"cluster {inventory.cluster}: {proven_count} of {count} proven")
    return "\n".join([*lines, *format_next_step(_suggest_next_step(kills, backstops, code, inventory_option))])


def _suggest_next_step(
    kills: Sequence[KillResult], backstops: Sequence[BackstopResult], code: ExitCode, inventory_option: str | None
) -> NextStep:
    option = "" if inventory_option is None else f" --inventory {shlex.quote(inventory_option)}"
    if code is not ExitCode.UNVERIFIED_HOSTS:
        return NextStep(f"stressor preflight --prepare{option}")
    reached = {kill.host for kill in kills if kill.proven}
    if not reached or any(kill.host not in reached for kill in kills):
        # Every method failed on a host, which points to its login. Preflight gives the remedy for that.
        return NextStep(f"stressor preflight --only login{option}")
    flag = " --backstops" if any(result.verdict is DrillVerdict.FAILED for result in backstops) else ""
    return NextStep(f"stressor drill{flag}{option}", "fix the failures above")


def format_drill_json(
    inventory: Inventory,
    kills: Sequence[KillResult],
    code: ExitCode,
    backstops: Sequence[BackstopResult] = (),
    inventory_option: str | None = None,
) -> str:
    """`hosts` holds the duration in seconds of every test on each host."""
    data = {
        "cluster": inventory.cluster,
        "trials": [encode_value(kill) for kill in kills],
        "rehearsals": [encode_value(result) for result in backstops],
        "hosts": _collect_durations(kills, backstops),
    }
    next_step = _suggest_next_step(kills, backstops, code, inventory_option)
    return render_json_document(_VERDICT_LABELS[code][1], code, next_step.command, data)


def _collect_durations(
    kills: Sequence[KillResult], backstops: Sequence[BackstopResult]
) -> dict[str, dict[str, float | None]]:
    durations: dict[str, dict[str, float | None]] = {}
    for kill in kills:
        durations.setdefault(kill.host, {})[kill.method] = kill.took_s
    for result in backstops:
        durations.setdefault(result.host, {})[get_backstop_key(result)] = result.took_s
    return durations
