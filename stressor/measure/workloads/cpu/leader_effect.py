"""Does CPU load beside the etcd leader slow requests through the other API servers?

A round loads each node once. Every server is compared only with itself, and only while its own node has no load: with
the load on the leader's node against the load on a follower's. So neither a slow server nor the direct effect of the
load can pass for the leader's effect.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean, geometric_mean, stdev

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import API_ENDPOINT_SOURCE, ProbeWindow
from stressor.base.stats.inference import CONFIDENCE, find_critical_t
from stressor.base.stats.sequential import compare_latency
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    find_etcd_leaders,
    find_invalid_reasons,
    format_step_reasons,
)
from stressor.measure.workloads.base.metric import HIGHER, PERCENTILE, Metric
from stressor.measure.workloads.base.probe_latency import (
    PROBE_SOURCE,
    ProbedServer,
    drop_unbounded,
    list_probed_servers,
)
from stressor.measure.workloads.cpu.placement import (
    AGAINST_FOLLOWER,
    BOTTLENECK,
    PLACEMENT_ADVICE,
    PlacementArm,
    classify_node,
    measure_server_medians,
)

MIN_ROUNDS = 3
"""With two, Student's t is 12.7 and almost no effect would show."""
MIN_BLOCKS = math.ceil(MIN_ROUNDS / 2)
"""A block is a round and its reverse."""
_ADVISED_BLOCKS = 6
"""Enough for MIN_ROUNDS even if three rounds in four are invalid."""
MIN_NODES = 3
"""The leader's, a follower's, and one whose server has no load in either arm."""
_READYZ_SOURCE = "/readyz of the API servers without load, in rounds"
_PROBE_SOURCE = f"{PROBE_SOURCE}, API servers without load, in rounds"
LEADER_LOAD_MEDIAN = Metric("load_on_leader_p50_s", HIGHER, PERCENTILE, decides=True)
FOLLOWER_LOAD_MEDIAN = Metric("load_on_follower_p50_s", HIGHER, PERCENTILE, decides=True)


@dataclass(frozen=True, slots=True)
class _Turn:
    """A valid step, with the median latency of each server that had no load."""

    step: StepEvidence
    arm: PlacementArm
    leaders: frozenset[str]
    medians_s: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class _Round:
    """The steps of one round, and the servers that had no load in both arms."""

    leader: _Turn
    followers: tuple[_Turn, ...]
    servers: tuple[str, ...]

    @property
    def leader_s(self) -> float:
        return geometric_mean(self.leader.medians_s[server] for server in self.servers)

    @property
    def follower_s(self) -> float:
        return geometric_mean(
            geometric_mean(turn.medians_s[server] for turn in self.followers if server in turn.medians_s)
            for server in self.servers
        )


@dataclass(frozen=True, slots=True)
class _Effect:
    """The latency in both arms, and the 95 % interval of their ratio."""

    leader_s: float
    follower_s: float
    low: float
    high: float

    @property
    def ratio(self) -> float:
        return self.leader_s / self.follower_s

    @property
    def is_slowdown(self) -> bool:
        return self.low > 1.0

    def __str__(self) -> str:
        return f"{self.ratio:.2f} ({self.low:.2f} to {self.high:.2f}) times"


def evaluate_leader_effect(phase: PhaseEvidence) -> PhaseResult:
    """PASS if there were enough valid rounds for an interval, whether or not it shows an effect."""
    servers = list_probed_servers(phase)
    turns = [_read_turn(phase, servers, step) for step in phase.steps]
    size = len({node for step in phase.steps for node in step.nodes})
    planned = [turns[start : start + size] for start in range(0, len(turns), size)]
    rounds = list(filter(None, map(_build_round, planned)))
    invalid = {step.index: (turn,) for step, turn in zip(phase.steps, turns, strict=True) if isinstance(turn, str)}
    result = PhaseResult(
        phase.phase,
        phase.kind,
        Verdict.UNKNOWN,
        "effect of load placement: unknown",
        confidence=f"{len(rounds)} of {len(planned)} rounds",
        reasons=format_step_reasons(invalid),
    )
    effect = _estimate_effect(rounds, servers) if len(rounds) >= MIN_ROUNDS else None
    if effect is None or math.isinf(effect.high):
        reasons = (*result.reasons, _explain_missing_interval(len(rounds), size))
        return replace(result, reasons=reasons, findings=tuple(_advise_more_turns(len(rounds), len(planned), size)))
    requests = servers[0].requests if servers else "/readyz requests"
    return replace(
        result,
        verdict=Verdict.PASS,
        measured=f"load on the etcd leader gives {effect} the latency of load on a follower, at the other API servers",
        bottleneck=BOTTLENECK if effect.is_slowdown else "",
        measurements=tuple(_measure_effect(effect, servers, len(rounds), len(planned))),
        findings=(_report_effect(effect, requests), *_report_blind_spots(servers)),
    )


def _read_turn(phase: PhaseEvidence, servers: Sequence[ProbedServer], step: StepEvidence) -> _Turn | str:
    """Return the step's latencies, or why it is invalid."""
    reasons = find_invalid_reasons(phase, step)
    if reasons or step.held is None:
        return "; ".join(reasons)
    arm, leaders = classify_node(phase, step.nodes[0], step.held), find_etcd_leaders(phase, step.held)
    if arm is None or not leaders:
        return "the etcd leader is unknown"
    medians_s = measure_server_medians(phase, servers, step.held)
    others = {name: median_s for name, median_s in medians_s.items() if name not in step.nodes}
    if missing := [name for name, median_s in others.items() if median_s is None]:
        return f"too few requests to {', '.join(missing)} were answered"
    return _Turn(step, arm, leaders, {name: median_s for name, median_s in others.items() if median_s})


