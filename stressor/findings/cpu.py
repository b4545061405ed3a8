"""Evaluate a CPU phase: the load at which the API slows down (a ramp), or the effect of load placement.

The verdict uses client-side /readyz latency, polled once a second. Server-side latency, etcd fsyncs and CPU pressure
are reported beside it.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean, median

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.knee import (
    LEAST_SAMPLES,
    SLO_RATIO,
    Inconclusive,
    Knee,
    LoadStep,
    NoKnee,
    find,
)
from stressor.core.validity import flaws, leaders, moved, silence
from stressor.findings import afterwards, by_verb, led_turns, plain, turns
from stressor.formatting import format_number
from stressor.literals import share
from stressor.model import Verdict

CLIENT = "apiserver_readyz_s"
PRESSURE = "psi_cpu_some_ratio"
BESIDE: Mapping[str, tuple[str, str]] = {
    CLIENT: ("apiserver_readyz_p50_s", "a client of {}"),
    "apiserver_read_p99_s": ("apiserver_read_p99_s", "the API server of {} itself"),
    "apiserver_write_p99_s": ("apiserver_write_p99_s", "the API server of {} itself"),
    "etcd_wal_fsync_p99_s": ("etcd_wal_fsync_p99_s", "the etcd of {}"),
    PRESSURE: (PRESSURE, "the kernel of {}"),
}
"""By signal, the name and source of the measurement that is reported at each load."""
DEFAULTS: Mapping[str, object] = {"workers": 1, "load": "100%"}
"""The same as the workload's defaults."""
LEAST_CPU = 0.7
"""Of the requested CPU time. At 40 % load stress-ng itself can fall this short (ColinIanKing/stress-ng#288); below it,
the load is not comparable."""
SEED = 1
"""Fixed, so that a journal always gives the same hinge interval."""

KNEE, HINGE = "knee_cores", "hinge_cores"
_LATENCY_AT = re.compile(rf"at (\d+(?:\.\d+)?(?:e[+-]\d\d)?) cores: {BESIDE[CLIENT][0]}")
_NO_KNEE = re.compile(r"no knee up to (\S+) busy cores (?:a|per) node")

Answer = Knee | NoKnee | Inconclusive


@dataclass(frozen=True, slots=True)
class Cores:
    """The busy cores per node that a step requested, and achieved (None: unknown)."""

    asked: float
    had: float | None

    @property
    def short(self) -> bool:
        """Whether the load got much less CPU than it requested."""
        return self.had is not None and self.had < LEAST_CPU * self.asked

    def __str__(self) -> str:
        had = "?" if self.had is None else format_number(self.had, 2)
        return f"the load got {had} of the {format_number(self.asked, 2)} requested cores per node"


def judge(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a ramp, a leader rotation or a node rotation. A single load is only checked for having run."""
    if is_ramp(phase):
        return _ramp(phase)
    if any(step.leader for step in phase.steps):
        return led_turns.judge(phase, CLIENT, lambda step: (*flaws(phase, step), *_other(step)))
    if len({step.nodes for step in phase.steps}) > 1:
        return turns.judge(phase, CLIENT, lambda step: (*flaws(phase, step), *_other(step)))
    return replace(plain.judge(phase), findings=tuple(_starved(phase)))


def is_ramp(phase: PhaseEvidence) -> bool:
    """Whether the load, and nothing else, changes between steps."""
    steps = phase.steps
    same = len({step.nodes for step in steps}) == 1 and not any(step.leader for step in steps)
    return same and len({cores(step).asked for step in steps}) > 1


def cores(step: StepEvidence) -> Cores:
    """Compute busy cores from the CPU time of stress-ng's workers, averaged over the nodes."""
    params = {**DEFAULTS, **step.params}
    workers, load = params["workers"], share(params["load"])
    asked = workers * load if isinstance(workers, int) and load else 0.0
    spans = [(one.metrics.get("cpu_time_s"), one.metrics.get("wall_s")) for one in step.results]
    had = [cpu_s / wall_s for cpu_s, wall_s in spans if cpu_s is not None and wall_s]
    return Cores(asked, fmean(had) if had and len(had) == len(step.nodes) else None)


def _other(step: StepEvidence) -> Iterator[str]:
    """A step that got too little CPU is not comparable with the others."""
    if cores(step).short:
        yield str(cores(step))


def _ramp(phase: PhaseEvidence) -> PhaseResult:
    """Find a knee for each API server, because load may slow only the one beside it. The lowest counts."""
    servers = phase.of(CLIENT)
    answers = {one.source: find(tuple(_loads(phase, one)), seed=SEED, named=_named) for one in servers}
    had = _had(phase)
    server, answer = _first({name: _in_cores_had(one, had) for name, one in answers.items()})
    after = {one.source: afterwards.after(phase, one) for one in servers}
    stayed = tuple(afterwards.stayed_slow(after))
    void = (f"step {step.index}: {why}" for step in phase.steps for why in _void(phase, step))
    valid = not isinstance(answer, Inconclusive)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.PASS if valid and not stayed else Verdict.UNKNOWN,
        measured=_measured(answer),
        limit=f"{SLO_RATIO:g} times the baseline latency",
        binds="CPU" if isinstance(answer, Knee) else "",
        confidence=_confidence(phase),
        figures=(*_knee_figures(answer, server), *afterwards.figures(after), *_beside(phase, had)),
        reasons=(*(answer.reasons if isinstance(answer, Inconclusive) else void), *stayed),
        findings=(*_borne(phase, server, answer), *_starved(phase), *afterwards.unwatched(after)),
    )


