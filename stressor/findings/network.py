"""What the way between pods costs against the way between their nodes, and why.

Steps that differ in nothing but their `path` are a leg. Two turns next to each other, one of each
path, are a pair: an order like host, pod, pod, host lets a steady drift cancel out. Throughput is
what arrived, by the receiver's word.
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
"""One order of host, pod, pod, host."""
NO_MORE = 1.2
"""More streams that carry less than so many times as much carry no more. A line of our own: field
report 003 saw no difference between 1 and 8."""
_GBIT = 1e9
_ADVICE = {
    Cause.NONE: "",
    Cause.OFFLOAD: "measure with the offload on, on a node that may be lost: some NICs lose"
    " packets with it (docs/overlay.md); or let pods be routed without a tunnel",
    Cause.ENCAPSULATION: "routes in the place of a tunnel, where the network below takes them; an"
    " MTU that leaves room for the second header",
    Cause.RATE_LIMIT: "if nobody wants this limit: look for kubernetes.io/egress-bandwidth on pods,"
    " and at `tc qdisc show` on the node",
    Cause.UNKNOWN: "docs/overlay.md says what is read of a node; look at what is missing here",
}


@dataclass(frozen=True, slots=True)
class Turn:
    """One step. `arrived_bps` None: it does not count."""

    step: StepEvidence
    path: str
    arrived_bps: float | None

    def metric(self, side: int, name: str) -> float | None:
        """What the tool said on the step's first node (0, which received) or second (1)."""
        node = self.step.nodes[side]
        return next((r.metrics.get(name) for r in self.step.results if r.node == node), None)


@dataclass(frozen=True, slots=True)
class Leg:
    """All turns with the same load, in their order. `name` is part of the figures' names."""

    name: str
    tcp: bool
    streams: int
    turns: tuple[Turn, ...]

    def of(self, path: str) -> tuple[Turn, ...]:
        """The turns over one path that count."""
        return tuple(t for t in self.turns if t.path == path and t.arrived_bps is not None)

    def ends(self, path: str) -> tuple[End, ...]:
        """Both nodes under the last turn over that path in which they told anything. A pod may
        carry traffic before the API knows its address, in every turn: the device that leads to pods
        is then the one that the node named at another time."""
        found = {end.host: end for turn in self.of(path) for end, _ in told(turn.step)}
        named = (end for turn in (*self.turns, *self.of(path)) for end, _ in told(turn.step))
        devices = {end.host: end.overlay for end in named if end.overlay}
        return tuple(replace(end, overlay=devices.get(host)) for host, end in found.items())

    def throughput(self, path: str) -> Throughput | None:
        """None: that path has no turn that counts."""
        found = [turn.arrived_bps for turn in self.of(path) if turn.arrived_bps is not None]
        return Throughput(median(found), min(found), max(found)) if found else None

    @property
    def share(self) -> Ratio | None:
        """What pods reach of what their nodes do."""
        return compare(tuple(_pairs(self.turns)))


@dataclass(frozen=True, slots=True)
class Cost:
    """A leg, judged. `why` speaks for the verdict where there is none to trust."""

    leg: Leg
    share: Ratio | None
    cause: Attribution
    verdict: Verdict
    why: str = ""


def judge(phase: PhaseEvidence) -> PhaseResult:
    """FAIL where pods reach less than LOW_RATIO of what their nodes do over TCP, and nobody has set
    a limit for them. UNKNOWN where a leg has less than LEAST_PAIRS pairs left."""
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
        limit=f"at least {LOW_RATIO:.0%} of it" if worst else "",
        binds=_binds(worst),
        confidence=_confidence(worst, way),
        figures=tuple(_figures(costs)),
        reasons=(*step_reasons(void), *(f"{c.leg.name}: {c.why}" for c in costs if c.why)),
        findings=worst_first(_findings(costs, worst, way)),
    )


# --- turns and legs


def _legs(steps: Iterable[StepEvidence], void: dict[int, tuple[str, ...]]) -> Iterator[Leg]:
    """Defaults are those of the workload: a phase file need not name them."""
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
    """As `tcp_8`, and whatever else the step's parameters say."""
    tcp, streams = _load(step)
    known = {"path", "protocol", "streams"}
    rest = (f"{name}_{value}" for name, value in step.params.items() if name not in known)
    return "_".join(("tcp" if tcp else "udp", str(streams), *rest)).lower()


def _turn(step: StepEvidence, void: tuple[str, ...]) -> Turn:
    path = str(step.params.get("path", "pod"))
    turn = Turn(step, path, None)
    return turn if void else Turn(step, path, turn.metric(0, "received_bps") or None)


