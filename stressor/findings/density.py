"""Evaluate pod startup latency in a burst of pods.

Each stage has a separate verdict, so a slow kubelet or network is never blamed on the scheduler.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stressor.core.evidence import PhaseEvidence, StepEvidence, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.pulls import TOPIC, Image
from stressor.core.startups import (
    OFFSET_S,
    Leg,
    Startup,
    kubelet,
    offsets_s,
    parts,
    rates_per_s,
    scheduler,
    typical,
)
from stressor.core.validity import moved
from stressor.core.verdict import merge
from stressor.findings.readiness import readiness
from stressor.formatting import format_number
from stressor.model import Verdict

LIMIT_S = 5.0
"""The pod startup SLO (sig-scalability) is a p99 of 5 s overall, with images present. A burst is harder than the churn
that it assumes, so here the limit applies to the p50 of each stage."""
ARRIVAL_S = 60.0
"""A pod may start up to this long after its Job was created (enforced by the entrypoint)."""
_SHARES = {"p50": 0.5, "p90": 0.9, "p99": 0.99}
_SOURCES = {
    "scheduler": "API stamps of 1 s",
    "kubelet": "API and node stamps of 1 s",
    "sandbox": "API and node stamps of 1 s",
    "container": "node stamps of 1 s",
}
LEGS = frozenset(f"{leg}_{share}_s" for leg in _SOURCES for share in _SHARES)
"""The names of the measurements that time a startup stage."""
_WHO = {"scheduler": "the scheduler", "kubelet": "kubelet, runtime and network"}
_ADVICE = {
    "scheduler": "check the scheduler's log, and measure etcd writes with a control-plane phase",
    "kubelet": "on a node, check the kubelet and CNI logs and the container runtime's disk",
}


@dataclass(frozen=True, slots=True)
class _Burst:
    """The pods of one step. `late_s` has the reporting delay of each node that reports late."""

    step: StepEvidence
    pods: tuple[Startup, ...]
    expected: int
    flaws: tuple[str, ...]
    late_s: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class _Judged:
    """A startup stage with its verdict, and the reason for an UNKNOWN."""

    leg: Leg
    verdict: Verdict
    why: str = ""


def judge(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate the largest valid burst stage by stage, and API readiness over all steps. If no burst is valid, show the
    largest and return UNKNOWN."""
    bursts = [_burst(phase, step) for step in phase.steps]
    void = tuple(f"step {one.step.index}: {flaw}" for one in bursts for flaw in one.flaws)
    counted = [one for one in bursts if not one.flaws] or bursts
    if not counted:
        return PhaseResult(phase.phase, phase.kind, Verdict.UNKNOWN, "no steps ran")
    burst = max(counted, key=lambda one: one.expected)
    limit_s = _number(burst.step.params.get("startup_limit_s")) or LIMIT_S
    legs = tuple(_judged(burst, leg, limit_s) for leg in _legs(burst))
    ready = readiness(phase)
    verdict = merge((ready.verdict, *(one.verdict for one in legs)))
    rates = rates_per_s(_warm(burst))
    ceilings = _ceilings(burst.step)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.UNKNOWN if burst.flaws else verdict,
        measured=_measured(legs, typical(rates)),
        limit=f"p50 under {limit_s:g} s per stage, API ready",
        binds=_binds(ceilings),
        confidence=f"{len(burst.pods)} of {burst.expected} pods, 1 s resolution",
        figures=(*_figures(burst), _rate(burst, rates), *ready.figures),
        reasons=(*void, *(one.why for one in legs if one.why), *ready.reasons),
        findings=(*_slow(legs, limit_s), *ready.findings, *_reported_late(burst), *_room(ceilings)),
    )


def _burst(phase: PhaseEvidence, step: StepEvidence) -> _Burst:
    known: dict[tuple[str, str], Mapping[str, object]] = {}
    each = 0
    for data in (fact.data for fact in step.facts if fact.topic == "pods"):
        pods = data.get("pods")
        each = max(each, int(_number(data.get("expected")) or 0))
        for name, said in pods.items() if isinstance(pods, Mapping) else ():
            known[str(data.get("node")), str(name)] = said if isinstance(said, Mapping) else {}
    found = tuple(_startup(node, said) for (node, _), said in known.items())
    return _Burst(step, found, each * len(step.nodes), tuple(_flaws(phase, step, found)), _late_s(found))


