"""The result of a nightly run: its measurements, their evaluation against the history, and one exit code."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from stressor.base import wire
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import (
    RULE,
    NextStep,
    format_compact,
    format_item,
    format_next_step,
    format_row,
    render_json_document,
)
from stressor.base.common.verdict import exit_code_to_verdict, format_verdict
from stressor.base.errors import COMPLETED_CODES, NOT_STARTED_CODES, SIGNAL_EXIT_BASE, ExitCode
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.objective.render import describe_phase_misses
from stressor.base.stats.changepoint import ChangeStatus
from stressor.load.plan.advised_options import render_advised_command, render_other_phases_command
from stressor.load.run.child_output import (
    RunOutput,
)
from stressor.track.history.model import StoredRun
from stressor.track.history.render import count_valid_measurements
from stressor.track.nightly import run_details
from stressor.track.regression import verdict_render
from stressor.track.regression.metric_view import verdict_to_dict
from stressor.track.regression.render import EXIT_CODES, group_metrics_by_reason
from stressor.track.regression.tracking import Regression
from stressor.track.regression.verdict import HistoryVerdict


class RerunOutcome(StrEnum):
    """The rerun's value is worse, is shown not to be, cannot be told, or is missing."""

    REPRODUCED = "shown"
    REFUTED = "gone"
    INCONCLUSIVE = "between"
    UNKNOWN = "unknown"


_WORST_FIRST = (ExitCode.REGRESSION, ExitCode.FAILED, ExitCode.INCONCLUSIVE, ExitCode.PASS)
_EXIT_REASONS: Mapping[int, str] = {
    ExitCode.USAGE: "invalid options or files; nothing was started",
    ExitCode.REFUSED: "the run was refused; nothing was started",
    ExitCode.LOCK_HELD: "another run holds the cluster lock",
    ExitCode.NOT_PROVEN_DEAD: "LOAD MAY BE ALIVE",
    ExitCode.BREACH: "a limit was breached and the load was stopped",
    ExitCode.INTERRUPTED: "the run was interrupted",
    ExitCode.TERMINATED: "the run was terminated",
}
_RERUN_TEMPLATES: Mapping[RerunOutcome, str] = {
    RerunOutcome.REPRODUCED: "reproduced by the rerun{}; the next nightly run decides",
    RerunOutcome.REFUTED: "not reproduced by the rerun{}",
    RerunOutcome.INCONCLUSIVE: "the rerun was inconclusive{}",
    RerunOutcome.UNKNOWN: "not measured by the rerun",
}


@wire.names(renamed={"outcome": "repeat"})
@dataclass(frozen=True, slots=True)
class RerunCheck:
    """The rerun's value for a suspected metric, and what it shows."""

    value: float | None
    outcome: RerunOutcome