def _pairs(turns: Sequence[Turn]) -> Iterator[tuple[float, float]]:
    """(pods, nodes) of each two turns next to each other that both count."""
    for one, other in zip(turns[::2], turns[1::2], strict=False):
        found = {one.path: one.arrived_bps, other.path: other.arrived_bps}
        pod, host = found.get("pod"), found.get("host")
        if pod is not None and host is not None:
            yield pod, host


# --- judging


def _cost(leg: Leg) -> Cost:
    share = leg.share
    cause = attribute(leg.throughput("host"), leg.throughput("pod"), leg.ends("pod"))
    if len({turn.path for turn in leg.turns}) == 1:
        # Nobody asked for a comparison.
        whole = all(turn.arrived_bps is not None for turn in leg.turns)
        return Cost(leg, None, cause, Verdict.PASS if whole else Verdict.UNKNOWN)
    if share is None or share.pairs < LEAST_PAIRS:
        left = 0 if share is None else share.pairs
        why = f"{left} pairs of a pod's and a node's turn are left, {LEAST_PAIRS} are needed"
        return Cost(leg, share, cause, Verdict.UNKNOWN, why)
    if not leg.tcp or share.low >= LOW_RATIO or cause.cause is Cause.RATE_LIMIT:
        return Cost(leg, share, cause, Verdict.PASS)
    if share.high < LOW_RATIO:
        return Cost(leg, share, cause, Verdict.FAIL)
    why = f"pods reach {share.low:.2f} to {share.high:.2f} of their nodes: too wide to tell"
    return Cost(leg, share, cause, Verdict.UNKNOWN, why)


def _fabric(steps: Sequence[StepEvidence], legs: Sequence[Leg]) -> Fabric:
    """Whether traffic left the machine. By the fastest leg: no line carries more than it can."""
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


# --- words


def _measured(legs: Sequence[Leg], worst: Cost | None) -> str:
    """The worst leg where pods and nodes were compared, else the fastest one."""
    if worst is not None and (below := worst.leg.throughput("host")) is not None:
        nodes = f"{format_number(below.median_bps / _GBIT, 3)} Gbit/s"
        return f"pods reach {_share(worst):.0%} of their nodes' {nodes}"
    fastest = _fastest(legs)
    return "nothing" if fastest is None else f"{format_number(fastest.median_bps / _GBIT, 3)} Gbit/s"


def _binds(worst: Cost | None) -> str:
    if worst is None or worst.cause.cause is Cause.NONE:
        return ""
    unknown = worst.cause.cause is Cause.UNKNOWN
    return "cause unknown" if unknown else worst.cause.cause.replace("_", " ")


def _confidence(worst: Cost | None, way: Fabric) -> str:
    """What limits the trust in what the scorecard says of the worst leg."""
    pairs = f"{worst.share.pairs} pairs" if worst and worst.share else ""
    tool = "the tool may limit" if worst and _tool_limits(worst.leg) else ""
    return ", ".join(filter(None, (pairs, tool, "" if way.measured else "fabric not measured")))


def _findings(costs: Sequence[Cost], worst: Cost | None, way: Fabric) -> Iterator[Finding]:
    if worst is not None:
        cause = worst.cause.cause
        said = "; ".join((f"cause: {cause.replace('_', ' ')}", *worst.cause.evidence))
        text = f"pods against their nodes, {worst.leg.name}: {said}"
        yield Finding(worst.verdict, text, _ADVICE[cause])
    if way.measured:
        yield Finding(Verdict.PASS, f"the fabric was measured: {'; '.join(way.evidence)}")
    else:
        text = f"fabric not measured: {'; '.join(way.evidence)}"
        advice = (
            "say where nodes stand with stressor_hypervisor, or have Nova say it with"
            " stressor_openstack_server; and take two that stand apart"
        )
        yield Finding(Verdict.UNKNOWN, text, advice)
    limited = [cost.leg.name for cost in costs if _tool_limits(cost.leg)]
    if limited:
        text = f"{', '.join(limited)}: one thread sent all streams, so the tool may be the limit"
        yield Finding(Verdict.UNKNOWN, text, "a load image with iperf3 3.16 or later")
    yield from _streams([cost.leg for cost in costs if cost.leg.tcp])


def _tool_limits(leg: Leg) -> bool:
    threads = [turn.metric(1, "threads_count") for turn in leg.turns]
    return any(count is not None and count < leg.streams for count in threads)


def _streams(legs: Sequence[Leg]) -> Iterator[Finding]:
    """Whether a connection or each packet is what costs."""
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
            " each packet costs, not the connection"
        )
        yield Finding(Verdict.PASS, text)


# --- figures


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
    # Of TCP the sender knows the size of a segment, of datagrams the receiver those that came.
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
    """The interval is told where it is one: few pairs have none of 95 %."""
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
