"""Whether the API servers stayed ready while a phase's load was on, and how quick they were: for
every phase whose load reaches the API or its etcd."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.core.evidence import Fact, PhaseEvidence, Series, Window
from stressor.core.findings import Figure, Finding
from stressor.core.flaps import OUT_AFTER_COUNT, Flap, begun_in, flaps
from stressor.core.validity import silence
from stressor.findings.part import span
from stressor.model import Verdict

STARTS_BEFORE, STARTS_AFTER = "apiserver_starts_before", "apiserver_starts_after"
"""Topics of facts: what names the process of each API server, by its host. The same before and
after a load: it has not been restarted."""
_READYZ = "/readyz, asked once a second"
_OWN = "the API servers' own histograms"
_LATENCIES = (
    "apiserver_read_p50_s",
    "apiserver_read_p99_s",
    "apiserver_write_p50_s",
    "apiserver_write_p99_s",
    "apiserver_queue_wait_p99_s",
)
_THROTTLED = "apiserver_throttled_count"


@dataclass(frozen=True, slots=True)
class Readiness:
    """FAIL: a server was out of service, for `out_s` (None: to the end). UNKNOWN: too few looks had
    an answer, or a server was not ready before."""

    verdict: Verdict
    figures: tuple[Figure, ...]
    findings: tuple[Finding, ...]
    reasons: tuple[str, ...]
    out_s: float | None = None


def readiness(phase: PhaseEvidence) -> Readiness:
    """Of the whole phase, void steps included: that a step does not count as a measurement makes no
    server ready."""
    loaded = tuple(Window(one.ordered_s, one.held.to_s) for one in phase.steps if one.held)
    watched = phase.of("apiserver_ready")
    found = begun_in((flap for one in watched for flap in flaps(one)), loaded)
    reasons = tuple(why for one in watched for span in loaded if (why := silence(one, span)))
    reasons = (*reasons, *_down(watched, loaded))
    if not watched or not loaded:
        reasons = ("nobody asked the API servers under load whether they are ready",)
    out = [one for one in found if one.unready_count >= OUT_AFTER_COUNT]
    verdict = Verdict.FAIL if out else Verdict.UNKNOWN if reasons else Verdict.PASS
    counted = _counted(found, known=bool(watched and loaded))
    throttled = _throttled(phase, loaded)
    latencies = tuple(_latencies(phase, loaded))
    figures = (*counted, *latencies, *throttled)
    findings = (*_findings(phase, found), *_refused(throttled), *_waits(latencies))
    return Readiness(verdict, figures, findings, reasons, _longest_s(out))


def _down(watched: Sequence[Series], loaded: Sequence[Window]) -> Iterator[str]:
    """What the load does to a server that is not ready anyway cannot be seen."""
    for one in watched:
        spans = [(flap.from_s, flap.until_s or math.inf) for flap in flaps(one) if flap.told]
        if any(from_s < load.from_s < until_s for from_s, until_s in spans for load in loaded):
            yield f"{one.source} was not ready already when the load came"


def restarted(phase: PhaseEvidence) -> frozenset[str] | None:
    """The hosts whose API server is another process than before the load; None where that is known
    of nobody."""
    known = [
        (host, process == after[host])
        for step in phase.steps
        for before, after in [(_named(step.facts, STARTS_BEFORE), _named(step.facts, STARTS_AFTER))]
        for host, process in before.items()
        if host in after
    ]
    return frozenset(host for host, same in known if not same) if known else None


def _named(facts: Sequence[Fact], topic: str) -> Mapping[str, object]:
    return next((fact.data for fact in facts if fact.topic == topic), {})


def _counted(found: Sequence[Flap], *, known: bool) -> Iterator[Figure]:
    told = [one for one in found if one.told]
    longest_s = _longest_s(told) if known else None
    yield Figure("apiserver_flap_count", float(len(told)) if known else None, _READYZ)
    yield Figure("apiserver_longest_flap_s", longest_s, _READYZ, len(told))


def _longest_s(found: Sequence[Flap]) -> float | None:
    """None: one has not ended, which may be the longest."""
    lengths_s = [one.length_s for one in found if one.length_s is not None]
    return max(lengths_s, default=0.0) if len(lengths_s) == len(found) else None


def _findings(phase: PhaseEvidence, found: Sequence[Flap]) -> Iterator[Finding]:
    told = [one for one in found if one.told]
    if told:
        out = any(one.unready_count >= OUT_AFTER_COUNT for one in told)
        yield Finding(
            Verdict.FAIL if out else Verdict.PASS,
            f"API servers said that they were not ready: {'; '.join(map(_line, told))}"
            f"{_restarts(phase)}{_anyway(phase)}",
            "clients lose their server for that long: quicker disks for etcd, or smaller bursts",
        )
    silent = [one for one in found if not one.told and one.silent_count >= OUT_AFTER_COUNT]
    if silent:
        lines = "; ".join(map(_line, silent))
        text = f"API servers gave no answer in time, ready or not: {lines}"
        yield Finding(Verdict.UNKNOWN, text, "an etcd that hangs looks like this, and a lost path")


def _line(flap: Flap) -> str:
    span = "to the end" if flap.length_s is None else f"for {flap.length_s:.0f} s"
    return f"{flap.server} {span}, from {flap.from_s:.0f} s on"


def _restarts(phase: PhaseEvidence) -> str:
    found = restarted(phase)
    if found is None:
        return ""
    return f"; restarted: {', '.join(sorted(found))}" if found else "; none was restarted"


def _anyway(phase: PhaseEvidence) -> str:
    """A server that flaps without load, too, says little of the load."""
    quiet = tuple(span for span in (phase.before,) if span is not None)
    every = (flap for one in phase.of("apiserver_ready") for flap in flaps(one) if flap.told)
    names = sorted({flap.server for flap in begun_in(every, quiet)})
    return f"; before the load, too: {', '.join(names)}" if names else ""


def _latencies(phase: PhaseEvidence, loaded: Sequence[Window]) -> Iterator[Figure]:
    """Of the slowest server: its median window under load, and the same before it."""
    for name in _LATENCIES:
        series = phase.of(name)
        quiet = () if phase.before is None else (phase.before,)
        for start, spans in (("", loaded), ("quiet_", quiet)):
            value, count = _slowest(series, spans)
            if series:
                yield Figure(f"{start}{name}", value, _OWN, count)


def _throttled(phase: PhaseEvidence, loaded: Sequence[Window]) -> tuple[Figure, ...]:
    """Requests of anybody that were refused with 429 while load was on, at all servers together."""
    series = phase.of(_THROTTLED)
    readings = [value for one in series for span in loaded for _, value in one.within(span)]
    known = [value for value in readings if value is not None]
    total = sum(known) if known else None
    return (Figure(_THROTTLED, total, _OWN, len(known), len(readings)),) if series else ()


def _refused(throttled: Sequence[Figure]) -> Iterator[Finding]:
    for figure in throttled:
        if figure.value:
            text = f"API servers refused {figure.value:.0f} requests (429): too many at once"
            advice = "whose, says kubectl get --raw /debug/api_priority_and_fairness/dump_requests"
            yield Finding(Verdict.PASS, text, advice)


def _waits(latencies: Sequence[Figure]) -> Iterator[Finding]:
    """What clients had to wait for, where it is known with load and without."""
    known = {one.name: one.value for one in latencies if one.value is not None}
    told = [
        f"half of its {what}s within {span(known[name])} ({span(known[quiet])} in the quiet)"
        for what in ("read", "write")
        for name, quiet in [(f"apiserver_{what}_p50_s", f"quiet_apiserver_{what}_p50_s")]
        if name in known and quiet in known
    ]
    if len(told) > 1:
        yield Finding(Verdict.PASS, f"the slowest API server answered {', and '.join(told)}")


def _slowest(series: Sequence[Series], spans: Sequence[Window]) -> tuple[float | None, int]:
    """The largest of the servers' medians, and how many readings are behind it."""
    readings = [[value for span in spans for _, value in one.within(span) if value is not None] for one in series]
    medians = [(median(values), len(values)) for values in readings if values]
    return max(medians, default=(None, 0), key=lambda one: one[0] or 0.0)
