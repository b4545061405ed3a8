"""The verdict of a run: one exit code, from which every output derives pass, fail or unknown.

`run` writes its final verdict to the journal, and a recorded verdict never changes. Without that
record, it is computed from the controller's exit code and the results of the phases.
"""

from collections.abc import Iterable
from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.base.common.verdict import merge_verdicts, verdict_to_exit_code
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.notes import RunVerdict
from stressor.engine.journal.values import UNKNOWN_INT
from stressor.measure.report.model import list_inherited_phases


def read_verdict(end: Finish | RunVerdict) -> RunVerdict | None:
    """Return None if the record's exit code is damaged."""
    return None if end.exit_code == UNKNOWN_INT else RunVerdict(end.exit_code, end.summary)


def evaluate_run(
    finish: RunVerdict, phases: tuple[PhaseResult, ...], continued: ResumedRun | None, evidence: Iterable[Verdict]
) -> RunVerdict:
    """The worst of the controller's verdict, the phases, the `evidence` of steps and hosts, and the
    phases of a resumed run. A stopped run keeps the exit code of its stop."""
    if finish.exit_code not in COMPLETED_CODES:
        return finish
    result = _worsen(finish, (phase.verdict for phase in phases), _describe_phases(phases))
    result = _worsen(result, evidence, "a step has no passing result or a host is unverified")
    if continued is not None:
        before = [phase.verdict for phase in list_inherited_phases(continued, phases)]
        result = _worsen(result, before, f"before, in run {continued.run}: {merge_verdicts(before)}")
    return result


def prefer_recorded(recorded: RunVerdict | None, computed: RunVerdict | None) -> RunVerdict | None:
    """The recorded verdict, with a remark if the data evaluates differently now. Nothing replaces
    the exit code that says load may still be running."""
    if recorded is None or computed is None:
        return recorded or computed
    if computed.exit_code == ExitCode.NOT_PROVEN_DEAD:
        return computed
    if computed.exit_code == recorded.exit_code or recorded.exit_code not in COMPLETED_CODES:
        return recorded
    remark = f"evaluated again by this version: {computed.verdict}"
    return replace(recorded, summary=f"{recorded.summary}; {remark}")


def _worsen(result: RunVerdict, verdicts: Iterable[Verdict], reason: str) -> RunVerdict:
    worst = merge_verdicts((result.verdict, *verdicts))
    if worst is result.verdict:
        return result
    return RunVerdict(int(verdict_to_exit_code(worst)), f"{result.summary}; {reason}")


def _describe_phases(phases: tuple[PhaseResult, ...]) -> str:
    waiting = [phase.phase for phase in phases if phase.is_pending]
    measured = merge_verdicts(phase.verdict for phase in phases if phase.phase not in waiting)
    rest = f"; still to be run: {', '.join(waiting)}" if waiting else ""
    return f"what was measured: {measured}{rest}"
