"""Derive each phase's result, evidence, load times and sustained load from a journal."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.access.prometheus.query import TimeSpan
from stressor.base.common.results import PhaseResult, SoakPart
from stressor.base.common.search_results import SearchTrial, TrialPurpose
from stressor.base.common.soak_results import SoakStage, describe_tolerated_silence
from stressor.base.common.units import format_number, try_parse_size
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan, RampStop, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.engine.controller.parts import format_result_source, is_part_source
from stressor.engine.journal import notes
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.values import DEFAULT_PERIOD_S, UNKNOWN_INT
from stressor.measure.registry import SOAK_KINDS, WORKLOADS_BY_KIND
from stressor.measure.report.model import RunReport, StepFact
from stressor.measure.report.replay import records
from stressor.measure.report.replay.phase_progress import list_phase_results
from stressor.measure.report.replay.probe_windows import add_probe_evidence
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.search.phases import complete_search_results
from stressor.measure.report.results.soak.end import find_early_end
from stressor.measure.report.results.soak.parts import (
    evaluate_in_parts,
    evaluate_started_phases,
    list_parts,
    read_earlier_parts,
)
from stressor.measure.soak.inherited_levels import CPU, CPU_SHARE, MEMORY
from stressor.measure.soak.levels import derive_capacity_share, derive_search_load
from stressor.measure.soak.stage_results import get_share
from stressor.measure.workloads.base import analysis, memory_stress
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, Silence, StepEvidence, TimeWindow
from stressor.measure.workloads.base.paced_pods import is_self_paced
from stressor.measure.workloads.base.readyz_figures import KNEE_CORES

_StepRecord = notes.FactNote | fx.GrantRequests | fx.EndStep | ev.PodsFilled | ev.LoadMissed | ev.LoadFinished
"""These name their step by its index."""


def collect_evidence(journal: Journal) -> tuple[PhaseEvidence, ...]:
    """Return the evidence of each phase that started, in order."""
    builder = _EvidenceBuilder(replay_journal(journal).plan, journal.header.anchor_unix_s if journal.header else 0.0)
    for record in journal.digest.records:
        builder.apply_record(record)
    if builder.is_soaking and (early_end := find_early_end(journal)):
        builder.end_soak_early(early_end.measured_until_s)
    end_s, periods_s = journal.digest.end_s, builder.plan.periods_s
    series = {
        (signal, source): SignalSeries(signal, source, periods_s.get(signal, DEFAULT_PERIOD_S), readings.at_s, readings)
        for (signal, source), readings in journal.digest.series.items()
    }
    phases = dict.fromkeys((info.phase, info.kind) for info in builder.step_info.values())
    evidence = []
    for phase in phases:
        evidence.append(_build_phase_evidence(builder, *phase, series, end_s))
        evidence += _build_shared_fill_evidence(builder, evidence[-1])
    return add_probe_evidence(journal, evidence)


@dataclass(slots=True)
class _EvidenceBuilder:
    """The evidence so far. `until_s`: when each step's earliest load is due to end.

    `clean_s`: when the hosts were last proven clean or armed. `leader_moved_s`: when the last requested leader took
    over. `cleaning_s`: when the last cool-down ended. `baseline_from_s`: by phase, a later start of its baseline.
    """

    plan: Plan
    anchor_unix_s: float
    steps: dict[int, StepEvidence] = field(default_factory=dict)
    step_info: dict[int, Step] = field(default_factory=dict)
    until_s: dict[int, float] = field(default_factory=dict)
    idle_before: dict[int, TimeWindow] = field(default_factory=dict)
    current_step: int | None = None
    is_filling: bool = False
    """The current step has only the idle pods of a stage so far, so its hold has not begun."""
    clean_s: float | None = None
    stopped_s: float | None = None
    leader_moved_s: float | None = None
    cleaning_s: float = math.inf
    ramp_stops: dict[str, RampStop] = field(default_factory=dict)
    trials: dict[str, list[SearchTrial]] = field(default_factory=dict)
    baseline_from_s: dict[str, float] = field(default_factory=dict)
    has_readyz_figures: bool = False
    silences: list[Silence] = field(default_factory=list)

    def apply_record(self, record: JournalRecord) -> None:
        at_s = record.t
        match value := record.value:
            case Plan():
                self.has_readyz_figures = record.data.get("has_readyz_figures") is True
            case fx.RecordSilence(host, from_s, to_s) if from_s < to_s:
                self.silences.append(Silence(host, from_s, to_s))
            case fx.RecordDecision(phase=phase, stop=stop, trial=trial):
                if stop is not None:
                    self.ramp_stops[phase] = stop
                if trial is not None:
                    self.trials.setdefault(phase, []).append(trial)
            case notes.SetBaseline(phase, from_s):
                self.baseline_from_s[phase] = from_s
            case notes.LeaderMoved(problem=problem):
                self.leader_moved_s = None if problem else at_s
            case _ if isinstance(value, _StepRecord) and value.step in self.steps:
                self._apply_step_record(value, self.steps[value.step], at_s)
            case _:
                self._follow_load(value, at_s)

    def _follow_load(self, value: object, at_s: float) -> None:
        match value:
            case ev.GuardArmed() if self.current_step is None:
                self.clean_s = at_s
            case fx.StartLoad(step) if step.index != UNKNOWN_INT:
                self._start_step(step, at_s)
            case fx.AddLoad():
                self.is_filling = False
                if self.current_step is not None:
                    self.steps[self.current_step] = replace(self.steps[self.current_step], load_added_s=at_s)
            case ev.LoadSeen(host=host, processes=count):
                self._add_scan(host, count, at_s)
            case ev.HostProven():
                self._add_proof(at_s)
            case fx.StopLoad():
                self._stop_step(at_s)
            case fx.CleanUp():
                self.cleaning_s = min(self.cleaning_s, at_s)
            case _:
                pass

    def _apply_step_record(self, value: _StepRecord, step: StepEvidence, at_s: float) -> None:
        index, is_running = step.index, not step.stopped and not step.is_cut_short
        match value:
            case notes.FactNote(topic=topic, data=data):
                self.steps[index] = replace(step, facts=(*step.facts, analysis.StepFact(at_s, topic, data)))
            case fx.GrantRequests(is_churn=False) if step.held is None:
                self._start_granted_load(step, at_s)
            case ev.PodsFilled() if is_running and not self.is_filling:
                self._start_hold_after_fill(step, at_s)
            case ev.LoadMissed(detail=detail) if is_running:
                self._fail_fill(step, detail, at_s)
            case ev.LoadFinished(result=result):
                if not is_part_source(result.node):
                    self._end_step(index, at_s)
                self.steps[index] = replace(self.steps[index], results=(*step.results, result))
            case fx.EndStep():
                self._end_step(index, at_s)
                self.steps[index] = replace(self.steps[index], is_cut_short=True, cut_short_s=step.cut_short_s or at_s)
            case _:
                pass

    def _start_step(self, step: Step, at_s: float) -> None:
        if self.clean_s is not None:
            self.idle_before[step.index] = TimeWindow(self.clean_s, at_s)
        self.current_step, self.clean_s, self.is_filling = step.index, None, step.has_fill
        # A step whose hold is damaged is measured until its load ends.
        self.step_info[step.index] = replace(step, hold_s=step.hold_s or math.inf)
        baseline = TimeWindow(self.leader_moved_s, at_s) if step.leader and self.leader_moved_s is not None else None
        self.steps[step.index] = StepEvidence(
            step.index,
            step.nodes,
            step.params,
            at_s,
            None,
            leader=step.leader,
            idle=baseline,
            parts=step.parts,
            load_added_s=None if step.has_fill else at_s,
            is_repeat=step.is_spare,
            before=self.idle_before.get(step.index),
        )

    def _add_scan(self, host: str, count: int, at_s: float) -> None:
        """The measured window starts when the last node shows its load."""
        if self.current_step is None or not count or self.is_filling:
            return
        step, info = self.steps[self.current_step], self.step_info[self.current_step]
        seen, held = {**step.seen, host: max(count, step.seen.get(host, 0))}, step.held
        self.until_s.setdefault(step.index, at_s + info.warm_up_s + info.hold_s)
        if held is None and not set(step.nodes) - set(seen):
            from_s = at_s + info.warm_up_s
            held = TimeWindow(from_s, from_s)
            workload = WORKLOADS_BY_KIND.get(info.kind)
            if workload and workload.traits.is_client_server:
                # The server starts first, waits for its client and ends with it.
                self.until_s[step.index] = from_s + info.hold_s
        self.steps[step.index] = replace(step, seen=seen, held=held)

    def _start_granted_load(self, step: StepEvidence, at_s: float) -> None:
        """API load starts with its first request; guards cannot see it."""
        info = self.step_info[step.index]
        if info.has_fill:
            return  # The grant is for a stage's idle pods.
        workload = WORKLOADS_BY_KIND.get(info.kind)
        # Paced pods are granted too, from the start of their warm-up.
        from_s = at_s + (info.warm_up_s if workload and workload.pacing else 0.0)
        self.until_s[step.index] = from_s + info.hold_s
        self.steps[step.index] = replace(step, held=TimeWindow(from_s, from_s))

    def _start_hold_after_fill(self, step: StepEvidence, at_s: float) -> None:
        """The hold of a fill begins when its pods are Ready. The warm-up is only the limit for that."""
        workload = WORKLOADS_BY_KIND.get(self.step_info[step.index].kind)
        if is_self_paced(step.params) and workload and workload.search and workload.search.is_self_paced:
            self.until_s[step.index] = at_s  # The fill itself is measured, from its first grant on.
            return
        self.until_s[step.index] = at_s + self.step_info[step.index].hold_s
        self.steps[step.index] = replace(step, held=TimeWindow(at_s, at_s))

    def _fail_fill(self, step: StepEvidence, problem: str, at_s: float) -> None:
        """A stage fails as soon as its idle pods do. Their own results follow the drain, which a stop can cut short."""
        sources = [format_result_source(node, part.kind) for part in step.parts if part.fill_s for node in part.nodes]
        if sources:
            failures = (LoadResult(source, Verdict.FAIL, {}, (problem,)) for source in sources)
            self.steps[step.index] = replace(step, results=(*step.results, *failures))
            self.until_s[step.index] = min(at_s, self.until_s.get(step.index, math.inf))

    def _end_step(self, index: int, at_s: float) -> None:
        """Close the step's window at its first end. Load that ends in its warm-up has no window.

        A result arrives a second or two after its load ends.
        """
        step = self.steps[index]
        has_ended = step.stopped or step.is_cut_short or not all(is_part_source(result.node) for result in step.results)
        if step.held is not None and not has_ended:
            from_s = step.held.from_s
            to_s = min(at_s, self.until_s[index])
            held = TimeWindow(from_s, to_s) if to_s > from_s else None
            self.steps[index] = replace(step, held=held)

    def _stop_step(self, at_s: float) -> None:
        self.stopped_s = at_s
        if self.current_step is not None and self.clean_s is None:
            self._end_step(self.current_step, at_s)
            step = self.steps[self.current_step]
            self.steps[self.current_step] = replace(step, stopped=True, results_before_stop=step.results)

    @property
    def is_soaking(self) -> bool:
        """Whether the last step is a soak."""
        return self.current_step is not None and self.step_info[self.current_step].kind in SOAK_KINDS

    def end_soak_early(self, until_s: float) -> None:
        """End the measurement at the last contact. Later timeouts may be those of the operator's own network."""
        assert self.current_step is not None
        if self.stopped_s is None:
            self._stop_step(until_s)
        assert self.stopped_s is not None
        step = self.steps[self.current_step]
        held = step.held
        if held is not None and until_s < held.to_s:
            held = TimeWindow(held.from_s, until_s) if until_s > held.from_s else None
        self.steps[self.current_step] = replace(step, held=held, measured_until_s=min(until_s, self.stopped_s))
        if self.clean_s is not None:
            self.cleaning_s = min(self.cleaning_s, max(self.clean_s, until_s))

    def _add_proof(self, at_s: float) -> None:
        """Ignore proofs from the cleanup: they belong to no step."""
        is_running = self.stopped_s is None and at_s <= self.cleaning_s
        step = None if self.current_step is None else self.steps[self.current_step]
        if step is not None and (step.results or step.is_cut_short) and is_running:
            self.clean_s = at_s


