"""Seeded, invented journals of eight-hour soaks: three control-plane hosts, a loaded worker and a busy bystander.

To be quick, a journal has one reading a minute, as in a long soak's summaries.
"""

import json
import math
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from scripts.pages.results import load_results
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import PACKED_SCHEMA, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.load.run.execution import RULES_VERSION
from stressor.load.run.monitors import MAX_MEMORY_RECORDS
from stressor.measure.report.results.phases import evaluate_phases
from stressor.measure.soak import events_model as polls
from stressor.measure.soak import trends
from stressor.measure.soak.node_state import compute_poll_period_s
from stressor.measure.workloads.base.analysis import StepEvidence, StepFact, TimeWindow
from tests.support.journals import HEADER, build_effect_item, build_event_item, build_proof_item
from tests.support.paths import ROOT
from tests.support.soak_parts import ImitatedSoak, _write_journal

# "Recorded" is from a real soak of two hours on the lab (r538529, the `long-soak` experiment). Each process replays one
# of its servers' memory curves, which have a value a minute. The invented effects below are added to that.
RECORDED_MIB = json.loads((ROOT / "tests/fixtures/soak-memory-mib.json").read_text())
RECORDED_WARM_UP_MINUTES = 20
# The kubelets and runtimes of a real hour with churn, also with a value a minute.
RECORDED_NODE_MIB = load_results("churn-hour")[0]["figures"]["node_memory_mib"]
HEALTHY = {
    "write_s": (0.010, 0.030),  # recorded: 0.011, and 0.028 on a slower machine
    "fsync_s": (0.0023, 0.0036),  # recorded
    "gc_swing": (0.02, 0.5),  # invented
    "gc_period_s": (120, 1200),  # invented
    "memory_scale": (1, 8),  # invented: larger clusters
    "memory_noise": (0.0, 0.03),  # invented: a standard deviation that lasts about 20 minutes
    "cache_growth": (0.0, 1.0),  # invented
    "cache_full_after_h": (0.25, 5),  # invented: 95% full
    "node_program_scale": (1, 5),  # invented: fuller nodes
    "node_program_growth": (0.0, 2.0),  # invented: while more pods arrive than in the recording
    "node_program_level_after_h": (0.05, 1),  # invented: 95% of it
    "stage_growth": (0.0, 0.5),  # invented: what each stage adds to a process
    "stage_level_after_h": (0.05, 1),  # invented: 95% of it
    "latency_scale": (0.15, 1),  # invented: faster machines
    "morning_write_rise_s": (0.0, 0.008),  # invented
    "morning_fsync_rise_s": (0.0, 0.003),  # invented
}
MEMBERS, WORKER, BYSTANDER = ("cp1", "cp2", "cp3"), "n1", "other"
START_S, PERIOD_S, NIGHT_S, LATEST_LEAK_S = 60, 60, 8 * 3600, 6 * 3600
END_S = START_S + NIGHT_S


def plan_night(folder, shares=()):
    """With `shares`, the night is divided into stages."""
    plan = ImitatedSoak(folder).plan(soak_for="8h")[0].plan
    sources = {signal: (*MEMBERS, BYSTANDER) if signal.startswith("etcd") else MEMBERS for signal in plan.sources}
    sources["etcd_db_size_bytes"] = MEMBERS
    periods_s = dict.fromkeys(plan.periods_s, PERIOD_S)
    if shares:
        step = replace(plan.steps[0], hold_s=NIGHT_S / len(shares) - PERIOD_S)
        steps = [replace(step, index=at, params={**step.params, "stage": share}) for at, share in enumerate(shares)]
        plan = replace(plan, steps=tuple(steps), soak_for_s=step.hold_s * len(steps))
    return replace(plan, sources=sources, periods_s=periods_s, guarded=(*MEMBERS, WORKER, BYSTANDER))


