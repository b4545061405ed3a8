"""Build a run's report from its journal alone (I8).

A newer version can therefore report an old run, and a killed run is reported as far as it got. `report.verdict` decides
the verdict; a run without an end never passes (I5).
"""

from dataclasses import replace

from stressor.base.decoding import try_decode_record
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.model import ClusterFacts, RunReport
from stressor.measure.report.replay.health_checks import summarize_health_checks
from stressor.measure.report.replay.incidents import list_incidents
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.replay.stop_evidence import add_stop_evidence
from stressor.measure.report.results.advice import add_advice
from stressor.measure.report.results.phases import evaluate_phases
from stressor.measure.report.results.search.bottleneck import measure_idle_fsyncs
from stressor.measure.report.results.summary import summarize_run


def build_report(journal: Journal) -> RunReport:
    """Build the report. Records of unknown kinds are listed and otherwise ignored."""
    report = summarize_run(journal, evaluate_phases(journal))
    report = replace(report, health_checks=tuple(summarize_health_checks(journal)))
    note_data = replay_journal(journal).note_data
    # A damaged record is left out whole, because a lost finding could leave its topic looking fine (I11).
    report = replace(report, cluster_facts=try_decode_record(ClusterFacts, note_data.get(RecordKind.CLUSTER)))
    # Stored results are those of a report, and have their advice already.
    if RecordKind.RESULTS not in note_data:
        report = add_advice(report, journal)
    report = replace(report, idle_fsyncs=measure_idle_fsyncs(journal), incidents=tuple(list_incidents(journal)))
    report = replace(report, release=journal.header.version if journal.header else "")
    is_saved_plan = journal.header is not None and bool(journal.header.saved_plan_args)
    return replace(report, stop=report.stop and add_stop_evidence(report.stop, journal), is_saved_plan=is_saved_plan)
