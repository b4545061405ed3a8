"""A simulated soak with `--tolerate-silence`: link cuts that heal, stalls, frozen servers, and their invariants."""

import math
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.lab.simulation.cluster import READYZ_SIGNAL, SimCluster, SimFault
from stressor.lab.simulation.invariants import SLACK_S, InvariantChecker
from stressor.lab.simulation.scenarios import FSYNC_GATE, NODES, make_plan, make_step
from stressor.measure.registry import TRAITS_BY_KIND

MEMBERS = ("cp", "cp2", "cp3")
BYSTANDER = "other"
ETCD_HOSTS = (*MEMBERS, BYSTANDER)
# The checker's limits come from docs/reference/soak-rules.md, not from the controller.
GAP_S = 1.7
BEFORE_GAP_S = 3.0
AFTER_GAP_S = 4.0


def make_soak_plan(tolerate_silence_s: float | None, **changes: object) -> Plan:
    """Build a soak of two steps on two workers, with three etcd members and a bystander's etcd."""
    sources = {
        FSYNC_GATE.signal: ETCD_HOSTS,
        "etcd_has_leader": ETCD_HOSTS,
        DB_SIZE_SIGNAL: MEMBERS,
        READYZ_SIGNAL: MEMBERS[:1],
    }
    defaults = {
        "guarded": (*ETCD_HOSTS, *NODES),
        "sources": sources,
        "periods_s": dict.fromkeys(sources, 2.0),
        "tolerate_silence_s": tolerate_silence_s,
        "beat_timeout_s": math.ceil(tolerate_silence_s or 3.0) + 2.0,
    }
    steps = (make_step(index, phase="soak", kind="soak") for index in range(2))
    return make_plan(*steps, **(defaults | changes))


@dataclass(frozen=True)
class LinkCut:
    """After the link is back, the guard's connection and the scraper each need their own time to recover."""

    host: str
    from_s: float
    to_s: float
    guard_delay_s: float = 0.0
    sample_delay_s: float = 0.0


@dataclass
class SilenceChecker(InvariantChecker):
    """`gaps` are those that have ended, and `unrecorded` those of them that the controller has not reported."""

    gaps: list[fx.RecordSilence] = field(default_factory=list)
    unrecorded: list[fx.RecordSilence] = field(default_factory=list)

    def observe_event(self, event: ev.Event) -> None:
        limit_s = self.plan.tolerate_silence_s
        if limit_s and isinstance(event, ev.GuardAcknowledged) and self.is_armed():
            gap = fx.RecordSilence(event.host, self.acknowledged_s[event.host], event.at_s)
            if gap.to_s - gap.from_s > limit_s:
                self._require_stop("too long a silence")
            elif gap.to_s - gap.from_s > GAP_S:
                self.gaps.append(gap)
                self.unrecorded.append(gap)
        super().observe_event(event)

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        if isinstance(effect, fx.RecordSilence):
            self.unrecorded.remove(effect)
        if isinstance(effect, fx.SendHeartbeat) and self.unrecorded and not self.is_complete:
            yield f"{self.unrecorded} was not recorded (I12)"
        is_step_boundary = isinstance(effect, fx.StartLoad) or effect == fx.CleanUp(suspend_only=False)
        if is_step_boundary and self.plan.tolerate_silence_s:
            for gap in (*self.gaps, *self._list_open_gaps(at_s)):
                if self.sampled_s.get((FSYNC_GATE.signal, gap.host), at_s) < gap.to_s:
                    yield f"a start or a pass without a sample after {gap} (I1)"
        yield from super().check_effect(effect, at_s)

    def _list_open_gaps(self, at_s: float) -> list[fx.RecordSilence]:
        answers = self.acknowledged_s.items()
        return [fx.RecordSilence(host, last_s, math.inf) for host, last_s in answers if at_s - last_s > GAP_S]

    def _list_stale_signals(self, at_s: float) -> Iterator[tuple[str, str]]:
        """Leave out the stale signals that may be tolerated."""
        stale = list(super()._list_stale_signals(at_s))
        open_gaps = self._list_open_gaps(at_s)
        unobserved = {source for _, source in stale} | {gap.host for gap in open_gaps}
        has_majority = len(unobserved.intersection(MEMBERS)) <= 1
        for signal, source in stale:
            sampled_s = self.sampled_s.get((signal, source), -math.inf)
            is_in_gap = any(
                gap.from_s - BEFORE_GAP_S - SLACK_S <= sampled_s and at_s <= gap.to_s + AFTER_GAP_S + SLACK_S
                for gap in (*self.gaps, *open_gaps)
                if gap.host == source
            )
            if not (self.plan.tolerate_silence_s and is_in_gap and has_majority and source != BYSTANDER):
                yield signal, source