@dataclass(frozen=True, slots=True)
class NightlyResult:
    """The result of a nightly run.

    `run_id` is empty if the run did not report one. `run` is None if it was not stored; `problem` may say why.
    `history` ends with this run, and `updates` are those of its regressions that are still to be sent.
    `rerun` has no history. `unmeasured` maps each Prometheus metric without a
    value to the reason. `report` is the JSON document of the run, and `options` are those that it got.
    With `pass_while_learning`, a history is not inconclusive for lacking an earlier run, or the variation of its times.
    `other_phases_command` runs the phases that a refusal does not concern, and `advised_command` has the settings that
    an inconclusive run advises. `store_name` is the database of --store, if given, without its password.
    """

    run_exit_code: int
    took_s: float
    run_id: str = ""
    run: StoredRun | None = None
    problem: str = ""
    history: HistoryVerdict = field(default_factory=HistoryVerdict)
    updates: Sequence[Regression] = ()
    rerun: NightlyResult | None = None
    rerun_checks: Mapping[str, RerunCheck] = field(default_factory=dict)
    unmeasured: Mapping[str, str] = field(default_factory=dict)
    refusal_code: str | None = None
    report: RunOutput = field(default_factory=RunOutput)
    options: RunOptions = field(default_factory=RunOptions)
    pass_while_learning: bool = False
    other_phases_command: str = ""
    advised_command: str = ""
    store_name: str = ""

    @property
    def is_learning(self) -> bool:
        """Whether the run was measured and stored, but has no earlier run to be compared with."""
        return self.history.is_learning and not self.problem

    @property
    def passes_early_times(self) -> bool:
        return self.pass_while_learning and self.history.lacks_only_variation

    @property
    def is_suspect_refuted(self) -> bool:
        """Whether the rerun has shown every suspected value not to be worse."""
        return {check.outcome for check in self.rerun_checks.values()} == {RerunOutcome.REFUTED}

    @property
    def measurement_counts(self) -> tuple[int, int]:
        """The number of valid measurements and the total."""
        return (0, 0) if self.run is None else count_valid_measurements(self.run)

    @property
    def combined_run_code(self) -> int:
        """The run's exit code, or the rerun's if the run completed and the rerun started but was stopped."""
        rerun_code = self.run_exit_code if self.rerun is None else self.rerun.run_exit_code
        is_stopped = rerun_code not in (*COMPLETED_CODES, *NOT_STARTED_CODES)
        return rerun_code if self.run_exit_code in COMPLETED_CODES and is_stopped else self.run_exit_code

    @property
    def exit_code(self) -> int:
        """The worst of run and evaluation, or the run's code if it did not complete.

        A Prometheus metric without a value is inconclusive even if it is too new to evaluate.
        """
        if self.combined_run_code not in COMPLETED_CODES:
            return self.combined_run_code
        queries_code = ExitCode.INCONCLUSIVE if self.unmeasured else ExitCode.PASS
        history = self.history
        if self.is_suspect_refuted:
            regressions = [item for item in history.regressions if item.status is not ChangeStatus.SUSPECT]
            history = replace(history, regressions=regressions)
        history_code = EXIT_CODES[history.verdict]
        if self.pass_while_learning and not self.problem and (history.is_learning or history.lacks_only_variation):
            history_code = ExitCode.PASS
        codes = (self.run_exit_code, history_code, queries_code)
        return next(code for code in _WORST_FIRST if code in codes)


def format_nightly_verdict(nightly: NightlyResult) -> str:
    """Return the verdict as people read it. A stopped rerun does not hide what the first run found (I12)."""
    verdict = exit_code_to_verdict(nightly.exit_code)
    rerun_stop = None if nightly.rerun is None else nightly.rerun.report.operator_stop
    if rerun_stop is None:
        return format_verdict(verdict, nightly.report.operator_stop)
    rerun_label = format_verdict(verdict, rerun_stop)
    first_verdict = exit_code_to_verdict(replace(nightly, rerun=None).exit_code)
    return f"FAIL; rerun {rerun_label}" if first_verdict is Verdict.FAIL else rerun_label


def describe_run_problem(nightly: NightlyResult) -> str:
    """Return why measurements are missing, or ""."""
    if _was_killed(nightly):
        return "the run was killed, and its load is not proven dead"
    if nightly.refusal_code == "follow-up-aborted":
        return "an abort arrived after the first run started; nothing more was started"
    operator_stop = nightly.report.operator_stop
    if operator_stop is not None:
        return f"the run was {format_verdict(exit_code_to_verdict(nightly.run_exit_code), operator_stop).lower()}"
    stop = nightly.report.stop
    if nightly.run_exit_code == ExitCode.BREACH and stop and stop.reason == StopReason.ABORTED_ELSEWHERE:
        return "the run was aborted and the load was stopped"
    if nightly.run_exit_code not in COMPLETED_CODES:
        return _EXIT_REASONS.get(nightly.run_exit_code, "the run ended with an error")
    if nightly.problem:
        return nightly.problem
    if not nightly.measurement_counts[0]:
        return "no measurement is valid"
    return f"Prometheus returned no value for {len(nightly.unmeasured)} metric(s)" if nightly.unmeasured else ""


