"""The result of a nightly run: its measurements, their evaluation against the history, and one exit code."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from stressor import wire
from stressor.core.again import Repeat
from stressor.core.changepoint import Judgement
from stressor.core.nights import History
from stressor.core.past import PastRun
from stressor.core.verdict import of_exit_code
from stressor.errors import ExitCode
from stressor.report import changepoints
from stressor.report.changepoints import NOTHING, Context
from stressor.report.document import document
from stressor.report.history import counted
from stressor.report.lines import RULE, number, row

ENDED = (ExitCode.PASS, ExitCode.INCONCLUSIVE, ExitCode.FAILED)
"""Exit codes of a completed run. Any other code is passed on unchanged."""
SIGNALLED = 128
"""Shells add this to the number of the signal that ended a process."""
UNSTARTED = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.LOCK_HELD)
"""Exit codes of a run that never started load, although it may have an ID and a journal."""
_WORST_FIRST = (ExitCode.REGRESSION, ExitCode.FAILED, ExitCode.INCONCLUSIVE, ExitCode.PASS)
_WHY: Mapping[int, str] = {
    ExitCode.USAGE: "invalid options or files; nothing was started",
    ExitCode.REFUSED: "the run was refused; nothing was started",
    ExitCode.LOCK_HELD: "another run holds the cluster lock",
    ExitCode.NOT_PROVEN_DEAD: "LOAD MAY BE ALIVE",
    ExitCode.BREACH: "a limit was breached and the load was stopped",
    ExitCode.INTERRUPTED: "the run was interrupted",
    ExitCode.TERMINATED: "the run was terminated",
}
_REPEATS: Mapping[Repeat, str] = {
    Repeat.SHOWN: "reproduced by the rerun ({}); the next nightly run decides",
    Repeat.GONE: "not reproduced by the rerun ({})",
    Repeat.BETWEEN: "the rerun was inconclusive ({})",
    Repeat.UNKNOWN: "not measured by the rerun",
}


@wire.names("value repeat")
@dataclass(frozen=True, slots=True)
class Seen:
    """The rerun's value for a suspected metric, and what it shows."""

    value: float | None
    repeat: Repeat


@dataclass(frozen=True, slots=True)
class Night:
    """The result of a nightly run.

    `run_id` is empty if the run did not report one. `run` is None if it was not stored; `problem` may say why.
    `evaluations` and `context` describe `history`, which ends with this run. `rerun` has no history. `unmeasured` maps
    each Prometheus metric without a value to the reason.
    """

    run_code: int
    took_s: float
    name: str = ""
    run: PastRun | None = None
    problem: str = ""
    history: History = field(default_factory=lambda: History((), {}))
    found: Mapping[str, Judgement] = field(default_factory=dict)
    context: Context = NOTHING
    again: "Night | None" = None
    seen: Mapping[str, Seen] = field(default_factory=dict)
    unmeasured: Mapping[str, str] = field(default_factory=dict)

    @property
    def figures(self) -> tuple[int, int]:
        """The number of valid measurements and the total."""
        return (0, 0) if self.run is None else counted(self.run)

    @property
    def stopped_code(self) -> int:
        """The run's exit code, or the rerun's if the run completed and the rerun started but was stopped."""
        second = self.run_code if self.again is None else self.again.run_code
        is_stopped = second not in (*ENDED, *UNSTARTED)
        return second if self.run_code in ENDED and is_stopped else self.run_code

    @property
    def exit_code(self) -> int:
        """The worst of run and evaluation, or the run's code if it did not complete.

        A Prometheus metric without a value is inconclusive even if it is too new to evaluate.
        """
        if self.stopped_code not in ENDED:
            return self.stopped_code
        asked = ExitCode.INCONCLUSIVE if self.unmeasured else ExitCode.PASS
        codes = (self.run_code, changepoints.exit_code(self.found, 0), asked)
        return next(code for code in _WORST_FIRST if code in codes)


