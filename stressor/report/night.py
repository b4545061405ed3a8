"""What a nightly run came to: what it measured, what that says beside the nights before, and one
exit code for both."""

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
"""Codes of a run that came through. Of any other one nothing may hide the cause."""
SIGNALLED = 128
"""What shells add to the number of the signal that ended a program."""
UNSTARTED = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.LOCK_HELD)
"""Codes of a run that never had load, though it may have a name and a journal."""
_WORST_FIRST = (ExitCode.REGRESSION, ExitCode.FAILED, ExitCode.INCONCLUSIVE, ExitCode.PASS)
_WHY: Mapping[int, str] = {
    ExitCode.USAGE: "options or files are wrong, and nothing was started",
    ExitCode.REFUSED: "it was refused, and nothing was started",
    ExitCode.LOCK_HELD: "another run holds the cluster",
    ExitCode.NOT_PROVEN_DEAD: "LOAD MAY BE ALIVE",
    ExitCode.BREACH: "a limit broke, and load was stopped",
    ExitCode.INTERRUPTED: "it was interrupted",
    ExitCode.TERMINATED: "it was terminated",
}
_REPEATS: Mapping[Repeat, str] = {
    Repeat.SHOWN: "{} again in the same night, and the next one decides",
    Repeat.GONE: "not again in the same night, but {}",
    Repeat.BETWEEN: "{} in the same night, which is neither",
    Repeat.UNKNOWN: "not measured again in the same night",
}


@wire.names("value repeat")
@dataclass(frozen=True, slots=True)
class Seen:
    """What a second run in the same night has measured of a suspect, and what that says."""

    value: float | None
    repeat: Repeat


@dataclass(frozen=True, slots=True)
class Night:
    """`run_code` is what `stressor run` ended with after `took_s`. `name` is the run's; empty: it
    had none, or did not say it. `run`: what is kept of it; None: nothing, and `problem` may say
    why. `found` and `context` are the judgement of `history`, which ends with this run; without
    metrics where nothing was judged. `again` is a second run, of what that suspects, and has no
    history; None: there was none. `seen`: by metric what it says. `unmeasured`: by metric why a
    Prometheus that was asked has no value of it.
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
        """How many figures of this run count, and how many it has."""
        return (0, 0) if self.run is None else counted(self.run)

    @property
    def stopped_code(self) -> int:
        """That of the run; where it came through and a second one was stopped, the second one's.
        One that was not started says nothing of the night."""
        second = self.run_code if self.again is None else self.again.run_code
        is_stopped = second not in (*ENDED, *UNSTARTED)
        return second if self.run_code in ENDED and is_stopped else self.run_code

    @property
    def exit_code(self) -> int:
        """That of the run, unless it came through: then the worse of it and of the judgement. What
        was asked for and not measured is no pass, though it is too new to be judged."""
        if self.stopped_code not in ENDED:
            return self.stopped_code
        asked = ExitCode.INCONCLUSIVE if self.unmeasured else ExitCode.PASS
        codes = (self.run_code, changepoints.exit_code(self.found, 0), asked)
        return next(code for code in _WORST_FIRST if code in codes)


def why(night: Night) -> str:
    """What kept the run from measuring; empty: nothing did."""
    if _was_killed(night):
        return "it was killed, and nobody has proven its load dead"
    if night.run_code not in ENDED:
        return _WHY.get(night.run_code, "it ended with an error")
    if night.problem:
        return night.problem
    if not night.figures[0]:
        return "none of its figures counts"
    return f"Prometheus has no value of {len(night.unmeasured)}" if night.unmeasured else ""


def no_values(night: Night) -> Iterator[str]:
    """Each reason why a Prometheus has no value, once, with the metrics that it is said of."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in night.unmeasured.items():
        by_reason.setdefault(reason, []).append(name)
    for reason, names in by_reason.items():
        who = ", ".join(names) if len(names) <= changepoints.NAMED else f"{len(names)} metrics"
        yield f"{who}: {reason}"


def _was_killed(night: Night) -> bool:
    """By a signal that it does not take: for want of memory, for one."""
    return night.run_code > SIGNALLED and night.run_code not in _WHY


def may_be_alive(night: Night) -> bool:
    """Whether nobody has proven the run's load dead."""
    return night.run_code == ExitCode.NOT_PROVEN_DEAD or _was_killed(night)


def headline(night: Night) -> str:
    """The run in a line. A night without measurement is said to be one."""
    good, total = night.figures
    what = f"{good} of {total} figures count" if good else "a night without measurement"
    return _headed(night, what)


def _headed(night: Night, what: str) -> str:
    name = "no run" if night.run_code in UNSTARTED else "run ?"
    name = f"run {night.name}" if night.name else name
    because = f": {why(night)}" if why(night) else ""
    return f"{name}, exit code {night.run_code}, {what}{because}"


def second(night: Night) -> str:
    """The second run in a line; empty: there was none."""
    what = "of what was suspected"
    return "" if night.again is None else _headed(night.again, what)


def repeats(night: Night) -> dict[str, str]:
    """By metric what a second run says of a suspect."""
    return {name: _REPEATS[o.repeat].format(number(o.value)) for name, o in night.seen.items()}


def text(night: Night) -> str:
    """For a terminal, the verdict last; ends in a newline."""
    return "\n".join(_lines(night)) + "\n"


def _lines(night: Night) -> Iterator[str]:
    yield from row("NIGHT", headline(night))
    if night.problem and night.problem != why(night):
        yield from row("PROBLEM", night.problem)
    for told in no_values(night):
        yield from row("NO VALUE", told)
    if second(night):
        yield from row("AGAIN", second(night))
    if night.history.runs:
        yield from changepoints.body(night.history, night.found, 0, night.context)
    yield RULE
    verdict = of_exit_code(night.exit_code).upper()
    yield from row("VERDICT", f"{verdict}  exit code {night.exit_code}")
    yield from changepoints.reasons(night.history, night.found, 0, repeats(night))
    if next_command(night):
        yield from row("NEXT", next_command(night))


def next_command(night: Night) -> str:
    """What to type now; empty: what the run has said tells more."""
    if may_be_alive(night):
        return f"stressor abort --run {night.name}" if night.name else "stressor abort"
    if night.again and may_be_alive(night.again):
        return next_command(night.again)
    if night.name:
        return f"stressor report {night.name}"
    return "stressor preflight" if night.run_code == ExitCode.REFUSED else ""


def as_json(night: Night) -> str:
    """One object, ending in a newline: the run, and what `changepoints` has of the history."""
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
