"""What a burst of pods shows: which part of the cluster takes how long to bring them up.

A slow kubelet or network is never told as a slow scheduler: each leg has a verdict of its own.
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
"""Kubernetes' own objective for the whole way of a pod to its started containers, images present,
is 5 s for 99 of 100 (sig-scalability, pod startup latency). Here one leg alone may take as long,
for half of the pods: a burst is harder than the churn that the objective is about."""
ARRIVAL_S = 60.0
"""For so long after the creation of its Job a pod may start (design of the entry point)."""
_SHARES = {"p50": 0.5, "p90": 0.9, "p99": 0.99}
_SOURCES = {
    "scheduler": "API stamps of 1 s",
    "kubelet": "API and node stamps of 1 s",
    "sandbox": "API and node stamps of 1 s",
    "container": "node stamps of 1 s",
}
LEGS = frozenset(f"{leg}_{share}_s" for leg in _SOURCES for share in _SHARES)
"""The figures that time a leg of a pod's start."""
_WHO = {"scheduler": "the scheduler", "kubelet": "kubelet, runtime and network"}
_ADVICE = {
    "scheduler": "read the scheduler's log; time writes to the API (kind control-plane)",
    "kubelet": "on a node: the kubelet's log, the network plugin's, and the runtime's disk",
}


@dataclass(frozen=True, slots=True)
class _Burst:
    """The pods of one step, `expected` of them, and why they do not count. `late_s`: by node, how
    late its stamps were seen, where they were."""

    step: StepEvidence
    pods: tuple[Startup, ...]
    expected: int
    flaws: tuple[str, ...]
    late_s: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class _Judged:
    """A leg with its verdict, and why it has none."""

    leg: Leg
    verdict: Verdict
    why: str = ""


def judge(phase: PhaseEvidence) -> PhaseResult:
    """The largest burst that counts, judged leg by leg, and the API servers under all. Without any,
    what there is of the largest is shown, and the verdict is UNKNOWN."""
    bursts = [_burst(phase, step) for step in phase.steps]
    void = tuple(f"step {one.step.index}: {flaw}" for one in bursts for flaw in one.flaws)
    counted = [one for one in bursts if not one.flaws] or bursts
    if not counted:
        return PhaseResult(phase.phase, phase.kind, Verdict.UNKNOWN, "nothing")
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
        limit=f"p50 of {limit_s:g} s a leg, API ready",
        binds=_binds(ceilings),
        confidence=f"{len(burst.pods)} of {burst.expected} pods, stamps of 1 s",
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
    """Coming up is what is measured, whatever became of a pod then. But pods that slept to their
    end unseen by their node's guard have done so elsewhere."""
    if step.stopped:
        yield "the run was stopped in it"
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
    """The pods whose time on their nodes counts: none where a pull may be in it, so that no figure
    has one, and no history either."""
    return () if _pulls(burst.step) else burst.pods


def _judged(burst: _Burst, leg: Leg, limit_s: float) -> _Judged:
    if leg.name == "kubelet" and (why := _pulls(burst.step)):
        return _Judged(leg, Verdict.UNKNOWN, why)
    if not leg.told:
        why = f"{len(leg.spans_s)} of {leg.expected} pods got through {_WHO[leg.name]}"
        return _Judged(leg, Verdict.UNKNOWN, why)
    if leg.name == "kubelet" and (why := _clocks(burst)):
        return _Judged(leg, Verdict.UNKNOWN, why)
    half_s, lag_s = leg.quantile(0.5) or 0.0, _lag_s(burst, leg)
    if half_s - leg.error_s <= limit_s < half_s + leg.error_s + lag_s:
        took = f"half of the pods took {_seconds(half_s)} for {_WHO[leg.name]}"
        error_s = leg.error_s + lag_s
        why = f"{took}, give or take {error_s:.0f} s: too near to {limit_s:g} s to tell"
        return _Judged(leg, Verdict.UNKNOWN, why)
    return _Judged(leg, Verdict.FAIL if half_s > limit_s else Verdict.PASS)


def _pulls(step: StepEvidence) -> str:
    """The nodes whose pods may have waited for their image, in words. One word of a pull outweighs
    all others. A journal that has none about images is from before they were looked at."""
    said: dict[str, set[str]] = {}
    for nodes in (fact.data.get("nodes") for fact in step.facts if fact.topic == TOPIC):
        for node, image in nodes.items() if isinstance(nodes, Mapping) else ():
            said.setdefault(node, set()).add(str(image))
    if cold := ", ".join(node for node, own in said.items() if Image.PULLED in own):
        return f"the image was pulled on {cold}, which is no kubelet's time: stressor pull, first"
    if unsure := ", ".join(node for node, own in said.items() if Image.THERE not in own):
        return f"whether the image was pulled on {unsure} is unknown: stressor pull, first"
    return ""


def _clocks(burst: _Burst) -> str:
    """The nodes whose stamps cannot be compared with an API server's, in words."""
    off = {node: by_s for node, by_s in offsets_s(burst.pods).items() if abs(by_s) > OFFSET_S}
    off = {node: by_s for node, by_s in off.items() if node not in burst.late_s}
    if not off:
        return ""
    said = ", ".join(f"{node} {by_s:+.0f} s" for node, by_s in sorted(off.items()))
    return f"latencies across clocks do not count, these are off: {said}"


def _late_s(pods: tuple[Startup, ...]) -> dict[str, float]:
    """The nodes whose stamps are seen late, and by how much. A starved kubelet does that, which is
    what this phase is to find; and so does a clock that is behind. That makes a leg look shorter,
    never longer, so the leg still counts. Not where a pod began before it had a node."""
    behind = {pod.node for pod in pods if any(s < -OFFSET_S for s in kubelet((pod,), 1).spans_s)}
    found = offsets_s(pods).items()
    return {node: -by_s for node, by_s in found if by_s < -OFFSET_S and node not in behind}


def _lag_s(burst: _Burst, leg: Leg) -> float:
    """How much longer than its stamps say a leg may have been, beyond its own error."""
    return max(burst.late_s.values(), default=0.0) if leg.name in ("kubelet", "sandbox") else 0.0


def _reported_late(burst: _Burst) -> Iterator[Finding]:
    if late_s := burst.late_s:
        said = ", ".join(f"{node} by {by_s:.0f} s" for node, by_s in sorted(late_s.items()))
        text = f"kubelets report late, or their clocks are behind and pods took longer: {said}"
        yield Finding(Verdict.UNKNOWN, text, "stressor preflight --only clock tells which")


def _measured(legs: tuple[_Judged, ...], rate_per_s: float | None) -> str:
    cells = [f"{one.leg.name} p50 {_seconds(one.leg.quantile(0.5))}" for one in legs]
    if rate_per_s is not None:
        cells.append(f"{format_number(rate_per_s, 2)} pods/s a node")
    return ", ".join(cells)


def _seconds(value: float | None) -> str:
    """Stamps are cut to whole seconds: two equal ones are less than one apart."""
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
    """Its interval is from the slowest node to the fastest."""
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
        text = f"{_WHO[one.leg.name]}: half of the pods waited {took} and longer"
        yield Finding(Verdict.FAIL, f"{text}, above {limit_s:g} s{''.join(others)}",
                      _ADVICE[one.leg.name])  # fmt: skip


def _ceilings(step: StepEvidence) -> Mapping[str, tuple[int, str]]:
    """By node, how many of these pods it had room for before the step, and what binds then."""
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
        text = f"there was room for {total} pods like these, on {node} for {pods}: {binds} bind"
        yield Finding(Verdict.PASS, text)
