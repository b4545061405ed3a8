"""Generate docs/diagnosis-evidence.md from docs/evidence/diagnosis.json."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

from scripts.pages.results import format_provenance

HEAD = """\
# Diagnosis: the evidence

{provenance}
This page is generated; do not edit. {played} of {of}
runs were made, from seed {seed}; a second call at the same commit resumes. {again} times
the machine was too busy for any result. Such a run is inconclusive, and the next call repeats it.

Each run starts `stressor diagnose` against three real etcd members on one machine, under one to
three kinds of load at once. Each member is queried as a separate host. After each run all members
served again without intervention, so none was wedged except the one that was wedged on purpose.

**{false} members were wrongly reported as wedged**, in any form (including "not yet proven"), in
{healthy} conclusive runs without a wedged member and {ill} with one.
"""


def render(document: Mapping[str, Any]) -> str:
    """Render the page: the results per kind of load, then the runs with a wedged member."""
    runs = [result for result in document["figures"]["runs"] if result["problem"] is None]
    healthy_runs = [result for result in runs if result["wedge"] is None]
    answered = [result for result in runs if result["answered"]]
    healthy = sum(result["wedge"] is None for result in answered)
    head = HEAD.format(
        provenance=format_provenance("diagnosis", document),
        seed=document["figures"]["seed"],
        played=len(runs),
        of=document["figures"]["of"],
        again=sum(result["tries"] - result["answered"] for result in runs),
        false=sum(len(result["accused"]) for result in runs),
        healthy=healthy,
        ill=len(answered) - healthy,
    )
    wedged = [result for result in runs if result["wedge"] is not None]
    return (
        "\n".join(
            [head, *_render_load_table(healthy_runs), "", *_render_wedged_table(wedged), *_render_false_positives(runs)]
        )
        + "\n"
    )


def _render_load_table(runs: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    columns = ("Load", "Runs", "Reported states", "False positives", "Inconclusive", "Median time")
    yield f"| {' | '.join(columns)} | Slowest |"
    yield "|---|---|---|---|---|---|---|"
    for kind in sorted({kind for result in runs for kind in result["loads"]}):
        yield _render_row(kind, [result for result in runs if kind in result["loads"]])
    yield _render_row("**all**", runs)


def _render_row(name: str, runs: Sequence[Mapping[str, Any]]) -> str:
    answered = [result for result in runs if result["answered"]]
    counts = Counter(state for result in answered for state in result["states"].values())
    states = ", ".join(f"{state} {count}" for state, count in counts.most_common())
    took_s = [result["took_s"] for result in runs]
    span = f"{median(took_s):.0f} s | {max(took_s):.0f} s" if took_s else "- | -"
    false_positives = sum(len(result["accused"]) for result in runs)
    return f"| {name} | {len(runs)} | {states} | {false_positives} | {len(runs) - len(answered)} | {span} |"


def _render_wedged_table(runs: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    yield "For contrast: one member wedged on purpose, under the same kinds of load on the others."
    yield ""
    columns = ("Fault", "Runs", "Detected", "Otherwise reported as", "False positives")
    yield f"| {' | '.join(columns)} | Inconclusive |"
    yield "|---|---|---|---|---|---|"
    for wedge in dict.fromkeys(result["wedge"] for result in runs):
        fault_runs = [result for result in runs if result["wedge"] == wedge]
        answered = [result for result in fault_runs if result["answered"]]
        named = sum(result["named"] is True for result in answered)
        missed = Counter(result["states"]["n2"] for result in answered if not result["named"])
        states = ", ".join(f"{state} {count}" for state, count in missed.most_common())
        false_positives = sum(len(result["accused"]) for result in fault_runs)
        inconclusive = len(fault_runs) - len(answered)
        yield f"| {wedge} | {len(fault_runs)} | {named} | {states} | {false_positives} | {inconclusive} |"


def _render_false_positives(runs: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    wrong = [(result["run"], member) for result in runs for member in result["accused"]]
    if wrong:
        yield from ("", "## False positives", "")
    for label, member in wrong:
        yield f"- {label}: {member['host']} {member['state']}: {'; '.join(member['evidence'])[:300]}"