def evaluate_night(plan, seed, *, has_leak=False, has_dip=False, steady_leak=None):
    """`steady_leak` is a program, and its MiB at the start and at the end."""
    rng, stages = Random(seed), len(plan.steps)
    items = [(0, RecordKind.PLAN, plan), (0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION})]
    items += [build_event_item(ev.GuardArmed(0.0, host, ())) for host in plan.guarded]
    for step in plan.steps:
        items += _hold_step(plan, step)
    for host in MEMBERS:
        items += _draw_member(rng, host)
    for signal in trends.PRESSURE_RESOURCES:
        items += _sample_signal(signal, WORKER, lambda _: rng.uniform(0.0, 0.05))
    items += [*_draw_bystander(rng, stages), *_draw_memory_facts(rng, stages, has_leak, has_dip)]
    items += _draw_node_memory_facts(rng, stages, steady_leak)
    items.append(build_effect_item(END_S + 2, fx.CleanUp(suspend_only=False)))
    items.append(build_effect_item(END_S + 3, fx.Finish(0, "ended")))
    with TemporaryDirectory() as folder:
        path = Path(folder, "journal.jsonl")
        _write_journal(path, replace(HEADER, schema=PACKED_SCHEMA), plan, items)
        return evaluate_phases(read_journal(path))[0]


def evaluate_parts(seed, *, has_leak=False):
    """Return the verdicts on the memory of a night that is cut twice. The control plane's six processes are judged."""
    rng, verdicts = Random(seed), set()
    cuts = (0, int(rng.uniform(0.1, 0.45) * MAX_MEMORY_RECORDS), int(rng.uniform(0.55, 0.9) * MAX_MEMORY_RECORDS), None)
    for index, program in enumerate(("etcd", "apiserver") * len(MEMBERS)):
        curve, earlier = list(_draw_memory(rng, 1, program, has_leak and index == seed % 2)), []
        for first, last in pairwise(cuts):
            sizes, record_s = curve[first:last], NIGHT_S / MAX_MEMORY_RECORDS
            facts = tuple(
                StepFact(at * record_s, trends.RESIDENT_BYTES_TOPIC, {program: {"cp1": size}})
                for at, size in enumerate(sizes)
            )
            step = StepEvidence(0, (), {}, 0.0, TimeWindow(0.0, len(sizes) * record_s), facts=facts)
            (trend,) = trends.measure_memory_trends(None, step, step.held)
            verdicts.add(trends.add_earlier_growth(trend, earlier).verdict)
            earlier += trends.list_memory_floors(None, [step])
    return verdicts


def _draw(rng, name):
    return rng.uniform(*HEALTHY[name])


def _hold_step(plan, step):
    stages = len(plan.steps)
    from_s = START_S + step.index * NIGHT_S // stages
    to_s = END_S if step is plan.steps[-1] else from_s + NIGHT_S // stages - PERIOD_S
    yield build_effect_item(from_s, fx.StartLoad(step, from_s))
    yield build_event_item(ev.LoadSeen(from_s, WORKER, 3, ("stress-ng",)))
    yield _build_fact(from_s, stages, polls.HOSTS_TOPIC, {"unloaded": [], "reads_node_programs": True})
    for topic in (polls.API_POLL_TOPIC, polls.HOST_POLL_TOPIC):
        yield _build_fact(to_s, stages, topic, polls.Poll(to_s))
    yield build_event_item(ev.LoadFinished(to_s, step.index, LoadResult(WORKER, Verdict.PASS, {})))
    yield from (build_proof_item(to_s + 1, host) for host in plan.guarded)


def _build_fact(at_s, stages, topic, data):
    step = min(stages - 1, int((at_s - START_S) * stages / NIGHT_S))
    return at_s, RecordKind.FACT, {"step": step, "topic": topic, "data": data}


