"""Seeded, invented journals of eight-hour soaks: three control-plane hosts, a loaded worker and a busy bystander.

To be quick, a journal has one reading a minute, as in a long soak's summaries.
"""

import json
import math
from dataclasses import replace
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from scripts.pages.results import load_results
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.journal.reader import PACKED_SCHEMA, read_journal
from stressor.journal.records import RecordKind
from stressor.model import ProbeVerb, ProbeWindow, Sample
from stressor.report.phases import evaluate_phases
from stressor.report.verdict import RULES_VERSION
from stressor.run.monitors import MAX_MEMORY_RECORDS
from stressor.stats.latency import count_by_bucket
from stressor.workloads.soak import events_model as polls
from stressor.workloads.soak import trends
from stressor.workloads.soak.node_state import compute_poll_period_s
from tests.support.journals import HEADER, build_effect_item, build_event_item
from tests.support.paths import ROOT
from tests.support.soak_parts import ImitatedSoak, _end_run, _write_journal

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
    "latency_scale": (0.15, 1),  # invented: faster machines
    "morning_write_rise_s": (0.0, 0.008),  # invented
    "morning_fsync_rise_s": (0.0, 0.003),  # invented
}
MEMBERS, WORKER, BYSTANDER = ("cp1", "cp2", "cp3"), "n1", "other"
START_S, PERIOD_S, NIGHT_S, LATEST_LEAK_S = 60, 60, 8 * 3600, 6 * 3600
END_S = START_S + NIGHT_S


def plan_night(folder):
    plan = ImitatedSoak(folder).plan(soak_for="8h")[0].plan
    sources = {signal: (*MEMBERS, BYSTANDER) if signal.startswith("etcd") else MEMBERS for signal in plan.sources}
    sources["etcd_db_size_bytes"] = MEMBERS
    periods_s = dict.fromkeys(plan.periods_s, PERIOD_S)
    return replace(plan, sources=sources, periods_s=periods_s, guarded=(*MEMBERS, WORKER, BYSTANDER))


def evaluate_night(plan, seed, *, has_leak=False, has_kubelet_leak=False):
    rng = Random(seed)
    items = [(0, RecordKind.PLAN, plan), (0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION})]
    items += [build_event_item(ev.GuardArmed(0.0, host, ())) for host in plan.guarded]
    items.append(build_effect_item(START_S, fx.StartLoad(plan.steps[0], START_S)))
    items.append(build_event_item(ev.LoadSeen(START_S, WORKER, 3, ("stress-ng",))))
    for host in MEMBERS:
        items += _draw_member(rng, host)
    for signal in trends.PRESSURE_RESOURCES:
        items += _sample_signal(signal, WORKER, lambda _: rng.uniform(0.0, 0.05))
    items += [*_draw_bystander(rng), *_draw_memory_facts(rng, has_leak), *_end_run(plan, None, END_S)]
    items += _draw_node_memory_facts(rng, has_kubelet_leak)
    with TemporaryDirectory() as folder:
        path = Path(folder, "journal.jsonl")
        _write_journal(path, replace(HEADER, schema=PACKED_SCHEMA), plan, items)
        return evaluate_phases(read_journal(path))[0]


def _draw(rng, name):
    return rng.uniform(*HEALTHY[name])


def _build_fact(at_s, topic, data):
    return at_s, RecordKind.FACT, {"step": 0, "topic": topic, "data": data}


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


def _draw_bystander(rng):
    """All invented: slower fsyncs, rising pressure, an election, an OOM kill and a failed poll."""
    event_s = rng.randrange(START_S, END_S, PERIOD_S)
    yield from _sample_signal("etcd_wal_fsync_mean_s", BYSTANDER, lambda at_s: 0.004 + 0.04 * at_s / END_S)
    yield from _sample_signal("psi_cpu_some_ratio", BYSTANDER, lambda at_s: 0.6 * at_s / END_S)
    yield from _sample_signal("etcd_is_leader", BYSTANDER, lambda at_s: float(at_s > event_s))
    kill = polls.PolledEvent(event_s, polls.Cause.NODE_OOM_KILL, polls.HostScope.TESTED, BYSTANDER, "java was killed")
    gap = polls.CoverageGap("OOM kills", BYSTANDER, END_S - 300, END_S, "the host did not respond")
    yield _build_fact(START_S, polls.HOSTS_TOPIC, {"unloaded": [], "reads_node_programs": True})
    yield _build_fact(END_S, polls.API_POLL_TOPIC, polls.Poll(END_S))
    yield _build_fact(END_S, polls.HOST_POLL_TOPIC, polls.Poll(END_S, (kill,), pending=(gap,)))


