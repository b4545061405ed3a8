"""Build a run's report from its journal alone (I8).

A newer version can therefore report an old run, and a killed run is reported as far as it got. `report.verdict` decides
the verdict; a run without an end never passes (I5).
"""

from dataclasses import replace

from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.model import (
    RunReport,
)
from stressor.measure.report.replay.health_checks import summarize_health_checks
from stressor.measure.report.replay.records import parse_cluster_facts
from stressor.measure.report.replay.stop_evidence import add_stop_evidence
from stressor.measure.report.replay.summary import summarize_run
from stressor.measure.report.results.advice import add_advice
from stressor.measure.report.results.phases import evaluate_phases
from stressor.measure.report.results.search.bottleneck import measure_idle_fsyncs


def build_report(journal: Journal) -> RunReport:
    """Build the report. Records of unknown kinds are listed and otherwise ignored."""
    report = summarize_run(journal, evaluate_phases(journal))
    report = replace(report, health_checks=tuple(summarize_health_checks(journal)))
    for record in journal.filter_records((RecordKind.CLUSTER,)):
        report = replace(report, cluster_facts=parse_cluster_facts(record.data))
    # Stored results are those of a report, and have their advice already.
    if not any(journal.filter_records((RecordKind.RESULTS,))):
        report = add_advice(report, journal)
    report = replace(report, idle_fsyncs=measure_idle_fsyncs(journal))
    is_saved_plan = journal.header is not None and bool(journal.header.saved_plan_args)
    return replace(report, stop=report.stop and add_stop_evidence(report.stop, journal), is_saved_plan=is_saved_plan)