def _startup(node: str, said: Mapping[str, object]) -> Startup:
    return Startup(
        node=node,
        created_s=_number(said.get("created_unix_s")),
        scheduled_s=_number(said.get("scheduled_unix_s")),
        networked_s=_number(said.get("networked_unix_s")),
        started_s=_number(said.get("started_unix_s")),
        created_seen_s=_number(said.get("created_seen_unix_s")),
        started_seen_s=_number(said.get("started_seen_unix_s")),
    )


def _number(value: object) -> float | None:
    return float(value) if isinstance(value, int | float) and not isinstance(value, bool) else None


def _flaws(phase: PhaseEvidence, step: StepEvidence, pods: tuple[Startup, ...]) -> Iterator[str]:
    """Only startup is measured, so later pod failures do not matter. But pods that completed unseen by their node's
    guard ran elsewhere."""
    if step.stopped:
        yield "the run was stopped during this step"
    if not pods:
        yield "the API showed none of its pods"
    for result in step.results:
        if result.verdict is Verdict.PASS and not step.seen.get(result.node):
            yield f"{result.node}: no guard saw the load"
    end_s = step.held.to_s if step.held else step.ordered_s + ARRIVAL_S
    if why := moved(phase, Window(step.ordered_s, end_s)):
        yield why


def _legs(burst: _Burst) -> tuple[Leg, Leg]:
    return scheduler(burst.pods, burst.expected), kubelet(_warm(burst), burst.expected)


def _warm(burst: _Burst) -> tuple[Startup, ...]:
    """Return no pods if an image pull may be included, to keep pull times out of measurements and history."""
    return () if _pulls(burst.step) else burst.pods


def _judged(burst: _Burst, leg: Leg, limit_s: float) -> _Judged:
    if leg.name == "kubelet" and (why := _pulls(burst.step)):
        return _Judged(leg, Verdict.UNKNOWN, why)
    if not leg.told:
        why = f"{len(leg.spans_s)} of {leg.expected} pods got past {_WHO[leg.name]}"
        return _Judged(leg, Verdict.UNKNOWN, why)
    if leg.name == "kubelet" and (why := _clocks(burst)):
        return _Judged(leg, Verdict.UNKNOWN, why)
    half_s, lag_s = leg.quantile(0.5) or 0.0, _lag_s(burst, leg)
    if half_s - leg.error_s <= limit_s < half_s + leg.error_s + lag_s:
        took = f"p50 for {_WHO[leg.name]} is {_seconds(half_s)}"
        error_s = leg.error_s + lag_s
        why = f"{took}, give or take {error_s:.0f} s: too close to the limit of {limit_s:g} s to decide"
        return _Judged(leg, Verdict.UNKNOWN, why)
    return _Judged(leg, Verdict.FAIL if half_s > limit_s else Verdict.PASS)


def _pulls(step: StepEvidence) -> str:
    """Describe the nodes whose pods may have waited for a pull. Any report of a pull takes precedence. Journals without
    image facts predate this check."""
    said: dict[str, set[str]] = {}
    for nodes in (fact.data.get("nodes") for fact in step.facts if fact.topic == TOPIC):
        for node, image in nodes.items() if isinstance(nodes, Mapping) else ():
            said.setdefault(node, set()).add(str(image))
    if cold := ", ".join(node for node, own in said.items() if Image.PULLED in own):
        return f"the image was pulled on {cold}, which inflates kubelet latency: run `stressor pull` first"
    if unsure := ", ".join(node for node, own in said.items() if Image.THERE not in own):
        return f"whether the image was pulled on {unsure} is unknown: run `stressor pull` first"
    return ""


def _clocks(burst: _Burst) -> str:
    """Describe the nodes whose clocks differ too much from the API servers'."""
    off = {node: by_s for node, by_s in offsets_s(burst.pods).items() if abs(by_s) > OFFSET_S}
    off = {node: by_s for node, by_s in off.items() if node not in burst.late_s}
    if not off:
        return ""
    said = ", ".join(f"{node} {by_s:+.0f} s" for node, by_s in sorted(off.items()))
    return f"kubelet latency is invalid because node clocks differ from the API servers': {said}"