def _build_phase_evidence(
    builder: _EvidenceBuilder, name: str, kind: str, series: Mapping[tuple[str, str], SignalSeries], end_s: float
) -> PhaseEvidence:
    plan, indexes = builder.plan, [s.index for s in builder.step_info.values() if (s.phase, s.kind) == (name, kind)]
    steps = tuple(_drop_open_window(builder.steps[index]) for index in indexes)
    first, last = steps[0].index, steps[-1].index
    # Steps that were dropped or skipped leave gaps in the indexes.
    after = builder.idle_before.get(min((index for index in builder.steps if index > last), default=-1))
    if last == max(builder.steps) and builder.clean_s is not None:
        after = TimeWindow(builder.clean_s, min(end_s, builder.cleaning_s))
    before = builder.idle_before.get(first)
    if before is not None:
        before = replace(before, from_s=max(before.from_s, builder.baseline_from_s.get(name, 0.0)))
    from_s = steps[0].ordered_s if before is None else before.from_s
    to_s = math.inf if after is None else after.to_s
    last_start_s = steps[-1].ordered_s
    later_trials = [trial for other, trials in builder.trials.items() if other != name for trial in trials]
    silence_note = ""
    if plan.tolerate_silence_s and plan.beat_timeout_s:
        silence_note = describe_tolerated_silence(plan.tolerate_silence_s, plan.beat_timeout_s)
    evidence = PhaseEvidence(name, kind, steps, series, before, after, plan.storage_apart, plan.workers_only)
    return replace(
        evidence,
        ramp=plan.ramps.get(name),
        ramp_stop=builder.ramp_stops.get(name),
        objective=plan.get_objective(name),
        is_objective_written=name in plan.objectives,
        is_probe_shared=name in plan.shared_probe_phases,
        context_hosts=_find_context_hosts(plan, kind, steps),
        anchor_unix_s=builder.anchor_unix_s,
        is_probe_planned=bool(plan.probe_rate_per_s),
        has_readyz_figures=builder.has_readyz_figures,
        trials=tuple(builder.trials.get(name, ())),
        has_later_good_check=_has_good_check([trial for trial in later_trials if trial.from_s > last_start_s]),
        etcd_members=records.get_etcd_members(plan),
        has_probe_writes=name in plan.probe_write_phases,
        silences=tuple(silence for silence in builder.silences if silence.to_s > from_s and silence.from_s < to_s),
        silence_note=silence_note,
    )


