"""Convert a journal into the run record that the history stores."""

import hashlib
import json
import math
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from stressor import __version__
from stressor.base.common.ci import CiJob
from stressor.base.common.lenient_json import get_int, get_mapping, get_mappings, get_number, get_text, get_texts
from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.common.series_names import STEP_REFERENCE, format_step
from stressor.base.errors import COMPLETED_CODES, JournalError
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Plan, Step
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import RecordData, RunReport
from stressor.measure.report.replay.run import replay_journal
from stressor.safety.cluster.config_snapshot import ConfigSnapshot, ConfigTopic, deserialize_snapshot
from stressor.track.history.measurements import (
    has_sound_measurements,
    list_sound_measurements,
    name_ramp_levels,
)
from stressor.track.history.model import (
    ComponentVersion,
    FillConditions,
    RunConditions,
    SearchConditions,
    StoredMeasurement,
    StoredPhase,
    StoredRun,
)
from stressor.track.history.search_answers import add_search_result

_TOLERATION_KEYS = ("tolerations", "control_plane_nodes")
RUN_SPECIFIC_KEYS = (
    "run",
    "namespace",
    "storage_notes",
    "storage_apart",
    "storage_overrides",
    "accepted",
    "accepted_failures",
    "later",
    "levels",
    "probe_note",
    "probe_has_one_object",
    "unmeasured",
    "excluded_nodes",
    "has_readyz_figures",
)
"""Plan keys that differ between runs of the same load."""
_LOAD_KEYS = ("kind", "params", "warm_up_s", "hold_s")
_IGNORED_PARAMS = ("fill_pods", "fill_limit", "count_work")
"""A fill adds fewer pods after an upgrade that adds a DaemonSet, and that upgrade must still be compared. To read
counters adds no load."""


def build_stored_run(journal: Journal, report: RunReport | None = None) -> StoredRun:
    """Evaluate a journal unless its `report` is given. Raises JournalError if it has no run ID."""
    header = journal.header
    if header is None or not header.run:
        raise JournalError("the journal header is missing or damaged; the run may have died at startup")
    report = report or build_report(journal)
    replay = replay_journal(journal)
    plan, plan_data = replay.plan, replay.note_data.get(RecordKind.PLAN, {})
    mask_hosts = _build_host_masker(plan)
    snapshot = deserialize_snapshot(replay.note_data.get(RecordKind.CONFIG_SNAPSHOT, {}))
    return StoredRun(
        run=header.run,
        cluster=header.cluster,
        suite=header.suite,
        started_unix_s=float(header.anchor_unix_s),
        verdict=report.verdict,
        exit_code=report.exit_code,
        plan=hash_plan(plan_data) if plan_data else "",
        version=header.version,
        evaluator_version=__version__,
        job=CiJob(header.revision, header.build_url),
        config_snapshot=snapshot,
        versions=tuple(_parse_versions(replay.note_data.get(RecordKind.VERSIONS, {}))),
        phases=tuple(build_stored_phase(phase, plan, report, mask_hosts, replay.started) for phase in report.phases),
        workers_only=report.plan is not None and report.plan.workers_only,
        conditions=_read_conditions(plan, plan_data, snapshot, report.phases),
        operator_stop=report.operator_stop,
        has_recorded_code=report.exit_code not in COMPLETED_CODES or RecordKind.VERDICT in replay.note_data,
    )


def list_profiled_phases(journal: Journal) -> dict[str, Step]:
    """Return the phases of which the plan asked for a CPU or an allocation profile, each with that step."""
    phases = {}
    for step in replay_journal(journal).plan.steps:
        if step.params.get("cpu_profile") or step.params.get("count_work"):
            phases[step.phase] = step
    return phases


def hash_plan(plan: RecordData) -> str:
    """Return the SHA-256 of a plan without its run-specific keys.

    Tolerations are left out: they do not change the load, so runs with and without them stay comparable.
    """
    stable = {name: value for name, value in plan.items() if name not in RUN_SPECIFIC_KEYS}
    if steps := get_mappings(plan, "steps"):
        stable["steps"] = [{key: value for key, value in step.items() if key not in _TOLERATION_KEYS} for step in steps]
    return hashlib.sha256(json.dumps(stable, sort_keys=True).encode("ascii")).hexdigest()


def _read_conditions(
    plan: Plan, plan_data: RecordData, snapshot: ConfigSnapshot, phases: Sequence[PhaseResult]
) -> RunConditions:
    loads: dict[str, list[object]] = {}
    nodes: dict[str, set[str]] = {}
    fills: dict[str, FillConditions] = {}
    # The hashes are of the data as stored, so that a field which a later release adds does not change them.
    for step in get_mappings(plan_data, "steps"):
        phase = get_text(step, "phase")
        load = loads.setdefault(phase, [get_mapping(plan_data, "ramps").get(phase)])
        params = get_mapping(step, "params")
        load_fields = {**step, "params": {name: params[name] for name in params if name not in _IGNORED_PARAMS}}
        if "fill_pods" in params:
            fills[phase] = FillConditions(get_int(params, "max_pods"), get_number(params, "starts_per_s"))
            # The warm-up follows from the number of pods.
            load_fields["warm_up_s"] = None
        load.append([len(get_texts(step, "nodes")), *map(load_fields.get, _LOAD_KEYS)])
        nodes.setdefault(phase, set()).update(get_texts(step, "nodes"))
    return RunConditions(
        probe_rate_per_s=plan.probe_rate_per_s,
        image=plan.image,
        tools=dict(pair for group in snapshot if group.topic is ConfigTopic.LOAD_TOOLS for pair in group.settings),
        loads={phase: hash_plan({"load": load})[:16] for phase, load in loads.items()},
        searches=_read_search_conditions(plan, phases),
        nodes={phase: tuple(sorted(names)) for phase, names in nodes.items()},
        fills=fills,
    )