def _draw_memory_facts(rng, has_leak):
    processes = [(program, host) for program in ("etcd", "apiserver") for host in MEMBERS]
    leaking = rng.choice(processes)
    curves = {key: list(_draw_memory(rng, key[0], has_leak and key == leaking)) for key in processes}
    curves["etcd", BYSTANDER] = list(_draw_memory(rng, "etcd", True))
    for index in range(MAX_MEMORY_RECORDS):
        fact = trends.build_resident_bytes_fact({key: curve[index] for key, curve in curves.items()})
        yield _build_fact(START_S + (index + 1) * NIGHT_S / MAX_MEMORY_RECORDS, trends.RESIDENT_BYTES_TOPIC, fact)


def _draw_node_memory_facts(rng, has_kubelet_leak):
    """The leak is steady, from 100 to 300 MiB."""
    curves = {program: _draw_node_program_curve(rng, program) for program in trends.NODE_PROGRAMS}
    if has_kubelet_leak:
        curves["kubelet"] = lambda at_s: 100 + 200 * at_s / NIGHT_S
    swing = _draw(rng, "gc_swing")
    for at_s in range(0, NIGHT_S, int(compute_poll_period_s(NIGHT_S, len(MEMBERS) + 2, has_churn=False))):
        sizes = {(name, WORKER): 2**20 * curve(at_s) * (1 + swing * rng.random()) for name, curve in curves.items()}
        yield _build_fact(START_S + at_s, trends.RESIDENT_BYTES_TOPIC, trends.build_resident_bytes_fact(sizes))


def _draw_node_program_curve(rng, program):
    """The recorded programs still grew a little in their last half hour. That goes on all night, to be safe."""
    curve, scale = rng.choice(list(RECORDED_NODE_MIB[program].values())), _draw(rng, "node_program_scale")
    creep_mib_per_minute = max(0.0, curve[-1] - curve[-31]) / 30
    growth, level_s = _draw(rng, "node_program_growth"), 3600 * _draw(rng, "node_program_level_after_h")

    def get_mib(at_s):
        minute = min(at_s // 60, len(curve) - 1)
        pods_mib = curve[0] * growth * (1 - math.exp(-3 * at_s / level_s))
        return scale * (curve[minute] + pods_mib) + creep_mib_per_minute * (at_s / 60 - minute)

    return get_mib


def _replay_night(curve):
    """Return a value a minute. What follows the warm-up repeats, with etcd's drop and refill after an hour."""
    minutes = list(curve)
    while len(minutes) < NIGHT_S // 60:
        minutes += curve[RECORDED_WARM_UP_MINUTES:]
    return minutes


def _draw_memory(rng, program, has_leak):
    """Yield the minimum of each record's time. A leak just doubles the warm size by the end, at a constant rate."""
    curve, scale = rng.choice(RECORDED_MIB[program]), _draw(rng, "memory_scale") * 2**20
    minutes, settled_bytes = _replay_night(curve), curve[-1] * scale
    cache_bytes, full_s = settled_bytes * _draw(rng, "cache_growth"), 3600 * _draw(rng, "cache_full_after_h")
    swing, period_s, deviation = _draw(rng, "gc_swing"), _draw(rng, "gc_period_s"), _draw(rng, "memory_noise")
    leak_from_s, record_s, noise = rng.uniform(0, LATEST_LEAK_S), NIGHT_S // MAX_MEMORY_RECORDS, 0.0
    for from_s in range(0, NIGHT_S, record_s):
        recorded_bytes = scale * min(minutes[from_s // 60 : (from_s + record_s) // 60])
        live_bytes = recorded_bytes + cache_bytes * (1 - math.exp(-3 * from_s / full_s))
        if has_leak and from_s > leak_from_s:
            live_bytes += (settled_bytes + cache_bytes) * (from_s - leak_from_s) / (NIGHT_S - leak_from_s)
        garbage = swing * min(at_s / period_s % 1 for at_s in range(from_s, from_s + record_s, 15))
        noise = 0.8 * noise + 0.6 * rng.gauss(0, deviation)
        yield live_bytes * (1 + garbage + noise)
