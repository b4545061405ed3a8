"""Dependencies between phases: which phases are skipped, and which load levels a soak inherits.

During a run only load verdicts are known; measurements are evaluated afterwards. A resumed run has the evaluated
results of the run that it continues, so a run ends before any phase that depends on such results.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor import wire
from stressor.common.results import PhaseResult, SoakPart
from stressor.common.units import try_parse_percent
from stressor.common.verdict import merge_verdicts
from stressor.controller.effects import SkipPhase
from stressor.model import DeferredPhase, ParamValue, Phase, Plan, SoakLevel, Verdict

CPU, MEMORY, API, DENSITY, NETWORK, DISK = "cpu", "memory", "api", "density", "network", "disk"
"""The phase kinds that provide a level."""
CPU_SHARE = 0.7
"""Fraction of the knee, or of the highest step of a ramp without one. This is a chosen margin: a step lasts seconds, a
soak lasts hours, and its memory workers use CPU too."""
_PARAMS = {CPU: ("workers", "load", "cpu"), MEMORY: ("bytes",)}
_PART_PARAMS = {DENSITY: "idle_pods", NETWORK: "network_mbps", API: "requests_per_s", DISK: "rate_iops"}
_VERDICT_TEXT = {Verdict.UNKNOWN: "was not valid", Verdict.FAIL: "failed"}


@wire.names("run phase kind nodes amount why fraction?")
@dataclass(frozen=True, slots=True)
class SustainedLoad:
    """The load per node that a phase of `run` allows a soak: busy cores for CPU, bytes for MEMORY, and otherwise the
    unit of the soak's parameter.

    `amount` is None if the phase gives no level. `reason` explains the amount or its absence. `fraction` is the amount
    as a share of what the phase's nodes had, if known.
    """

    run: str
    phase: str
    kind: str
    nodes: tuple[str, ...]
    amount: float | None
    reason: str
    fraction: float | None = None


def apply_sustained_levels(phase: Phase, loads: Iterable[SustainedLoad]) -> Phase:
    """Set the soak's levels from `loads`. Where they give none, keep its earlier levels or those in the phase file."""
    relevant = select_level_sources(phase, loads)
    kinds = _list_level_kinds(phase)
    levels = [_derive_level(phase, kind, [source for source in relevant if source.kind == kind]) for kind in kinds]
    pairs = zip(levels, phase.levels or levels, strict=True)
    return override_levels(phase, tuple(old if old.params and not new.params else new for new, old in pairs))


def select_level_sources(phase: Phase, loads: Iterable[SustainedLoad]) -> tuple[SustainedLoad, ...]:
    """Return the loads of the phases that the soak names, or all loads of its kinds if it names none."""
    named = (source for source in loads if not phase.depends_on or source.phase in phase.depends_on)
    return tuple(source for source in named if source.kind in _list_level_kinds(phase))


def _list_level_kinds(phase: Phase) -> tuple[str, ...]:
    """A level never adds a part. A soak of only CPU, memory and disk keeps its written disk rate."""
    parts = tuple(kind for kind, name in _PART_PARAMS.items() if name in phase.params)
    return (*_PARAMS, *(() if parts == (DISK,) else parts))


def override_levels(phase: Phase, levels: tuple[SoakLevel, ...]) -> Phase:
    """Return the phase with its parameters overridden by `levels`."""
    overrides = {name: value for level in levels for name, value in level.params.items()}
    # `cpu` and `workers` are two ways to set one amount.
    replaced = _PARAMS[CPU] if overrides.keys() & _PARAMS[CPU] else ()
    kept = {name: value for name, value in phase.params.items() if name not in replaced}
    return replace(phase, params={**kept, **overrides}, levels=levels)


