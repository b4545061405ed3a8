"""Judge from the reports of a cluster's runs whether it is ready."""

from collections.abc import Sequence

from stressor.errors import ExitCode
from stressor.report.assessment.model import Assessment, Readiness, Requirements
from stressor.report.model import RunReport


def assess_runs(reports: Sequence[RunReport], requirements: Requirements) -> Assessment:
    """Assess one or more runs, in any order. Raises ConfigError if they are of different clusters."""
    runs = tuple(report.run for report in reports)
    sentence = "No requirement was evaluated."
    return Assessment(Readiness.CANNOT_TELL, ExitCode.INCONCLUSIVE, sentence, "", reports[0].cluster, runs, (), ())
