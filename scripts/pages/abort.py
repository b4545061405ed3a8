"""docs/abort-evidence.md, made from docs/evidence/abort.json."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

from scripts.pages.results import format_provenance

HEAD = """\
# Abort: the evidence

{provenance}
This page is generated; do not edit. {played} of {of}
cases were run; a second call at the same commit resumes.

Each line is a real run on the [lab](lab.md): three Kubernetes nodes, with load on two. During the load, a
Kubernetes component was stopped or frozen on all three nodes, and then a trigger had to stop the load.
*Dead after* is the time from the trigger until the last marked process on the slower host was gone, as observed
from outside the hosts. *Alone* means that everything else that could stop the load was disabled or minutes away.
The exit code is that of `run`, or of the following `abort` if the run's process was killed.

A network cut gives exit code 98, because the run cannot reach that host. Its guard killed the load in the time
shown, and an abort after the network was restored found every host clean.
"""


def render(document: Mapping[str, Any]) -> str:
    """The page for an evidence document: a summary for each reason, then every case."""
    cases = document["figures"]["cases"]
    head = HEAD.format(provenance=format_provenance("abort", document), played=len(cases), of=document["figures"]["of"])
    return "\n".join([head, *_render_summary(cases), "", *_render_cases(cases), *_render_problems(cases)]) + "\n"


def _render_summary(cases: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    yield "| What ended the load | Cases | Held | Dead after, median | Slowest |"
    yield "|---|---|---|---|---|"
    for trigger in dict.fromkeys(case["trigger"] for case in cases):
        matching = [case for case in cases if case["trigger"] == trigger]
        dead_s = [case["dead_s"] for case in matching if case["problem"] is None]
        span = f"{median(dead_s):.1f} s | {max(dead_s):.1f} s" if dead_s else "- | -"
        yield f"| {trigger} | {len(matching)} | {len(dead_s)} | {span} |"


def _render_cases(cases: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    columns = ("Away on all nodes", "Load", "What ended it", "Alone", "Alive", "Dead after", "Exit")
    yield f"| {' | '.join(columns)} | Verdict |"
    yield "|---|---|---|---|---|---|---|---|"
    for case in cases:
        how = "frozen" if case["frozen"] else "stopped"
        yield (
            f"| {case['component']} {how} | {case['load']} | {case['trigger']} "
            f"| {'yes' if case['alone'] else ''} | {_format_outcome(case)} |"
        )


def _format_outcome(case: Mapping[str, Any]) -> str:
    if case["problem"] is not None:
        return "| | | **did not hold**, see below"
    verdict = case["verdict"].replace("|", "/").strip()
    return f"{case['alive']} | {case['dead_s']:.1f} s | {case['exit_code']} | {verdict}"


def _render_problems(cases: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    failed = [case for case in cases if case["problem"] is not None]
    if failed:
        yield from ("", "## What did not hold", "")
    for case in failed:
        first = (case["problem"].splitlines() or ["no details"])[0]
        yield f"- `{case['case']}`: {first[:300]}"
