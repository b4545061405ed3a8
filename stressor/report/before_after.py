"""Render a before-and-after comparison of PSI's cost as text and JSON fields."""

from collections.abc import Iterator, Mapping, Sequence

from stressor import wire
from stressor.core.before_after import MEMORY, Compared, Difference, Mark
from stressor.errors import ExitCode
from stressor.report.lines import moment, number, row
from stressor.report.maintenance import Ending
from stressor.report.table import table

_MARKS: Mapping[Mark, str] = {
    Mark.RESTART: "the process restarted or may have; a new process uses less memory",
    Mark.HEAD: "no head truncation was seen in one of the spans; the head grows for 2 h, then shrinks",
    Mark.DRIFT: "the trend began before PSI was enabled",
}
_WORDS = {True: "yes", False: "no", None: "unknown"}


def ending(found: Compared) -> Ending:
    """The exit code is 0 if the cost was measured, even as zero, and 6 if any of it is unknown."""
    unknown = sum(isinstance(one, str) for one in found.rows.values())
    code = ExitCode.INCONCLUSIVE if found.flaws or unknown else ExitCode.PASS
    result = _result(found) + (f"; rows without a value: {unknown}" if unknown else "")
    return Ending(code, result, lines=(*_lines(found),), facts=_facts(found))


def _facts(found: Compared) -> dict[str, object]:
    rows = {
        name: {"problem": one} if isinstance(one, str) else {**wire.to_dict(one), "value": one.value}
        for name, one in found.rows.items()
    }
    return {**wire.to_dict(found), "rows": rows}


def _lines(found: Compared) -> Iterator[str]:
    for span, count in zip(found.spans, found.truncations, strict=True):
        times = f"{moment(span.from_unix_s)}/{moment(span.to_unix_s)}"
        yield from row(span.name.upper(), f"{times}, head truncations: {number(count)}")
    restarts = _WORDS[found.prometheus_restarted], _WORDS[found.kubelets_restarted]
    yield from row("RESTARTS", "Prometheus: {}; kubelets: {}".format(*restarts))
    yield from row("CHURN", f"{number(found.churned)} new series since the first span")
    yield ""
    head = ("", "before", "after", "change, 95 % interval", "caveat")
    yield from table(head, [_cells(name, one) for name, one in found.rows.items()])
    yield ""
    known = [one for one in found.rows.values() if isinstance(one, Difference)]
    for mark in (mark for mark in Mark if any(mark in one.marks for one in known)):
        yield from row(mark, _MARKS[mark])
    for why in dict.fromkeys(one for one in found.rows.values() if isinstance(one, str)):
        yield from row("?", why)


def _cells(name: str, one: Difference | str) -> Sequence[str]:
    if isinstance(one, str):
        return name, "?", "?", "?", ""
    return name, number(one.before), number(one.after), _interval(one), " ".join(one.marks)


def _interval(one: Difference) -> str:
    """Show a single value if the interval is only rounding error."""
    if one.high - one.low <= 1e-8 * max(abs(one.before), abs(one.after)):
        return number(one.value if one.shown else 0.0)
    return f"{number(one.low)} to {number(one.high)}"


def _result(found: Compared) -> str:
    memory = found.rows.get(MEMORY)
    if found.flaws or not isinstance(memory, Difference):
        return "; ".join(found.flaws)
    more = "more" if memory.value >= 0 else "less"
    told = f"Prometheus used {number(abs(memory.value))} bytes {more} ({_interval(memory)})"
    return told if memory.shown else f"{told}; this is within its normal variation"
