"""Whether the API was itself again after a phase's load, as a client of each server saw it."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.core.evidence import PhaseEvidence, Series, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.hysteresis import Hysteresis, Return, judge
from stressor.findings.order import worst_first
from stressor.model import Verdict

CLIENT = "apiserver_readyz_s"
LEAST_WATCHED_S = 10.0
"""Twice the answers behind one median: what is slow for less may be the end of the load's pods."""


def told(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """The result of a phase whose verdict does not hang on it, with what became of the API. Nothing
    is said where its load was stopped, or nobody asked an API server."""
    if phase.after is None or any(step.stopped for step in phase.steps):
        return result
    found = {one.source: after(phase, one) for one in phase.of(CLIENT)}
    more = tuple(_told(found, phase.after.length_s))
    findings = worst_first((*result.findings, *more)) if more else result.findings
    return replace(result, figures=(*result.figures, *figures(found)), findings=findings)


def _told(found: Mapping[str, Hysteresis], watched_s: float) -> Iterator[Finding]:
    slow = list(stayed_slow(found))
    if slow and watched_s >= LEAST_WATCHED_S:
        advice = "before more load: stressor diagnose, and look for other work on that host"
        yield from (Finding(Verdict.UNKNOWN, text, advice) for text in slow)
    elif slow:
        why = f"it was still slow after {watched_s:.0f} s, which is too soon to tell"
        found = {"": Hysteresis(Return.UNKNOWN, why=why)}
    advice = "a longer `cool_down`, 15s at least, and a `baseline` of 10s or more"
    yield from (Finding(Verdict.PASS, one.text, advice) for one in unwatched(found))


def after(phase: PhaseEvidence, server: Series, since_s: float | None = None) -> Hysteresis:
    """One server's latency after the phase against that before it. `since_s`: when the load ended;
    None: when the hosts were proven clean of it."""
    if phase.before is None or phase.after is None:
        return Hysteresis(Return.UNKNOWN, why="there was no quiet time around the load")
    quiet = [value for _, value in server.within(phase.before) if value]
    window = Window(phase.after.from_s if since_s is None else since_s, phase.after.to_s)
    later = [(at_s - window.from_s, value) for at_s, value in server.within(window)]
    return judge(quiet, later, end_s=window.length_s, period_s=server.period_s)


def stayed_slow(found: Mapping[str, Hysteresis]) -> Iterator[str]:
    """Why a phase is inconclusive: by server, what stayed slow."""
    for name, one in found.items():
        if one.state is Return.NOT_BACK:
            yield (
                f"{name} still took {one.ratio or 0.0:.1f} times the quiet latency after the load: "
                "it was damaged, or something else slows it"
            )


def unwatched(found: Mapping[str, Hysteresis]) -> Iterator[Finding]:
    """That nobody knows, and what would help."""
    why = dict.fromkeys(one.why for one in found.values() if one.state is Return.UNKNOWN)
    if why:
        text = f"whether the API was itself again afterwards is not known: {'; '.join(why)}"
        yield Finding(Verdict.UNKNOWN, text, "a `cool_down` of 15s or more")


def figures(found: Mapping[str, Hysteresis]) -> Iterator[Figure]:
    """How long it took at most, where all servers came back."""
    known = [one.within_s for one in found.values() if one.within_s is not None]
    if known and len(known) == len(found):
        yield Figure("back_to_quiet_within_s", max(known), "a client of each API server")