def why(night: Night) -> str:
    """Return why measurements are missing, or ""."""
    if _was_killed(night):
        return "the run was killed, and its load is not proven dead"
    if night.run_code not in ENDED:
        return _WHY.get(night.run_code, "the run ended with an error")
    if night.problem:
        return night.problem
    if not night.figures[0]:
        return "no measurement is valid"
    return f"Prometheus returned no value for {len(night.unmeasured)} metric(s)" if night.unmeasured else ""


def no_values(night: Night) -> Iterator[str]:
    """Yield each reason for a missing Prometheus value once, with its metrics."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in night.unmeasured.items():
        by_reason.setdefault(reason, []).append(name)
    for reason, names in by_reason.items():
        who = ", ".join(names) if len(names) <= changepoints.NAMED else f"{len(names)} metrics"
        yield f"{who}: {reason}"


def _was_killed(night: Night) -> bool:
    """Return whether an unhandled signal ended the run, such as the OOM killer's."""
    return night.run_code > SIGNALLED and night.run_code not in _WHY


def may_be_alive(night: Night) -> bool:
    return night.run_code == ExitCode.NOT_PROVEN_DEAD or _was_killed(night)


def headline(night: Night) -> str:
    """Summarise the run in one line."""
    good, total = night.figures
    what = f"{good} of {total} measurements valid" if good else "nothing measured"
    return _headed(night, what)


def _headed(night: Night, what: str) -> str:
    name = "no run" if night.run_code in UNSTARTED else "run ?"
    name = f"run {night.name}" if night.name else name
    because = f": {why(night)}" if why(night) else ""
    return f"{name}, exit code {night.run_code}, {what}{because}"


def second(night: Night) -> str:
    """Summarise the rerun in one line; "" if there was none."""
    what = "suspected phases only"
    return "" if night.again is None else _headed(night.again, what)


def repeats(night: Night) -> dict[str, str]:
    """Describe the rerun's result for each suspected metric."""
    return {name: _REPEATS[o.repeat].format(number(o.value)) for name, o in night.seen.items()}


def text(night: Night) -> str:
    """Render for a terminal, with the verdict last."""
    return "\n".join(_lines(night)) + "\n"


def _lines(night: Night) -> Iterator[str]:
    yield from row("NIGHTLY", headline(night))
    if night.problem and night.problem != why(night):
        yield from row("PROBLEM", night.problem)
    for told in no_values(night):
        yield from row("NO VALUE", told)
    if second(night):
        yield from row("RERUN", second(night))
    if night.history.runs:
        yield from changepoints.body(night.history, night.found, 0, night.context)
    yield RULE
    verdict = of_exit_code(night.exit_code).upper()
    yield from row("VERDICT", f"{verdict}  exit code {night.exit_code}")
    yield from changepoints.reasons(night.history, night.found, 0, repeats(night))
    if next_command(night):
        yield from row("NEXT", next_command(night))


def next_command(night: Night) -> str:
    """Return the command to run next, or "" if the run's own output is more useful."""
    if may_be_alive(night):
        return f"stressor abort --run {night.name}" if night.name else "stressor abort"
    if night.again and may_be_alive(night.again):
        return next_command(night.again)
    if night.name:
        return f"stressor report {night.name}"
    return "stressor preflight" if night.run_code == ExitCode.REFUSED else ""


def as_json(night: Night) -> str:
    """Render the run and the `changepoints` document as one JSON object."""
    good, total = night.figures
    code = night.exit_code
    facts = {
        "run": night.name or None,
        "run_exit_code": night.run_code,
        "took_s": round(night.took_s, 3),
        "figures": total,
        "figures_that_count": good,
        "not_measured": why(night) or None,
        "problem": night.problem or None,
        "again": _again(night),
        **({"no_value": dict(night.unmeasured)} if night.unmeasured else {}),
        **changepoints.facts(night.history, night.found, 0, night.context),
    }
    return document(of_exit_code(code), code, next_command(night) or None, facts)


def _again(night: Night) -> dict[str, Any] | None:
    again = night.again
    if again is None:
        return None
    return {
        "run": again.name or None,
        "run_exit_code": again.run_code,
        "took_s": round(again.took_s, 3),
        "not_measured": why(again) or None,
        "suspects": [{"metric": name, **wire.to_dict(one)} for name, one in night.seen.items()],
    }