def _has_good_check(trials: Sequence[SearchTrial]) -> bool:
    """Return whether the first watch among the trials passed. In a journal without credit, any good trial counts."""
    for trial in trials:
        if trial.credit is None and trial.is_good:
            return True
        if trial.credit is not None and trial.purpose is TrialPurpose.IDLE_AFTER:
            return trial.is_good
    return False


def _build_shared_fill_evidence(builder: _EvidenceBuilder, held: PhaseEvidence) -> list[PhaseEvidence]:
    """Return the evidence of a search that has no step of its own, because the fill of `held` answered it."""
    step, ramps = held.steps[0], builder.plan.ramps
    kinds = {planned.phase: planned.kind for planned in builder.plan.steps}
    for name, trials in builder.trials.items():
        has_own_step = any(info.phase == name for info in builder.step_info.values())
        if not has_own_step and name in kinds and trials[0].step == step.index:
            filled = replace(step, held=TimeWindow(trials[0].from_s, trials[0].to_s))
            # The idle checks around that step count for both answers.
            around = [trial for trial in held.trials if trial.step in (None, step.index)]
            shared = tuple(trials[0] if trial.step == step.index else trial for trial in around)
            # What missed after the fill belongs to the hold, or to a later phase.
            after = TimeWindow(trials[0].to_s, trials[0].to_s)
            evidence = replace(held, phase=name, kind=kinds[name], steps=(filled,), before=None, after=after)
            return [replace(evidence, ramp=ramps.get(name), ramp_stop=builder.ramp_stops.get(name), trials=shared)]
    return []


