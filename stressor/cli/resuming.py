"""`stressor run --resume RUN`: plan the phases that an earlier run did not start.

The result is a new run with a new ID, guards and tombstones; load never restarts in the old one (I3). The old journal
provides the planned phases and their results.
"""

import shlex
from dataclasses import replace

from stressor.cli.plan_source import Source, narrowed, options_of
from stressor.cli.runs import journal_of
from stressor.core.levels import Borne, levelled
from stressor.core.needs import Continued, go_on, left
from stressor.errors import ConfigError, Refused
from stressor.journal import read
from stressor.report.borne import borne
from stressor.report.facts import RunReport
from stressor.report.fold import fold
from stressor.report.scorecard import all_phases
from stressor.workloads import SOAKS


def resumed(run: str | None, source: Source) -> tuple[Source, Continued | None]:
    """Resume from the journal of `run`. If `run` is None, return the source unchanged."""
    if run is None:
        return source, None
    return gone_on(fold(read(journal_of(run))), source)


def gone_on(report: RunReport, source: Source) -> tuple[Source, Continued]:
    """Restrict `source` to the phases after the last one started, and carry over the earlier results.

    Soaks get their levels from the phases that they depend on. Raises ConfigError if the run used another suite,
    cluster or phase file, and Refused if no phases remain.
    """
    names = left(report.phases, {step.phase for step in report.steps})
    _refuse_other(report, source, names)
    known = tuple(phase for phase in all_phases(report) if phase.phase not in names)
    phases = (phase for phase in source.suite.phases if phase.name in names)
    wanted, skipped = go_on(phases, {phase.phase: phase.verdict for phase in known})
    if not wanted:
        why = "; ".join(f"{one.phase} is skipped: {one.why}" for one in skipped)
        told = why or "its last phase already started"
        raise Refused(f"REFUSED: run {report.run} has no phases left to resume: {told}")
    continued = Continued(report.run, known, skipped, borne(report))
    if source.fixed:
        return _as_agreed(report.run, source, wanted), continued
    return narrowed(_levelled(source, continued.borne), wanted), continued


def onward(run: str, source: Source) -> str:
    """Return the command that runs the phases deferred by `run`, or ""."""
    if not source.plan.later:
        return ""
    if not source.fixed:
        # --phases stays: the cluster may lack the hosts for the phases that it left out.
        words = options_of(source)
        return shlex.join(("stressor", "run", source.path, *words, "--resume", run))
    later = tuple(one.name for one in source.plan.later)
    words = options_of(replace(source, phases=later, levels_from=(run,)))
    return shlex.join(("stressor", "plan", source.phasefile, *words))


def _levelled(source: Source, known: tuple[Borne, ...]) -> Source:
    phases = (levelled(one, known) if one.kind in SOAKS and one.stands_on else one for one in source.suite.phases)
    return replace(source, suite=replace(source.suite, phases=tuple(phases)))


def _as_agreed(run: str, source: Source, wanted: tuple[str, ...]) -> Source:
    """Keep only phases with steps in the plan file. Deferred phases were never reviewed."""
    agreed = tuple(name for name in wanted if any(s.phase == name for s in source.plan.steps))
    if agreed == wanted:
        return narrowed(source, wanted)
    text = f"{source.path} has no steps for {', '.join(one for one in wanted if one not in agreed)}"
    if not agreed:
        raise Refused(f"REFUSED: {text}. Nothing was started.\n  -> {onward(run, source)}")
    note = f"{text}: plan them afterwards with --phases and --levels-from"
    return narrowed(replace(source, notes=(*source.notes, note)), agreed)


def _refuse_other(report: RunReport, source: Source, names: tuple[str, ...]) -> None:
    there = {phase.name for phase in source.suite.phases}
    pairs = (
        ("cluster", report.cluster, source.inventory.cluster),
        ("suite", report.suite, source.suite.name),
    )
    wrong = [f"used {what} {then}, not {now}" for what, then, now in pairs if then != now]
    if not source.phases:  # With --phases, the user chose which phases to keep.
        missing = (name for name in names if name not in there)
        wrong += [f"has phase `{name}`, which is not in this file" for name in missing]
    if wrong:
        raise ConfigError(tuple(f"{source.path}: --resume: run {report.run} {w}" for w in wrong))
