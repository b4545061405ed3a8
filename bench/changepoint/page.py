"""Render the change detection section of docs/benchmarks.md from results.json. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.changepoint.again import CASES
from bench.changepoint.reading import MAX_RATIO, compute_ratios
from bench.changepoint.series import KINDS

WITHIN = (2, 4, 8, 16)

Document = Mapping[str, Any]


def render(document: Document) -> str:
    """Render false alarms, detection delay, reruns and cost. The text ends in a newline."""
    machine = document["machine"]
    lines = (
        *_render_false_alarms(document),
        "",
        *_render_steps(document["power"]),
        "",
        *(_render_reruns(document["again"]) if "again" in document else ()),
        *_render_cost(document),
        *(_render_reading(document["reading"]) if "reading" in document else ()),
        "",
        f"Measured by `make bench-changepoint` on {_format_stamp(document)}.",
        f"Machine: {machine['cpu']}, Python {machine['python']}.",
    )
    return "\n".join(lines) + "\n"


def _render_false_alarms(document: Document) -> Iterator[str]:
    otava = document["otava"]
    series = document["false_alarms"]["normal"]["default"]["series"]
    otava_series = f", {otava['series']} for Otava" if otava else ""
    yield f"False alarms per 100 nights of an unchanged metric ({series} series per row{otava_series}):"
    yield ""
    yield "| Noise | Suspected | Confirmed | With 10% precision | With `--max-p 0.001` | Otava |"
    yield "|---|---|---|---|---|---|"
    for name, kind in KINDS.items():
        results = document["false_alarms"][name]
        rates = [
            results["default"]["suspected"],
            *(results[rules] and results[rules]["confirmed"] for rules in ("default", "precise", "loose")),
            otava and otava["false_alarms"][name],
        ]
        yield f"| {kind.description} | {' | '.join('–' if rate is None else f'{rate:.2f}' for rate in rates)} |"


def _render_steps(rows: Sequence[Document]) -> Iterator[str]:
    yield "Share of step changes that are confirmed within a number of nights, after 40 stable nights:"
    yield ""
    yield f"| Step | Noise | {' | '.join(f'{nights} nights' for nights in WITHIN)} |"
    yield "|---|---|" + "---|" * len(WITHIN)
    for row in rows:
        confirmed = [night for night in row["confirmed"] if night is not None]
        shares = [sum(night <= within for night in confirmed) / row["series"] for within in WITHIN]
        yield f"| {' | '.join(f'{value:.0%}' for value in (row['step'], row['scatter'], *shares))} |"


def _render_reruns(results: Document) -> Iterator[str]:
    yield f"Share of suspects that repeat in a rerun on the same night ({_format_stamp(results)}):"
    yield ""
    yield "| Cause | Repeats |"
    yield "|---|---|"
    for case, cause in CASES.items():
        outcomes = results["said"][case]
        yield f"| {cause.description} | {outcomes.get('shown', 0) / outcomes['suspected']:.0%} |"
    yield ""
    yield f"Counting reruns as nights would raise false confirmations from {results['confirmed']:.2f} to"
    yield f"{results['confirmed_if_counted']:.2f} per 100 nights, with one outlier night in 30."
    yield ""


def _render_cost(document: Document) -> Iterator[str]:
    cost, otava, night = document["cost"], document["otava"], document.get("night")
    yield f"Evaluating {cost['metrics']} metrics over {cost['runs']:,} runs takes {cost['anew_s']:.1f} s of CPU."
    if otava:
        yield f"Otava takes {otava['anew_s']:.1f} s."
    if night:
        total_s = night["read_s"] + night["judge_s"] + night["keep_s"]
        yield f"Adding one night takes {total_s:.1f} s and {night['memory_mib']:.0f} MiB ({_format_stamp(night)})."


def _render_reading(results: Document) -> Iterator[str]:
    small, large = results["small"], results["large"]
    cpu_ratio, memory_ratio = compute_ratios(dict(results))
    cost = f"{large['cpu_s']:.1f} s of CPU and {large['memory_mib']:.0f} MiB"
    yield f"Reading {large['runs']:,} kube-burner runs of {large['series']} series takes {cost}: {cpu_ratio:.1f} and"
    comparison = f"times as much as {small['runs']} runs, with a limit of {MAX_RATIO}"
    yield f"{memory_ratio:.1f} {comparison} ({_format_stamp(results)})."


def _format_stamp(results: Document) -> str:
    return f"{results['made']['at'][:10]}, at commit {results['made']['revision']}"
