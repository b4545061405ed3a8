"""`stressor run --resume RUN`: what is left of a suite after a run that did not come to its end.

It is a new run, with a name, guards and tombstones of its own: nothing starts load again in the
old one (I3). The old journal says which phases were planned, which began, and what came of them.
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
    """`gone_on` with the journal of `run`; None: no run is gone on with."""
    if run is None:
        return source, None
    return gone_on(fold(read(journal_of(run))), source)


def gone_on(report: RunReport, source: Source) -> tuple[Source, Continued]:
    """`source` with the phases after the last one that began in the run of `report`, and what is
    known from there. A soak that stands on others gets its levels from them.

    Raises ConfigError where that was of another suite, cluster or phase file, and Refused where
    nothing is left to be run.
    """
    names = left(report.phases, {step.phase for step in report.steps})
    _refuse_other(report, source, names)
    known = tuple(phase for phase in all_phases(report) if phase.phase not in names)
    phases = (phase for phase in source.suite.phases if phase.name in names)
    wanted, skipped = go_on(phases, {phase.phase: phase.verdict for phase in known})
    if not wanted:
        why = "; ".join(f"{one.phase} is skipped: {one.why}" for one in skipped)
        told = why or "it began its last phase"
        raise Refused(f"REFUSED: nothing of run {report.run} is left to be run: {told}")
    continued = Continued(report.run, known, skipped, borne(report))
    if source.fixed:
        return _as_agreed(report.run, source, wanted), continued
    return narrowed(_levelled(source, continued.borne), wanted), continued


def onward(run: str, source: Source) -> str:
    """The command for the phases that `run`, of `source`, leaves to another one; empty without."""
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
    """A plan file has no steps of the phases that it leaves to later: nobody has agreed to them."""
    agreed = tuple(name for name in wanted if any(s.phase == name for s in source.plan.steps))
    if agreed == wanted:
        return narrowed(source, wanted)
    text = f"{source.path} has no steps of {', '.join(one for one in wanted if one not in agreed)}"
    if not agreed:
        raise Refused(f"REFUSED: {text}. Nothing was started.\n  -> {onward(run, source)}")
    note = f"{text}: plan that afterwards, with --phases and --levels-from"
    return narrowed(replace(source, notes=(*source.notes, note)), agreed)


def _refuse_other(report: RunReport, source: Source, names: tuple[str, ...]) -> None:
    there = {phase.name for phase in source.suite.phases}
    pairs = (
        ("cluster", report.cluster, source.inventory.cluster),
        ("suite", report.suite, source.suite.name),
    )
    wrong = [f"was of {what} {then}, not {now}" for what, then, now in pairs if then != now]
    if not source.phases:  # Else somebody has said which of them are wanted.
        missing = (name for name in names if name not in there)
        wrong += [f"has a phase `{name}`, which is not there" for name in missing]
    if wrong:
        raise ConfigError(tuple(f"{source.path}: --resume: run {report.run} {w}" for w in wrong))