def _find_context_hosts(plan: Plan, kind: str, steps: Sequence[StepEvidence]) -> frozenset[str]:
    """Return the bystanders that have an etcd. Under disk load they count, because they may share the storage."""
    workload = WORKLOADS_BY_KIND.get(kind)
    if workload is None or workload.touches_storage:
        return frozenset()
    members = records.get_etcd_members(plan)
    if not members and not plan.workers_only:
        return frozenset()  # An old inventory may list the cluster's external etcd as bystanders.
    hosts = set(plan.sources.get(analysis.FSYNC_MEAN_SIGNAL, ())) - set(members)
    for step in steps:
        hosts.difference_update(step.nodes, *(part.nodes for part in step.parts))
    return frozenset(hosts)


def _drop_open_window(step: StepEvidence) -> StepEvidence:
    """If the journal lacks the end of the load, its duration is unknown."""
    return replace(step, held=None) if step.held and not step.held.length_s else step


def evaluate_phases(journal: Journal) -> tuple[PhaseResult, ...]:
    """Return a result for every phase of the suite: the one that the run stored, or else its analysis."""
    replay = replay_journal(journal)
    stored, is_whole = records.parse_stored_results(replay.note_data.get(RecordKind.RESULTS, {}))
    if is_whole:
        return tuple(stored.values())
    results = list_phase_results(replay.progress, evaluate_started_phases(journal, collect_evidence(journal)))
    return tuple(stored.get(result.phase, result) for result in complete_search_results(journal, results))


