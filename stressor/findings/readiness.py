"""Evaluate API server readiness and latency during a phase that loads the API or etcd."""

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
"""Fact topics that identify each host's API server process. A difference means a restart."""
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
    """FAIL: a server was out of service for `outage_s` (None: until the end). UNKNOWN: too few polls were answered, or
    a server was not ready before the load."""

    verdict: Verdict
    figures: tuple[Figure, ...]
    findings: tuple[Finding, ...]
    reasons: tuple[str, ...]
    out_s: float | None = None


def readiness(phase: PhaseEvidence) -> Readiness:
    """Evaluate the whole phase. Invalid steps are included, because an outage during one still counts."""
    loaded = tuple(Window(one.ordered_s, one.held.to_s) for one in phase.steps if one.held)
    watched = phase.of("apiserver_ready")
    found = begun_in((flap for one in watched for flap in flaps(one)), loaded)
    reasons = tuple(why for one in watched for span in loaded if (why := silence(one, span)))
    reasons = (*reasons, *_down(watched, loaded))
    if not watched or not loaded:
        reasons = ("API server readiness was not polled under load",)
    out = [one for one in found if one.unready_count >= OUT_AFTER_COUNT]
    verdict = Verdict.FAIL if out else Verdict.UNKNOWN if reasons else Verdict.PASS
    counted = _counted(found, known=bool(watched and loaded))
    throttled = _throttled(phase, loaded)
    latencies = tuple(_latencies(phase, loaded))
    figures = (*counted, *latencies, *throttled)
    findings = (*_findings(phase, found), *_refused(throttled), *_waits(latencies))
    return Readiness(verdict, figures, findings, reasons, _longest_s(out))


def _down(watched: Sequence[Series], loaded: Sequence[Window]) -> Iterator[str]:
    """Report servers that were not ready before the load, whose effect on them is therefore unknown."""
    for one in watched:
        spans = [(flap.from_s, flap.until_s or math.inf) for flap in flaps(one) if flap.told]
        if any(from_s < load.from_s < until_s for from_s, until_s in spans for load in loaded):
            yield f"{one.source} was already not ready when the load started"


def restarted(phase: PhaseEvidence) -> frozenset[str] | None:
    """Return the hosts whose API server restarted during the load, or None if unknown for all hosts."""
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
    """Return None if a flap has not ended."""
    lengths_s = [one.length_s for one in found if one.length_s is not None]
    return max(lengths_s, default=0.0) if len(lengths_s) == len(found) else None


def _findings(phase: PhaseEvidence, found: Sequence[Flap]) -> Iterator[Finding]:
    told = [one for one in found if one.told]
    if told:
        out = any(one.unready_count >= OUT_AFTER_COUNT for one in told)
        yield Finding(
            Verdict.FAIL if out else Verdict.PASS,
            f"API servers reported not ready: {'; '.join(map(_line, told))}{_restarts(phase)}{_anyway(phase)}",
            "clients lose the server for that long: give etcd faster disks, or reduce write bursts",
            code="apiserver-not-ready",
        )
    silent = [one for one in found if not one.told and one.silent_count >= OUT_AFTER_COUNT]
    if silent:
        lines = "; ".join(map(_line, silent))
        text = f"API servers timed out on /readyz: {lines}"
        advice = "check for a stalled etcd, and check the network path to the API server"
        yield Finding(Verdict.UNKNOWN, text, advice, code="apiserver-readyz-timeout")


def _line(flap: Flap) -> str:
    span = "until the end" if flap.length_s is None else f"for {flap.length_s:.0f} s"
    return f"{flap.server} {span}, starting at {flap.from_s:.0f} s"


def _restarts(phase: PhaseEvidence) -> str:
    found = restarted(phase)
    if found is None:
        return ""
    return f"; restarted: {', '.join(sorted(found))}" if found else "; none was restarted"


def _anyway(phase: PhaseEvidence) -> str:
    """Name the servers that also flapped without load, where the load may not be the cause."""
    quiet = tuple(span for span in (phase.before,) if span is not None)
    every = (flap for one in phase.of("apiserver_ready") for flap in flaps(one) if flap.told)
    names = sorted({flap.server for flap in begun_in(every, quiet)})
    return f"; also not ready before the load: {', '.join(names)}" if names else ""


def _latencies(phase: PhaseEvidence, loaded: Sequence[Window]) -> Iterator[Figure]:
    """Yield the slowest server's median under load and at baseline."""
    for name in _LATENCIES:
        series = phase.of(name)
        quiet = () if phase.before is None else (phase.before,)
        for start, spans in (("", loaded), ("quiet_", quiet)):
            value, count = _slowest(series, spans)
            if series:
                yield Figure(f"{start}{name}", value, _OWN, count)


def _throttled(phase: PhaseEvidence, loaded: Sequence[Window]) -> tuple[Figure, ...]:
    """Count the 429 responses of all servers to all clients during the load."""
    series = phase.of(_THROTTLED)
    readings = [value for one in series for span in loaded for _, value in one.within(span)]
    known = [value for value in readings if value is not None]
    total = sum(known) if known else None
    return (Figure(_THROTTLED, total, _OWN, len(known), len(readings)),) if series else ()


def _refused(throttled: Sequence[Figure]) -> Iterator[Finding]:
    for figure in throttled:
        if figure.value:
            text = f"API servers rejected {figure.value:.0f} requests (429 Too Many Requests)"
            advice = "to find the clients, run kubectl get --raw /debug/api_priority_and_fairness/dump_requests"
            yield Finding(Verdict.PASS, text, advice, code="apiserver-throttled")


def _waits(latencies: Sequence[Figure]) -> Iterator[Finding]:
    """Report median latencies that are known both with and without load."""
    known = {one.name: one.value for one in latencies if one.value is not None}
    told = [
        f"{what} p50 {span(known[name])} (baseline {span(known[quiet])})"
        for what in ("read", "write")
        for name, quiet in [(f"apiserver_{what}_p50_s", f"quiet_apiserver_{what}_p50_s")]
        if name in known and quiet in known
    ]
    if len(told) > 1:
        yield Finding(Verdict.PASS, f"slowest API server: {', '.join(told)}", code="apiserver-latency")


def _slowest(series: Sequence[Series], spans: Sequence[Window]) -> tuple[float | None, int]:
    """Return the largest per-server median and its number of readings."""
    readings = [[value for span in spans for _, value in one.within(span) if value is not None] for one in series]
    medians = [(median(values), len(values)) for values in readings if values]
    return max(medians, default=(None, 0), key=lambda one: one[0] or 0.0)
