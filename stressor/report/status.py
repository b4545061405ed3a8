"""The short status view."""

from collections.abc import Iterator

from stressor.report.facts import GateFact, RunReport, SignalFact
from stressor.report.lines import RULE, item, number, row, seconds
from stressor.report.quorum import short
from stressor.report.text import CUT_OFF

SILENCE_S = 5.0
"""A live run writes records every second. This equals the guards' heartbeat timeout, so after this much silence they
kill the load."""


def render(report: RunReport, now_s: float) -> str:
    """Render the status at `now_s`, in seconds since the run's anchor on CLOCK_BOOTTIME."""
    return "\n".join(_lines(report, now_s)) + "\n"


def silent(report: RunReport, now_s: float) -> bool:
    """Return whether an unfinished run has stopped writing. A record from the future is from an earlier boot."""
    if report.exit_code is not None:
        return False
    return report.last_s is None or abs(now_s - report.last_s) > SILENCE_S


def _lines(report: RunReport, now_s: float) -> Iterator[str]:
    yield from row("RUN", f"{report.run or '?'}  cluster {report.cluster or '?'}")
    yield from row("stage", f"{report.stage}  elapsed {seconds(now_s)}")
    if report.steps:
        step = report.steps[-1]
        of = f" of {report.plan.steps}" if report.plan else ""
        since = None if step.ordered_s is None else now_s - step.ordered_s
        yield from row("step", f"{step.index + 1}{of} {step.phase}, ordered {seconds(since)} ago")
    for gate in report.plan.gates if report.plan else ():
        yield from _gate(gate, report.signals, now_s)
    for guard in report.guards:
        ago = None if guard.last_ack_s is None else now_s - guard.last_ack_s
        trouble = guard.lost or guard.tripped or guard.refused
        yield from row("guard", f"{guard.host} answered {seconds(ago)} ago {trouble or ''}")
    yield RULE
    yield from _end(report, now_s)


def _gate(gate: GateFact, signals: tuple[SignalFact, ...], now_s: float) -> Iterator[str]:
    yield from row("gate", f"{gate.signal} {gate.action} {gate.comparison} {number(gate.limit)}")
    found = [one for one in signals if one.signal == gate.signal]
    for one in found:
        yield from item(f"{one.source} {number(one.last)}, {now_s - one.last_s:.1f} s ago", 10)
    if not found:
        yield from item("no sample yet", 10)


def _end(report: RunReport, now_s: float) -> Iterator[str]:
    if report.exit_code is not None:
        yield from row("ENDED", report.summary)
        if report.recovery is not None:
            yield from short(report.recovery)
        yield from row("VERDICT", f"{report.verdict.upper()}  exit code {report.exit_code}")
        yield from row("NEXT", report.next_command)
    elif silent(report, now_s):
        ago = None if report.last_s is None else now_s - report.last_s
        yield from row("SILENT", f"the process is gone or stopped: last record {seconds(ago)} ago")
        yield from row("", CUT_OFF)
        if report.summary:
            yield from row("", report.summary)
        yield from row("NEXT", report.next_command)
    else:
        yield from row("RUNNING", f"last record {seconds(now_s - (report.last_s or 0.0))} ago")
        yield from row("NEXT", "stressor abort   (stops it; safe to repeat)")