def evaluate_latest_stage(journal: Journal) -> SoakStage:
    """Evaluate the stage that a run has just held, as its report will. The hosts must be proven clean by now."""
    phase = collect_evidence(journal)[-1]
    share = get_share(phase.steps[-1].params)
    unknown = SoakStage(phase.phase, share, Verdict.UNKNOWN, "the journal's record of an earlier part is damaged")
    return next((stage for stage in evaluate_in_parts(journal, phase, None).stages if stage.share == share), unknown)


def list_resumable_parts(journal: Journal) -> tuple[SoakPart, ...]:
    """Return the parts of the soak in which the run stopped, for the journal of the run that resumes it."""
    phases = collect_evidence(journal)
    if not phases:
        return read_earlier_parts(journal)
    end = find_early_end(journal)
    return () if phases[-1].kind not in SOAK_KINDS or end is None else list_parts(journal, phases[-1], end)


# Wall-clock load times of phases, for Prometheus queries.


def get_phase_spans(journal: Journal) -> tuple[TimeSpan, ...]:
    """Return a span for each planned phase, from its first step's hold to the end of its last.

    A phase without load has a `problem` instead.
    """
    started = {span.name: span for span in list_load_spans(journal)}
    return tuple(
        started.get(result.phase) or TimeSpan(result.phase, 0.0, 0.0, result.measured)
        for result in evaluate_phases(journal)
    )


