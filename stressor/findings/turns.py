"""Compare API latency with the same CPU load on the etcd leader, on a follower, and spread over all members.

When the load rotates between nodes, the leader is unknown at planning time, so steps are classified afterwards by each
loaded node's etcd.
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
"""Per server and step: the median of three tolerates one outlier."""

ADVICE = (
    "keep CPU-heavy pods off the etcd leader's node, and preferably off all etcd nodes, "
    "since any member can become leader"
)


class Arm(StrEnum):
    """Where a step's load ran. ELSEWHERE: on a node without etcd."""

    LEADER = "leader"
    FOLLOWER = "follower"
    SPREAD = "spread"
    ELSEWHERE = "elsewhere"


@dataclass(frozen=True, slots=True)
class _Shown:
    """One step's latency. `arm` is None if it is unknown whether the node was leader. `reason` says why the step is
    invalid, if it is."""

    arm: Arm | None
    latency_s: float | None
    why: str = ""


Flaws = Callable[[StepEvidence], Sequence[str]]
"""Returns the reasons why a step is invalid."""


def judge(phase: PhaseEvidence, signal: str, flaws: Flaws) -> PhaseResult:
    """Compare latency (`signal`, in seconds) under load on the leader with spread load, and with load on a follower.
    PASS if there were enough blocks to detect a difference, whether or not there is one."""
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
        binds="CPU on the etcd leader" if worse(spread) else "",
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
        return _Shown(arm, None, why or "the etcd leader is unknown")
    return _Shown(arm, *latency(phase.of(signal), held))


def _alone(phase: PhaseEvidence, node: str, held: Window) -> Arm | None:
    """Classify load on a single node by what its etcd reported."""
    own = phase.series.get(("etcd_is_leader", node))
    if own is None:
        return Arm.ELSEWHERE
    said = {value for _, value in own.within(held) if value is not None}
    if len(said) != 1:
        return None
    return Arm.LEADER if said == {1.0} else Arm.FOLLOWER


def latency(servers: Sequence[Series], held: Window) -> tuple[float | None, str]:
    """Return the geometric mean of the servers' medians, which weights them equally, or None and a reason. A timeout
    counts as infinitely slow."""
    medians = []
    for server in servers:
        answers = [math.inf if value is None else value for _, value in server.within(held)]
        typical_s = median(answers) if len(answers) >= LEAST_READINGS else math.inf
        if not 0.0 < typical_s < math.inf:
            return None, f"{server.signal} of {server.source} has too few readings"
        medians.append(typical_s)
    return (_mean(medians), "") if medians else (None, "API latency was not measured")


def _mean(latencies_s: Sequence[float]) -> float:
    return math.exp(fmean(map(math.log, latencies_s)))


def _blocks(phase: PhaseEvidence, shown: Sequence[_Shown]) -> list[list[Turn]]:
    """Group steps as the schedule plans them: each node alone and all together, then in reverse."""
    size = len({node for step in phase.steps for node in step.nodes}) + 1
    halves = [tuple(_half(shown[at : at + size])) for at in range(0, len(shown), size)]
    return [[turn for half in halves[at : at + 2] for turn in half] for at in range(0, len(halves), 2)]


def _half(half: Sequence[_Shown]) -> Iterator[Turn]:
    """Yield one turn per arm, merging followers. An unclassified step invalidates both leader and follower."""
    found: dict[Arm, list[float | None]] = defaultdict(list)
    for one in half:
        for arm in (Arm.LEADER, Arm.FOLLOWER) if one.arm is None else (one.arm,):
            found[arm].append(one.latency_s)
    for arm, latencies_s in found.items():
        known = [latency_s for latency_s in latencies_s if latency_s is not None]
        yield Turn(arm, _mean(known) if len(known) == len(latencies_s) else None)


def decided(found: Contrast) -> bool:
    """Whether there were enough blocks to detect a difference."""
    return found.ratio is not None and found.ratio.pairs >= pairs_needed()


def worse(found: Contrast) -> bool:
    """Whether the first arm is significantly slower."""
    return found.shown and found.ratio is not None and found.ratio.ratio > 1.0


def _measured(spread: Contrast) -> str:
    ratio = spread.ratio
    if ratio is None:
        return "effect of load placement: unknown"
    times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
    return f"load on the etcd leader gives {times} the latency of spread load"


def figure(found: Contrast, prefix: str = "") -> Figure:
    """Measure the ratio, with its interval and number of blocks."""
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
    """Give advice only for a significant result. The second comparison only explains the first, because multiple
    comparisons produce false positives."""
    if not decided(spread):
        return
    yield Finding(Verdict.PASS, told(spread), ADVICE if worse(spread) else "", code="cpu-leader-vs-spread")
    yield Finding(Verdict.PASS if decided(follower) else Verdict.UNKNOWN, told(follower), code="cpu-leader-vs-follower")
