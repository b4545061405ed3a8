"""Did the cluster stay as it was while a steady load was on, for as long as that took?

A soak is judged by what changed in it, never by how high its latencies were: which load the cluster
bears was asked before. So a leader of etcd that moves is a finding here, and voids nothing.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.core import shortage
from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.flaps import begun_in, flaps
from stressor.core.knee import SLO_RATIO
from stressor.core.validity import flaws, moved
from stressor.core.verdict import merge
from stressor.findings import afterwards, leaks, memory, pressure
from stressor.findings.drift import Drift, drift, thirds
from stressor.findings.order import step_reasons, worst_first
from stressor.findings.part import span
from stressor.findings.readiness import Readiness, readiness, restarted
from stressor.formatting import format_number
from stressor.model import Verdict

CLIENT, FSYNC = "apiserver_readyz_s", "etcd_wal_fsync_mean_s"
WATCHED: Mapping[str, str] = {CLIENT: "answers of the API on {}", FSYNC: "fsyncs of the etcd on {}"}
"""The latencies that must not creep up, and what they are of."""
LIMIT = f"no latency up by {SLO_RATIO:g}x, no flap, no restart, one leader"
LONG_LIMIT = f"{LIMIT}, no leak, no rising pressure"
EVENTS_KEPT_S = 3600.0
"""How long an API server keeps events, unless it was told otherwise (--event-ttl)."""
_WORDS = {Verdict.PASS: "stable", Verdict.FAIL: "not stable", Verdict.UNKNOWN: "inconclusive"}


@dataclass(frozen=True, slots=True)
class _Crept:
    """What one latency did in one step."""

    signal: str
    drift: Drift

    @property
    def what(self) -> str:
        return WATCHED[self.signal].format(self.drift.source)


@dataclass(frozen=True, slots=True)
class _Filled:
    """What memory and pressure did in one step. `judged`: long enough, and all was read."""

    judged: bool
    binds: tuple[str, ...]
    figures: tuple[Figure, ...]
    findings: tuple[Finding, ...]


def judge(phase: PhaseEvidence) -> PhaseResult:
    """PASS: stable, all of it known. FAIL: something drifted, leaked, flapped, restarted, moved or
    ran out of memory; in a step that was stopped, too. UNKNOWN: anything else. Where leaks and
    pressure could not be judged, a finding says so, and the verdict is of the rest."""
    crept = tuple(_crept(phase))
    ready = readiness(phase)
    after = {one.source: afterwards.after(phase, one) for one in phase.of(CLIENT)}
    filled = [_filled(phase, step, step.held) for step in phase.steps if step.held is not None]
    of_filled = dict.fromkeys(found for one in filled for found in one.findings)
    findings = (*_unstable(phase, crept), *ready.findings, *_notes(phase, crept), *of_filled)
    drifted = (one.what for one in crept if one.drift.verdict is Verdict.FAIL)
    reasons = (*_reasons(phase, crept), *ready.reasons, *afterwards.stayed_slow(after))
    bad = any(one.severity is Verdict.FAIL for one in findings)
    verdict = merge((Verdict.FAIL if bad else Verdict.PASS, Verdict.UNKNOWN if reasons else Verdict.PASS))
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured=_measured(phase, verdict),
        limit=LONG_LIMIT if any(one.judged for one in filled) else LIMIT,
        binds="; ".join((*drifted, *(what for one in filled for what in one.binds))),
        confidence=_confidence(crept),
        figures=(
            *_figures(phase, crept, ready),
            *(figure for one in filled for figure in one.figures),
            *afterwards.figures(after),
        ),
        reasons=reasons,
        findings=worst_first((*findings, *afterwards.unwatched(after))),
    )


def _crept(phase: PhaseEvidence) -> Iterator[_Crept]:
    """Of every step whose load was seen, one that was stopped among them."""
    for step in phase.steps:
        if step.held is None:
            continue
        for signal in WATCHED:
            silent = math.inf if signal == CLIENT else None
            for one in phase.of(signal):
                yield _Crept(signal, drift(one, step.held, silent=silent))


def _filled(phase: PhaseEvidence, step: StepEvidence, held: Window) -> _Filled:
    grown, risen = leaks.growths(step, held), pressure.rises(phase, held)
    figures = tuple(leaks.figures(grown))
    # What counts of a `hold` ends when its first node does, which began some seconds sooner.
    if held.length_s < 0.95 * leaks.LEAST_HOLD_S:
        text = f"{_long(held.length_s)} are too short to tell a leak, or pressure that keeps rising"
        short = Finding(Verdict.PASS, text, f"a `hold` of {leaks.LEAST_HOLD_S / 60:g}m or more")
        return _Filled(False, (), figures, (*pressure.findings(risen, long_enough=False), short))
    leaking = (f"memory of {one.what}" for one in grown if one.leaks)
    findings = (
        *leaks.findings(grown),
        *pressure.findings(risen, long_enough=True),
        *pressure.unknown(phase, step.nodes, held),
    )
    read = all(one.severity is not Verdict.UNKNOWN for one in findings)
    return _Filled(read, (*leaking, *(one.what for one in risen if one.sure)), figures, findings)


def _void(phase: PhaseEvidence, step: StepEvidence) -> tuple[str, ...]:
    """Why a step's load does not count, whoever led etcd."""
    led = "" if step.held is None else moved(phase, step.held)
    return tuple(why for why in flaws(phase, step) if why != led)