def list_load_spans(journal: Journal) -> list[TimeSpan]:
    """Return the spans of the phases that started, without evaluating them."""
    anchor_unix_s = journal.header.anchor_unix_s if journal.header else 0.0
    return [_get_load_span(phase, anchor_unix_s) for phase in collect_evidence(journal)]


def _get_load_span(phase: PhaseEvidence, anchor_unix_s: float) -> TimeSpan:
    held = [step.held for step in phase.steps if step.held is not None]
    if not held:
        return TimeSpan(phase.phase, 0.0, 0.0, "the load never reached its hold, or the journal ends during it")
    return TimeSpan(phase.phase, anchor_unix_s + held[0].from_s, anchor_unix_s + held[-1].to_s)


# The load that phases sustained, from which soak levels are derived.

_AmountAndReason = tuple[float | None, str]


def list_sustained_loads(report: RunReport) -> tuple[SustainedLoad, ...]:
    """Return the sustained loads of this run and of the runs that it resumes.

    Only a passed phase gives an amount. An inconclusive ramp with a knee appears twice: without an amount, and with the
    knee.
    """
    return (*(report.continued.sustained if report.continued else ()), *_iter_sustained_loads(report))


def _iter_sustained_loads(report: RunReport) -> Iterator[SustainedLoad]:
    for phase in report.phases:
        steps = [step for step in report.steps if step.phase == phase.phase]
        if phase.search is not None:
            nodes, params = (steps[0].nodes, steps[0].params) if steps else ((), {})
            if load := derive_search_load(report.run, phase, nodes, params):
                yield load
            continue
        if not steps or (phase.kind == CPU and not phase.is_cpu_ramp):
            continue
        identity = (report.run, phase.phase, phase.kind, steps[0].nodes)
        if share := derive_capacity_share(phase):
            yield SustainedLoad(*identity, share.amount, share.reason, share.fraction)
        elif phase.kind in (CPU, MEMORY):
            yield from (SustainedLoad(*identity, *entry) for entry in _iter_amounts(phase, steps))


def _iter_amounts(phase: PhaseResult, steps: Sequence[StepFact]) -> Iterator[_AmountAndReason]:
    has_only_upper_bound = phase.capacity is not None and phase.capacity.carried is None
    if phase.verdict is Verdict.PASS and phase.kind == MEMORY and has_only_upper_bound:
        yield None, "it sustained none of its levels"
        return
    if phase.verdict is Verdict.PASS:
        yield _get_sustained_cores(phase) if phase.kind == CPU else _get_sustained_bytes(steps)
        return
    yield None, "it failed" if phase.verdict is Verdict.FAIL else "it was inconclusive"
    if any(measurement.name == KNEE_CORES.name and measurement.value for measurement in phase.measurements):
        yield _get_sustained_cores(phase)


def _get_sustained_cores(phase: PhaseResult) -> _AmountAndReason:
    knee = next((measurement for measurement in phase.measurements if measurement.name == KNEE_CORES.name), None)
    if knee is None or knee.value is None:
        top = phase.no_knee_up_to_cores
        if top is None:
            return None, "its highest load is unknown"
        return (CPU_SHARE * top, f"{CPU_SHARE:.0%} of {format_number(top, 2)} busy cores per node, with no knee")
    description = f"the knee at {format_number(knee.value, 2)} busy cores per node"
    if knee.low and knee.low < CPU_SHARE * knee.value:
        return knee.low, f"the highest step below {description}"
    return CPU_SHARE * knee.value, f"{CPU_SHARE:.0%} of {description}"


def _get_sustained_bytes(steps: Sequence[StepFact]) -> _AmountAndReason:
    """Every step of a passed phase is valid."""
    sizes = [try_parse_size({**memory_stress.DEFAULTS, **step.params}["bytes"]) for step in steps]
    largest = max((size for size in sizes if size), default=None)
    return largest, "the largest allocation that it sustained" if largest else "its allocation size is unknown"
