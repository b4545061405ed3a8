"""Evaluate whether the cluster stayed stable under a long, steady load.

A soak is evaluated by change over time, never by absolute latency. So an etcd leader change is a finding here, and does
not invalidate the step.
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
"""The latencies that must not drift, with the source of their measurements."""
LIMIT = f"no latency up by {SLO_RATIO:g}x, no flap, no restart, one leader"
LONG_LIMIT = f"{LIMIT}, no leak, no rising pressure"
EVENTS_KEPT_S = 3600.0
"""The default --event-ttl of the API server."""
_WORDS = {Verdict.PASS: "stable", Verdict.FAIL: "not stable", Verdict.UNKNOWN: "inconclusive"}


@dataclass(frozen=True, slots=True)
class _Crept:
    """The drift of one latency signal in one step."""

    signal: str
    drift: Drift

    @property
    def what(self) -> str:
        return WATCHED[self.signal].format(self.drift.source)


@dataclass(frozen=True, slots=True)
class _Filled:
    """Memory and pressure trends of one step. `is_conclusive`: it was long enough and all data was read."""

    judged: bool
    binds: tuple[str, ...]
    figures: tuple[Figure, ...]
    findings: tuple[Finding, ...]


def judge(phase: PhaseEvidence) -> PhaseResult:
    """PASS if everything is known and stable. FAIL on drift, a leak, a flap, a restart, a leader change or memory
    exhaustion, even in a stopped step. Otherwise UNKNOWN.

    If leaks and pressure could not be evaluated, a finding says so and the verdict covers the rest.
    """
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
    """Yield the drifts of every step that held load, including a stopped one."""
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
    # The measured window is a few seconds shorter than `hold`, because it ends with the first node.
    if held.length_s < 0.95 * leaks.LEAST_HOLD_S:
        text = f"{_long(held.length_s)} is too short to detect a leak or rising pressure"
        advice = f"set `hold` to at least {leaks.LEAST_HOLD_S / 60:g}m"
        short = Finding(Verdict.PASS, text, advice, code="soak-too-short")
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
    """Return why a step is invalid, ignoring leader changes."""
    led = "" if step.held is None else moved(phase, step.held)
    return tuple(why for why in flaws(phase, step) if why != led)


def _reasons(phase: PhaseEvidence, crept: Sequence[_Crept]) -> Iterator[str]:
    # Memory facts are not collected for a stopped step.
    void = {step.index: _void(phase, step) or tuple(memory.doubts(step)) for step in phase.steps}
    yield from step_reasons(void)
    for signal, what in WATCHED.items():
        if not phase.of(signal):
            yield f"no readings for {what.partition(' on ')[0]}"
    unknown: dict[tuple[str, str], list[str]] = {}
    for one in crept:
        if one.drift.verdict is Verdict.UNKNOWN:
            unknown.setdefault((one.signal, _why(one.drift)), []).append(one.drift.source)
    for (signal, why), sources in unknown.items():
        yield f"{WATCHED[signal].format(', '.join(sources))}: {why}"
    if restarted(phase) is None and _gaps(phase):
        yield "API servers were briefly unavailable, and it is unknown whether one restarted"


def _why(found: Drift) -> str:
    if found.ratio is None:
        return found.why
    low, high = found.ratio.low, found.ratio.high
    return (
        f"{format_number(low, 2)} to {format_number(high, 2)} times"
        " as long at the end, which is inconclusive; use a longer `hold`"
    )


def _gaps(phase: PhaseEvidence) -> bool:
    """Whether any /readyz poll failed under load. If none did, no server restarted."""
    loaded = [step.held for step in phase.steps if step.held is not None]
    gaps = (gap for one in phase.of("apiserver_ready") for gap in flaps(one))
    return bool(begun_in(gaps, loaded))


# Findings


def _unstable(phase: PhaseEvidence, crept: Sequence[_Crept]) -> Iterator[Finding]:
    for one in crept:
        if one.drift.verdict is Verdict.FAIL:
            advice = "reduce the load, or find what is being exhausted: disk burst credit, a cache, a database"
            yield Finding(Verdict.FAIL, f"{_times(one)}, under the same load", advice, code="latency-drift")
    for step in phase.steps:
        if step.held is not None and (led := moved(phase, step.held)):
            text = f"step {step.index}: {led} under load"
            advice = "unless it was moved on purpose, members missed its heartbeats: check disk and CPU"
            yield Finding(Verdict.FAIL, text, advice, code="etcd-leader-changed")
        for why in shortage.ran_out(step):
            advice = "hold less memory, or give the node more memory"
            yield Finding(Verdict.FAIL, f"step {step.index}: {why}", advice, code="node-out-of-memory")
    if again := restarted(phase):
        text = f"API servers were restarted: {', '.join(sorted(again))}"
        yield Finding(Verdict.FAIL, text, "to find the cause, run kubectl logs --previous", code="apiserver-restarted")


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
    """Report drifts within the limit, and gaps in the eviction history."""
    for one in crept:
        if one.drift.crept and one.drift.verdict is Verdict.PASS:
            yield Finding(
                Verdict.PASS, _times(one), "use a longer `hold` to see if it continues", code="latency-drift-minor"
            )
    if any(one.held and one.held.length_s > EVENTS_KEPT_S for one in phase.steps):
        text = "evictions are known only for the last hour, because older events expire"
        yield Finding(
            Verdict.UNKNOWN, text, "look for evicted pods with kubectl get pods -A", code="eviction-events-expired"
        )


# Measurements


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
    """Measure the host with the highest median pressure."""
    known = {one.source: [value for _, value in one.within(window) if value is not None] for one in found}
    typical = {host: median(values) for host, values in known.items() if values}
    host = max(typical, key=lambda one: typical[one], default="")
    name = f"{at} third: {found[0].signal}"
    return Figure(name, typical.get(host), f"the kernel of {host}", len(known.get(host, ())))