def _reasons(phase: PhaseEvidence, crept: Sequence[_Crept]) -> Iterator[str]:
    # Of a step that was stopped nobody looked whom it had cost its memory.
    void = {step.index: _void(phase, step) or tuple(memory.doubts(step)) for step in phase.steps}
    yield from step_reasons(void)
    for signal, what in WATCHED.items():
        if not phase.of(signal):
            yield f"nobody measured the {what.partition(' on ')[0]}"
    unknown: dict[tuple[str, str], list[str]] = {}
    for one in crept:
        if one.drift.verdict is Verdict.UNKNOWN:
            unknown.setdefault((one.signal, _why(one.drift)), []).append(one.drift.source)
    for (signal, why), sources in unknown.items():
        yield f"{WATCHED[signal].format(', '.join(sources))}: {why}"
    if restarted(phase) is None and _gaps(phase):
        yield "API servers were away for a moment, and whether one was restarted is not known"


def _why(found: Drift) -> str:
    if found.ratio is None:
        return found.why
    low, high = found.ratio.low, found.ratio.high
    return f"{format_number(low, 2)} to {format_number(high, 2)} times as long in the end; a longer `hold` tells more"


def _gaps(phase: PhaseEvidence) -> bool:
    """A server that said every second that it is ready was not restarted meanwhile."""
    loaded = [step.held for step in phase.steps if step.held is not None]
    gaps = (gap for one in phase.of("apiserver_ready") for gap in flaps(one))
    return bool(begun_in(gaps, loaded))


# --- findings


def _unstable(phase: PhaseEvidence, crept: Sequence[_Crept]) -> Iterator[Finding]:
    for one in crept:
        if one.drift.verdict is Verdict.FAIL:
            advice = "less load, or find what fills up: a disk's burst credit, a cache, a db"
            yield Finding(Verdict.FAIL, f"{_times(one)}, under the same load", advice)
    for step in phase.steps:
        if step.held is not None and (led := moved(phase, step.held)):
            text = f"step {step.index}: {led} while the load was on"
            advice = "unless somebody moved it: members lost sight of it, so look at disk and CPU"
            yield Finding(Verdict.FAIL, text, advice)
        for why in shortage.ran_out(step):
            advice = "hold less, or give the node more memory"
            yield Finding(Verdict.FAIL, f"step {step.index}: {why}", advice)
    if again := restarted(phase):
        text = f"API servers were restarted: {', '.join(sorted(again))}"
        yield Finding(Verdict.FAIL, text, "their log before it says why: kubectl logs --previous")


def _times(one: _Crept) -> str:
    ratio, first, last = one.drift.ratio, one.drift.first, one.drift.last
    if ratio is None or first is None or last is None:
        return one.what
    sure = f"{format_number(ratio.low, 2)} to {format_number(ratio.high, 2)}"
    return (
        f"{one.what} took {format_number(ratio.ratio, 2)} times"
        " as long in the last third as in the first "
        f"({sure}; {span(first)}, then {span(last)})"
    )


def _notes(phase: PhaseEvidence, crept: Sequence[_Crept]) -> Iterator[Finding]:
    """What a longer soak may make of this one, and what nobody could know."""
    for one in crept:
        if one.drift.crept and one.drift.verdict is Verdict.PASS:
            yield Finding(Verdict.PASS, _times(one), "hold for longer: does it go on?")
    if any(one.held and one.held.length_s > EVENTS_KEPT_S for one in phase.steps):
        text = "evictions are known of the last hour only: the API forgets older events"
        yield Finding(Verdict.UNKNOWN, text, "kubectl get pods -A: evicted pods stay in the list")


# --- figures


def _measured(phase: PhaseEvidence, verdict: Verdict) -> str:
    held_s = sum(step.held.length_s for step in phase.steps if step.held is not None)
    return f"{_WORDS[verdict]} over {_long(held_s)}" if held_s else "no load was held"


def _long(time_s: float) -> str:
    if time_s < 600:
        return f"{time_s:.0f} s"
    return f"{time_s / 60:.0f} min" if time_s < 7200 else f"{time_s / 3600:.1f} h"


def _confidence(crept: Sequence[_Crept]) -> str:
    told = sum(one.drift.verdict is not Verdict.UNKNOWN for one in crept)
    return f"{told} of {len(crept)} latencies compared" if crept else ""


def _figures(phase: PhaseEvidence, crept: Sequence[_Crept], ready: Readiness) -> Iterator[Figure]:
    for one in crept:
        found, name = one.drift, one.signal.removesuffix("_s")
        ratio = found.ratio
        limits = (None, None) if ratio is None else (ratio.low, ratio.high)
        value = None if ratio is None else ratio.ratio
        yield Figure(f"{name}_drift_ratio", value, one.what, found.n, None, *limits)
        yield Figure(f"first third: {one.signal}", found.first, one.what, found.n)
        yield Figure(f"last third: {one.signal}", found.last, one.what, found.n)
    for held in (step.held for step in phase.steps if step.held is not None):
        for signal in pressure.RESOURCES:
            if found_there := phase.of(signal):
                first, last = thirds(held)
                yield _pressure("first", found_there, first)
                yield _pressure("last", found_there, last)
    yield from ready.figures


def _pressure(at: str, found: Sequence[Series], window: Window) -> Figure:
    """Of the host where tasks waited most."""
    known = {one.source: [value for _, value in one.within(window) if value is not None] for one in found}
    typical = {host: median(values) for host, values in known.items() if values}
    host = max(typical, key=lambda one: typical[one], default="")
    name = f"{at} third: {found[0].signal}"
    return Figure(name, typical.get(host), f"the kernel of {host}", len(known.get(host, ())))