def describe_run_details(nightly: NightlyResult) -> Iterator[str]:
    """Yield why the run was refused, or how it was stopped and what became of etcd."""
    if nightly.run_exit_code in NOT_STARTED_CODES or nightly.report.message is not None:
        return run_details.describe_refusal(nightly.report)
    return run_details.describe_stop(nightly.report)


def describe_missed_requests(nightly: NightlyResult) -> list[str]:
    """Describe the failed and slow requests of the run and of its rerun."""
    lines = describe_phase_misses(nightly.report.all_phases)
    if nightly.rerun is not None:
        lines += [f"rerun of {line}" for line in describe_missed_requests(nightly.rerun)]
    return lines


def describe_missing_values(nightly: NightlyResult) -> Iterator[str]:
    """Yield each reason for a missing Prometheus value once, with its metrics."""
    for reason, subjects in group_metrics_by_reason(nightly.unmeasured).items():
        yield f"{', '.join(subjects)}: {reason}"


def _was_killed(nightly: NightlyResult) -> bool:
    """Return whether an unhandled signal ended the run, such as the OOM killer's."""
    return nightly.run_exit_code > SIGNAL_EXIT_BASE and nightly.run_exit_code not in _EXIT_REASONS


def is_load_possibly_alive(nightly: NightlyResult) -> bool:
    return nightly.run_exit_code == ExitCode.NOT_PROVEN_DEAD or _was_killed(nightly)


def format_run_headline(nightly: NightlyResult) -> str:
    """Summarise the run in one line."""
    valid, total = nightly.measurement_counts
    summary = f"{valid} of {total} measurements valid" if valid else "nothing measured"
    if nightly.run is not None and nightly.run.workers_only:
        summary += ", etcd not watched (workers-only mode)"
    if exclusions := describe_excluded_nodes(nightly.report.excluded_nodes):
        summary += f", {exclusions}"
    return _format_headline(nightly, summary)


def _format_headline(nightly: NightlyResult, summary: str) -> str:
    name = "no run" if nightly.run_exit_code in NOT_STARTED_CODES else "run ?"
    name = f"run {nightly.run_id}" if nightly.run_id else name
    reason = f": {describe_run_problem(nightly)}" if describe_run_problem(nightly) else ""
    return f"{name}, exit code {nightly.run_exit_code}, {summary}{reason}"


def format_rerun_headline(nightly: NightlyResult) -> str:
    """Summarise the rerun in one line; "" if there was none."""
    return "" if nightly.rerun is None else _format_headline(nightly.rerun, "suspected phases only")


def describe_rerun_checks(nightly: NightlyResult) -> dict[str, str]:
    """Describe the rerun's result for each suspected metric."""
    return {
        name: _RERUN_TEMPLATES[check.outcome].format("" if check.value is None else f" ({format_compact(check.value)})")
        for name, check in nightly.rerun_checks.items()
    }


def render_nightly_text(nightly: NightlyResult) -> str:
    """Render for a terminal, with the verdict last."""
    return "\n".join(_render_text_lines(nightly)) + "\n"


def _render_text_lines(nightly: NightlyResult) -> Iterator[str]:
    yield from format_row("NIGHTLY", format_run_headline(nightly))
    if nightly.problem and nightly.problem != describe_run_problem(nightly):
        yield from format_row("PROBLEM", nightly.problem)
    for description in describe_missed_requests(nightly):
        yield from format_row("MISSED", description)
    for description in describe_missing_values(nightly):
        yield from format_row("NO VALUE", description)
    if format_rerun_headline(nightly):
        yield from format_row("RERUN", format_rerun_headline(nightly))
    if nightly.history.runs:
        yield from verdict_render.render_body(nightly.history)
    yield RULE
    verdict = format_nightly_verdict(nightly)
    yield from format_row("VERDICT", f"{verdict}  exit code {nightly.exit_code}")
    yield from verdict_render.render_reasons(nightly.history, describe_rerun_checks(nightly))
    if nightly.is_learning and not nightly.pass_while_learning:
        yield from format_item("use --pass-while-learning to exit 0 on the first night")
    if nightly.passes_early_times:
        yield from format_item("some times cannot be told yet, which --pass-while-learning lets pass")
    if suggest_next_command(nightly):
        yield from format_next_step(NextStep(suggest_next_command(nightly)))
    if nightly.other_phases_command:
        yield from render_other_phases_command(nightly.other_phases_command)
    if nightly.advised_command:
        yield from render_advised_command(nightly.advised_command)


