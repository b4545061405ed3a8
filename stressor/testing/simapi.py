"""The simulated API and its client, which never retries, times out after 5 s and lists pods every second."""

import random
from collections.abc import Iterator, Set
from dataclasses import dataclass

from stressor.controller import events as ev
from stressor.model import LoadResult, Step, Verdict
from stressor.testing.simhost import SimFault

CANCEL_WINDOW_S = 2.0
"""A create request slower than this has been sent and cannot be cancelled."""
API_TIMEOUT_S = 5.0
POD_UID = "0b5f6a0e-3c1d-4e7a-9f20-5d8c7b6a4e31"
API_DOWN_FAULTS = frozenset({SimFault.API_REFUSES, SimFault.API_SILENT, SimFault.API_HALF_OPEN})
"""Faults under which cleanup fails."""


@dataclass(frozen=True, slots=True)
class JobCreation:
    """The outcome of creating Jobs: those of `nodes` are stored after `after_s`, plus at most `stored_s`.

    `problem` is the client's error, "" for success, or None if no response arrives.
    """

    after_s: float
    nodes: tuple[str, ...]
    problem: str | None = ""
    stored_s: float = 0.0

    def to_event(self, at_s: float, step: int) -> ev.Event | None:
        """Return the event that the controller receives, if any."""
        if self.problem:
            return ev.StartDropped(at_s, step, self.problem, len(self.nodes))
        return None if self.problem is None else ev.LoadCreated(at_s, step)


def simulate_job_creation(nodes: tuple[str, ...], faults: Set[SimFault], rng: random.Random) -> JobCreation:
    slow = faults & {SimFault.API_SILENT, SimFault.API_SLOW}
    after_s = rng.uniform(CANCEL_WINDOW_S, 20.0) if slow else rng.uniform(0.1, 0.8)
    if SimFault.API_REFUSES in faults:
        return JobCreation(after_s, (), "refused")
    if SimFault.API_HALF_OPEN in faults:
        sent = nodes[: rng.randint(1, len(nodes))]
        return JobCreation(API_TIMEOUT_S, sent, "timed out", stored_s=60.0)
    if SimFault.API_THROTTLES in faults and (accepted := rng.randint(0, len(nodes))) < len(nodes):
        return JobCreation(after_s, nodes[:accepted], "429 Too Many Requests")
    return JobCreation(after_s, nodes, None if SimFault.API_SILENT in faults else "")


def block_pod(step: int, node: str, at_s: float, rng: random.Random) -> tuple[int, list[ev.PodsPending]]:
    """A pod that is unschedulable from `at_s` on: for how many seconds, and each poll's report. The
    block may end within the grace period, after the run was stopped, or too late for any load."""
    blocked_s = rng.choice((rng.randint(1, 9), rng.randint(12, 55), 90))
    pod = ev.PendingPod(node, "Unschedulable", "untolerated taint", "tolerate it", blocked=True)
    reports = [ev.PodsPending(at_s + second, step, (pod,)) for second in range(blocked_s)]
    return blocked_s, [*reports, ev.PodsPending(at_s + blocked_s, step, ())]


def check_pod(at_s: float, step: int, node: str, *, unmarked: bool) -> ev.PodsChecked:
    """Return the pod check result for the first list that shows the node's pod."""
    if unmarked:
        return ev.PodsChecked(at_s, step, node, ev.PodFinding.UNMARKED, (POD_UID,), "no marks")
    return ev.PodsChecked(at_s, step, node, ev.PodFinding.MARKED)


def draw_result_delay_s(faults: Set[SimFault], rng: random.Random) -> float | None:
    """Return the delay until a pod list shows the pod's exit, or None if it never does."""
    if SimFault.API_HALF_OPEN in faults:
        return None
    failing = faults & {SimFault.API_THROTTLES, SimFault.API_GONE}
    return rng.expovariate(0.2) if failing else 0.0


def generate_bogus_results(step: Step, rng: random.Random) -> Iterator[tuple[float, int, LoadResult]]:
    """Yield (delay, step, result) for results that are early, repeated, conflicting or for unknown nodes."""
    for _ in range(rng.randint(1, 12)):
        index = rng.choice((step.index, step.index, step.index - 1, step.index + 1, 99))
        result = LoadResult(rng.choice((*step.nodes, "", "nobody")), rng.choice(tuple(Verdict)))
        yield rng.uniform(0.0, 15.0), index, result
