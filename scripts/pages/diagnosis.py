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
    runs = [one for one in document["figures"]["runs"] if one["problem"] is None]
    well = [one for one in runs if one["wedge"] is None]
    answered = [one for one in runs if one["answered"]]
    healthy = sum(one["wedge"] is None for one in answered)
    head = HEAD.format(
        provenance=format_provenance("diagnosis", document),
        seed=document["figures"]["seed"],
        played=len(runs),
        of=document["figures"]["of"],
        again=sum(one["tries"] - one["answered"] for one in runs),
        false=sum(len(one["accused"]) for one in runs),
        healthy=healthy,
        ill=len(answered) - healthy,
    )
    wedged = [one for one in runs if one["wedge"] is not None]
    return "\n".join([head, *_under_load(well), "", *_wedged(wedged), *_accused(runs)]) + "\n"


def _under_load(runs: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    columns = (
        "Load",
        "Runs",
        "Reported states",
        "False positives",
        "Inconclusive",
        "Median time",
    )
    yield f"| {' | '.join(columns)} | Slowest |"
    yield "|---|---|---|---|---|---|---|"
    for kind in sorted({kind for one in runs for kind in one["loads"]}):
        yield _row(kind, [one for one in runs if kind in one["loads"]])
    yield _row("**all**", runs)


def _row(name: str, runs: Sequence[Mapping[str, Any]]) -> str:
    answered = [one for one in runs if one["answered"]]
    counts = Counter(state for one in answered for state in one["states"].values())
    called = ", ".join(f"{state} {count}" for state, count in counts.most_common())
    took_s = [one["took_s"] for one in runs]
    span = f"{median(took_s):.0f} s | {max(took_s):.0f} s" if took_s else "- | -"
    false = sum(len(one["accused"]) for one in runs)
    return f"| {name} | {len(runs)} | {called} | {false} | {len(runs) - len(answered)} | {span} |"


def _wedged(runs: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    yield "For contrast: one member wedged on purpose, under the same kinds of load on the others."
    yield ""
    columns = ("Fault", "Runs", "Detected", "Otherwise reported as", "False positives")
    yield f"| {' | '.join(columns)} | Inconclusive |"
    yield "|---|---|---|---|---|---|"
    for wedge in dict.fromkeys(one["wedge"] for one in runs):
        mine = [one for one in runs if one["wedge"] == wedge]
        answered = [one for one in mine if one["answered"]]
        named = sum(one["named"] is True for one in answered)
        missed = Counter(one["states"]["n2"] for one in answered if not one["named"])
        called = ", ".join(f"{state} {count}" for state, count in missed.most_common())
        false = sum(len(one["accused"]) for one in mine)
        silent = len(mine) - len(answered)
        yield f"| {wedge} | {len(mine)} | {named} | {called} | {false} | {silent} |"


def _accused(runs: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    wrong = [(one["run"], who) for one in runs for who in one["accused"]]
    if wrong:
        yield from ("", "## False positives", "")
    for run, who in wrong:
        yield f"- {run}: {who['host']} {who['state']}: {'; '.join(who['evidence'])[:300]}"
