"""Render a nightly result as JUnit or Markdown. A metric that was not measured never passes."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple
from xml.etree import ElementTree

from stressor.base.common.markup import count_cases, escape_markdown, render_markdown_table, render_test_suite
from stressor.base.common.text import escape_unprintable, format_timestamp, qualify_command
from stressor.base.errors import ExitCode
from stressor.base.stats.changepoint import ChangeStatus
from stressor.measure.notify.messages import SAFE_URL
from stressor.track.nightly.result import (
    NightlyResult,
    RerunOutcome,
    describe_missed_requests,
    describe_missing_values,
    describe_rerun_checks,
    describe_run_problem,
    format_nightly_verdict,
    format_rerun_headline,
    format_run_headline,
    suggest_next_command,
)
from stressor.track.regression import verdict_render
from stressor.track.regression.judge import Outcome
from stressor.track.regression.render import describe_causes, format_ack_terms
from stressor.track.regression.tracking import Regression

_WORST_CASE_FIRST = ("failure", "error", "skipped", "system-out")
_KINDS_BY_STATUS = {
    ChangeStatus.CONFIRMED: "failure",
    ChangeStatus.UNDECIDED: "error",
    ChangeStatus.SUSPECT: "error",
    ChangeStatus.RESOLVED: "system-out",
}
_KINDS_BY_OUTCOME = {Outcome.UNKNOWN: "error", Outcome.SKIPPED: "skipped", Outcome.NOT_WORSE: "system-out"}


class _CaseOutcome(NamedTuple):
    """`kind` is the name of JUnit's element."""

    name: str
    kind: str
    message: str
    text: str = ""


def render_nightly_junit(nightly: NightlyResult) -> str:
    """Render one test suite, with a case for each run and each metric."""
    cases = [_build_run_case(nightly), *_build_rerun_case(nightly), *_build_metric_cases(nightly)]
    attributes = {"skipped": count_cases(cases, "skipped"), "time": f"{nightly.took_s:.3f}"}
    name = "nightly"
    if nightly.run is not None:
        attributes["timestamp"] = format_timestamp(nightly.run.started_unix_s).removesuffix("Z")
        name = f"{nightly.run.cluster}.{nightly.run.suite}"
    return render_test_suite("stressor nightly", name, cases, **attributes)


def _build_run_case(nightly: NightlyResult) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name="run", time=f"{nightly.took_s:.3f}")
    if describe_run_problem(nightly):
        _add_outcome(case, "error", describe_run_problem(nightly), format_run_headline(nightly))
    elif nightly.run_exit_code == ExitCode.FAILED:
        _add_outcome(case, "failure", "a phase failed", format_run_headline(nightly))
    elif nightly.run_exit_code == ExitCode.INCONCLUSIVE:
        _add_outcome(case, "error", "a phase has no valid measurement", format_run_headline(nightly))
    if missed := describe_missed_requests(nightly):
        ElementTree.SubElement(case, "system-out").text = "\n".join(map(escape_unprintable, missed))
    return case