def _read_search_conditions(plan: Plan, phases: Sequence[PhaseResult]) -> dict[str, SearchConditions]:
    ramps, by_phase = plan.ramps, {}
    steps = {step.phase: step for step in plan.steps}
    for phase in phases:
        search = phase.search
        if phase.capacity is None or search is None or phase.phase not in ramps or phase.phase not in steps:
            continue
        step, ramp = steps[phase.phase], ramps[phase.phase]
        ceiling = ramp.levels[-1]
        conditions = SearchConditions(
            kind=step.kind,
            params={name: str(value) for name, value in step.params.items() if name not in ceiling.params},
            nodes=step.nodes,
            unit=ramp.unit,
            ceiling=ceiling.value,
            objective=search.objective,
            judged=search.judged,
            ended_by=search.ended_by,
            is_disturbed=search.is_disturbed,
            probe_rate_per_s=plan.search_probe_rate_per_s,
        )
        by_phase[phase.phase] = add_search_result(conditions, phase.capacity, search)
    return by_phase


def _parse_versions(data: RecordData) -> Iterator[ComponentVersion]:
    nodes = get_mapping(data, "nodes")
    for node in filter(None, nodes):
        components = get_mapping(nodes, node)
        versions = ((component, get_text(components, component)) for component in components)
        yield from (ComponentVersion(node, component, version) for component, version in versions if version)


def _build_host_masker(plan: Plan) -> Callable[[str], str]:
    """Return a function that replaces the plan's host names with `*`."""
    names = {*plan.guarded, *(node for step in plan.steps for node in step.nodes)} - {""}
    if not names:
        return str
    alternatives = "|".join(map(re.escape, sorted(names)))
    host = re.compile(rf"(?<![\w.-])(?:{alternatives})(?![\w-]|\.\w)")
    return lambda source: host.sub("*", source)


def build_stored_phase(
    result: PhaseResult,
    plan: Plan,
    report: RunReport,
    mask_hosts: Callable[[str], str],
    started: Sequence[Step],
) -> StoredPhase:
    """`started` has the steps that ran."""
    steps = [step for step in plan.steps if step.phase == result.phase]
    own = [step for step in started if step.phase == result.phase]
    ramp = plan.ramps.get(result.phase)
    is_sound = has_sound_measurements(result, own, 0 if ramp else len(steps))
    result = name_ramp_levels(replace(result, measurements=tuple(list_sound_measurements(result))), ramp, own)
    phase = _renumber_steps(result, steps[0].index) if steps else result
    return StoredPhase(
        phase=phase.phase,
        kind=phase.kind,
        verdict=phase.verdict,
        measured=phase.measured,
        invalid_reason=_get_invalid_reason(phase, report, is_sound=is_sound),
        measurements=tuple(
            StoredMeasurement(measurement, mask_hosts(measurement.source))
            for measurement in _number_duplicates(phase.measurements)
        ),
    )


def _renumber_steps(phase: PhaseResult, first: int) -> PhaseResult:
    """Number the phase's steps from 0, so that adding a step to another phase does not shift its series."""

    def renumber_step(text: str) -> str:
        return STEP_REFERENCE.sub(lambda match: match[1] + format_step(int(match[2]) - first), text)

    measurements = tuple(
        replace(measurement, source=renumber_step(measurement.source)) for measurement in phase.measurements
    )
    return replace(phase, measurements=measurements, reasons=tuple(map(renumber_step, phase.reasons)))


def _get_invalid_reason(phase: PhaseResult, report: RunReport, *, is_sound: bool) -> str:
    """Return why all measurements of the phase are invalid, or "". They are if it ended early, even with FAIL."""
    if report.steps and report.steps[-1].phase == phase.phase:
        if report.stop is not None and phase.was_stopped:
            return f"load was stopped: {report.stop.detail}"
        if report.exit_code is None:
            return "the run did not finish"
    if phase.soak is not None and any(segment.run != report.run for segment in phase.soak.segments):
        return "the soak ran in parts, which are not comparable with an unbroken soak"
    if phase.search is not None and phase.verdict is not Verdict.PASS:
        failures = [finding.text for finding in phase.findings if finding.severity is Verdict.FAIL]
        return "; ".join((*failures, *phase.reasons)) or phase.measured or "the search gave no answer"
    if is_sound:
        return ""
    unknown = (finding.text for finding in phase.findings if finding.severity is Verdict.UNKNOWN)
    return "; ".join(phase.reasons) or next(unknown, "") or phase.measured or "no valid measurement"


def _number_duplicates(measurements: Sequence[Measurement]) -> Iterator[Measurement]:
    """Number measurements that repeat a name and source, as two steps may."""
    seen = set[tuple[str, str]]()
    for measurement in measurements:
        source, number = measurement.source, 1
        while (measurement.name, source) in seen:
            number += 1
            source = f"{measurement.source} ({number})"
        seen.add((measurement.name, source))
        value, low, high = map(_drop_non_finite, (measurement.value, measurement.low, measurement.high))
        yield replace(measurement, source=source, value=value, low=low, high=high)


def _drop_non_finite(value: float | None) -> float | None:
    """Return None for infinity or NaN: a sum of finite values can overflow."""
    return value if value is not None and math.isfinite(value) else None
