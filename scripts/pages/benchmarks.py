"""The rows of `make bench-abort` and `make bench-changepoint` in the table of docs/benchmarks.md."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.abort.judge import TargetResult, evaluate_targets
from bench.abort.speed_targets import evaluate_speed_targets
from bench.changepoint.reading import MAX_RATIO, compute_ratios
from scripts.pages.summary import Row, Status, choose_status, format_range

_ABORT_ANCHOR = "stopping-load-over-ssh-compared-with-other-tools"
_CHANGEPOINT_ANCHOR = "change-detection"

Document = Mapping[str, Any]


def list_abort_rows(document: Document) -> Iterator[Row]:
    """Yield each speed target. Of the other targets, those that were met are only counted."""
    for target in evaluate_speed_targets(document):
        yield _build_abort_row(target.label, target.measured, target)

    targets = evaluate_targets(document)
    groups: dict[tuple[str, str, bool | None], list[TargetResult]] = {}
    for target in targets:
        if not target.met:
            groups.setdefault((target.topic, target.goal, target.met), []).append(target)
    for group in groups.values():
        yield _build_abort_row(group[0].topic, _describe_group(group), group[0])
    if met_count := sum(target.met is True for target in targets):
        title = f"[Further SSH targets](#{_ABORT_ANCHOR})"
        result = f"{met_count} of {len(targets)}; the others are above"
        yield Row(title, result, "see `python -m bench.abort table`", Status.MET)


def _build_abort_row(title: str, result: str, target: TargetResult) -> Row:
    return Row(f"[{title}](#{_ABORT_ANCHOR})", result, target.goal, choose_status([target.met]))


def _describe_group(group: Sequence[TargetResult]) -> str:
    """Give the range over transports and host counts."""
    values = [target.value for target in group if target.value is not None]
    if len(group) > 1 and len(values) == len(group):
        text = f"{format_range(values, '.3g')}{group[0].unit}"
    else:
        text = "; ".join(dict.fromkeys(target.measured for target in group))
    if counts := sorted({target.hosts for target in group if target.hosts}):
        text += f" on {' and '.join(map(str, counts))} hosts"
    return text


def list_changepoint_rows(document: Document) -> Iterator[Row]:
    cost = document["cost"]
    title = f"[Evaluating {cost['metrics']} metrics over {cost['runs']:,} runs](#{_CHANGEPOINT_ANCHOR})"
    result = f"{cost['anew_s']:.1f} s of CPU"
    if otava := document["otava"]:
        result += f", Otava {otava['anew_s']:.1f} s"
    if night := document.get("night"):
        total_s = night["read_s"] + night["judge_s"] + night["keep_s"]
        result += f"; adding a night {total_s:.1f} s, {night['memory_mib']:.0f} MiB"
    yield Row(title, result, "", Status.NO_TARGET)

    if reading := document.get("reading"):
        small, large = reading["small"], reading["large"]
        ratios = compute_ratios(reading)
        title = f"[Reading {large['runs']:,} kube-burner runs of {large['series']} series](#{_CHANGEPOINT_ANCHOR})"
        result = f"{large['cpu_s']:.1f} s of CPU, {large['memory_mib']:.0f} MiB: "
        result += f"{format_range(ratios, '.1f')} times {small['runs']} runs"
        yield Row(title, result, f"{MAX_RATIO} times", choose_status([max(ratios) <= MAX_RATIO]))
