"""Compare pod-to-pod with node-to-node throughput, as measured by the receiver, and explain the difference.

Steps that differ only in `path` form a variant. Adjacent steps with different paths form a pair; the order host, pod,
pod, host cancels a steady drift.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median

from stressor.core import fabric
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.fabric import Fabric, Machine
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.overlay import LOW_RATIO, Attribution, Cause, End, Throughput, attribute
from stressor.core.signflip import CONFIDENCE, Ratio, compare
from stressor.core.validity import flaws
from stressor.core.verdict import merge
from stressor.findings.network_facts import told
from stressor.findings.order import step_reasons, worst_first
from stressor.formatting import format_number
from stressor.model import Verdict

LEAST_PAIRS = 2
"""One sequence of host, pod, pod, host."""
NO_MORE = 1.2
"""More streams that gain less than this factor count as no gain. The threshold is our own choice."""
_GBIT = 1e9
_ADVICE = {
    Cause.NONE: "",
    Cause.OFFLOAD: "measure with the offload on, on an expendable node, because some NICs drop"
    " packets with it (docs/overlay.md); or route pod traffic without a tunnel",
    Cause.ENCAPSULATION: "use native routing instead of a tunnel if the network allows it, and an"
    " MTU that allows for the tunnel header",
    Cause.RATE_LIMIT: "if the limit is unintended, check pods for kubernetes.io/egress-bandwidth"
    " and run `tc qdisc show` on the node",
    Cause.UNKNOWN: "compare this evidence with the node facts listed in docs/overlay.md",
}


@dataclass(frozen=True, slots=True)
class Turn:
    """One step. `received_bps` is None if it is invalid."""

    step: StepEvidence
    path: str
    arrived_bps: float | None

    def metric(self, side: int, name: str) -> float | None:
        """Return a metric of the receiver (side 0) or the sender (side 1)."""
        node = self.step.nodes[side]
        return next((r.metrics.get(name) for r in self.step.results if r.node == node), None)


@dataclass(frozen=True, slots=True)
class Leg:
    """All steps with the same load, in order. `name` is part of the measurement names."""

    name: str
    tcp: bool
    streams: int
    turns: tuple[Turn, ...]

    def of(self, path: str) -> tuple[Turn, ...]:
        """Return the valid steps over one path."""
        return tuple(t for t in self.turns if t.path == path and t.arrived_bps is not None)

    def ends(self, path: str) -> tuple[End, ...]:
        """Return both nodes' latest facts for a path. A pod may send before the API knows its address, so the overlay
        device may come from another step."""
        found = {end.host: end for turn in self.of(path) for end, _ in told(turn.step)}
        named = (end for turn in (*self.turns, *self.of(path)) for end, _ in told(turn.step))
        devices = {end.host: end.overlay for end in named if end.overlay}
        return tuple(replace(end, overlay=devices.get(host)) for host, end in found.items())

    def throughput(self, path: str) -> Throughput | None:
        """Return None if the path has no valid step."""
        found = [turn.arrived_bps for turn in self.of(path) if turn.arrived_bps is not None]
        return Throughput(median(found), min(found), max(found)) if found else None

    @property
    def share(self) -> Ratio | None:
        """Pod throughput as a share of node throughput."""
        return compare(tuple(_pairs(self.turns)))


@dataclass(frozen=True, slots=True)
class Cost:
    """The evaluation of a variant. `reason` explains an UNKNOWN."""

    leg: Leg
    share: Ratio | None
    cause: Attribution
    verdict: Verdict
    why: str = ""


def judge(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if pods reach too small a share of node TCP throughput and no rate limit explains it. UNKNOWN if a variant
    has too few valid pairs."""
    void = {step.index: flaws(phase, step) for step in phase.steps}
    legs = tuple(_legs(phase.steps, void))
    costs = tuple(_cost(leg) for leg in legs)
    way = _fabric(phase.steps, legs)
    worst = min((c for c in costs if c.leg.tcp and c.share), key=_share, default=None)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge(cost.verdict for cost in costs),
        measured=_measured(legs, worst),
        limit=f"at least {LOW_RATIO:.0%} of node throughput" if worst else "",
        binds=_binds(worst),
        confidence=_confidence(worst, way),
        figures=tuple(_figures(costs)),
        reasons=(*step_reasons(void), *(f"{c.leg.name}: {c.why}" for c in costs if c.why)),
        findings=worst_first(_findings(costs, worst, way)),
    )


# Steps and variants