def _build_rerun_case(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    """An inconclusive rerun is skipped; a stopped one is an error."""
    if nightly.rerun is not None:
        case = ElementTree.Element("testcase", name="run once more", time=f"{nightly.rerun.took_s:.3f}")
        if problem := describe_run_problem(nightly.rerun):
            is_stopped = nightly.combined_run_code != nightly.run_exit_code
            _add_outcome(case, "error" if is_stopped else "skipped", problem, format_rerun_headline(nightly))
        yield case


def _build_metric_cases(nightly: NightlyResult) -> Iterable[ElementTree.Element]:
    """A metric has one case, with its worst outcome."""
    outcomes = [*_list_regression_outcomes(nightly), *_list_value_outcomes(nightly)]
    cases: dict[str, ElementTree.Element] = {}
    for name, kind, message, text in sorted(outcomes, key=lambda outcome: _WORST_CASE_FIRST.index(outcome.kind)):
        if name not in cases:
            cases[name] = ElementTree.Element("testcase", name=escape_unprintable(name))
            _add_outcome(cases[name], kind, message, text or message)
    return cases.values()


def _list_regression_outcomes(nightly: NightlyResult) -> Iterator[_CaseOutcome]:
    for regression in nightly.history.regressions:
        text = "; ".join(_describe_regression(nightly, regression))
        for name in regression.metrics:
            kind, message = _KINDS_BY_STATUS[regression.status], _summarize(regression, name)
            if regression.ack is not None and nightly.history.is_acknowledged(regression):
                kind, message = "skipped", f"acknowledged until {format_ack_terms(regression.ack)}"
            elif regression.status is ChangeStatus.SUSPECT and name in nightly.rerun_checks:
                message += f": {describe_rerun_checks(nightly)[name]}"
                kind = "system-out" if nightly.rerun_checks[name].outcome is RerunOutcome.REFUTED else kind
            yield _CaseOutcome(name, kind, message, text)


def _list_value_outcomes(nightly: NightlyResult) -> Iterator[_CaseOutcome]:
    for name, reason in nightly.unmeasured.items():
        yield _CaseOutcome(name, "error", reason)
    for phase in nightly.history.phases:
        if reason := phase.series_break or phase.run.phase.invalid_reason:
            yield _CaseOutcome(phase.run.phase.phase, "error", reason)
        for judgement in phase.judgements:
            # A worse value has the case of its regression.
            if kind := _KINDS_BY_OUTCOME.get(judgement.outcome):
                if nightly.passes_early_times and judgement.is_too_early:
                    kind = "skipped"
                detail = judgement.reason or f"within {verdict_render.format_bound(judgement)}"
                message = ": ".join(filter(None, (verdict_render.format_change(phase.run, judgement), detail)))
                yield _CaseOutcome(phase.format_name(judgement), kind, message)


def _summarize(regression: Regression, name: str) -> str:
    change = verdict_render.format_change(regression.first, regression.metrics[name]) or "grew"
    return f"{change} since {format_timestamp(regression.first.run.started_unix_s)}, {regression.status}"


def _describe_regression(nightly: NightlyResult, regression: Regression) -> Iterator[str]:
    history = nightly.history
    yield f"between {history.runs[regression.last_before].run} and {regression.first.run.run}"
    yield from verdict_render.describe_metrics(regression)
    yield from verdict_render.describe_status(history, regression)
    yield from describe_causes(history.causes.get(regression.first_after))


def _add_outcome(case: ElementTree.Element, kind: str, message: str, text: str = "") -> None:
    """Always set the text: viewers hide an element without it."""
    if kind == "system-out":
        ElementTree.SubElement(case, kind).text = escape_unprintable(message)
        return
    element = ElementTree.SubElement(case, kind, message=escape_unprintable(message))
    if kind != "skipped":
        is_regression = kind == "failure" and case.get("name") != "run"
        element.set("type", "regression" if is_regression else kind)
        element.text = escape_unprintable(text)


# Markdown, for a CI step summary, an issue or a chat.

MAX_SUMMARY_BYTES = 900_000
"""GitHub rejects a step summary above 1 MiB (docs.github.com, "Workflow commands")."""
_SUMMARY_COLUMNS = ("Metric", "Change", "Since", "Status")
_TRUNCATION_NOTE = "Truncated. Run `stressor changepoints` for the rest."


def render_nightly_markdown(nightly: NightlyResult) -> str:
    """Render regressions first, in at most MAX_SUMMARY_BYTES."""
    return "".join(f"{line}\n" for line in _truncate_lines(_render_markdown_lines(nightly)))


def _truncate_lines(lines: Iterable[str]) -> Iterator[str]:
    remaining = MAX_SUMMARY_BYTES - len(_TRUNCATION_NOTE) - 3
    for line in lines:
        remaining -= len(line.encode()) + 1
        if remaining < 0:
            yield from ("", _TRUNCATION_NOTE)
            return
        yield line


def _render_markdown_lines(nightly: NightlyResult) -> Iterator[str]:
    scope = f": {nightly.run.suite} on {nightly.run.cluster}" if nightly.run else ""
    yield f"## Nightly{escape_markdown(scope)}"
    yield ""
    verdict = format_nightly_verdict(nightly)
    yield f"**{verdict}** (exit code {nightly.exit_code}): {escape_markdown(format_run_headline(nightly))}"
    commands = {
        "Next": suggest_next_command(nightly),
        "Or run only the phases that were not refused": nightly.other_phases_command,
        "To follow the run's advice": nightly.advised_command,
    }
    for label, command in commands.items():
        if command:
            yield from ("", f"{label}: {escape_markdown(qualify_command(command))}")
    if missed := describe_missed_requests(nightly):
        yield from ("", "Failed and slow requests:", "")
        yield from (f"- {escape_markdown(description)}" for description in missed)
    yield from _render_rerun(nightly)
    yield from _render_regressions(nightly)
    rows = [
        *verdict_render.list_rows(nightly.history),
        *(("NO VALUE", text) for text in describe_missing_values(nightly)),
    ]
    if rows:
        yield from ("", "### Scope", "")
        yield from (f"- {label}: {escape_markdown(text)}" for label, text in rows)


def _render_rerun(nightly: NightlyResult) -> Iterator[str]:
    if nightly.rerun:
        yield from ("", f"Rerun: {escape_markdown(format_rerun_headline(nightly))}")
    descriptions = describe_rerun_checks(nightly)
    if descriptions:
        yield ""
    yield from (
        f"- {escape_markdown(name)}: {escape_markdown(description)}" for name, description in descriptions.items()
    )


def _render_regressions(nightly: NightlyResult) -> Iterator[str]:
    history, rows = nightly.history, []
    confirmed = history.list_regressions(ChangeStatus.CONFIRMED)
    regressions = sorted(history.regressions, key=lambda item: item not in confirmed)
    for regression in regressions:
        status = "acknowledged" if history.is_acknowledged(regression) else regression.status
        when = format_timestamp(regression.first.run.started_unix_s)
        for name, judgement in regression.metrics.items():
            rows.append((name, verdict_render.format_change(regression.first, judgement), when, status))
    if rows:
        yield ""
        yield from render_markdown_table(_SUMMARY_COLUMNS, rows)
    for regression in regressions:
        yield from ("", f"### {escape_markdown(regression.phase)}", "")
        yield from (f"- {escape_markdown(text)}" for text in _describe_regression(nightly, regression))
        if url := regression.first.run.job.build_url:
            yield f"- first bad run: {format_link(url)}"


def format_link(cell: str) -> str:
    """Format a URL as a link, and anything else as plain text."""
    return f"<{cell}>" if SAFE_URL.fullmatch(cell) else escape_markdown(cell)
