"""Imitated runs of a soak: planned by the real code, with journals of invented readings in a state directory."""

import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.run_options import RunOptions
from stressor.base.model.outcomes import HostState, LoadResult, StopReason, Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.packing import PackingJournal
from stressor.engine.journal.reader import PACKED_SCHEMA, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.summarizing import SoakHold
from stressor.engine.journal.writer import JournalWriter
from stressor.load.plan.resume import resume_soak
from stressor.load.plan.service import apply_usable_resources, load_plan_source
from stressor.load.plan.soak_runs import inherit_options, list_inherited_exclusions
from stressor.load.run.execution import RULES_VERSION
from stressor.load.run.soak_resume import build_soak_inputs, find_stopped_soak
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.builder import build_report
from stressor.measure.soak.events_model import API_POLL_TOPIC, HOST_POLL_TOPIC, HOSTS_TOPIC, Poll
from stressor.measure.workloads.base.scaling import UsableResources
from tests.load.plan.test_cli import make_inventory_without_bystanders
from tests.support.journals import HEADER, build_effect_item, build_event_item, build_proof_item

PHASE_FILE = """\
suite: soak
phases:
  - name: soak
    kind: soak
    placement: {nodes: [n1]}
    hold: 5m
    deadline: 6m
    params: {workers: 1, load: 20%, bytes: 128MiB}
"""
START_S = 10
CUT, KILLED, REFUSED = "cut", "killed", "refused"
SIGNALS = {"apiserver_ready": 1.0, "etcd_wal_fsync_mean_s": 0.002}


@dataclass
class ImitatedSoak:
    folder: Path
    count: int = 0
    boot_ids: dict = field(default_factory=dict)

    def __post_init__(self):
        (self.folder / "soak.yaml").write_text(PHASE_FILE)
        (self.folder / "inventory.yaml").write_text(make_inventory_without_bystanders())

    def plan(self, resume=None, uid="uid-1", free_bytes=2**30, unavailable_nodes=(), **given):
        """Return the source, the soak's inputs and the resumed run."""
        options, resumed = RunOptions(inventory=str(self.folder / "inventory.yaml"), **given), None
        soak = find_stopped_soak(resume)
        if soak:
            options = inherit_options(options, soak.latest.inputs)
            unavailable_nodes = list_inherited_exclusions(soak.latest.inputs)
        source = load_plan_source(self.folder / "soak.yaml", options, {}, unavailable_nodes=unavailable_nodes)
        if soak:
            source, resumed = resume_soak(soak.latest, source)
        source = apply_usable_resources(source, {"n1": UsableResources(4.0, 4.0, free_bytes)})
        kube = SimpleNamespace(get_cluster_uid=lambda deadline_s: uid)
        return source, build_soak_inputs(source, f"r{self.count + 1}", options.phases, kube, soak, resumed), resumed

    def run(self, resume=None, *, end=None, after_s=0, latency_s=0.02, failing=(), extra=(), **given):
        """Write the journal of run r1, r2, ... and return its report. `failing` are seconds of the load."""
        source, inputs, resumed = self.plan(resume, **given)
        self.count += 1
        plan = replace(source.plan, run=f"r{self.count}")
        items = [(0, "note.Plan", plan), (0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION})]
        items += [(0, kind, data) for kind, data in ((RecordKind.SOAK, inputs), ("note.Continued", resumed)) if data]
        for host in plan.guarded:
            facts = (f"boot_id={self.boot_ids.get(host, 'first')}",)
            items.append(build_event_item(ev.GuardArmed(0.0, host, facts)))
        if end == REFUSED:
            items.append(build_effect_item(1, fx.Finish(4, "nothing was started")))
        else:
            end_s = START_S + (after_s if end else int(plan.steps[0].warm_up_s + plan.steps[0].hold_s))
            items += [*_hold_load(plan, end_s, latency_s, failing), *extra, *_end_run(plan, end, end_s)]
        header = replace(HEADER, run=plan.run, cluster=plan.cluster, suite=plan.suite, argv=("stressor", "run", "soak"))
        header = replace(header, anchor_unix_s=HEADER.anchor_unix_s + 3600 * self.count)
        path = get_journal_path(self.folder, plan.run)
        path.parent.mkdir(parents=True)
        _write_journal(path, replace(header, schema=PACKED_SCHEMA), plan, items)
        os.utime(path, (0, 0))
        return build_report(read_journal(path))


def _write_journal(path, header, plan, items):
    writer = JournalWriter(path, header, clock=lambda: 0.0)
    packer = PackingJournal(writer, SoakHold(plan, SOAK_KINDS))
    for at_s, kind, data in sorted(items, key=lambda item: item[0]):
        packer.flush_if_due(at_s)
        (writer if kind.startswith("note.") else packer).append(kind, at_s, data)
    packer.flush()
    writer.close(30.0)


def _measure_second(at_s, latency_s):
    counts, timeouts = ((), 6) if latency_s is None else (count_by_bucket([latency_s] * 6), 0)
    window = ProbeWindow("n1", ProbeVerb.WRITE, at_s, at_s + 1, counts, timeouts)
    return build_event_item(ev.ProbeMeasured(at_s + 1, (window,)))


def _hold_load(plan, end_s, latency_s, failing):
    yield build_effect_item(START_S, fx.StartLoad(plan.steps[0], START_S))
    yield build_event_item(ev.LoadSeen(START_S, "n1", 3, ("stress-ng",)))
    yield START_S, "note.Fact", {"step": 0, "topic": HOSTS_TOPIC, "data": {"unloaded": []}}
    for topic in (API_POLL_TOPIC, HOST_POLL_TOPIC):
        yield end_s, "note.Fact", {"step": 0, "topic": topic, "data": Poll(end_s)}
    for at_s in range(end_s):
        yield _measure_second(at_s, None if at_s - START_S in failing else latency_s)
        for signal, value in SIGNALS.items():
            yield build_event_item(ev.SampleTaken(at_s, Sample(at_s, signal, "n1", value)))
    for host in plan.guarded:
        yield build_event_item(ev.GuardAcknowledged(end_s, host, "beat", 0.01))


def _end_run(plan, end, end_s):
    if end == CUT:
        yield from (_measure_second(at_s, None) for at_s in range(end_s, end_s + 3))
        stop = fx.StopLoad(StopReason.GUARD_LOST, "no answer", silent_hosts=plan.guarded, last_contact_s=end_s)
        yield build_effect_item(end_s + 3, stop)
        yield from (build_proof_item(end_s + 9, host, HostState.UNREACHABLE) for host in plan.guarded)
        yield build_effect_item(end_s + 33, fx.Finish(98, "NOT PROVEN DEAD"))
    elif end != KILLED:
        yield from [build_effect_item(end_s, end)] if end else _finish_load(end_s)
        yield from (build_proof_item(end_s + 1, host) for host in plan.guarded)
        yield build_effect_item(end_s + 2, fx.CleanUp(suspend_only=bool(end)))
        yield build_effect_item(end_s + 3, fx.Finish(99 if end else 0, "ended"))


def _finish_load(end_s):
    yield build_event_item(ev.LoadFinished(end_s, 0, LoadResult("n1", Verdict.PASS, {})))
