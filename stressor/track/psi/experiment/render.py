"""Render a before-and-after comparison of PSI's cost as text and JSON fields."""

from collections.abc import Iterator, Mapping, Sequence

from stressor.base import wire
from stressor.base.common.table import render_table
from stressor.base.common.text import format_compact, format_row, format_timestamp
from stressor.base.errors import ExitCode
from stressor.track.psi.experiment.analysis import MEMORY, BeforeAfterComparison, Confounder, MeanDifference
from stressor.track.psi.reboot.render import MaintenanceResult

_CONFOUNDER_NOTES: Mapping[Confounder, str] = {
    Confounder.RESTART: "the process restarted or may have; a new process uses less memory",
    Confounder.HEAD: "no head truncation was seen in one of the spans; the head grows for 2 h, then shrinks",
    Confounder.DRIFT: "the trend began before PSI was enabled",
}
_YES_NO = {True: "yes", False: "no", None: "unknown"}


def summarize_before_after(comparison: BeforeAfterComparison) -> MaintenanceResult:
    """The exit code is 0 if the cost was measured, even as zero, and 6 if any of it is unknown."""
    unknown = sum(isinstance(entry, str) for entry in comparison.rows.values())
    code = ExitCode.INCONCLUSIVE if comparison.problems or unknown else ExitCode.PASS
    result = _describe_result(comparison) + (f"; rows without a value: {unknown}" if unknown else "")
    return MaintenanceResult(
        code, result, lines=(*_format_comparison(comparison),), facts=_serialize_comparison(comparison)
    )


def _serialize_comparison(comparison: BeforeAfterComparison) -> dict[str, object]:
    rows = {
        name: {"problem": entry} if isinstance(entry, str) else {**wire.to_dict(entry), "value": entry.value}
        for name, entry in comparison.rows.items()
    }
    return {**wire.to_dict(comparison), "rows": rows}


def _format_comparison(comparison: BeforeAfterComparison) -> Iterator[str]:
    for span, count in zip(comparison.spans, comparison.truncations, strict=True):
        times = f"{format_timestamp(span.from_unix_s)}/{format_timestamp(span.to_unix_s)}"
        yield from format_row(span.name.upper(), f"{times}, head truncations: {format_compact(count)}")
    restarts = _YES_NO[comparison.prometheus_restarted], _YES_NO[comparison.kubelets_restarted]
    yield from format_row("RESTARTS", "Prometheus: {}; kubelets: {}".format(*restarts))
    yield from format_row("CHURN", f"{format_compact(comparison.churned)} new series since the first span")
    yield ""
    header = ("", "before", "after", "change, 95 % interval", "caveat")
    yield from render_table(header, [_format_cells(name, entry) for name, entry in comparison.rows.items()])
    yield ""
    differences = [entry for entry in comparison.rows.values() if isinstance(entry, MeanDifference)]
    for confounder, note in _CONFOUNDER_NOTES.items():
        if any(confounder in entry.confounders for entry in differences):
            yield from format_row(confounder, note)
    for reason in dict.fromkeys(entry for entry in comparison.rows.values() if isinstance(entry, str)):
        yield from format_row("?", reason)


def _format_cells(name: str, entry: MeanDifference | str) -> Sequence[str]:
    if isinstance(entry, str):
        return name, "?", "?", "?", ""
    before, after = format_compact(entry.before), format_compact(entry.after)
    return name, before, after, _format_interval(entry), " ".join(entry.confounders)


def _format_interval(entry: MeanDifference) -> str:
    """Show a single value if the interval is only rounding error."""
    if entry.high - entry.low <= 1e-8 * max(abs(entry.before), abs(entry.after)):
        return format_compact(entry.value if entry.is_significant else 0.0)
    return f"{format_compact(entry.low)} to {format_compact(entry.high)}"


def _describe_result(comparison: BeforeAfterComparison) -> str:
    memory = comparison.rows.get(MEMORY)
    if comparison.problems or not isinstance(memory, MeanDifference):
        return "; ".join(comparison.problems)
    direction = "more" if memory.value >= 0 else "less"
    summary = f"Prometheus used {format_compact(abs(memory.value))} bytes {direction} ({_format_interval(memory)})"
    return summary if memory.is_significant else f"{summary}; this is within its normal variation"
