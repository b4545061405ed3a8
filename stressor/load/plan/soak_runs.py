"""Find the runs of a soak that was started with --for. Each journal records the soak's inputs before its load."""

import os
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from stressor.access.state.lifeline import get_runs_dir, get_state_dir
from stressor.access.state.lookup import find_journal, find_journal_in
from stressor.base import wire
from stressor.base.common.run_options import RunOptions
from stressor.base.common.units import format_duration_literal
from stressor.base.decoding import decode_record
from stressor.base.errors import ConfigError, JournalError
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.plans import Phase
from stressor.engine.journal.reader import JournalHeader, open_journal, parse_journal, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.sections import iterate_lines
from stressor.load.plan.excluded_nodes import list_operator_exclusions
from stressor.load.plan.levels import resolve_levels
from stressor.load.plan.service import PlanSource
from stressor.load.plan.silence import format_tolerated_silence
from stressor.measure.registry import SOAK_KINDS

_OPENING_LINES = 4
"""The record follows the header, the plan and the verdict rules."""


@wire.names()
@dataclass(frozen=True, slots=True)
class SoakPhase:
    """A soak at its full length: as the phase file and the options gave it, and with its levels in absolute units."""

    written: Phase
    resolved: Phase


@wire.names(optional=["excluded_nodes", "tolerate_silence_s"])
@dataclass(frozen=True, slots=True)
class SoakInputs:
    """What all runs of a soak share. `first_run` identifies the soak, and `number` orders its runs without a clock.

    `overrides`, `levels_from` and `selected` are the values of --set, --levels-from and --phases. `excluded_nodes`
    were passed over when the soak was placed. A resumed run may change `tolerate_silence_s`, which is not load.
    """

    first_run: str
    number: int
    cluster_uid: str
    for_s: float
    overrides: tuple[str, ...]
    levels_from: tuple[str, ...]
    selected: str | None
    phases: dict[str, SoakPhase]
    excluded_nodes: tuple[ExcludedNode, ...] = ()
    tolerate_silence_s: float | None = None


@dataclass(frozen=True, slots=True)
class SoakRun:
    path: Path
    header: JournalHeader
    inputs: SoakInputs


def list_soak_runs(run: str | None) -> tuple[SoakRun, ...]:
    """Return all stored runs of the soak that `run` belongs to, oldest first; nothing for a run without --for."""
    given = None if run is None else _read_soak_run(find_journal(run))
    if given is None:
        return ()
    runs = {given.header.run: given}
    for other_path in filter(None, map(find_journal_in, get_runs_dir(get_state_dir(os.environ)).glob("*"))):
        try:
            other = _read_soak_run(other_path)
        except JournalError as error:
            if other_path.stat().st_mtime < given.header.anchor_unix_s:
                continue
            # It could be a later part, with a failure (I11).
            advice = f"repair it, or move its directory away if it is no part of the soak of run {given.header.run}"
            raise ConfigError((f"--resume: {error}: {advice}",)) from error
        if other is not None and other.inputs.first_run == given.inputs.first_run:
            runs[other.header.run] = other
    return tuple(sorted(runs.values(), key=lambda entry: (entry.inputs.number, entry.header.run)))


def _read_soak_run(path: Path) -> SoakRun | None:
    with open_journal(path) as file:
        opening = parse_journal(b"".join(islice(iterate_lines(file), _OPENING_LINES)), str(path))
    record = next(opening.filter_records((RecordKind.SOAK,)), None)
    if record is None or opening.header is None:
        return None
    try:
        return SoakRun(path, opening.header, decode_record(SoakInputs, record.data))
    except ValueError as error:
        raise JournalError(f"{path}: damaged: invalid {RecordKind.SOAK} record") from error


def select_latest_part(runs: tuple[SoakRun, ...]) -> SoakRun:
    """Return the last run that started load, or else the first. Its journal has the results of all before it."""
    for run in reversed(runs[1:]):
        if any(read_journal(run.path).filter_records((RecordKind.START_LOAD,))):
            return run
    return runs[0]


def inherit_options(options: RunOptions, inputs: SoakInputs) -> RunOptions:
    """Fill in the options that the soak was started with. What is given again is compared once it is planned."""
    return replace(
        options,
        soak_for=options.soak_for or format_duration_literal(inputs.for_s),
        overrides=(*inputs.overrides, *(text for text in options.overrides if text not in inputs.overrides)),
        levels_from=options.levels_from or inputs.levels_from,
        phases=options.phases or inputs.selected,
        tolerate_silence=options.tolerate_silence or format_tolerated_silence(inputs.tolerate_silence_s),
    )


def list_inherited_exclusions(inputs: SoakInputs) -> tuple[ExcludedNode, ...]:
    """A soak that has begun stays on its nodes, even if one that was passed over has recovered."""
    by_operator = list_operator_exclusions(inputs.excluded_nodes)
    return tuple(node for node in inputs.excluded_nodes if inputs.phases or node.name in by_operator)


def collect_soak_inputs(source: PlanSource, run: str, cluster_uid: str, selected: str | None) -> SoakInputs:
    """Return the inputs of a soak that begins with `run`."""
    assert source.soak_for_s is not None
    phases, written = {}, {phase.name: phase for phase in (source.written_suite or source.suite).phases}
    for phase in source.planned_phases:
        if phase.kind in SOAK_KINDS:
            phases[phase.name] = SoakPhase(written[phase.name], resolve_levels(phase, source.inputs.usable))
    inputs = SoakInputs(run, 1, cluster_uid, source.soak_for_s, source.overrides, source.levels_from, selected, phases)
    return replace(
        inputs, excluded_nodes=source.inventory.excluded_nodes, tolerate_silence_s=source.suite.tolerate_silence_s
    )