def suggest_next_command(nightly: NightlyResult) -> str:
    """Return the command to run next, or "" if the run's own output is more useful."""
    if is_load_possibly_alive(nightly):
        return f"stressor abort --run {nightly.run_id}" if nightly.run_id else "stressor abort"
    if nightly.rerun and is_load_possibly_alive(nightly.rerun):
        return suggest_next_command(nightly.rerun)
    for run in (nightly, nightly.rerun):
        if run is not None and run.report.recovery and run.report.recovery.next_command:
            return run.report.recovery.next_command
    regression = _find_main_regression(nightly)
    if regression is not None and nightly.combined_run_code == ExitCode.PASS:
        # The run's own report says PASS, because it knows nothing of the history.
        return format_compare_command(nightly, regression)
    if nightly.run_id:
        return f"stressor report {nightly.run_id}"
    if nightly.run_exit_code in (ExitCode.REFUSED, ExitCode.LOCK_HELD):
        return run_details.suggest_after_refusal(nightly.report, nightly.options)
    return ""


def _find_main_regression(nightly: NightlyResult) -> Regression | None:
    """Return the newest confirmed regression, or else the newest that is suspected or undecided."""
    regressions = nightly.history.list_regressions(ChangeStatus.CONFIRMED, ChangeStatus.UNDECIDED, ChangeStatus.SUSPECT)
    return max(regressions, key=lambda item: (item.status is ChangeStatus.CONFIRMED, item.first_after), default=None)


def format_compare_command(nightly: NightlyResult, regression: Regression) -> str:
    """Return the command that compares the last good run with the first bad one."""
    good, bad = nightly.history.runs[regression.last_before], regression.first.run
    store_option = ("--store", nightly.store_name) if nightly.store_name else ()
    return shlex.join(("stressor", "compare", good.run, bad.run, *store_option))


def render_nightly_json(nightly: NightlyResult) -> str:
    """Render the run and the `changepoints` document as one JSON object."""
    valid, total = nightly.measurement_counts
    code = nightly.exit_code
    payload = {
        "run": nightly.run_id or None,
        "run_exit_code": nightly.run_exit_code,
        **({"code": nightly.refusal_code} if nightly.refusal_code else {}),
        **({"workers_only": True} if nightly.run is not None and nightly.run.workers_only else {}),
        "took_s": round(nightly.took_s, 3),
        "figures": total,
        "figures_that_count": valid,
        "not_measured": describe_run_problem(nightly) or None,
        "problem": nightly.problem or None,
        **({"learning": True} if nightly.is_learning else {}),
        "again": _rerun_to_dict(nightly),
        **({"no_value": dict(nightly.unmeasured)} if nightly.unmeasured else {}),
        **verdict_to_dict(nightly.history),
    }
    if missed := describe_missed_requests(nightly):
        payload["missed_requests"] = missed
    if excluded_nodes := nightly.report.excluded_nodes:
        payload["excluded_nodes"] = [wire.to_dict(node) for node in excluded_nodes]
    if nightly.other_phases_command:
        payload["other_phases_command"] = nightly.other_phases_command
    if nightly.advised_command:
        payload["advised_command"] = nightly.advised_command
    return render_json_document(exit_code_to_verdict(code), code, suggest_next_command(nightly) or None, payload)


def _rerun_to_dict(nightly: NightlyResult) -> dict[str, Any] | None:
    rerun = nightly.rerun
    if rerun is None:
        return None
    return {
        "run": rerun.run_id or None,
        "run_exit_code": rerun.run_exit_code,
        "took_s": round(rerun.took_s, 3),
        "not_measured": describe_run_problem(rerun) or None,
        "suspects": [{"metric": name, **wire.to_dict(check)} for name, check in nightly.rerun_checks.items()],
    }
