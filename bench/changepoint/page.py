"""Render the tables of docs/changepoint.md from results.json. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.changepoint.again import CASES
from bench.changepoint.series import KINDS

WITHIN = (2, 4, 8, 16)

Document = Mapping[str, Any]


def render(document: Document) -> str:
    """The section: false alarms, power, cost; ends in a newline."""
    made, machine = document["made"], document["machine"]
    lines = (
        f"Measured on {made['at'][:10]} by `make bench-changepoint`, at revision",
        f"{made['revision']}; {machine['cpu']}, Python {machine['python']}. Do not edit.",
        "",
        *_render_false_alarms(document),
        "",
        *_render_steps(document["power"]),
        "",
        *(_render_reruns(document["again"]) if "again" in document else ()),
        *_render_cost(document["cost"], document["otava"]),
        *(_render_nightly_cost(document["night"]) if "night" in document else ()),
    )
    return "\n".join(lines) + "\n"


def _render_false_alarms(document: Document) -> Iterator[str]:
    otava = document["otava"]
    yield "False alarms, in a hundred nights of one metric that never changes:"
    yield ""
    columns = ("Suspected", "Confirmed", "if a tenth counts", "with `--max-p 0.001`", "Otava")
    yield f"| The metric | {' | '.join(columns)} |"
    yield "|---|" + "---|" * len(columns)
    for name, kind in KINDS.items():
        results = document["false_alarms"][name]
        cells = [
            results["default"]["suspected"],
            *(results[rules] and results[rules]["confirmed"] for rules in ("default", "precise", "loose")),
            otava and otava["false_alarms"][name],
        ]
        yield f"| {kind.description} | {' | '.join(map(_format_rate, cells))} |"
    yield ""
    series = document["false_alarms"]["normal"]["default"]["series"]
    others = f", Otava's {otava['series']}" if otava else ""
    yield f"Each row is {series} metrics{others}. *If a tenth counts*: `--precision` is a tenth of"
    yield "the level. Otava has its defaults; it does not distinguish suspected from confirmed changes."


def _format_rate(value: float | None) -> str:
    return "–" if value is None else f"{value:.2f}"


def _render_steps(rows: Sequence[Document]) -> Iterator[str]:
    yield "Steps after 40 quiet nights, and the share of them that was confirmed in time:"
    yield ""
    yield (
        "| Step | Scatter | Suspected on the first night | "
        + " | ".join(f"Confirmed after {nights}" for nights in WITHIN)
        + " | In the right night |"
    )
    yield "|---|---|---|" + "---|" * (len(WITHIN) + 1)
    for row in rows:
        confirmed = [night for night in row["confirmed"] if night is not None]
        shares = [sum(night <= within for night in confirmed) / row["series"] for within in WITHIN]
        first = row["suspected"].count(1) / row["series"]
        right = row["exact"] / len(confirmed) if confirmed else None
        cells = [row["step"], row["scatter"], first, *shares, right]
        yield f"| {' | '.join('–' if value is None else f'{value:.0%}' for value in cells)} |"


def _render_reruns(results: Document) -> Iterator[str]:
    yield "What a second run in the same night says of a suspect, by what is behind it. Half of the"
    yield f"scatter of 5 % is from night to night ({_format_stamp(results)}):"
    yield ""
    yield "| Behind the suspect | Shown again | Neither | Not again |"
    yield "|---|---|---|---|"
    for case, cause in CASES.items():
        outcomes = results["said"][case]
        shares = [outcomes.get(outcome, 0) / outcomes["suspected"] for outcome in ("shown", "between", "gone")]
        yield f"| {cause.description} | {' | '.join(f'{value:.0%}' for value in shares)} |"
    yield ""
    yield "A metric that never changes, but has an odd night in thirty: in a hundred nights, other"
    yield f"nights confirm {results['confirmed']:.2f} changes of it. Second runs would confirm"
    yield f"{results['confirmed_if_counted']:.2f}, if they counted as nights."
    yield ""


def _format_stamp(results: Document) -> str:
    return f"{results['made']['at'][:10]}, revision {results['made']['revision']}"


def _render_cost(results: Document, otava: Document | None) -> Iterator[str]:
    size = f"{results['metrics']} metrics over {results['runs']} runs"
    more = f"{results['next_s']:.1f} s and {results['memory_mib']:.0f} MiB"
    yield f"To evaluate {size} takes {results['anew_s']:.1f} s of CPU; one more night,"
    yield f"from the previous checkpoint, {more}."
    if otava:
        yield f"Otava takes {otava['anew_s']:.1f} s for the whole, with numpy and scipy."


def _render_nightly_cost(results: Document) -> Iterator[str]:
    """It may have been measured later than the rest."""
    whole_s = results["read_s"] + results["judge_s"] + results["keep_s"]
    yield ""
    yield f"For one more night of as many `stressor nightly` takes {whole_s:.1f} s of CPU, and"
    read, judge, keep = (f"{results[name]:.1f} s" for name in ("read_s", "judge_s", "keep_s"))
    yield f"{results['memory_mib']:.0f} MiB: {read} to read its store, {judge} to evaluate, {keep}"
    yield f"to save the cache ({_format_stamp(results)})."
