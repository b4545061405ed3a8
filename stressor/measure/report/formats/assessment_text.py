"""The wording that several formats of an assessment share. The texts are not escaped."""

from collections.abc import Sequence

from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.measure.report.formats.scorecard import describe_exclusions, summarize_overrides
from stressor.measure.report.model import ClusterFacts, Outcome, RunReport
from stressor.measure.report.results.assessment.model import RequirementRow
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.run_end import describe_safety


def find_newest_facts(reports: Sequence[RunReport]) -> ClusterFacts | None:
    return next((report.cluster_facts for report in reversed(reports) if report.cluster_facts is not None), None)


def describe_requirement(row: RequirementRow) -> str:
    source = f"; source: {row.source}" if row.source else ""
    return f"needed: {row.needed}; found: {row.found}{source}"


def list_run_notes(reports: Sequence[RunReport]) -> list[str]:
    """Return a sentence or a few for each run. A stop, an exclusion and an override are never left out (I12)."""
    notes = []
    for report in reports:
        headline = build_headline(report)
        clauses = [describe_safety(report), describe_exclusions(report), *summarize_overrides(report)]
        if report.plan is not None and report.plan.workers_only:
            clauses.append(describe_unwatched_etcd(report.plan.omitted_gates))
        ending = [] if headline.outcome is Outcome.COMPLETED else [f"{headline.title}.", *headline.sentences]
        notes.append(" ".join((f"Run {report.run} ({report.suite}):", *ending, "; ".join(filter(None, clauses)))))
    return notes