def _derive_level(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> SoakLevel:
    """Use the lowest sustained load. If any source gives no level, keep the configured one, unless it is a CPU load
    above what another source sustained. A level that was given with --set always stays."""
    if any(name in phase.pinned_params for name in _list_level_params(kind)):
        return SoakLevel({}, f"{kind} level from --set, not from earlier results")
    problems = "; ".join(_list_level_problems(phase, kind, loads))
    lowest = min((source for source in loads if source.amount), key=lambda load: load.amount or 0.0, default=None)
    if lowest is None or (problems and not _exceeds_sustained_cpu(phase, lowest)):
        return SoakLevel({}, f"{kind} level from the phase file: {problems}")
    params, caveat = _build_level_params(phase, lowest)
    summary = ", ".join(f"{name} {value}" for name, value in params.items())
    return SoakLevel(params, f"{kind} level ({summary}) from {_describe_source(lowest)}{caveat}: {lowest.reason}")


def _build_level_params(phase: Phase, source: SustainedLoad) -> tuple[Mapping[str, ParamValue], str]:
    """Return the parameters, and a clause on how they were adapted to the soak's nodes."""
    amount, has_same_nodes = source.amount or 0.0, set(phase.nodes) <= set(source.nodes)
    if source.fraction and not has_same_nodes:
        percent = f"{max(1, math.floor(round(100 * source.fraction, 6)))}%"
        return {"cpu" if source.kind == CPU else "bytes": percent}, ", scaled to the size of the soak's nodes"
    if source.kind == DISK and len(phase.nodes) > len(source.nodes):
        rate = int(amount * len(source.nodes) / len(phase.nodes))
        return {_PART_PARAMS[DISK]: max(1, rate)}, f", divided among {len(phase.nodes)} nodes"
    caveat = "" if has_same_nodes or source.kind in (API, NETWORK) else ", which ran on other nodes"
    if source.kind in _PART_PARAMS:
        return {_PART_PARAMS[source.kind]: max(1, int(amount))}, caveat
    return (_build_cpu_params if source.kind == CPU else _build_memory_params)(amount), caveat


def _exceeds_sustained_cpu(phase: Phase, sustained: SustainedLoad) -> bool:
    """Return whether the configured CPU load is higher. The default is one fully busy worker."""
    workers, load = phase.params.get("workers", 1), try_parse_percent(phase.params.get("load")) or 1.0
    is_comparable = not _has_step_levels(phase, CPU) and "cpu" not in phase.params
    return sustained.kind == CPU and is_comparable and int(workers) * load > (sustained.amount or 0.0)


def _list_level_params(kind: str) -> tuple[str, ...]:
    return _PARAMS.get(kind) or (_PART_PARAMS[kind],)


def _has_step_levels(phase: Phase, kind: str) -> bool:
    names = _list_level_params(kind)
    return any(name in step for step in phase.steps for name in names)


def _list_level_problems(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> Iterator[str]:
    if _has_step_levels(phase, kind):
        yield "its steps set their own levels"
    if not loads and kind in _PART_PARAMS:
        yield f"no earlier {kind} phase found a load that the cluster carries"
    elif not loads:
        yield f"no {'CPU ramp' if kind == CPU else f'{kind} phase'} result is available"
    for source in loads:
        untested = [node for node in phase.nodes if node not in source.nodes]
        if source.amount is None:
            yield f"{_describe_source(source)} gives no level: {source.reason}"
        elif kind == MEMORY and untested and not source.fraction:
            # Excess CPU load is only throttled, but excess memory causes OOM kills.
            yield f"{_describe_source(source)} did not test memory on {', '.join(untested)}"


def _describe_source(source: SustainedLoad) -> str:
    return f"{source.phase} of run {source.run}"


def _build_cpu_params(cores: float) -> Mapping[str, ParamValue]:
    """Use the fewest workers that reach `cores`, rounding down to a whole percent for stress-ng."""
    percent = math.floor(round(100 * cores, 6))
    workers = max(1, math.ceil(percent / 100))
    return {"workers": workers, "load": f"{max(1, percent // workers)}%"}


def _build_memory_params(size_bytes: float) -> Mapping[str, ParamValue]:
    return {"bytes": f"{max(1, int(size_bytes) >> 20)}MiB"}


@wire.names("run phases skipped borne soak_parts?")
@dataclass(frozen=True, slots=True)
class ResumedRun:
    """The earlier run that a run continues: its phase results, the remaining phases that those results rule out, and
    the loads that it sustained. `soak_parts` are all earlier parts of the soak that this run continues."""

    run: str
    phases: tuple[PhaseResult, ...]
    skipped: tuple[SkipPhase, ...] = ()
    sustained: tuple[SustainedLoad, ...] = ()
    soak_parts: tuple[SoakPart, ...] = ()


def describe_unmet_needs(needs: Iterable[str], verdicts_by_phase: Mapping[str, Verdict]) -> str:
    """Return the reason to skip a phase, or "". A needed phase without a verdict was deselected and is ignored."""
    verdicts = {name: verdicts_by_phase.get(name, Verdict.PASS) for name in needs}
    return ", ".join(f"{name} {_VERDICT_TEXT[v]}" for name, v in verdicts.items() if v is not Verdict.PASS)


def find_skip_reason(phase: Phase | DeferredPhase, verdicts_by_phase: Mapping[str, Verdict]) -> str:
    """Like `describe_unmet_needs`, but also skip a phase if the source of its load level failed."""
    failed = (name for name in phase.depends_on if verdicts_by_phase.get(name) is Verdict.FAIL)
    return describe_unmet_needs((*phase.needs, *failed), verdicts_by_phase)


def split_deferred_phases(
    phases: Sequence[Phase], soak_kinds: Collection[str]
) -> tuple[tuple[Phase, ...], tuple[DeferredPhase, ...]]:
    """Split `phases` into this run's and the deferred ones.

    Deferral starts at the first phase that takes its level from a phase of this run, or is a soak that needs one.
    """
    for index, phase in enumerate(phases):
        dependencies = (*phase.depends_on, *(phase.needs if phase.kind in soak_kinds else ()))
        if any(other.name in dependencies for other in phases[:index]):
            later = (DeferredPhase(other.name, other.kind, other.needs, other.depends_on) for other in phases[index:])
            return tuple(phases[:index]), tuple(later)
    return tuple(phases), ()


def skip_blocked_phases(plan: Plan, verdicts: tuple[Verdict, ...]) -> tuple[tuple[Verdict, ...], tuple[SkipPhase, ...]]:
    """Append UNKNOWN to `verdicts` for each step skipped before the next runnable one; also return the skips."""
    skipped: list[SkipPhase] = []
    while len(verdicts) < len(plan.steps):
        step = plan.steps[len(verdicts)]
        reason = describe_unmet_needs(plan.needs.get(step.phase, ()), _merge_verdicts_by_phase(plan, verdicts))
        if not reason:
            break
        verdicts, skip = skip_current_phase(plan, verdicts, reason)
        skipped.append(skip)
    return verdicts, tuple(skipped)


def skip_current_phase(plan: Plan, verdicts: tuple[Verdict, ...], reason: str) -> tuple[tuple[Verdict, ...], SkipPhase]:
    """Append UNKNOWN to `verdicts` for each remaining step of the current phase."""
    first = plan.steps[len(verdicts)]
    steps = sum(step.phase == first.phase for step in plan.steps[len(verdicts) :])
    return (*verdicts, *(Verdict.UNKNOWN,) * steps), SkipPhase(first.phase, first.kind, reason)


def list_remaining_phases(phases: Sequence[PhaseResult], started: Iterable[str]) -> tuple[str, ...]:
    """Return the phases after the last one that started, in plan order."""
    started_names = frozenset(started)
    last = max((index for index, result in enumerate(phases) if result.phase in started_names), default=-1)
    return tuple(result.phase for result in phases[last + 1 :])


def select_runnable_phases(
    phases: Iterable[Phase | DeferredPhase], verdicts_by_phase: Mapping[str, Verdict]
) -> tuple[tuple[str, ...], tuple[SkipPhase, ...]]:
    """Split the remaining phases into runnable and skipped ones, given the earlier verdicts."""
    verdicts, runnable, skipped = dict(verdicts_by_phase), list[str](), list[SkipPhase]()
    for phase in phases:
        reason = find_skip_reason(phase, verdicts)
        if reason:
            verdicts[phase.name] = Verdict.UNKNOWN
            skipped.append(SkipPhase(phase.name, phase.kind, reason))
        else:
            runnable.append(phase.name)
    return tuple(runnable), tuple(skipped)


def _merge_verdicts_by_phase(plan: Plan, verdicts: tuple[Verdict, ...]) -> Mapping[str, Verdict]:
    by_phase: dict[str, list[Verdict]] = {}
    for step, verdict in zip(plan.steps, verdicts, strict=False):
        by_phase.setdefault(step.phase, []).append(verdict)
    return {phase: merge_verdicts(step_verdicts) for phase, step_verdicts in by_phase.items()}
