"""Leader rotation: the load stays on one node and leadership moves. A member that is simply a slow leader would look
like one with a busy node, so the idle time before each step is compared too."""

from collections.abc import Iterator, Sequence

from stressor.core.arms import Contrast, Turn, contrast, told
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Finding, PhaseResult
from stressor.findings.turns import ADVICE, Arm, Flaws, decided, figure, latency, worse
from stressor.model import Verdict

BLOCK = 4
"""Each arm once, then in reverse."""


def judge(phase: PhaseEvidence, signal: str, flaws: Flaws) -> PhaseResult:
    """Compare latency (`signal`, in seconds) when the loaded node leads etcd with when another does. PASS if there were
    enough blocks to detect a difference, whether or not there is one."""
    shown = [_loaded(phase, step, signal, flaws) for step in phase.steps]
    loaded = _contrast(phase.steps, [latency_s for latency_s, _ in shown])
    calm = _contrast(phase.steps, [_calm(phase, step, signal) for step in phase.steps])
    pairs = zip(phase.steps, shown, strict=True)
    void = tuple(f"step {step.index}: {why}" for step, (_, why) in pairs if why)
    ratio = loaded.ratio
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.PASS if decided(loaded) else Verdict.UNKNOWN,
        measured=_measured(loaded),
        binds="CPU on the etcd leader" if worse(loaded) and _alike(calm) else "",
        confidence="" if ratio is None else f"p = {ratio.p:.2g} of {ratio.pairs} blocks",
        figures=(figure(loaded), figure(calm, "without_load_")),
        reasons=void if decided(loaded) else (*void, told(loaded)),
        findings=tuple(_findings(phase, loaded, calm)),
    )


def _loaded(phase: PhaseEvidence, step: StepEvidence, signal: str, flaws: Flaws) -> tuple[float | None, str]:
    """Return the latency under load, or None and the reason why the step is invalid."""
    why = "; ".join(flaws(step))
    if why or step.held is None:
        return None, why or "no load was held"
    own = phase.series.get(("etcd_is_leader", step.leader))
    said = {value for _, value in own.within(step.held)} if own else set()
    if said - {None} != {1.0}:
        return None, f"{step.leader} was not confirmed as the etcd leader"
    return latency(phase.of(signal), step.held)


def _calm(phase: PhaseEvidence, step: StepEvidence, signal: str) -> float | None:
    """Return the latency before the load, under the same leader."""
    return None if step.calm is None else latency(phase.of(signal), step.calm)[0]


def _contrast(steps: Sequence[StepEvidence], latencies_s: Sequence[float | None]) -> Contrast:
    turns = [
        Turn(Arm.LEADER if step.leader in step.nodes else Arm.FOLLOWER, latency_s)
        for step, latency_s in zip(steps, latencies_s, strict=True)
    ]
    blocks = [turns[at : at + BLOCK] for at in range(0, len(turns), BLOCK)]
    return contrast(blocks, Arm.LEADER, Arm.FOLLOWER)


def _alike(calm: Contrast) -> bool:
    """Whether no difference between the leaders was detected without load."""
    return decided(calm) and not worse(calm)


def _measured(loaded: Contrast) -> str:
    ratio = loaded.ratio
    if ratio is None:
        return "effect of load placement: unknown"
    times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
    return f"load on the etcd leader gives {times} the latency of load on a follower"


def _findings(phase: PhaseEvidence, loaded: Contrast, calm: Contrast) -> Iterator[Finding]:
    """Give advice only for a significant result that a slow member does not explain."""
    if not decided(loaded):
        return
    nodes = phase.steps[0].nodes
    others = sorted({step.leader for step in phase.steps} - {*nodes})
    how = f"the load stayed on {', '.join(nodes)} while leadership moved to {', '.join(others)}"
    advice = ADVICE if worse(loaded) and _alike(calm) else ""
    yield Finding(Verdict.PASS, f"{told(loaded)}; {how} and back", advice, code="cpu-leader-vs-follower")
    text = f"without load, {told(calm)}"
    if worse(loaded) and not _alike(calm):
        text = f"{text}: the member itself may be slow, regardless of the load"
    yield Finding(Verdict.PASS if decided(calm) else Verdict.UNKNOWN, text, code="idle-leader-vs-follower")
