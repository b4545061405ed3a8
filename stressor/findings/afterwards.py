"""API latency around a phase: recovery to the baseline after the load, and server-side latency by verb."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.core.evidence import PhaseEvidence, Series, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.hysteresis import Hysteresis, Return, judge
from stressor.findings.order import worst_first
from stressor.model import Verdict

CLIENT = "apiserver_readyz_s"
LEAST_WATCHED_S = 10.0
"""Twice the samples of one median. A shorter slowdown may just be the load's pods terminating."""


def told(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Append post-load API latency measurements and findings. The verdict is unchanged. Nothing is added if the load
    was stopped."""
    if phase.after is None or any(step.stopped for step in phase.steps):
        return result
    found = {one.source: after(phase, one) for one in phase.of(CLIENT)}
    more = tuple(_told(found, phase.after.length_s))
    findings = worst_first((*result.findings, *more)) if more else result.findings
    return replace(result, figures=(*result.figures, *figures(found)), findings=findings)


def _told(found: Mapping[str, Hysteresis], watched_s: float) -> Iterator[Finding]:
    slow = list(stayed_slow(found))
    if slow and watched_s >= LEAST_WATCHED_S:
        advice = "before more load, run `stressor diagnose` and check that host for other work"
        yield from (Finding(Verdict.UNKNOWN, text, advice, code="api-latency-not-recovered") for text in slow)
    elif slow:
        why = f"it was still high when the {watched_s:.0f} s cool-down ended"
        found = {"": Hysteresis(Return.UNKNOWN, why=why)}
    advice = "set `cool_down` to at least 15s and `baseline` to at least 10s"
    yield from (Finding(Verdict.PASS, one.text, advice, code=one.code) for one in unwatched(found))


def after(phase: PhaseEvidence, server: Series, since_s: float | None = None) -> Hysteresis:
    """Compare one server's latency after the phase with its baseline. `since_s` is the end of the load, by default the
    time at which the hosts were proven clean."""
    if phase.before is None or phase.after is None:
        return Hysteresis(Return.UNKNOWN, why="there was no baseline or no cool-down")
    quiet = [value for _, value in server.within(phase.before) if value]
    window = Window(phase.after.from_s if since_s is None else since_s, phase.after.to_s)
    later = [(at_s - window.from_s, value) for at_s, value in server.within(window)]
    return judge(quiet, later, end_s=window.length_s, period_s=server.period_s)


def stayed_slow(found: Mapping[str, Hysteresis]) -> Iterator[str]:
    """Yield a message for each server whose latency did not return to baseline."""
    for name, one in found.items():
        if one.state is Return.NOT_BACK:
            yield (
                f"{name} still took {one.ratio or 0.0:.1f} times its baseline latency after the load: "
                "it has not recovered, or other work is slowing it"
            )


def unwatched(found: Mapping[str, Hysteresis]) -> Iterator[Finding]:
    """Yield a finding if recovery could not be determined for some server."""
    why = dict.fromkeys(one.why for one in found.values() if one.state is Return.UNKNOWN)
    if why:
        text = f"could not confirm that API latency returned to baseline: {'; '.join(why)}"
        yield Finding(Verdict.UNKNOWN, text, "set `cool_down` to at least 15s", code="api-recovery-unconfirmed")


def figures(found: Mapping[str, Hysteresis]) -> Iterator[Figure]:
    """Yield the longest recovery time, if all servers recovered."""
    known = [one.within_s for one in found.values() if one.within_s is not None]
    if known and len(known) == len(found):
        yield Figure("back_to_quiet_within_s", max(known), "a client of each API server")