def _legs(steps: Iterable[StepEvidence], void: dict[int, tuple[str, ...]]) -> Iterator[Leg]:
    """Group steps by load, using the workload's defaults for missing parameters."""
    groups: dict[str, list[StepEvidence]] = {}
    for step in steps:
        groups.setdefault(_name(step), []).append(step)
    for name, found in groups.items():
        tcp, streams = _load(found[0])
        turns = tuple(_turn(step, void[step.index]) for step in found)
        yield Leg(name, tcp, streams, turns)


def _load(step: StepEvidence) -> tuple[bool, int]:
    streams = step.params.get("streams", 1)
    tcp = step.params.get("protocol", "tcp") == "tcp"
    return tcp, streams if isinstance(streams, int) else 1


def _name(step: StepEvidence) -> str:
    """Return a name such as `tcp_8`, followed by any other parameters."""
    tcp, streams = _load(step)
    known = {"path", "protocol", "streams"}
    rest = (f"{name}_{value}" for name, value in step.params.items() if name not in known)
    return "_".join(("tcp" if tcp else "udp", str(streams), *rest)).lower()


def _turn(step: StepEvidence, void: tuple[str, ...]) -> Turn:
    path = str(step.params.get("path", "pod"))
    turn = Turn(step, path, None)
    return turn if void else Turn(step, path, turn.metric(0, "received_bps") or None)


def _pairs(turns: Sequence[Turn]) -> Iterator[tuple[float, float]]:
    """Yield (pod, host) throughput for each adjacent pair of valid steps."""
    for one, other in zip(turns[::2], turns[1::2], strict=False):
        found = {one.path: one.arrived_bps, other.path: other.arrived_bps}
        pod, host = found.get("pod"), found.get("host")
        if pod is not None and host is not None:
            yield pod, host


# Evaluation


def _cost(leg: Leg) -> Cost:
    share = leg.share
    cause = attribute(leg.throughput("host"), leg.throughput("pod"), leg.ends("pod"))
    if len({turn.path for turn in leg.turns}) == 1:
        # Only one path was planned, so there is nothing to compare.
        whole = all(turn.arrived_bps is not None for turn in leg.turns)
        return Cost(leg, None, cause, Verdict.PASS if whole else Verdict.UNKNOWN)
    if share is None or share.pairs < LEAST_PAIRS:
        left = 0 if share is None else share.pairs
        why = f"only {left} valid pairs of pod and host steps (minimum {LEAST_PAIRS})"
        return Cost(leg, share, cause, Verdict.UNKNOWN, why)
    if not leg.tcp or share.low >= LOW_RATIO or cause.cause is Cause.RATE_LIMIT:
        return Cost(leg, share, cause, Verdict.PASS)
    if share.high < LOW_RATIO:
        return Cost(leg, share, cause, Verdict.FAIL)
    why = f"pods reach {share.low:.2f} to {share.high:.2f} of node throughput: too wide a range to decide"
    return Cost(leg, share, cause, Verdict.UNKNOWN, why)


def _fabric(steps: Sequence[StepEvidence], legs: Sequence[Leg]) -> Fabric:
    """Decide whether traffic left the machine, using the fastest variant against the line rate."""
    names = tuple(dict.fromkeys(name for step in steps for name in step.nodes))
    if len(names) != 2:
        return Fabric(False, (f"{len(names)} nodes took part",))
    said = [pair for step in steps for pair in told(step)]
    machines = {machine.host: machine for _, machine in said}
    one, other = (machines.get(name, Machine(name)) for name in names)
    lines = (end.underlay.line_rate_bps for end, _ in said if end.underlay)
    return fabric.judge(one, other, _fastest(legs), min(filter(None, lines), default=None))


def _fastest(legs: Iterable[Leg]) -> Throughput | None:
    found = [leg.throughput(path) for leg in legs for path in ("host", "pod")]
    return max(filter(None, found), key=lambda one: one.median_bps, default=None)


def _share(cost: Cost) -> float:
    return 1.0 if cost.share is None else cost.share.ratio


# Text


def _measured(legs: Sequence[Leg], worst: Cost | None) -> str:
    """Summarize the worst comparison, or else the fastest variant."""
    if worst is not None and (below := worst.leg.throughput("host")) is not None:
        nodes = f"{format_number(below.median_bps / _GBIT, 3)} Gbit/s"
        return f"pods reach {_share(worst):.0%} of node throughput ({nodes})"
    fastest = _fastest(legs)
    return "no valid measurement" if fastest is None else f"{format_number(fastest.median_bps / _GBIT, 3)} Gbit/s"


def _binds(worst: Cost | None) -> str:
    if worst is None or worst.cause.cause is Cause.NONE:
        return ""
    unknown = worst.cause.cause is Cause.UNKNOWN
    return "cause unknown" if unknown else worst.cause.cause.replace("_", " ")