def _late_s(pods: tuple[Startup, ...]) -> dict[str, float]:
    """Return the delay of each node whose timestamps are seen late.

    The cause is a starved kubelet or a clock that is behind. The latter only makes a stage look shorter, so it still
    counts, unless a pod appears to have started before it was scheduled.
    """
    behind = {pod.node for pod in pods if any(s < -OFFSET_S for s in kubelet((pod,), 1).spans_s)}
    found = offsets_s(pods).items()
    return {node: -by_s for node, by_s in found if by_s < -OFFSET_S and node not in behind}


def _lag_s(burst: _Burst, leg: Leg) -> float:
    """Return the extra uncertainty that late reporting adds to a stage."""
    return max(burst.late_s.values(), default=0.0) if leg.name in ("kubelet", "sandbox") else 0.0


def _reported_late(burst: _Burst) -> Iterator[Finding]:
    if late_s := burst.late_s:
        said = ", ".join(f"{node} by {by_s:.0f} s" for node, by_s in sorted(late_s.items()))
        text = f"kubelets report late, or their clocks are behind and startup took longer than shown: {said}"
        yield Finding(
            Verdict.UNKNOWN, text, "run `stressor preflight --only clock` to find out", code="kubelet-reports-late"
        )


def _measured(legs: tuple[_Judged, ...], rate_per_s: float | None) -> str:
    cells = [f"{one.leg.name} p50 {_seconds(one.leg.quantile(0.5))}" for one in legs]
    if rate_per_s is not None:
        cells.append(f"{format_number(rate_per_s, 2)} pods/s per node")
    return ", ".join(cells)


def _seconds(value: float | None) -> str:
    """Timestamps are truncated to seconds, so 0 means under 1 s."""
    if value is None:
        return "unknown"
    return f"{value:g} s" if value else "under 1 s"


def _figures(burst: _Burst) -> Iterator[Figure]:
    for leg in (*_legs(burst), *parts(_warm(burst), burst.expected)):
        for name, share in _SHARES.items():
            value = leg.quantile(share)
            yield Figure(
                name=f"{leg.name}_{name}_s",
                value=value,
                source=_SOURCES[leg.name],
                n=len(leg.spans_s),
                expected=leg.expected,
                low=None if value is None else max(0.0, value - leg.error_s),
                high=None if value is None else value + leg.error_s + _lag_s(burst, leg),
            )


def _rate(burst: _Burst, rates: Mapping[str, float]) -> Figure:
    """Measure pods per second. The interval runs from the slowest node to the fastest."""
    return Figure(
        name="node_pods_per_s",
        value=typical(rates),
        source="node stamps of 1 s",
        n=len(rates),
        expected=len(burst.step.nodes),
        low=min(rates.values(), default=None),
        high=max(rates.values(), default=None),
    )


def _slow(legs: tuple[_Judged, ...], limit_s: float) -> Iterator[Finding]:
    for one in legs:
        if one.verdict is not Verdict.FAIL:
            continue
        others = (
            f"; {_WHO[other.leg.name]}: {_seconds(other.leg.quantile(0.5))}, not slow"
            for other in legs
            if other.verdict is Verdict.PASS
        )
        took = _seconds(one.leg.quantile(0.5))
        text = f"{_WHO[one.leg.name]}: p50 {took} (limit {limit_s:g} s){''.join(others)}"
        yield Finding(Verdict.FAIL, text, _ADVICE[one.leg.name], code=f"{one.leg.name}-startup-slow")


def _ceilings(step: StepEvidence) -> Mapping[str, tuple[int, str]]:
    """Return, by node, the pod capacity before the step and the limiting resource."""
    found = (fact.data for fact in step.facts if fact.topic == "ceiling")
    return {str(data.get("node")): (int(_number(data.get("pods")) or 0), str(data.get("binds"))) for data in found}


def _binds(ceilings: Mapping[str, tuple[int, str]]) -> str:
    if not ceilings:
        return ""
    return f"{min(ceilings.values())[1]}, at {sum(pods for pods, _ in ceilings.values())} pods"


def _room(ceilings: Mapping[str, tuple[int, str]]) -> Iterator[Finding]:
    if ceilings:
        node, (pods, binds) = min(ceilings.items(), key=lambda item: item[1])
        total = sum(pods for pods, _ in ceilings.values())
        text = f"capacity was {total} such pods; lowest on {node} with {pods}, limited by {binds}"
        yield Finding(Verdict.PASS, text, code="pod-capacity")
