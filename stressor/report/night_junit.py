"""Render a nightly result as JUnit or Markdown. A metric that was not measured never passes."""

from collections.abc import Iterator
from itertools import chain
from xml.etree import ElementTree

from stressor.common.text import escape_to_ascii, format_compact, format_timestamp
from stressor.errors import ExitCode
from stressor.model import Verdict
from stressor.report.changepoints import describe_causes, format_ack_expiry, format_change_delta, render_verdict_reasons
from stressor.report.night import (
    NightlyResult,
    describe_rerun_checks,
    describe_run_problem,
    format_rerun_headline,
    format_run_headline,
)
from stressor.stats.changepoint import MetricEvaluation, is_open_regression

_JUNIT_COUNTERS = {"failure": "failures", "error": "errors", "skipped": "skipped"}


def render_nightly_junit(nightly: NightlyResult) -> str:
    """Render one test suite, with a case for each run and each metric."""
    context = nightly.context
    suite_name = escape_to_ascii(f"{context.cluster}.{context.suite}" if context.suite else "nightly")
    cases = [_build_run_case(nightly), *_build_rerun_case(nightly), *_build_metric_cases(nightly)]
    suite = ElementTree.Element("testsuite", name=suite_name, tests=str(len(cases)))
    for kind, name in _JUNIT_COUNTERS.items():
        suite.set(name, str(sum(case.find(kind) is not None for case in cases)))
    suite.set("time", f"{nightly.took_s:.3f}")
    if nightly.run is not None:
        suite.set("timestamp", format_timestamp(nightly.run.started_unix_s).removesuffix("Z"))
    for case in cases:
        case.set("classname", suite_name)
        suite.append(case)
    root = ElementTree.Element("testsuites", name="stressor nightly")
    root.append(suite)
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _build_run_case(nightly: NightlyResult) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name="run", time=f"{nightly.took_s:.3f}")
    if describe_run_problem(nightly):
        _add_outcome(case, "error", describe_run_problem(nightly), format_run_headline(nightly))
    elif nightly.run_exit_code == ExitCode.FAILED:
        _add_outcome(case, "failure", "a phase failed", format_run_headline(nightly))
    elif nightly.run_exit_code == ExitCode.INCONCLUSIVE:
        _add_outcome(case, "error", "a phase has no valid measurement", format_run_headline(nightly))
    return case


def _build_rerun_case(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    """An inconclusive rerun is skipped; a stopped one is an error."""
    if nightly.rerun is not None:
        took = f"{nightly.rerun.took_s:.3f}"
        case = ElementTree.Element("testcase", name="run once more", time=took)
        if describe_run_problem(nightly.rerun):
            is_stopped = nightly.combined_run_code != nightly.run_exit_code
            _add_outcome(
                case,
                "error" if is_stopped else "skipped",
                describe_run_problem(nightly.rerun),
                format_rerun_headline(nightly),
            )
        yield case


def _build_metric_cases(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    acknowledged = {regression.metric: regression for regression in nightly.context.acknowledged}
    for name, evaluation in nightly.evaluations.items():
        case = ElementTree.Element("testcase", name=escape_to_ascii(name))
        if evaluation.get_verdict() is Verdict.FAIL:
            _add_outcome(
                case,
                "failure",
                _describe_regressions(nightly, evaluation),
                _describe_levels(nightly, name, evaluation),
                "regression",
            )
        elif evaluation.unknown:
            _add_outcome(case, "error", evaluation.unknown, nightly.unmeasured.get(name, evaluation.unknown))
        elif name in acknowledged:
            ack = acknowledged[name].ack
            _add_outcome(case, "skipped", f"acknowledged until {format_ack_expiry(acknowledged[name])}: {ack.reason}")
        elif evaluation.changes:
            summary = " ".join(
                map(
                    str.strip,
                    render_verdict_reasons(nightly.history, {name: evaluation}, 0, describe_rerun_checks(nightly)),
                )
            )
            output = escape_to_ascii(summary or _describe_levels(nightly, name, evaluation))
            ElementTree.SubElement(case, "system-out").text = output
        yield case
    yield from _build_unevaluated_cases(nightly)


def _build_unevaluated_cases(nightly: NightlyResult) -> Iterator[ElementTree.Element]:
    for name, reason in nightly.unmeasured.items():
        if name not in nightly.evaluations:
            case = ElementTree.Element("testcase", name=escape_to_ascii(name))
            _add_outcome(case, "error", reason, reason)
            yield case
    too_new = {name: n for name, n in nightly.context.too_new.items() if name not in nightly.unmeasured}
    for name, runs in too_new.items():
        case = ElementTree.Element("testcase", name=escape_to_ascii(name))
        _add_outcome(case, "skipped", f"too new to evaluate: measured by {runs} runs")
        yield case


def _add_outcome(case: ElementTree.Element, kind: str, message: str, text: str = "", error_type: str = "") -> None:
    """Always set the text: viewers hide an element without it."""
    element = ElementTree.SubElement(case, kind, message=escape_to_ascii(message))
    if kind != "skipped":
        element.set("type", error_type or kind)
        element.text = escape_to_ascii(text)


def _describe_regressions(nightly: NightlyResult, evaluation: MetricEvaluation) -> str:
    changes = [change for change in evaluation.changes if is_open_regression(change)]
    since = (format_timestamp(nightly.history.runs[change.first_after].at_s) for change in changes)
    return ", ".join(
        f"{format_change_delta(change)} since {start}" for change, start in zip(changes, since, strict=True)
    )


def _describe_levels(nightly: NightlyResult, name: str, evaluation: MetricEvaluation) -> str:
    runs = nightly.history.runs
    lines = (
        (
            f"{name}: {format_compact(change.before)} -> {format_compact(change.after)} between"
            f" {runs[change.last_before].name} and {runs[change.first_after].name}",
            *describe_causes(nightly.context, name, change),
        )
        for change in evaluation.changes
    )
    return "; ".join(chain.from_iterable(lines))
