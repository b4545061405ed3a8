"""Render the times to stop, verify and recover on the lab for docs/benchmarks.md."""

from collections.abc import Callable, Iterator, Mapping
from statistics import median
from typing import Any

from stressor.report.markdown import render_markdown_table


def _render_abort_latency(data: dict[str, Any]) -> Iterator[str]:
    times_s = data["abort_latency_s"]
    yield f"The median is {median(times_s):.2f} s, and the range {min(times_s):.2f} to {max(times_s):.2f} s."
    exits_s = data["load_exit_s"]
    proof_s = median(total_s - exit_s for total_s, exit_s in zip(times_s, exits_s, strict=True))
    yield f"The median time until `fio` exits is {median(exits_s):.2f} s, and from then to the proof {proof_s:.2f} s."
    yield "The target is 0.7 s, apart from waiting for blocked I/O."


def _render_stop_times(data: dict[str, Any]) -> Iterator[str]:
    result_s, cleanup_s = map(median, zip(*data["verdict_s"], strict=True))
    abort_s, ssh_s = map(median, zip(*data["abort_and_ssh_s"], strict=True))
    ratio = median(abort / ssh for abort, ssh in data["abort_and_ssh_s"])
    rows = [
        [
            "stressor abort until four idle hosts are verified",
            f"{abort_s:.2f} s, {ratio:.1f} times plain ssh ({ssh_s:.2f} s)",
            "1.8 times",
        ],
        ["Last proof to the RESULT line", f"{result_s:.2f} s; the cleanup ends after {cleanup_s:.0f} s", "2 s"],
        ["stressor recover of three suspended members, to quorum", f"{median(data['quorum_s']):.0f} s", "15 s"],
    ]
    yield from render_markdown_table(("Case", "Median", "Target"), rows)


RENDERERS: Mapping[str, Callable[[Any], Iterator[str]]] = {
    "abort-latency": _render_abort_latency,
    "stop-times": _render_stop_times,
}
