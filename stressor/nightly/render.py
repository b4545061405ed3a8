"""Render a nightly result as JUnit or Markdown. A metric that was not measured never passes."""

from collections.abc import Iterable, Iterator, Sequence
from xml.etree import ElementTree

from stressor.common.text import escape_to_ascii, format_compact, format_timestamp
from stressor.errors import ExitCode
from stressor.model import Verdict
from stressor.nightly.result import (
    NightlyResult,
    describe_learning,
    describe_missed_requests,
    describe_missing_values,
    describe_rerun_checks,
    describe_run_problem,
    format_nightly_verdict,
    format_rerun_headline,
    format_run_headline,
    suggest_next_command,
)
from stressor.notify.messages import SAFE_URL
from stressor.regression.render import (
    describe_causes,
    describe_slowdowns,
    describe_unchecked_functions,
    describe_worse_outliers,
    format_ack_terms,
    format_change_delta,
    format_change_levels,
    format_change_since,
    format_change_status,
    format_p_value,
    format_run_count,
    mark_change_runs,
    render_verdict_reasons,
)
from stressor.report.junit import count_cases, render_test_suite
from stressor.report.markdown import escape_markdown, render_markdown_table
from stressor.stats.changepoint import ChangePoint, MetricEvaluation, is_open_regression


def render_nightly_junit(nightly: NightlyResult) -> str:
    """Render one test suite, with a case for each run and each metric."""
    context = nightly.context
    cases = [_build_run_case(nightly), *_build_rerun_case(nightly), *_build_metric_cases(nightly)]
    attributes = {"skipped": count_cases(cases, "skipped"), "time": f"{nightly.took_s:.3f}"}
    if nightly.run is not None:
        attributes["timestamp"] = format_timestamp(nightly.run.started_unix_s).removesuffix("Z")
    name = f"{context.cluster}.{context.suite}" if context.suite else "nightly"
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
        ElementTree.SubElement(case, "system-out").text = "\n".join(map(escape_to_ascii, missed))
    return case


