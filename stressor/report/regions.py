"""Grafana annotations for a run and its phases."""

import html
import json
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.journal import Journal
from stressor.report.builder import build_report
from stressor.report.phases import get_phase_spans

ANNOTATION_TAG = "stressor"
"""The tag that dashboards filter on."""


@dataclass(frozen=True, slots=True)
class AnnotationRegion:
    """A wall-clock time range. `phase` is empty for the whole run."""

    phase: str
    from_unix_s: float
    to_unix_s: float
    text: str


def build_annotation_regions(journal: Journal) -> tuple[AnnotationRegion, ...]:
    """Return one region for the run and one for each phase's load; none if the journal has no times."""
    return tuple(_iter_regions(journal))


def _iter_regions(journal: Journal) -> Iterator[AnnotationRegion]:
    header, report = journal.header, build_report(journal)
    if header is None or report.last_s is None:
        return
    code = "no exit code" if report.exit_code is None else f"exit code {report.exit_code}"
    title = f"stressor run {header.run}: suite {header.suite} on {header.cluster}"
    end_unix_s = header.anchor_unix_s + report.last_s
    yield AnnotationRegion("", header.anchor_unix_s, end_unix_s, f"{title}, {code}")
    verdicts = {phase.phase: phase.verdict for phase in report.phases}
    for span in get_phase_spans(journal):
        if not span.problem:
            text = f"phase {span.name} of run {header.run}: {verdicts.get(span.name, 'unknown')}"
            yield AnnotationRegion(span.name, span.from_unix_s, span.to_unix_s, text)


def render_annotation(region: AnnotationRegion, cluster: str) -> bytes:
    """Render the body for Grafana's annotations API, which displays the text as HTML."""
    kind = f"phase:{region.phase}" if region.phase else "run"
    document = {
        "time": round(1000 * region.from_unix_s),
        "timeEnd": round(1000 * region.to_unix_s),
        "tags": [ANNOTATION_TAG, f"cluster:{cluster}", kind],
        "text": html.escape(region.text),
    }
    return json.dumps(document).encode("ascii")
