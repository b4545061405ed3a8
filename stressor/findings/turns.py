"""The same load in turns beside etcd's leader, beside a follower, and spread over all of them: does
it matter where load lies?

Who leads is not known when a run is planned, so the turns are sorted afterwards, by the word of the
loaded node's own etcd.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from statistics import fmean, median

from stressor.core.arms import Contrast, Turn, contrast, told
from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.signflip import pairs_needed
from stressor.core.validity import leaders
from stressor.model import Verdict

LEAST_READINGS = 3
"""Of a server in a turn: the median of three survives one answer that was slow by chance."""

ADVICE = "keep CPU-hungry pods off the etcd leader's node; as any member may come to lead, best off all of their nodes"


class Arm(StrEnum):
    """Where a turn's load lay. ELSEWHERE: on a node without an etcd."""

    LEADER = "leader"
    FOLLOWER = "follower"
    SPREAD = "spread"
    ELSEWHERE = "elsewhere"


@dataclass(frozen=True, slots=True)
class _Shown:
    """What one turn showed. `arm` None: beside the leader or a follower, and nobody knows which.
    `why` it does not count; empty: it does."""

    arm: Arm | None
    latency_s: float | None
    why: str = ""


Flaws = Callable[[StepEvidence], Sequence[str]]
"""Why a step does not count; empty: it does."""


def judge(phase: PhaseEvidence, signal: str, flaws: Flaws) -> PhaseResult:
    """How many times longer answers take (`signal`, in seconds, at each server that reports it)
    when load lies beside the leader, against the same load spread, and against it beside a
    follower.

    PASS: there were enough blocks to show a difference, whether there is one or not.
    """
    shown = [_show(phase, step, signal, flaws) for step in phase.steps]
    blocks = _blocks(phase, shown)
    spread = contrast(blocks, Arm.LEADER, Arm.SPREAD)
    follower = contrast(blocks, Arm.LEADER, Arm.FOLLOWER)
    void = tuple(f"step {step.index}: {one.why}" for step, one in zip(phase.steps, shown, strict=True) if one.why)
    ratio = spread.ratio
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.PASS if decided(spread) else Verdict.UNKNOWN,
        measured=_measured(spread),
        binds="the CPU of etcd's leader" if worse(spread) else "",
        confidence="" if ratio is None else f"p = {ratio.p:.2g} of {ratio.pairs} blocks",
        figures=tuple(map(figure, (spread, follower))),
        reasons=void if decided(spread) else (*void, told(spread)),
        findings=tuple(_findings(spread, follower)),
    )


def _show(phase: PhaseEvidence, step: StepEvidence, signal: str, flaws: Flaws) -> _Shown:
    why, held = "; ".join(flaws(step)), step.held
    arm = Arm.SPREAD if len(step.nodes) > 1 else None
    if held is None:
        return _Shown(arm, None, why)
    arm = arm or _alone(phase, step.nodes[0], held)
    if why or arm is None or not leaders(phase, held):
        return _Shown(arm, None, why or "who led etcd is not known")
    return _Shown(arm, *latency(phase.of(signal), held))


def _alone(phase: PhaseEvidence, node: str, held: Window) -> Arm | None:
    """Where the load of one node lay, by the word of that node's etcd."""
    own = phase.series.get(("etcd_is_leader", node))
    if own is None:
        return Arm.ELSEWHERE
    said = {value for _, value in own.within(held) if value is not None}
    if len(said) != 1:
        return None
    return Arm.LEADER if said == {1.0} else Arm.FOLLOWER


def latency(servers: Sequence[Series], held: Window) -> tuple[float | None, str]:
    """The geometric mean of the servers' medians, so that each counts the same however slow it is;
    or None, and why. An answer that did not come is slower than any that did."""
    medians = []
    for server in servers:
        answers = [math.inf if value is None else value for _, value in server.within(held)]
        typical_s = median(answers) if len(answers) >= LEAST_READINGS else math.inf
        if not 0.0 < typical_s < math.inf:
            return None, f"{server.signal} of {server.source} has too few answers"
        medians.append(typical_s)
    return (_mean(medians), "") if medians else (None, "nobody asked the API")


def _mean(latencies_s: Sequence[float]) -> float:
    return math.exp(fmean(map(math.log, latencies_s)))


def _blocks(phase: PhaseEvidence, shown: Sequence[_Shown]) -> list[list[Turn]]:
    """As `core.schedule` plans them: each node alone and all together once, then backwards."""
    size = len({node for step in phase.steps for node in step.nodes}) + 1
    halves = [tuple(_half(shown[at : at + size])) for at in range(0, len(shown), size)]
    return [[turn for half in halves[at : at + 2] for turn in half] for at in range(0, len(halves), 2)]


def _half(half: Sequence[_Shown]) -> Iterator[Turn]:
    """One turn of each arm: followers count together. A turn of an unknown arm voids both that it
    may have been of."""
    found: dict[Arm, list[float | None]] = defaultdict(list)
    for one in half:
        for arm in (Arm.LEADER, Arm.FOLLOWER) if one.arm is None else (one.arm,):
            found[arm].append(one.latency_s)
    for arm, latencies_s in found.items():
        known = [latency_s for latency_s in latencies_s if latency_s is not None]
        yield Turn(arm, _mean(known) if len(known) == len(latencies_s) else None)


def decided(found: Contrast) -> bool:
    """Whether there were enough blocks to show a difference."""
    return found.ratio is not None and found.ratio.pairs >= pairs_needed()


def worse(found: Contrast) -> bool:
    """Whether the first arm was shown to be slower."""
    return found.shown and found.ratio is not None and found.ratio.ratio > 1.0


def _measured(spread: Contrast) -> str:
    ratio = spread.ratio
    if ratio is None:
        return "whether it matters where load lies: unknown"
    times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
    return f"beside etcd's leader {times} the latency of spread load"


def figure(found: Contrast, prefix: str = "") -> Figure:
    """The ratio with its interval, and how many blocks stand behind it."""
    ratio = found.ratio
    pairs = 0 if ratio is None else ratio.pairs
    return Figure(
        name=f"{prefix}{found.arm}_against_{found.against}_ratio",
        value=None if ratio is None else ratio.ratio,
        source="a client of each API server, in blocks",
        n=pairs,
        expected=pairs + found.void,
        low=None if ratio is None else ratio.low,
        high=None if ratio is None else ratio.high,
    )


def _findings(spread: Contrast, follower: Contrast) -> Iterator[Finding]:
    """Advice only for what was shown. The second comparison explains the first, and stands alone
    for nothing: of several comparisons one is beyond chance more easily."""
    if not decided(spread):
        return
    yield Finding(Verdict.PASS, told(spread), ADVICE if worse(spread) else "")
    yield Finding(Verdict.PASS if decided(follower) else Verdict.UNKNOWN, told(follower))