def _build_rerun_case(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    """An inconclusive rerun is skipped; a stopped one is an error."""
    if nightly.rerun is not None:
        case = ElementTree.Element("testcase", name="run once more", time=f"{nightly.rerun.took_s:.3f}")
        if problem := describe_run_problem(nightly.rerun):
            is_stopped = nightly.combined_run_code != nightly.run_exit_code
            _add_outcome(case, "error" if is_stopped else "skipped", problem, format_rerun_headline(nightly))
        yield case


def _build_metric_cases(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    acknowledged = {regression.metric: regression for regression in nightly.context.acknowledged}
    for name, evaluation in nightly.evaluations.items():
        case = ElementTree.Element("testcase", name=escape_to_ascii(name))
        if evaluation.get_verdict() is Verdict.FAIL:
            regressions = filter(is_open_regression, evaluation.changes)
            message = ", ".join(format_change_since(nightly.history, change) for change in regressions)
            _add_outcome(case, "failure", message, _describe_levels(nightly, name, evaluation), "regression")
        elif evaluation.unknown:
            _add_outcome(case, "error", evaluation.unknown, nightly.unmeasured.get(name, evaluation.unknown))
        elif name in acknowledged:
            _add_outcome(case, "skipped", f"acknowledged until {format_ack_terms(acknowledged[name])}")
        elif evaluation.changes:
            reasons = render_verdict_reasons(nightly.history, {name: evaluation}, 0, describe_rerun_checks(nightly))
            summary = " ".join(map(str.strip, reasons))
            output = escape_to_ascii(summary or _describe_levels(nightly, name, evaluation))
            ElementTree.SubElement(case, "system-out").text = output
        elif name in nightly.context.lost_baselines:
            _add_outcome(case, "skipped", "no baseline since the loaded nodes changed")
        yield case
    yield from _build_unevaluated_cases(nightly)


def _build_unevaluated_cases(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    for name, reason in nightly.unmeasured.items():
        if name not in nightly.evaluations:
            case = ElementTree.Element("testcase", name=escape_to_ascii(name))
            _add_outcome(case, "error", reason, reason)
            yield case
    for phase, reason in nightly.context.unchecked_functions.items():
        case = ElementTree.Element("testcase", name=escape_to_ascii(f"{phase}/functions"))
        _add_outcome(case, "skipped", f"not checked: {reason}")
        yield case
    if slowdowns := "; ".join(describe_slowdowns(nightly.history)):
        case = ElementTree.Element("testcase", name="machine speed")
        _add_outcome(case, "skipped", slowdowns)
        yield case
    too_new = {name: n for name, n in nightly.context.too_new.items() if name not in nightly.unmeasured}
    for name, runs in too_new.items():
        case = ElementTree.Element("testcase", name=escape_to_ascii(name))
        _add_outcome(case, "skipped", f"too new to evaluate: measured by {format_run_count(runs)}")
        yield case


def _add_outcome(case: ElementTree.Element, kind: str, message: str, text: str = "", error_type: str = "") -> None:
    """Always set the text: viewers hide an element without it."""
    element = ElementTree.SubElement(case, kind, message=escape_to_ascii(message))
    if kind != "skipped":
        element.set("type", error_type or kind)
        element.text = escape_to_ascii(text)


def _describe_levels(nightly: NightlyResult, name: str, evaluation: MetricEvaluation) -> str:
    runs, parts = nightly.history.runs, []
    for change in evaluation.changes:
        between = f"between {runs[change.last_before].name} and {runs[change.first_after].name}"
        parts += [f"{name}: {format_change_levels(change)} {between}", *describe_causes(nightly.context, name, change)]
    return "; ".join(parts)


# Markdown, for a CI step summary, an issue or a chat.

MAX_SUMMARY_BYTES = 900_000
"""GitHub rejects a step summary above 1 MiB (docs.github.com, "Workflow commands")."""
_SUMMARY_COLUMNS = ("Metric", "Before", "After", "Delta", "p", "Since", "")
_RUN_COLUMNS = ("ID", "UUID", "timestamp", "build_url", "value", "is_changepoint", "delta")
"""Orion's columns."""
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
    scope = f": {nightly.context.suite} on {nightly.context.cluster}" if nightly.context.suite else ""
    yield f"## Nightly{escape_markdown(scope)}"
    yield ""
    verdict = format_nightly_verdict(nightly)
    yield f"**{verdict}** (exit code {nightly.exit_code}): {escape_markdown(format_run_headline(nightly))}"
    if suggest_next_command(nightly):
        yield ""
        yield f"Next: {escape_markdown(suggest_next_command(nightly))}"
    if nightly.other_phases_command:
        yield from (
            "",
            f"Or run only the phases that were not refused: {escape_markdown(nightly.other_phases_command)}",
        )
    if nightly.advised_command:
        yield from ("", f"To follow the run's advice: {escape_markdown(nightly.advised_command)}")
    if missed := describe_missed_requests(nightly):
        yield from ("", "Failed and slow requests:", "")
        yield from (f"- {escape_markdown(description)}" for description in missed)
    yield from _render_rerun(nightly)
    yield from _render_summary_table(nightly)
    yield from _render_unevaluated(nightly)
    worst_first = sorted(nightly.evaluations.items(), key=lambda item: item[1].get_verdict() is not Verdict.FAIL)
    for name, evaluation in worst_first:
        if evaluation.changes:
            yield from ("", f"### {escape_markdown(name)}", "")
            yield from render_markdown_table(_RUN_COLUMNS, _build_run_rows(nightly, name, evaluation.changes), str)
            yield ""
        for change in evaluation.changes:
            yield from (f"- {escape_markdown(cause)}" for cause in describe_causes(nightly.context, name, change))


def _render_rerun(nightly: NightlyResult) -> Iterator[str]:
    if nightly.rerun:
        yield from ("", f"Rerun: {escape_markdown(format_rerun_headline(nightly))}")
    descriptions = describe_rerun_checks(nightly)
    if descriptions:
        yield ""
    yield from (
        f"- {escape_markdown(name)}: {escape_markdown(description)}" for name, description in descriptions.items()
    )


def _render_summary_table(nightly: NightlyResult) -> Iterator[str]:
    changes = [(name, change) for name, entry in nightly.evaluations.items() for change in entry.changes]
    rows = [
        _build_change_row(nightly, name, change, format_change_status(change))
        for name, change in sorted(changes, key=lambda entry: not is_open_regression(entry[1]))
    ]
    rows += [
        _build_change_row(nightly, entry.metric, entry.change, f"acknowledged until {format_ack_terms(entry)}")
        for entry in nightly.context.acknowledged
    ]
    if rows:
        yield ""
        yield from render_markdown_table(_SUMMARY_COLUMNS, rows)
    if nightly.context.expired:
        yield ""
    for entry in nightly.context.expired:
        yield f"- {escape_markdown(entry.metric)} was acknowledged until {escape_markdown(format_ack_terms(entry))}"


def _build_change_row(nightly: NightlyResult, name: str, change: ChangePoint, state: str) -> tuple[str, ...]:
    levels = (format_compact(change.before), format_compact(change.after))
    when = format_timestamp(nightly.history.runs[change.first_after].at_s)
    return (name, *levels, format_change_delta(change), format_p_value(change.p), when, state)


def _render_unevaluated(nightly: NightlyResult) -> Iterator[str]:
    lines = [
        f"- {escape_markdown(name)}: {escape_markdown(evaluation.unknown)}"
        for name, evaluation in nightly.evaluations.items()
        if evaluation.unknown
    ]
    lines += [f"- {escape_markdown(description)}" for description in describe_missing_values(nightly)]
    for name, runs in nightly.context.too_new.items():
        lines.append(f"- {escape_markdown(name)}: too new, measured by {format_run_count(runs)}")
    lines += [f"- {escape_markdown(description)}" for description in describe_unchecked_functions(nightly.context)]
    lines += [f"- {escape_markdown(description)}" for description in describe_slowdowns(nightly.history)]
    for name, evaluation in nightly.evaluations.items():
        if outliers := describe_worse_outliers(nightly.history, name, evaluation):
            lines.append(f"- outliers of {escape_markdown(outliers)}")
    if nightly.context.lost_baselines:
        lines.append(f"- {escape_markdown(describe_learning(nightly))}")
    if lines:
        yield from ("", "### Not evaluated", "")
    yield from lines


def _build_run_rows(nightly: NightlyResult, name: str, changes: Sequence[ChangePoint]) -> list[tuple[str, ...]]:
    """Return rows of Markdown, in which only the build URL is a link."""
    metric, runs = nightly.history.metrics[name], nightly.history.runs
    return [
        (
            str(index),
            escape_markdown(runs[index].name),
            format_timestamp(runs[index].at_s),
            format_link(runs[index].build_url),
            format_compact(metric.values[index]),
            *map(escape_markdown, cells),
        )
        for index, *cells in mark_change_runs(metric, changes)
    ]


def format_link(cell: str) -> str:
    """Format a URL as a link, and anything else as plain text."""
    return f"<{cell}>" if SAFE_URL.fullmatch(cell) else escape_markdown(cell)