def _build_round(turns: Sequence[_Turn | str]) -> _Round | None:
    """Return None unless one leader can be compared with a follower that it led."""
    valid = [turn for turn in turns if isinstance(turn, _Turn)]
    leaders = [turn for turn in valid if turn.arm is PlacementArm.LEADER]
    if len(leaders) != 1:
        return None
    followers = tuple(t for t in valid if t.arm is PlacementArm.FOLLOWER and t.leaders == leaders[0].leaders)
    servers = tuple(name for name in leaders[0].medians_s if any(name in turn.medians_s for turn in followers))
    return _Round(leaders[0], followers, servers) if servers else None


def _estimate_effect(rounds: Sequence[_Round], servers: Sequence[ProbedServer]) -> _Effect:
    """Combine two intervals into one that contains both.

    Student's t over the rounds' log ratios allows for anything that slows a whole step. A few rounds can agree by
    chance, so the interval from the probe's single requests sets a minimum width.
    """
    logs = [math.log(entry.leader_s / entry.follower_s) for entry in rounds]
    margin = find_critical_t(CONFIDENCE, len(logs) - 1) * stdev(logs) / math.sqrt(len(logs))
    low, high = math.exp(fmean(logs) - margin), math.exp(fmean(logs) + margin)
    if servers:
        leader = [w for entry in rounds for w in _pool_windows(entry, (entry.leader,), servers)]
        follower = [w for entry in rounds for w in _pool_windows(entry, entry.followers, servers)]
        by_request = compare_latency(follower, leader)
        low, high = min(low, by_request.low), max(high, by_request.high)
    leader_s = geometric_mean(entry.leader_s for entry in rounds)
    return _Effect(leader_s, geometric_mean(entry.follower_s for entry in rounds), low, high)


def _pool_windows(entry: _Round, turns: Sequence[_Turn], servers: Sequence[ProbedServer]) -> Iterator[ProbeWindow]:
    for server in servers:
        if server.name in entry.servers:
            yield from server.get_windows(*(turn.step.held for turn in turns if server.name in turn.medians_s))


def _explain_missing_interval(rounds: int, nodes: int) -> str:
    if rounds >= MIN_ROUNDS:
        return "too few of the probe's requests were answered"
    advice = "run more turns, and include the etcd leader's node"
    if nodes < MIN_NODES:
        advice = f"select at least {MIN_NODES} etcd hosts"
    return f"{rounds} rounds could be compared (minimum {MIN_ROUNDS}): {advice}"


def _advise_more_turns(rounds: int, planned: int, nodes: int) -> Iterator[Finding]:
    """More turns do not help with too few nodes, or if many have already been tried."""
    if rounds < MIN_ROUNDS and nodes >= MIN_NODES and planned < 2 * _ADVISED_BLOCKS:
        text = f"{rounds} of {planned} rounds could be compared (minimum {MIN_ROUNDS})"
        advice = "check that the phase includes the etcd leader's node, and run more turns"
        settings = (f"placement.turns={_ADVISED_BLOCKS}",)
        yield Finding(Verdict.UNKNOWN, text, advice, code="cpu-leader-too-few-rounds", settings=settings)


def _measure_effect(
    effect: _Effect, servers: Sequence[ProbedServer], rounds: int, planned: int
) -> Iterator[Measurement]:
    source = _PROBE_SOURCE if servers else _READYZ_SOURCE
    low = drop_unbounded(effect.low)
    yield Measurement(AGAINST_FOLLOWER.name, effect.ratio, source, rounds, planned, low, effect.high)
    yield Measurement(LEADER_LOAD_MEDIAN.name, effect.leader_s, source, rounds, planned)
    yield Measurement(FOLLOWER_LOAD_MEDIAN.name, effect.follower_s, source, rounds, planned)


def _report_effect(effect: _Effect, requests: str) -> Finding:
    latencies = (
        f"{format_duration(effect.leader_s)} with the load on the leader's node and"
        f" {format_duration(effect.follower_s)} with it on a follower's, {effect} as long"
    )
    if effect.is_slowdown:
        text = f"CPU load beside the etcd leader slows {requests} through the other API servers: {latencies}"
        return Finding(Verdict.PASS, text, PLACEMENT_ADVICE, code=Code.CPU_LEADER_SLOWS_OTHER_SERVERS)
    text = f"no slowdown of {requests} through the other API servers was found: {latencies}"
    return Finding(Verdict.PASS, text, code="cpu-leader-effect-not-found")


def _report_blind_spots(servers: Sequence[ProbedServer]) -> Iterator[Finding]:
    if not servers:
        text = "the latency probe did not run, and /readyz does not write, so slower writes would not show"
        yield Finding(Verdict.PASS, text, "run `stressor preflight` to see why", code="cpu-leader-writes-not-measured")
    elif any(server.name == API_ENDPOINT_SOURCE for server in servers):
        text = "requests went through the kubeconfig's endpoint, which may have chosen the server on the loaded node"
        advice = "use a context that points at the API servers"
        yield Finding(Verdict.PASS, text, advice, code="cpu-leader-through-endpoint")