def _confidence(worst: Cost | None, way: Fabric) -> str:
    """List what limits confidence in the worst variant's result."""
    pairs = f"{worst.share.pairs} pairs" if worst and worst.share else ""
    tool = "iperf3 may be the limit" if worst and _tool_limits(worst.leg) else ""
    return ", ".join(filter(None, (pairs, tool, "" if way.measured else "fabric not measured")))


def _findings(costs: Sequence[Cost], worst: Cost | None, way: Fabric) -> Iterator[Finding]:
    if worst is not None:
        cause = worst.cause.cause
        said = "; ".join((f"cause: {cause.replace('_', ' ')}", *worst.cause.evidence))
        text = f"pod vs node throughput, {worst.leg.name}: {said}"
        yield Finding(worst.verdict, text, _ADVICE[cause], code=f"overlay-cause-{cause.replace('_', '-')}")
    if way.measured:
        yield Finding(Verdict.PASS, f"the fabric was measured: {'; '.join(way.evidence)}", code="fabric-measured")
    else:
        text = f"fabric not measured: {'; '.join(way.evidence)}"
        advice = (
            "set stressor_hypervisor or stressor_openstack_server for the nodes,"
            " and choose two on different hypervisors"
        )
        yield Finding(Verdict.UNKNOWN, text, advice, code="fabric-not-measured")
    limited = [cost.leg.name for cost in costs if _tool_limits(cost.leg)]
    if limited:
        text = f"{', '.join(limited)}: one thread sent all streams, so iperf3 may be the limit"
        yield Finding(Verdict.UNKNOWN, text, "use a load image with iperf3 3.16 or later", code="iperf3-single-thread")
    yield from _streams([cost.leg for cost in costs if cost.leg.tcp])


def _tool_limits(leg: Leg) -> bool:
    threads = [turn.metric(1, "threads_count") for turn in leg.turns]
    return any(count is not None and count < leg.streams for count in threads)


def _streams(legs: Sequence[Leg]) -> Iterator[Finding]:
    """Report if more streams do not raise pod throughput."""
    if len(legs) < 2:
        return
    few, many = min(legs, key=lambda x: x.streams), max(legs, key=lambda x: x.streams)
    one, other = few.throughput("pod"), many.throughput("pod")
    if one is None or other is None or many.streams == few.streams or _tool_limits(many):
        return
    if other.median_bps < NO_MORE * one.median_bps:
        text = (
            f"{many.streams} streams between pods carry no more than {few.streams}:"
            f" {format_number(other.median_bps / _GBIT, 3)} and"
            f" {format_number(one.median_bps / _GBIT, 3)} Gbit/s;"
            " the cost is per packet, not per connection"
        )
        yield Finding(Verdict.PASS, text, code="streams-do-not-scale")


# Measurements


def _figures(costs: Iterable[Cost]) -> Iterator[Figure]:
    for cost in costs:
        for path in ("host", "pod"):
            yield from _of_path(cost.leg, path)
        if cost.share is not None:
            yield _share_figure(cost.leg, cost.share)


def _of_path(leg: Leg, path: str) -> Iterator[Figure]:
    wanted = sum(turn.path == path for turn in leg.turns)
    found = leg.of(path)
    if not wanted:
        return
    # For TCP the sender knows the segment size. For UDP the receiver counts the datagrams.
    sides = {"received_bps": 0, "packets_per_s": int(leg.tcp)}
    sides |= {"retransmits_count": 1} if leg.tcp else {"lost_ratio": 0}
    for name, side in sides.items():
        values = [v for turn in found if (v := turn.metric(side, name)) is not None]
        who = "iperf3, receiver" if side == 0 else "iperf3, sender"
        value = median(values) if values else None
        yield Figure(f"{path}_{leg.name}_{name}", value, who, len(values), wanted)
    traffic = [end.traffic for end in leg.ends(path) if end.traffic is not None]
    cores = [ratio for one in traffic for ratio in one.softirq_ratio.values()]
    if cores:
        source = "/proc/stat, the busiest core of both nodes"
        yield Figure(f"{path}_{leg.name}_softirq_ratio", max(cores), source)


def _share_figure(leg: Leg, share: Ratio) -> Figure:
    """Include the interval only if there are enough pairs for 95 % confidence."""
    sure = share.confidence >= CONFIDENCE
    return Figure(
        f"pod_of_host_{leg.name}_ratio",
        share.ratio,
        "iperf3, pairs of turns",
        share.pairs,
        len(leg.turns) // 2,
        share.low if sure else None,
        share.high if sure else None,
    )