def _named(load: float) -> str:
    return f"{format_number(load, 2)} busy cores per node"


def _void(phase: PhaseEvidence, step: StepEvidence) -> tuple[str, ...]:
    """Return why a step is invalid. In a ramp, all steps must also have the same etcd leader."""
    why = flaws(phase, step)
    if why or step.held is None:
        return why
    windows = (phase.before, *(one.held for one in phase.steps))
    first = next((found for one in windows if one and (found := leaders(phase, one))), None)
    new = leaders(phase, step.held) - first if first else None
    return (f"the etcd leader is now {', '.join(sorted(new))}",) if new else ()


def _loads(phase: PhaseEvidence, server: Series) -> Iterator[LoadStep]:
    """Yield the steps, with the baseline as load 0 if it has enough samples."""
    if phase.before is not None and not moved(phase, phase.before):
        quiet = _values(server, phase.before)
        if len(quiet) >= LEAST_SAMPLES:
            yield LoadStep(0.0, quiet)
    for step in phase.steps:
        why, latencies_s = _void(phase, step), _values(server, step.held)
        if step.held is not None and (silent := silence(server, step.held)):
            why = (*why, silent)
        yield LoadStep(cores(step).asked, latencies_s, why)


def _values(series: Series, window: Window | None) -> tuple[float | None, ...]:
    return () if window is None else tuple(value for _, value in series.within(window))


def _first(answers: Mapping[str, Answer]) -> tuple[str, Answer]:
    """Return the outcome of the whole ramp, and the server that had the knee, if any."""
    knees = [(one.load, -one.ratio, name) for name, one in answers.items() if isinstance(one, Knee)]
    if knees:
        name = min(knees)[2]
        return name, answers[name]
    unclear = {name: one for name, one in answers.items() if isinstance(one, Inconclusive)}
    calm = [one for one in answers.values() if isinstance(one, NoKnee)]
    if calm and not unclear:
        return "", min(calm, key=lambda one: (one.up_to, -one.ratio))
    known = [one.calm_to for one in unclear.values() if one.calm_to is not None]
    whole = bool(known) and len(known) == len(unclear)
    lowest = min((*known, *(one.up_to for one in calm))) if whole else None
    return "", Inconclusive(tuple(_reasons(unclear)) or ("API latency was not measured",), lowest)


def _reasons(unclear: Mapping[str, Inconclusive]) -> dict[str, None]:
    """Deduplicate reasons, and prefix the server's name unless all servers share the reason."""
    return dict.fromkeys(
        reason if all(reason in one.reasons for one in unclear.values()) else f"{name}: {reason}"
        for name, answer in unclear.items()
        for reason in answer.reasons
    )


def _had(phase: PhaseEvidence) -> Mapping[float | None, float]:
    """Map requested cores to achieved cores, where those were much fewer."""
    found = [cores(step) for step in phase.steps]
    return {one.asked: one.had for one in found if one.short and one.had is not None}


def _in_cores_had(answer: Answer, had: Mapping[float | None, float]) -> Answer:
    """Restate the outcome in achieved rather than requested cores."""
    match answer:
        case Knee(load=load, calm_to=calm_to):
            calm_to = had.get(calm_to, calm_to)
            return replace(answer, load=had.get(load, load), calm_to=calm_to)
        case NoKnee(up_to=up_to):
            return replace(answer, up_to=had.get(up_to, up_to))
        case Inconclusive(calm_to=calm):
            return replace(answer, calm_to=had.get(calm, calm))


def _measured(answer: Answer) -> str:
    match answer:
        case Knee():
            return f"API {answer.ratio:.1f} times slower at {format_number(answer.load, 2)} busy cores per node"
        case NoKnee():
            return f"no knee up to {format_number(answer.up_to, 2)} busy cores per node"
        case Inconclusive(calm_to=None):
            return "knee: inconclusive"
        case Inconclusive():
            return f"knee: inconclusive above {format_number(answer.calm_to, 2)} busy cores per node"


