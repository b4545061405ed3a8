"""Grafana annotations for a run and its phases."""

import html
import json
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.journal import Journal
from stressor.report.fold import fold
from stressor.report.spans import spans

MARK = "stressor"
"""The tag that dashboards filter on."""


@dataclass(frozen=True, slots=True)
class Region:
    """A wall-clock time range. `phase` is empty for the whole run."""

    phase: str
    from_unix_s: float
    to_unix_s: float
    text: str


def regions(journal: Journal) -> tuple[Region, ...]:
    """Return one region for the run and one for each phase's load; none if the journal has no times."""
    return tuple(_regions(journal))


def _regions(journal: Journal) -> Iterator[Region]:
    head, report = journal.header, fold(journal)
    if head is None or report.last_s is None:
        return
    code = "no exit code" if report.exit_code is None else f"exit code {report.exit_code}"
    what = f"stressor run {head.run}: suite {head.suite} on {head.cluster}"
    end_unix_s = head.anchor_unix_s + report.last_s
    yield Region("", head.anchor_unix_s, end_unix_s, f"{what}, {code}")
    verdicts = {phase.phase: phase.verdict for phase in report.phases}
    for span in spans(journal):
        if not span.problem:
            said = f"phase {span.name} of run {head.run}: {verdicts.get(span.name, 'unknown')}"
            yield Region(span.name, span.from_unix_s, span.to_unix_s, said)


def annotation(region: Region, cluster: str) -> bytes:
    """Render the body for Grafana's annotations API, which displays the text as HTML."""
    kind = f"phase:{region.phase}" if region.phase else "run"
    document = {
        "time": round(1000 * region.from_unix_s),
        "timeEnd": round(1000 * region.to_unix_s),
        "tags": [MARK, f"cluster:{cluster}", kind],
        "text": html.escape(region.text),
    }
    return json.dumps(document).encode("ascii")
