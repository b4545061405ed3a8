"""Give advice that changes a phase the command that carries it out, because a built-in suite cannot be edited.

A finding's code selects the change, and the recorded plan has the values to start from.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.base import wire
from stressor.base.common.codes import Code, Trait, get_finding_kind
from stressor.base.common.lenient_json import get_number
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.run_options import RunOptions
from stressor.base.common.soak_results import LEAK_CHECK_HOLD_S
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_duration_literal
from stressor.base.model.hosts import ExcludedNode, ExclusionReason
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Step
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.registry import SOAK_KINDS, WORKLOADS, WORKLOADS_BY_KIND
from stressor.measure.report.model import RecordData, RunReport
from stressor.measure.report.replay import records
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.next_step import read_run_options
from stressor.measure.report.results.search.advice import advise_on_search
from stressor.measure.soak.parts import list_node_changes
from stressor.measure.workloads.base.fio import is_out_of_space
from stressor.measure.workloads.base.spec import Params

_MEASURE_LONGER = Finding(
    Verdict.UNKNOWN,
    "the load ran, but its measurements gave no answer",
    "if they were too few or too noisy, measure for longer",
    code=Code.MEASUREMENT_INCONCLUSIVE,
)
_KINDS_THAT_GAIN_FROM_TIME = frozenset(workload.kind for workload in WORKLOADS if workload.analysis.gains_from_time)
"""These compare latencies, whose intervals narrow with more samples."""
_SOAK_LENGTHS_S = (3600.0, 8 * 3600.0, 23 * 3600.0)
"""The last leaves time to start and end the load within the 24h deadline."""
_HOLD_LENGTHS_S = (60.0, 120.0, 300.0)
_DEFAULT_PARAMS: Mapping[str, Params] = {workload.kind: workload.defaults for workload in WORKLOADS}


def add_advice(report: RunReport, journal: Journal) -> RunReport:
    """Return the report with advice on its searches, and a command on each finding that advises a change."""
    # More load is never suggested while this run's may be alive.
    if journal.header is None or report.exit_code is None or not all(proof.proven for proof in report.proofs):
        return report
    options = soak_options = read_run_options(journal.header)
    replay = replay_journal(journal)
    if options is not None:
        soak_options = add_inherited_options(options, replay.note_data.get(RecordKind.SOAK, {}))
    plan, steps = replay.plan, replay.plan.steps
    phases = []
    for phase in report.phases:
        # Nor is it suggested before the cause of a stop is known.
        findings = phase.findings if report.stop else _list_advised_findings(phase, report, steps, soak_options)
        search_advice = advise_on_search(phase, findings, report, journal, plan, options)
        phases.append(replace(phase, findings=(*findings, *search_advice)))
    return replace(report, phases=tuple(phases))


def _list_advised_findings(
    phase: PhaseResult, report: RunReport, steps: Sequence[Step], options: RunOptions | None
) -> list[Finding]:
    own_steps = [step for step in steps if step.phase == phase.phase]
    findings = [*_report_full_storage(phase, report), *phase.findings]
    if _needs_more_time(phase, report):
        findings.insert(0, _MEASURE_LONGER)
    for index, finding in enumerate(findings):
        if options is not None and (change := choose_change(finding, phase, own_steps)):
            findings[index] = replace(finding, command=options.format_rerun_command(change), change=change)
    return findings


def _report_full_storage(phase: PhaseResult, report: RunReport) -> list[Finding]:
    """Advise smaller files if fio's did not fit. Only the operator knows how much room there is."""
    nodes: set[str] = set()
    for step in report.steps:
        if step.phase == phase.phase:
            nodes.update(result.node for result in step.results if is_out_of_space(result.metrics))
    if not nodes or "size" not in _DEFAULT_PARAMS.get(phase.kind, {}):
        return []
    text = f"fio had no room for its files on {format_name_list(sorted(nodes))}"
    advice = "free space, or replace SIZE with a smaller file size, like 4MiB"
    return [Finding(phase.verdict, text, advice, code="fio-out-of-space", settings=("params.size=SIZE",))]


def _needs_more_time(phase: PhaseResult, report: RunReport) -> bool:
    """More time does not help a phase whose load did not run as planned, or that had no latency probe."""
    if phase.search is not None:
        return False
    step_verdicts = {step.verdict for step in report.steps if step.phase == phase.phase}
    is_inconclusive = phase.verdict is Verdict.UNKNOWN and step_verdicts == {Verdict.PASS}
    if phase.has_trait(Trait.NO_GAIN_FROM_TIME):
        return False
    return is_inconclusive and phase.kind in _KINDS_THAT_GAIN_FROM_TIME


