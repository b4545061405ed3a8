"""Render the full tables that `python -m bench.changepoint` prints. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.changepoint.series import KINDS

WITHIN = (2, 4, 8, 16)

Document = Mapping[str, Any]


def render(document: Document) -> str:
    """Render false alarms and detection delay. The text ends in a newline."""
    lines = [*_render_false_alarms(document), "", *_render_steps(document["power"])]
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


def _render_steps(cases: Sequence[Document]) -> Iterator[str]:
    yield f"Percent of steps confirmed within {'/'.join(map(str, WITHIN))} nights, after 40 stable nights:"
    yield ""
    for case in cases:
        confirmed = [night for night in case["confirmed"] if night is not None]
        percents = []
        for within in WITHIN:
            share = sum(night <= within for night in confirmed) / case["series"]
            percents.append(f"{100 * share:.0f}")
        yield f"- {case['step']:.0%} step, {case['scatter']:.0%} noise: {'/'.join(percents)}"
