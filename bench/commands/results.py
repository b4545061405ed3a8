"""Judge the measured commands, and render the table that the benchmark prints. No I/O."""

from collections.abc import Iterator, Mapping
from typing import Any

from bench.commands.cases import MAX_USUAL_CPU_S
from stressor.measure.report.formats.markdown import render_markdown_table

SIZE_FACTOR = 10
_COSTS = {"cpu_s": "CPU time", "memory_mib": "memory"}

Document = Mapping[str, Any]


def list_misses(document: Document) -> Iterator[str]:
    """Yield each cost that grew faster than its input, or exceeds its target."""
    for row in document["commands"]:
        command, usual, large = row["command"], row["costs"][0], row["costs"][-1]
        for key, name in _COSTS.items():
            if (ratio := large[key] / usual[key]) > SIZE_FACTOR:
                yield f"`{command}` takes {ratio:.1f} times the {name} for {SIZE_FACTOR} times the input"
        if command in MAX_USUAL_CPU_S and usual["cpu_s"] > MAX_USUAL_CPU_S[command]:
            yield f"`{command}` takes {usual['cpu_s']} s of CPU time; the target is {MAX_USUAL_CPU_S[command]:g} s"


def render(document: Document) -> str:
    """Render the table and the misses. The text ends in a newline."""
    rows = []
    for row in document["commands"]:
        size = f"{row['size']:,} {row['unit']}" if row["size"] else "fixed"
        cpu = " / ".join(f"{cost['cpu_s']:.2f}" for cost in row["costs"])
        memory = " / ".join(str(cost["memory_mib"]) for cost in row["costs"])
        if row["command"] in MAX_USUAL_CPU_S:
            cpu += f" (target: {MAX_USUAL_CPU_S[row['command']]:g})"
        rows.append((f"`{row['command']}`", size, cpu, memory))
    head = ("Command", "Usual input", "CPU s, usual / ten times", "MiB, usual / ten times")
    lines = list(render_markdown_table(head, rows, format_cell=str))
    for miss in list_misses(document):
        lines += ("", f"**Missed**: {miss}.")
    return "\n".join(lines) + "\n"