@dataclass
class SilentSoak(SimCluster):
    """`frozen_servers` has the time from which a host's etcd gives no samples, although its guard answers."""

    cuts: tuple[LinkCut, ...] = ()
    frozen_servers: dict[str, float] = field(default_factory=dict)

    def read_signal(self, signal: str, source: str) -> float | None:
        if self.at_s >= self.frozen_servers.get(source, math.inf):
            return None
        for cut in self.cuts:
            if cut.host == source and cut.from_s <= self.at_s < cut.to_s + cut.sample_delay_s:
                return None
        return super().read_signal(signal, source)

    def _create_checker(self) -> InvariantChecker:
        return SilenceChecker(self.plan, TRAITS_BY_KIND)

    def _get_channel_delay_s(self, name: str) -> float:
        """TCP delivers what was sent during a cut once the connection has recovered."""
        for cut in self.cuts:
            if cut.host == name and cut.from_s <= self.at_s < cut.to_s + cut.guard_delay_s:
                return cut.to_s + cut.guard_delay_s + SLACK_S - self.at_s
        return 0.0

    def _deliver_heartbeat(self, host) -> None:
        if delay_s := self._get_channel_delay_s(host.name):
            self._schedule(delay_s, partial(self._deliver_heartbeat, host))
        else:
            super()._deliver_heartbeat(host)

    def _send_order(self, name: str, **options: bool) -> None:
        if delay_s := self._get_channel_delay_s(name):
            self._schedule(delay_s, partial(self._send_order, name, **options))
        else:
            super()._send_order(name, **options)

    def _poll_load(self, name: str) -> None:
        if not self._get_channel_delay_s(name):
            super()._poll_load(name)

    def _check_invariants(self) -> None:
        super()._check_invariants()
        if self.faults:
            return
        for name in NODES:
            host = self._hosts[name]
            limit_s = max(host.heartbeat_s, host.started_s) + self.plan.beat_timeout_s + 1.0
            if self.at_s > limit_s and host.has_load(self.at_s):
                self._raise_violation(f"load on {name} outlived its heartbeat timeout (I2)")


def create_silent_soak(seed: int) -> SilentSoak:
    """Draw the limit, up to three cuts that often overlap, and sometimes a frozen server, a stall or other faults."""
    rng = random.Random(seed)
    limit_s = rng.choice((3.0, 7.5, 15.0, 15.0, 20.0))
    plan = make_soak_plan(limit_s, probe_rate_per_s=10.0)
    cuts, from_s = [], rng.uniform(0.0, 60.0)
    for _ in range(rng.randint(1, 3)):
        to_s = from_s + (40.0 if rng.random() < 0.05 else rng.uniform(0.5, limit_s))
        cuts.append(LinkCut(rng.choice(plan.guarded), from_s, to_s, rng.uniform(0.0, 2.0), rng.uniform(0.0, 5.0)))
        from_s += rng.uniform(0.0, 15.0)
    frozen_servers = {cuts[0].host: cuts[0].from_s + rng.uniform(-6.0, 6.0)} if rng.random() < 0.2 else {}
    chosen = rng.sample(tuple(SimFault), rng.choice((0, 0, 1, 2)))
    if rng.random() < 0.2:
        chosen.append(SimFault.DECIDER_PAUSED)
    faults = {fault: round(rng.uniform(0.0, 70.0), 2) for fault in chosen}
    return SilentSoak(seed, rng, plan, faults, cuts=tuple(cuts), frozen_servers=frozen_servers)