def _draw_stage_growth(rng, stages):
    """Return the share that the stages have added to a process at a time. Each warms it up again."""
    if stages == 1:
        return lambda _: 0.0
    growth, level_s = _draw(rng, "stage_growth"), 3600 * _draw(rng, "stage_level_after_h")
    stage_s = NIGHT_S // stages
    return lambda at_s: growth * (at_s // stage_s + 1 - math.exp(-3 * (at_s % stage_s) / level_s))


def _sample_signal(signal, host, get_value):
    for at_s in range(0, END_S, PERIOD_S):
        yield build_event_item(ev.SampleTaken(at_s, Sample(at_s, signal, host, get_value(at_s))))


def _draw_latency_curve(rng, name):
    evening_s = _draw(rng, f"{name}_s") * _draw(rng, "latency_scale")
    rise_s = _draw(rng, f"morning_{name}_rise_s")
    return lambda at_s: (evening_s + rise_s * (at_s / END_S) ** 2) * rng.lognormvariate(0, 0.1)


def _draw_member(rng, host):
    yield from _sample_signal("apiserver_ready", host, lambda _: 1.0)
    yield from _sample_signal("etcd_wal_fsync_mean_s", host, _draw_latency_curve(rng, "fsync"))
    get_write_s = _draw_latency_curve(rng, "write")
    for at_s in range(0, END_S, PERIOD_S):
        one_second = count_by_bucket(get_write_s(at_s) for _ in range(6))
        counts = tuple((bucket, count * PERIOD_S) for bucket, count in one_second)
        window = ProbeWindow(host, ProbeVerb.WRITE, at_s, at_s + PERIOD_S, counts)
        yield build_event_item(ev.ProbeMeasured(window.to_s, (window,)))


def _draw_bystander(rng, stages):
    """All invented: slower fsyncs, rising pressure, an election, an OOM kill and a failed poll."""
    event_s = rng.randrange(START_S, END_S, PERIOD_S)
    yield from _sample_signal("etcd_wal_fsync_mean_s", BYSTANDER, lambda at_s: 0.004 + 0.04 * at_s / END_S)
    yield from _sample_signal("psi_cpu_some_ratio", BYSTANDER, lambda at_s: 0.6 * at_s / END_S)
    yield from _sample_signal("etcd_is_leader", BYSTANDER, lambda at_s: float(at_s > event_s))
    kill = polls.PolledEvent(event_s, polls.Cause.NODE_OOM_KILL, polls.HostScope.TESTED, BYSTANDER, "java was killed")
    gap = polls.CoverageGap("OOM kills", BYSTANDER, END_S - 300, END_S, "the host did not respond")
    yield _build_fact(END_S, stages, polls.HOST_POLL_TOPIC, polls.Poll(END_S, (kill,), pending=(gap,)))


def _draw_memory_facts(rng, stages, has_leak, has_dip):
    processes = [(program, host) for program in ("etcd", "apiserver") for host in MEMBERS]
    leaking = rng.choice(processes)
    curves = {key: list(_draw_memory(rng, stages, key[0], has_leak and key == leaking)) for key in processes}
    curves["etcd", BYSTANDER] = list(_draw_memory(rng, stages, "etcd", True))
    count = MAX_MEMORY_RECORDS * stages
    if has_dip:
        # The process loses a fifth to a half of its memory once: for good, or for some minutes.
        first = rng.randrange(count // 12, count - 2)
        lost_bytes = rng.uniform(0.2, 0.5) * curves[leaking][first]
        for index in range(first, rng.choice((count, min(count, first + rng.randint(1, 5))))):
            curves[leaking][index] -= lost_bytes
    for index in range(count):
        fact = trends.build_resident_bytes_fact({key: curve[index] for key, curve in curves.items()})
        yield _build_fact(START_S + (index + 1) * NIGHT_S / count, stages, trends.RESIDENT_BYTES_TOPIC, fact)


def _draw_node_memory_facts(rng, stages, steady_leak):
    """No scheduler or controller manager is recorded, so they get a kubelet's curve."""
    curves = {(program, WORKER): _draw_node_program_curve(rng, stages, program) for program in trends.NODE_PROGRAMS}
    for program in trends.CONTROLLER_PROGRAMS:
        curves |= {(program, host): _draw_node_program_curve(rng, stages, "kubelet") for host in MEMBERS}
    if steady_leak:
        program, first_mib, last_mib = steady_leak
        leaking = next(key for key in curves if key[0] == program)
        curves[leaking] = lambda at_s: first_mib + (last_mib - first_mib) * at_s / NIGHT_S
    swing = _draw(rng, "gc_swing")
    for at_s in range(0, NIGHT_S, int(compute_poll_period_s(NIGHT_S / stages, len(MEMBERS) + 2, has_churn=False))):
        sizes = {key: 2**20 * curve(at_s) * (1 + swing * rng.random()) for key, curve in curves.items()}
        yield _build_fact(START_S + at_s, stages, trends.RESIDENT_BYTES_TOPIC, trends.build_resident_bytes_fact(sizes))


def _draw_node_program_curve(rng, stages, program):
    """The recorded programs still grew a little in their last half hour. That goes on all night, to be safe."""
    curve, scale = rng.choice(list(RECORDED_NODE_MIB[program].values())), _draw(rng, "node_program_scale")
    creep_mib_per_minute = max(0.0, curve[-1] - curve[-31]) / 30
    growth, level_s = _draw(rng, "node_program_growth"), 3600 * _draw(rng, "node_program_level_after_h")
    get_stage_growth = _draw_stage_growth(rng, stages)

    def get_mib(at_s):
        minute = min(at_s // 60, len(curve) - 1)
        pods_mib = curve[0] * growth * (1 - math.exp(-3 * at_s / level_s)) + curve[-1] * get_stage_growth(at_s)
        return scale * (curve[minute] + pods_mib) + creep_mib_per_minute * (at_s / 60 - minute)

    return get_mib


def _replay_night(curve):
    """Return a value a minute. What follows the warm-up repeats, with etcd's drop and refill after an hour."""
    minutes = list(curve)
    while len(minutes) < NIGHT_S // 60:
        minutes += curve[RECORDED_WARM_UP_MINUTES:]
    return minutes


def _draw_memory(rng, stages, program, has_leak):
    """Yield the minimum of each record's time. A leak just doubles the warm size by the end, at a constant rate."""
    curve, scale = rng.choice(RECORDED_MIB[program]), _draw(rng, "memory_scale") * 2**20
    minutes, settled_bytes = _replay_night(curve), curve[-1] * scale
    cache_bytes, full_s = settled_bytes * _draw(rng, "cache_growth"), 3600 * _draw(rng, "cache_full_after_h")
    swing, period_s, deviation = _draw(rng, "gc_swing"), _draw(rng, "gc_period_s"), _draw(rng, "memory_noise")
    leak_from_s, record_s, noise = rng.uniform(0, LATEST_LEAK_S), NIGHT_S // MAX_MEMORY_RECORDS // stages, 0.0
    get_stage_growth, persistence = _draw_stage_growth(rng, stages), 0.8 ** (1 / stages)
    for from_s in range(0, NIGHT_S, record_s):
        recorded_bytes = scale * min(minutes[from_s // 60 : (from_s + max(60, record_s)) // 60])
        live_bytes = recorded_bytes + cache_bytes * (1 - math.exp(-3 * from_s / full_s))
        live_bytes += settled_bytes * get_stage_growth(from_s)
        if has_leak and from_s > leak_from_s:
            live_bytes += (settled_bytes + cache_bytes) * (from_s - leak_from_s) / (NIGHT_S - leak_from_s)
        garbage = swing * min(at_s / period_s % 1 for at_s in range(from_s, from_s + record_s, 15))
        noise = persistence * noise + math.sqrt(1 - persistence**2) * rng.gauss(0, deviation)
        yield live_bytes * (1 + garbage + noise)
