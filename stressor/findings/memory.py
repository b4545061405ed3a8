"""What a memory phase found out: whether the cluster carries so much held memory without anybody
being killed or evicted for it, and whether its API answers as before."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.core import knee, shortage
from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.hysteresis import Return
from stressor.core.knee import SLO_RATIO, Inconclusive, Knee, LoadStep
from stressor.core.shortage import SETUP, When, number, told
from stressor.core.validity import flaws, silence
from stressor.core.verdict import merge
from stressor.findings import afterwards
from stressor.findings.order import step_reasons, worst_first
from stressor.formatting import format_number
from stressor.model import Verdict

SIGNAL = "apiserver_readyz_s"
LIMIT_WITHOUT_LATENCY = "no OOM kill or eviction"
LIMIT = f"no victims, API below {SLO_RATIO:g}x"
_SEED = 7
_SETUP = ("severity", "reason", "fix")
_LEVELS = {"serious": Verdict.FAIL, "unknown": Verdict.UNKNOWN}
_GIB, _MIB = 2**30, 2**20


@dataclass(frozen=True, slots=True)
class _Speed:
    """How one API server answered: `ratio` None: not known. `slow`: by how much it certainly was
    slower than before; empty: it was not. `doubts`: why it is not known."""

    source: str
    slow: str = ""
    doubts: tuple[str, ...] = ()
    ratio: float | None = None


def judge(phase: PhaseEvidence) -> PhaseResult:
    """FAIL where memory ran out, or the API became slow. UNKNOWN where the load was not all there,
    or nobody knows who was killed or evicted."""
    short = [f"step {step.index}: {why}" for step in phase.steps for why in shortage.ran_out(step)]
    void = {step.index: flaws(phase, step) or tuple(_unsure(step)) for step in phase.steps}
    good = [step for step in phase.steps if not void[step.index]]
    compare = bool(good) and is_latency_compared(phase)
    speeds = tuple(_speed(phase, series, good) for series in phase.of(SIGNAL)) if compare else ()
    reasons = [*step_reasons(void)]
    reasons += [f"{one.source}: {doubt}" for one in speeds for doubt in one.doubts]
    if compare and not speeds:
        reasons.append("nobody measured how fast the API answers")
    slow = [one.slow for one in speeds if one.slow]
    verdicts = (
        *((Verdict.FAIL,) if short or slow else ()),
        Verdict.UNKNOWN if reasons or not good else Verdict.PASS,
    )
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge(verdicts),
        measured=_measured(good, len(phase.steps)),
        limit=LIMIT if is_latency_compared(phase) else LIMIT_WITHOUT_LATENCY,
        binds="memory" if short else "",
        confidence=_confidence(speeds),
        figures=tuple(_figures(phase, good, speeds)),
        reasons=tuple(reasons),
        findings=worst_first(_findings(phase, short, slow)),
    )


def is_latency_compared(phase: PhaseEvidence) -> bool:
    """Whether API latency is part of the verdict: it is unless every step opts out."""
    return any(step.params.get("compare_latency", True) for step in phase.steps)


def _unsure(step: StepEvidence) -> Iterator[str]:
    """Why it is not known that all of it was held, or what that did."""
    asked = shortage.asked_bytes(step)
    if asked is None:
        yield "how much was to be held is not known"
    for result in step.results:
        written = result.metrics.get("written_bytes", 0.0)
        # A bogo operation is a whole MiB.
        if asked is not None and result.verdict is Verdict.PASS and written < asked - _MIB:
            yield f"{result.node}: {_size(written)} of {_size(asked)} were written"
    yield from doubts(step)


def doubts(step: StepEvidence) -> Iterator[str]:
    """Why it is not known whether anybody was killed or evicted for memory."""
    yield from shortage.doubts(step)
    for node in step.nodes:
        unnamed = (shortage.kills(step, node) or 0) - len(shortage.killed(step, node))
        if unnamed > 0:
            yield f"{node}: the kernel killed {unnamed} processes for memory, nobody knows which"


def _speed(phase: PhaseEvidence, series: Series, steps: Sequence[StepEvidence]) -> _Speed:
    """Each step in two halves: what is slow in one only was something else."""
    if phase.before is None:
        return _Speed(series.source, doubts=("no quiet time before the load",))
    loads = [_load(0.0, series, phase.before)]
    for step in steps:
        halves = () if step.held is None else _halves(step.held)
        loads += [_load(shortage.asked_bytes(step) or 0.0, series, half) for half in halves]
    found = knee.find(loads, seed=_SEED, named=_held)
    doubts = tuple(_not_back(phase, series, steps[-1]))
    if isinstance(found, Inconclusive):
        return _Speed(series.source, doubts=(*found.reasons, *doubts))
    slow = ""
    if isinstance(found, Knee):
        held = f"while {_size(found.load)} are held"
        slow = f"a client of {series.source} waits {format_number(found.ratio, 2)} times as long {held}"
    return _Speed(series.source, slow, doubts, found.ratio)


def _held(size_bytes: float) -> str:
    return f"{_size(size_bytes)} held"


def _load(load: float, series: Series, window: Window) -> LoadStep:
    values = tuple(value for _, value in series.within(window))
    return LoadStep(load, values, tuple(filter(None, (silence(series, window),))))


def _halves(window: Window) -> tuple[Window, Window]:
    middle_s = (window.from_s + window.to_s) / 2
    return Window(window.from_s, middle_s), Window(middle_s, window.to_s)


def _not_back(phase: PhaseEvidence, series: Series, last: StepEvidence) -> Iterator[str]:
    """Why it is not certain that it answers as before once the memory is free again."""
    if phase.after is None or last.held is None:
        yield "no quiet time after the load"
        return
    found = afterwards.after(phase, series, last.held.to_s)
    if found.state is Return.NOT_BACK:
        # As in a CPU phase: nobody can tell what the load has damaged from what came meanwhile.
        end_s = phase.after.to_s - last.held.to_s
        still = f"answers take {format_number(found.ratio, 2)} times as long {end_s:.0f} s after the load"
        yield f"{still}: it was damaged, or something else slows it"
    elif found.state is Return.UNKNOWN:
        doubt = f"whether it is itself again afterwards is not known: {found.why}"
        yield f"{doubt}; a longer cool_down may tell"


def _measured(good: Sequence[StepEvidence], steps: int) -> str:
    if not good:
        return f"0 of {steps} steps carried"
    most = max(good, key=lambda step: shortage.asked_bytes(step) or 0.0)
    held_s = 0.0 if most.held is None else most.held.length_s
    nodes = f"{len(most.nodes)} node{'s' if len(most.nodes) != 1 else ''}"
    return f"{_size(shortage.asked_bytes(most) or 0.0)} held on {nodes} for {held_s:.0f} s"


def _confidence(speeds: Sequence[_Speed]) -> str:
    known = [one.ratio for one in speeds if one.ratio is not None]
    return f"{len(known)} of {len(speeds)} API servers compared" if speeds else ""


def _figures(phase: PhaseEvidence, good: Sequence[StepEvidence], speeds: Sequence[_Speed]) -> Iterator[Figure]:
    for step in good:
        yield from _of_step(step)
    for one in speeds:
        yield Figure("apiserver_readyz_ratio", one.ratio, f"a client of {one.source}")
    for series in phase.of(SIGNAL):
        yield _latency("quiet", series, phase.before)
        yield from (_latency(_at(step), series, step.held) for step in good)


def _of_step(step: StepEvidence) -> Iterator[Figure]:
    nodes, at = len(step.nodes), _at(step)
    held_s = None if step.held is None else step.held.length_s
    yield Figure(f"{at}: held_s", held_s, "guards", nodes, nodes)
    written = [result.metrics.get("written_bytes", 0.0) for result in step.results]
    least = min(written, default=None)
    yield Figure(f"{at}: written_bytes", least, "stress-ng", len(written), nodes)
    kills = [shortage.kills(step, node) for node in step.nodes]
    known = [one for one in kills if one is not None]
    killed = sum(known) if known else None
    yield Figure(f"{at}: oom_kills_count", killed, "/proc/vmstat", len(known), nodes)
    yield Figure(f"{at}: evictions_count", shortage.evictions(step), "events of the API")
    for when in When:
        # Of the node that had the least.
        found = [number(told(step, node, when), "available_bytes") for node in step.nodes]
        free = [one for one in found if one is not None]
        name = f"{at}: available_{when}_bytes"
        yield Figure(name, min(free, default=None), "/proc/meminfo", len(free), nodes)


def _at(step: StepEvidence) -> str:
    return f"at {_size(shortage.asked_bytes(step) or 0.0)}"


def _latency(at: str, series: Series, window: Window | None) -> Figure:
    found = [] if window is None else [value for _, value in series.within(window)]
    known = [value for value in found if value is not None]
    expected = 0 if window is None else int(window.length_s / series.period_s)
    value, by = median(known) if known else None, f"a client of {series.source}"
    return Figure(f"{at}: apiserver_readyz_p50_s", value, by, len(known), expected)


def _findings(phase: PhaseEvidence, short: Iterable[str], slow: Iterable[str]) -> Iterator[Finding]:
    for text in short:
        yield Finding(Verdict.FAIL, text, "plan for less on this node, or give it more memory")
    for text in slow:
        advice = "keep so much memory away from nodes of the control plane"
        yield Finding(Verdict.FAIL, text, advice)
    yield from _setups(phase)
    for step in phase.steps:
        for node in step.nodes:
            for victim in shortage.killed(step, node):
                if victim.startswith("own "):
                    text = f"{node}: {victim.removeprefix('own ')} was killed at its own limit"
                    yield Finding(Verdict.PASS, text, "a larger limit, if it is yours")


def _setups(phase: PhaseEvidence) -> Iterator[Finding]:
    """Who acts when memory runs out for good; nodes that are set up alike share a finding."""
    nodes: dict[tuple[str, ...], list[str]] = {}
    facts = (fact.data for step in phase.steps for fact in step.facts if fact.topic == SETUP)
    for data in facts:
        alike = nodes.setdefault(tuple(str(data.get(key)) for key in _SETUP), [])
        if data.get("node") not in alike:
            alike.append(str(data.get("node")))
    for (severity, reason, fix), names in nodes.items():
        level = _LEVELS.get(severity, Verdict.PASS)
        doubt = "unknown who acts when memory runs out: " if level is Verdict.UNKNOWN else ""
        yield Finding(level, f"{', '.join(names)}: {doubt}{reason}", fix)


def _size(size_bytes: float) -> str:
    unit, word = (_GIB, "GiB") if size_bytes >= _GIB else (_MIB, "MiB")
    return f"{format_number(size_bytes / unit, 3)} {word}"
