"""Pods as a watch shows them, and the evidence of density steps that were timed by one."""

import json
from collections.abc import Sequence
from dataclasses import replace

from stressor.base import wire
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.base.analysis import StepEvidence, StepFact
from stressor.measure.workloads.base.startup_timeline import WATCH_STATUS_TOPIC, WATCH_TOPIC, PodTiming
from tests.support.phase_evidence import build_step

NODES = ("n1", "n2")
UNIX_S = 1_790_000_000.0


def encode_event(pod: object, kind: str = "MODIFIED") -> bytes:
    return json.dumps({"type": kind, "object": pod}).encode() + b"\n"


def build_timing(total_s: float, created_s: float = 0.0) -> PodTiming:
    """Scheduling takes 50 ms, and the container 300 ms."""
    return PodTiming(created_s, created_s + 0.05, created_s + total_s - 0.3, created_s + total_s)


def build_watched_step(
    index: int, timings: Sequence[PodTiming], *, problem: str = "", nodes: Sequence[str] = NODES
) -> StepEvidence:
    """Build a step in which each node's pods have these timings, and API timestamps to match."""
    pods, totals_s = len(timings), [pod.running_s - pod.created_s for pod in timings if pod.running_s is not None]
    metrics = {"pod_startup_p99_s": max(totals_s), "pods_not_started_count": float(pods - len(totals_s))}
    stamps = {
        str(number): {
            f"{name}_unix_s": UNIX_S + int(at_s)
            for name, at_s in (("created", pod.created_s), ("scheduled", pod.scheduled_s), ("started", pod.running_s))
            if at_s is not None
        }
        for number, pod in enumerate(timings)
    }
    watched = [wire.to_dict(replace(pod, is_reliable=False) if problem else pod) for pod in timings]
    facts = [StepFact(0.0, WATCH_STATUS_TOPIC, {"problem": problem})]
    for node in nodes:
        facts.append(StepFact(0.0, "pods", {"node": node, "expected": pods, "pods": stamps}))
        facts.append(StepFact(0.0, WATCH_TOPIC, {"node": node, "expected": pods, "pods": watched}))
    results = tuple(LoadResult(node, Verdict.PASS, metrics) for node in nodes)
    return replace(build_step(index, nodes, {"pods": pods}), facts=tuple(facts), results=results)
