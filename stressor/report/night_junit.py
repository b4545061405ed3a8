"""Render a nightly result as JUnit or Markdown. A metric that was not measured never passes."""

from collections.abc import Iterator
from itertools import chain
from xml.etree import ElementTree

from stressor.core.changepoint import Judgement, is_open
from stressor.errors import ExitCode
from stressor.model import Verdict
from stressor.report.changepoints import causes, day, delta, reasons
from stressor.report.lines import ascii_only, moment, number
from stressor.report.night import Night, headline, repeats, second, why

_KINDS = {"failure": "failures", "error": "errors", "skipped": "skipped"}


def render(night: Night) -> str:
    """Render one test suite, with a case for each run and each metric."""
    context = night.context
    where = ascii_only(f"{context.cluster}.{context.suite}" if context.suite else "nightly")
    cases = [_run(night), *_again(night), *_metrics(night)]
    suite = ElementTree.Element("testsuite", name=where, tests=str(len(cases)))
    for kind, name in _KINDS.items():
        suite.set(name, str(sum(case.find(kind) is not None for case in cases)))
    suite.set("time", f"{night.took_s:.3f}")
    if night.run is not None:
        suite.set("timestamp", moment(night.run.started_unix_s).removesuffix("Z"))
    for case in cases:
        case.set("classname", where)
        suite.append(case)
    root = ElementTree.Element("testsuites", name="stressor nightly")
    root.append(suite)
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _run(night: Night) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name="run", time=f"{night.took_s:.3f}")
    if why(night):
        _say(case, "error", why(night), headline(night))
    elif night.run_code == ExitCode.FAILED:
        _say(case, "failure", "a phase failed", headline(night))
    elif night.run_code == ExitCode.INCONCLUSIVE:
        _say(case, "error", "a phase has no valid measurement", headline(night))
    return case


def _again(night: Night) -> Iterator[ElementTree.Element]:
    """An inconclusive rerun is skipped; a stopped one is an error."""
    if night.again is not None:
        took = f"{night.again.took_s:.3f}"
        case = ElementTree.Element("testcase", name="run once more", time=took)
        if why(night.again):
            is_stopped = night.stopped_code != night.run_code
            _say(case, "error" if is_stopped else "skipped", why(night.again), second(night))
        yield case


def _metrics(night: Night) -> Iterator[ElementTree.Element]:
    known = {one.metric: one for one in night.context.known}
    for name, one in night.found.items():
        case = ElementTree.Element("testcase", name=ascii_only(name))
        if one.verdict() is Verdict.FAIL:
            _say(case, "failure", _worse(night, one), _levels(night, name, one), "regression")
        elif one.unknown:
            _say(case, "error", one.unknown, night.unmeasured.get(name, one.unknown))
        elif name in known:
            ack = known[name].ack
            _say(case, "skipped", f"acknowledged until {day(known[name])}: {ack.reason}")
        elif one.changes:
            told = " ".join(map(str.strip, reasons(night.history, {name: one}, 0, repeats(night))))
            output = ascii_only(told or _levels(night, name, one))
            ElementTree.SubElement(case, "system-out").text = output
        yield case
    yield from _unjudged(night)


def _unjudged(night: Night) -> Iterator[ElementTree.Element]:
    for name, reason in night.unmeasured.items():
        if name not in night.found:
            case = ElementTree.Element("testcase", name=ascii_only(name))
            _say(case, "error", reason, reason)
            yield case
    young = {name: n for name, n in night.context.young.items() if name not in night.unmeasured}
    for name, runs in young.items():
        case = ElementTree.Element("testcase", name=ascii_only(name))
        _say(case, "skipped", f"too new to evaluate: measured by {runs} runs")
        yield case


def _say(case: ElementTree.Element, kind: str, message: str, text: str = "", sort: str = "") -> None:
    """Always set the text: viewers hide an element without it."""
    said = ElementTree.SubElement(case, kind, message=ascii_only(message))
    if kind != "skipped":
        said.set("type", sort or kind)
        said.text = ascii_only(text)


def _worse(night: Night, found: Judgement) -> str:
    changes = [one for one in found.changes if is_open(one)]
    since = (moment(night.history.runs[one.first_after].at_s) for one in changes)
    return ", ".join(f"{delta(one)} since {at}" for one, at in zip(changes, since, strict=True))


def _levels(night: Night, name: str, found: Judgement) -> str:
    runs = night.history.runs
    lines = (
        (
            f"{name}: {number(one.before)} -> {number(one.after)} between"
            f" {runs[one.last_before].name} and {runs[one.first_after].name}",
            *causes(night.context, name, one),
        )
        for one in found.changes
    )
    return "; ".join(chain.from_iterable(lines))