def _confidence(phase: PhaseEvidence) -> str:
    good = sum(not _void(phase, step) for step in phase.steps)
    return f"{good} of {len(phase.steps)} steps, {len(phase.of(CLIENT))} API servers"


# Measurements and findings


def latencies_s(result: PhaseResult) -> tuple[tuple[float, float], ...]:
    """Return (busy cores, client latency) from a ramp's measurements, in ascending order."""
    named = ((_LATENCY_AT.fullmatch(figure.name), figure.value) for figure in result.figures)
    return tuple(sorted((float(at[1]), value) for at, value in named if at and value is not None))


def judged_as_ramp(result: PhaseResult) -> bool:
    """Whether a CPU phase was evaluated as a ramp, whatever the outcome."""
    return result.measured.startswith(("knee: ", "no knee ")) or any(one.name == KNEE for one in result.figures)


def no_knee_up_to(result: PhaseResult) -> float | None:
    """Return the highest load of a ramp that had no knee, or None for any other result."""
    found = _NO_KNEE.fullmatch(result.measured)
    return float(found[1]) if found else None


def _knee_figures(answer: Answer, server: str) -> Iterator[Figure]:
    if not isinstance(answer, Knee):
        return
    by = BESIDE[CLIENT][1].format(server)
    yield Figure(KNEE, answer.load, by, low=answer.calm_to, high=answer.load)
    if answer.hinge is not None:
        found = answer.hinge
        yield Figure(HINGE, found.at, by, low=found.low, high=found.high)


def _beside(phase: PhaseEvidence, had: Mapping[float | None, float]) -> Iterator[Figure]:
    """Yield each signal at each load for the worst host, then latencies by verb."""
    spans: dict[float, list[Window]] = {} if phase.before is None else {0.0: [phase.before]}
    for step in phase.steps:
        if step.held is not None:
            spans.setdefault(cores(step).asked, []).append(step.held)
    own = {one.source for one in phase.of(CLIENT)}.union(*(step.nodes for step in phase.steps))
    for load, windows in sorted(spans.items()):
        for signal in BESIDE:
            found = [one for one in phase.of(signal) if one.source in own]
            if found:
                yield _worst(had.get(load, load), windows, found)
        yield from by_verb.figures(phase, windows, under=f"at {had.get(load, load):.2g} cores: ")


def _worst(load: float, windows: Sequence[Window], found: Sequence[Series]) -> Figure:
    """Measure the highest per-host median."""
    name, by = BESIDE[found[0].signal]
    known = {one.source: [v for window in windows for v in _values(one, window) if v is not None] for one in found}
    typical = {host: median(values) for host, values in known.items() if values}
    host = max(typical, key=lambda one: typical[one]) if typical else found[0].source
    expected = sum(int(window.length_s / found[0].period_s) for window in windows)
    # The name is the key of a series in the history, so its format must not change.
    name = f"at {load:.2g} cores: {name}"
    return Figure(name, typical.get(host), by.format(host), len(known[host]), expected)


def _borne(phase: PhaseEvidence, server: str, answer: Answer) -> Iterator[Finding]:
    if not isinstance(answer, Knee):
        return
    calm = f"{format_number(answer.calm_to, 2)} were sustained" if answer.calm_to else "no lower load was tested"
    text = (
        f"at {format_number(answer.load, 2)} or more busy cores per node,"
        f" requests to {server} take {answer.ratio:.1f} times as long; {calm}"
    )
    nodes = ", ".join(phase.steps[0].nodes)
    advice = f"keep pod CPU usage on {nodes} below that, with CPU limits, a quota or a taint"
    yield Finding(Verdict.PASS, text, advice, code="cpu-knee-found")


def _starved(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report steps that got much less CPU than requested. If other work took it, tasks waited for at least the missing
    share of the time."""
    for step in phase.steps:
        found = cores(step)
        if not found.short or found.had is None or step.held is None:
            continue
        hosts = [one for one in phase.of(PRESSURE) if one.source in step.nodes]
        waited = [v for one in hosts for v in _values(one, step.held) if v is not None]
        yield Finding(Verdict.UNKNOWN, f"step {step.index}: {found}; {_who(found, waited)}", code="cpu-load-starved")


def _who(found: Cores, waited: Sequence[float]) -> str:
    if not waited or found.had is None:
        return "the cause is unknown"
    part = f"tasks waited for a CPU {median(waited):.0%} of the time"
    if median(waited) < (1 - found.had / found.asked) / 2:
        return f"{part}, so it was not other work: stress-ng itself fell short"
    return f"{part}: other work used the rest"
