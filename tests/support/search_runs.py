"""Journals of capacity searches, run by the real controller in the simulator."""

import json
import random
from dataclasses import replace
from functools import cache

from stressor.base.common.results import PhaseResult
from stressor.engine.journal.reader import Journal, parse_journal
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.writer import encode_value
from stressor.lab.simulation.api_models import ApiModel, Curve
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_capacity_plan, make_cpu_search, make_memory_search
from stressor.lab.simulation.incident import to_journal_records
from stressor.load.run.execution import RULES_VERSION
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import RunReport
from tests.support.journals import HEADER

CORES, HOLD_S = 8, 24.0
ARGV = ("stressor", "run", "capacity", "--inventory", "lab.yaml")
NO_DISK = {"name": "disk", "kind": "disk", "reason": "storage separation is not proven", "command": "stressor init"}


class UnreadyCluster(CapacityCluster):
    """Its API servers become unready for good under half of the ceiling, with no warning."""

    has_broken = False

    def read_signal(self, signal, source):
        self.has_broken = self.has_broken or self._find_load(self.at_s) >= 0.45
        return 0.0 if self.has_broken and signal == "apiserver_ready" else super().read_signal(signal, source)


@cache
def simulate(scenario: str) -> CapacityCluster:
    phases = [make_cpu_search(CORES, HOLD_S)]
    if scenario in ("limited", "gate"):
        phases.append(make_memory_search(64, HOLD_S))
    plan = make_capacity_plan(*phases, run=scenario.replace(" ", "-"))
    models = {
        "limited": ApiModel(Curve.SHARP, knee=0.6, error_share=0.0),
        "slower": ApiModel(Curve.SHARP, knee=0.35, error_share=0.0),
        "unhealthy": ApiModel(Curve.FLAT, error_share=0.2),
    }
    if scenario == "reads":
        plan = replace(plan, probe_write_phases=())
    cluster_type = UnreadyCluster if scenario == "gate" else CapacityCluster
    cluster = cluster_type(1, random.Random(1), plan, api=models.get(scenario, ApiModel(Curve.FLAT, error_share=0.0)))
    if scenario == "outage":
        cluster.unhealthy_s = 60.0
    cluster.run()
    return cluster


@cache
def list_records(scenario: str) -> tuple[JournalRecord, ...]:
    return (
        JournalRecord(0.0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION}),
        *to_journal_records(simulate(scenario)),
    )


def build_search_journal(scenario: str, *, unmeasured=(), records=None) -> Journal:
    records = list(list_records(scenario) if records is None else records)
    if unmeasured:
        records[1] = JournalRecord(0.0, "note.Plan", {**records[1].data, "unmeasured": list(unmeasured)})
    header = replace(HEADER, run=simulate(scenario).plan.run, suite="capacity", argv=ARGV)
    lines = [{"kind": "header", **encode_value(header)}]
    lines += [{"t": record.t, "kind": record.kind, "data": record.data} for record in records]
    return parse_journal("".join(json.dumps(line) + "\n" for line in lines).encode(), "journal")


@cache
def build_search_report(scenario: str) -> RunReport:
    return build_report(build_search_journal(scenario))


def replace_search(phase: PhaseResult, **changes) -> PhaseResult:
    return replace(phase, capacity=replace(phase.capacity, search=replace(phase.capacity.search, **changes)))