def choose_change(finding: Finding, phase: PhaseResult, steps: Sequence[Step]) -> PhaseChange | None:
    """Return the change that a finding advises; None if it advises none, or if the value is at its limit."""
    if not steps:
        return None
    if phase.stages and not finding.has_trait(Trait.LONGER_HOLD):
        return None  # The shares set its levels, so --set cannot change them.
    if finding.code in (Code.SOAK_TOO_SHORT, Code.SOAK_STAGES_TOO_SHORT):
        # Leaks are ruled out under one load. That much time for each of several would not fit into a night.
        return None if phase.stages or len(steps) > 1 else PhaseChange(phase.phase, soak_for_s=LEAK_CHECK_HOLD_S)
    if finding.settings:
        return PhaseChange(phase.phase, finding.settings)
    if finding.has_trait(Trait.LONGER_HOLD):
        return _lengthen_soak(phase, steps) if phase.kind in SOAK_KINDS else _lengthen_hold(steps[-1])
    if finding.code == Code.API_RECOVERY_UNCONFIRMED:
        return _lengthen_cool_down(steps[-1])
    if finding.code == Code.SOAK_PART_LEFT_OUT:
        return next(list_node_changes(steps), None)
    if finding.code == Code.OVERLAY_SHARE_UNCERTAIN:
        return _repeat_steps(steps)
    for name, factor in (get_finding_kind(finding.code).factors or {}).items():
        if change := _scale_param(steps[-1], name, factor):
            return change
    return None


def _repeat_steps(steps: Sequence[Step]) -> PhaseChange:
    """Run the steps twice. Each keeps all its parameters, because the plan does not say which the phase had set."""
    items = []
    for step in steps:
        if not step.is_spare:
            params = ", ".join(f"{name}: {value}" for name, value in step.params.items())
            items.append(f"{{{params}}}")
    return PhaseChange(steps[0].phase, (f"steps=[{', '.join(items * 2)}]",))


def _choose_longer(current_s: float, lengths_s: Sequence[float]) -> float | None:
    return next((length_s for length_s in lengths_s if length_s >= 1.5 * current_s), None)


def _lengthen_soak(phase: PhaseResult, steps: Sequence[Step]) -> PhaseChange | None:
    # The plan of a resumed soak has only the remaining time.
    current_s = phase.soak.required_s if phase.soak else sum(step.hold_s for step in steps)
    length_s = _choose_longer(current_s, _SOAK_LENGTHS_S)
    return None if length_s is None else PhaseChange(phase.phase, soak_for_s=length_s)


def _lengthen_hold(step: Step) -> PhaseChange | None:
    hold_s = _choose_longer(step.hold_s, _HOLD_LENGTHS_S)
    return None if hold_s is None else PhaseChange(step.phase, (f"hold={format_duration_literal(hold_s)}",))


def _lengthen_cool_down(step: Step) -> PhaseChange | None:
    length_s = _choose_longer(step.cool_down_s, _HOLD_LENGTHS_S)
    return None if length_s is None else PhaseChange(step.phase, (f"cool_down={format_duration_literal(length_s)}",))


def _scale_param(step: Step, name: str, factor: float) -> PhaseChange | None:
    if (workload := WORKLOADS_BY_KIND.get(step.kind)) is None:
        return None
    current = get_number({**workload.defaults, **step.params}, name)
    if current is None or not math.isfinite(current * factor):
        return None
    value = math.ceil(current * factor)
    written = {key: param for key, param in step.params.items() if key not in workload.planning.planned_params}
    if value == current or workload.validate_params({**written, name: value}):
        return None
    return PhaseChange(step.phase, (f"params.{name}={value}",))


@wire.names()
@dataclass(frozen=True, slots=True)
class SoakOptions:
    """The fields of `SoakInputs` that come from the command line."""

    for_s: float | None
    tolerate_silence_s: float | None
    selected: str
    levels_from: tuple[str, ...]
    overrides: tuple[str, ...]
    excluded_nodes: tuple[ExcludedNode, ...]


def add_inherited_options(options: RunOptions, soak: RecordData) -> RunOptions:
    """Add the options of a `note.Soak` record, which a resumed soak uses even if its command line omits them."""
    stored = records.decode_fields(SoakOptions, soak)
    for_s, silence_s = stored.for_s, stored.tolerate_silence_s
    excluded = tuple(node.name for node in stored.excluded_nodes if node.reason is ExclusionReason.OPERATOR)
    if stored.overrides:
        # The record has --churn and --stages as settings.
        options = replace(options, overrides=stored.overrides, churn=None, stages=None)
    return replace(
        options,
        soak_for=format_duration_literal(for_s) if for_s else options.soak_for,
        tolerate_silence=format_duration_literal(silence_s) if silence_s else options.tolerate_silence,
        phases=stored.selected or options.phases,
        levels_from=stored.levels_from or options.levels_from,
        exclude_nodes=excluded or options.exclude_nodes,
    )
