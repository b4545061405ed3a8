"""Evaluate a memory phase: OOM kills, evictions, and API latency while the memory is held."""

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
LIMIT = f"no OOM kill or eviction, API below {SLO_RATIO:g}x"
_SEED = 7
_SETUP = ("severity", "reason", "fix")
_LEVELS = {"serious": Verdict.FAIL, "unknown": Verdict.UNKNOWN}
_GIB, _MIB = 2**30, 2**20


@dataclass(frozen=True, slots=True)
class _Speed:
    """One API server's latency against its baseline. `slowdown` describes a proven slowdown, if any. `unknown_reasons`
    says what could not be determined."""

    source: str
    slow: str = ""
    doubts: tuple[str, ...] = ()
    ratio: float | None = None


def judge(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if memory ran out or the API slowed down. UNKNOWN if the load was incomplete, or kills and evictions could
    not be determined."""
    short = [f"step {step.index}: {why}" for step in phase.steps for why in shortage.ran_out(step)]
    void = {step.index: flaws(phase, step) or tuple(_unsure(step)) for step in phase.steps}
    good = [step for step in phase.steps if not void[step.index]]
    compare = bool(good) and is_latency_compared(phase)
    speeds = tuple(_speed(phase, series, good) for series in phase.of(SIGNAL)) if compare else ()
    reasons = [*step_reasons(void)]
    reasons += [f"{one.source}: {doubt}" for one in speeds for doubt in one.doubts]
    if compare and not speeds:
        reasons.append("API latency was not measured")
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
    """Yield why it is unknown whether all memory was held, or what that caused."""
    asked = shortage.asked_bytes(step)
    if asked is None:
        yield "the requested amount of memory is unknown"
    for result in step.results:
        written = result.metrics.get("written_bytes", 0.0)
        # One bogo operation is a whole MiB.
        if asked is not None and result.verdict is Verdict.PASS and written < asked - _MIB:
            yield f"{result.node}: only {_size(written)} of {_size(asked)} were written"
    yield from doubts(step)


def doubts(step: StepEvidence) -> Iterator[str]:
    """Yield why it is unknown whether anything was OOM-killed or evicted."""
    yield from shortage.doubts(step)
    for node in step.nodes:
        unnamed = (shortage.kills(step, node) or 0) - len(shortage.killed(step, node))
        if unnamed > 0:
            yield f"{node}: the kernel OOM-killed {unnamed} unidentified processes"


def _speed(phase: PhaseEvidence, series: Series, steps: Sequence[StepEvidence]) -> _Speed:
    """Test each step in two halves: a slowdown in only one has another cause."""
    if phase.before is None:
        return _Speed(series.source, doubts=("no baseline before the load",))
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
        slow = f"requests to {series.source} take {format_number(found.ratio, 2)} times as long {held}"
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
    """Yield why recovery to the baseline latency is not confirmed."""
    if phase.after is None or last.held is None:
        yield "no cool-down after the load"
        return
    found = afterwards.after(phase, series, last.held.to_s)
    if found.state is Return.NOT_BACK:
        # As in a CPU phase, lasting damage cannot be distinguished from other work.
        end_s = phase.after.to_s - last.held.to_s
        still = f"requests take {format_number(found.ratio, 2)} times as long {end_s:.0f} s after the load"
        yield f"{still}: it has not recovered, or other work is slowing it"
    elif found.state is Return.UNKNOWN:
        doubt = f"could not confirm that latency returned to baseline: {found.why}"
        yield f"{doubt}; try a longer cool_down"


def _measured(good: Sequence[StepEvidence], steps: int) -> str:
    if not good:
        return f"0 of {steps} steps completed"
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
        # Report the node that had the least.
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
        advice = "schedule less on this node, or give it more memory"
        yield Finding(Verdict.FAIL, text, advice, code="node-out-of-memory")
    for text in slow:
        advice = "keep workloads that use this much memory off control-plane nodes"
        yield Finding(Verdict.FAIL, text, advice, code="memory-load-slows-api")
    yield from _setups(phase)
    for step in phase.steps:
        for node in step.nodes:
            for victim in shortage.killed(step, node):
                if victim.startswith("own "):
                    text = f"{node}: {victim.removeprefix('own ')} was OOM-killed at its memory limit"
                    yield Finding(Verdict.PASS, text, "raise the limit if the pod is yours", code="cgroup-oom-kill")


def _setups(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report each node's eviction settings. Nodes with equal settings share a finding."""
    nodes: dict[tuple[str, ...], list[str]] = {}
    facts = (fact.data for step in phase.steps for fact in step.facts if fact.topic == SETUP)
    for data in facts:
        alike = nodes.setdefault(tuple(str(data.get(key)) for key in _SETUP), [])
        if data.get("node") not in alike:
            alike.append(str(data.get("node")))
    for (severity, reason, fix), names in nodes.items():
        level = _LEVELS.get(severity, Verdict.PASS)
        doubt = "could not determine the out-of-memory behaviour: " if level is Verdict.UNKNOWN else ""
        yield Finding(level, f"{', '.join(names)}: {doubt}{reason}", fix, code="node-eviction-config")


def _size(size_bytes: float) -> str:
    unit, word = (_GIB, "GiB") if size_bytes >= _GIB else (_MIB, "MiB")
    return f"{format_number(size_bytes / unit, 3)} {word}"
