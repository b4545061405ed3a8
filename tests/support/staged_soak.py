"""Invented journals of a soak with three stages of five minutes, on one node, with a health check."""

from dataclasses import replace

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import StepPart
from stressor.base.model.signals import HEALTH_SIGNAL, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.reader import PACKED_SCHEMA, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.results.phases import list_resumable_parts
from stressor.measure.soak.events_model import API_POLL_TOPIC, HOST_POLL_TOPIC, HOSTS_TOPIC, Poll
from tests.support.journals import HEADER, build_effect_item, build_event_item, build_proof_item
from tests.support.soak_parts import ImitatedSoak, _measure_second, _write_journal

SHARES = (25, 50, 75)
START_S, HOLD_S, STAGE_S = 20, 300, 330


def _plan_stage(step, index, share, has_api):
    params = {"stage": f"{share}%", "workers": 1, "load": f"{share}%", "bytes": f"{16 * share}MiB"}
    nodes, reason = (("n1",), "") if has_api else ((), "no bystanders are listed")
    parts = (
        StepPart("density", ("n1",), {"pods": share}, HOLD_S),
        StepPart("api_distributed", nodes, {"requests_per_s": 8 * share}, HOLD_S, reason),
    )
    return replace(step, index=index, params=params, parts=parts, warm_up_s=0.0, hold_s=float(HOLD_S))


def _finish_stage(step, share, at_s, cpu_ratio):
    own = {"cpu_time_s": cpu_ratio * HOLD_S * share / 100, "wall_s": HOLD_S, "written_bytes": 2.0**40}
    api = {"requests_made_count": 8.0 * share * HOLD_S, "requests_asked_count": 8.0 * share * HOLD_S}
    api["requests_offered_per_s"] = 8.0 * share
    results = {"n1": own, "n1/density": {"pods_passed_count": share}}
    if step.parts[1].nodes:
        results["n1/api_distributed"] = api
    for source, metrics in results.items():
        yield build_event_item(ev.LoadFinished(at_s, step.index, LoadResult(source, Verdict.PASS, metrics)))


def write_staged_soak(
    folder, *, started=3, stop=None, stop_s=0, slow=(), failing=(), earlier=None, has_api=True, cpu_ratio=1.0, ends=True
):
    """Return the journal of a run that starts `started` stages. `stop` comes `stop_s` into the last of them.

    Writes time out in the `slow` seconds of the run, and the shop fails in the `failing` ones. `earlier` is the journal
    of the run that this one resumes. Unless it `ends`, the journal is that of a run in its last cool-down.
    """
    parts = list_resumable_parts(earlier) if earlier else ()
    shares = SHARES[-parts[-1].planned_steps :] if parts else SHARES
    number = len({part.run for part in parts}) + 1
    plan = ImitatedSoak(folder).plan(soak_for="15m")[0].plan
    steps = tuple(_plan_stage(plan.steps[0], index, share, has_api) for index, share in enumerate(shares))
    plan = replace(plan, run=f"r{number}", steps=steps, sources={**plan.sources, HEALTH_SIGNAL: ("shop",)})
    items = [(0, RecordKind.PLAN, plan), *(build_event_item(ev.GuardArmed(0.0, host, ())) for host in plan.guarded)]
    if parts:
        items.append((0, RecordKind.CONTINUED, ResumedRun(parts[-1].run, (), soak_parts=parts)))
    for step, share in zip(steps[:started], shares, strict=False):
        from_s = START_S + step.index * STAGE_S
        is_stopped = stop is not None and step.index == started - 1
        to_s = from_s + (stop_s if is_stopped else HOLD_S)
        items.append(build_effect_item(from_s, fx.StartLoad(step, from_s)))
        items.append(build_event_item(ev.LoadSeen(from_s, "n1", 3, ("stress-ng",))))
        facts = {HOSTS_TOPIC: {"unloaded": []}, API_POLL_TOPIC: Poll(to_s), HOST_POLL_TOPIC: Poll(to_s)}
        items += [(to_s, RecordKind.FACT, {"step": step.index, "topic": key, "data": facts[key]}) for key in facts]
        items += [build_effect_item(to_s, stop)] if is_stopped else _finish_stage(step, share, to_s, cpu_ratio)
        items += [build_proof_item(to_s + 1, host) for host in plan.guarded]
    end_s = to_s + (2 if stop else STAGE_S - HOLD_S)
    for at_s in range(end_s):
        # Each stage is twice as slow as the one before, which is no drift.
        factor = 2 ** min(started - 1, max(0, at_s - START_S) // STAGE_S)
        items.append(_measure_second(at_s, None if at_s in slow else 0.06 * factor))
        samples = {("apiserver_ready", "n1"): 1.0, ("etcd_wal_fsync_mean_s", "n1"): 0.008 * factor}
        samples[HEALTH_SIGNAL, "shop"] = float(at_s not in failing)
        items += [build_event_item(ev.SampleTaken(at_s, Sample(at_s, *key, samples[key]))) for key in samples]
    items += [build_event_item(ev.GuardAcknowledged(end_s, host, "beat", 0.01)) for host in plan.guarded]
    if ends:
        items.append(build_effect_item(end_s, fx.CleanUp(suspend_only=stop is not None)))
        items.append(build_effect_item(end_s + 1, fx.Finish(99 if stop else 0, "ended")))
    header = replace(HEADER, run=plan.run, cluster=plan.cluster, suite=plan.suite, schema=PACKED_SCHEMA)
    header = replace(header, argv=("stressor", "run", "soak", "--for", "15m", "--stages", "25%,50%,75%"))
    path = folder / f"{plan.run}.jsonl"
    _write_journal(path, replace(header, anchor_unix_s=HEADER.anchor_unix_s + 3600 * number), plan, items)
    return read_journal(path)
