"""The same load on the same node in turns while that node's etcd leads, and while another one does:
does it matter where load lies?

Only the leader moves. A member that leads more slowly than the others, whatever lies beside it,
would look like one whose node is busy: the time without load before each turn, under the leader of
that turn, tells them apart.
"""

from collections.abc import Iterator, Sequence

from stressor.core.arms import Contrast, Turn, contrast, told
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Finding, PhaseResult
from stressor.findings.turns import ADVICE, Arm, Flaws, decided, figure, latency, worse
from stressor.model import Verdict

BLOCK = 4
"""Turns, as `core.schedule` plans them: each arm once, then backwards."""


def judge(phase: PhaseEvidence, signal: str, flaws: Flaws) -> PhaseResult:
    """How many times longer answers take (`signal`, in seconds, at each server that reports it)
    when the loaded node's etcd leads, against when another one does.

    PASS: there were enough blocks to show a difference, whether there is one or not.
    """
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
        binds="the CPU of etcd's leader" if worse(loaded) and _alike(calm) else "",
        confidence="" if ratio is None else f"p = {ratio.p:.2g} of {ratio.pairs} blocks",
        figures=(figure(loaded), figure(calm, "without_load_")),
        reasons=void if decided(loaded) else (*void, told(loaded)),
        findings=tuple(_findings(phase, loaded, calm)),
    )


def _loaded(phase: PhaseEvidence, step: StepEvidence, signal: str, flaws: Flaws) -> tuple[float | None, str]:
    """The latency under load; or None, and why the turn does not count."""
    why = "; ".join(flaws(step))
    if why or step.held is None:
        return None, why or "no load was held"
    own = phase.series.get(("etcd_is_leader", step.leader))
    said = {value for _, value in own.within(step.held)} if own else set()
    if said - {None} != {1.0}:
        return None, f"etcd was not seen to be led by {step.leader}"
    return latency(phase.of(signal), step.held)


def _calm(phase: PhaseEvidence, step: StepEvidence, signal: str) -> float | None:
    """The latency before the load, under the same leader."""
    return None if step.calm is None else latency(phase.of(signal), step.calm)[0]


def _contrast(steps: Sequence[StepEvidence], latencies_s: Sequence[float | None]) -> Contrast:
    turns = [
        Turn(Arm.LEADER if step.leader in step.nodes else Arm.FOLLOWER, latency_s)
        for step, latency_s in zip(steps, latencies_s, strict=True)
    ]
    blocks = [turns[at : at + BLOCK] for at in range(0, len(turns), BLOCK)]
    return contrast(blocks, Arm.LEADER, Arm.FOLLOWER)


def _alike(calm: Contrast) -> bool:
    """Whether the members lead equally fast without load, as far as so many blocks can show."""
    return decided(calm) and not worse(calm)


def _measured(loaded: Contrast) -> str:
    ratio = loaded.ratio
    if ratio is None:
        return "whether it matters where load lies: unknown"
    times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
    return f"beside etcd's leader {times} the latency of load beside a follower"


def _findings(phase: PhaseEvidence, loaded: Contrast, calm: Contrast) -> Iterator[Finding]:
    """Advice only for what was shown, and is not the member's own slowness."""
    if not decided(loaded):
        return
    nodes = phase.steps[0].nodes
    others = sorted({step.leader for step in phase.steps} - {*nodes})
    how = f"the load stayed on {', '.join(nodes)}, etcd's leadership moved to {', '.join(others)}"
    advice = ADVICE if worse(loaded) and _alike(calm) else ""
    yield Finding(Verdict.PASS, f"{told(loaded)}; {how} and back", advice)
    text = f"without load, {told(calm)}"
    if worse(loaded) and not _alike(calm):
        text = f"{text}: so it may be the member that is slow, and not its busy node"
    yield Finding(Verdict.PASS if decided(calm) else Verdict.UNKNOWN, text)
