"""Watch etcd's safety gates during an import, with the samplers and gate logic of a run."""

import queue
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from stressor.base.common.clock import BootClock, Clock
from stressor.base.common.units import format_number
from stressor.base.errors import ExitCode, Refused, StressorError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.signals import Breach, Gate
from stressor.engine.controller.election_timeout import compute_slow_fsync_s, resolve_member_timeout_s
from stressor.engine.controller.etcd_coverage import list_coverage_gaps
from stressor.engine.controller.events import EventQueue, SampleTaken
from stressor.engine.controller.persistent import MonitorSet
from stressor.engine.controller.thresholds import (
    GateState,
    apply_sample_to_all,
    build_monitors,
    detect_breach,
    evaluate_gate,
)
from stressor.engine.signals.etcd import ETCD_SIGNALS
from stressor.engine.signals.sampler import EtcdReader, Sampler, build_etcd_scraper
from stressor.measure.workloads.base.spec import build_safety_gates

FIRST_SAMPLE_S = 20.0
"""Time for the logins and the first two scrapes."""
_POLL_S = 0.1
_PERIODS_S = {signal.name: signal.period_s for signal in ETCD_SIGNALS}


class GateBreached(StressorError):
    """An etcd gate fired or its signal went stale."""

    exit_code = ExitCode.BREACH


class EtcdWatch:
    """Evaluates each member's gates on the samples in `events`."""

    def __init__(self, gates: Mapping[str, Sequence[Gate]], events: EventQueue, clock: Clock) -> None:
        self._events, self._clock = events, clock
        self._sample_errors = dict[tuple[str, str], str]()
        self._monitors = MonitorSet.from_monitors(
            monitor
            for member, member_gates in gates.items()
            for monitor in build_monitors(member_gates, dict.fromkeys(_PERIODS_S, (member,)), _PERIODS_S, clock.now_s())
        )

    def check_gates(self) -> None:
        """Raise GateBreached if a gate has fired since the last call, or its signal is stale."""
        self._apply_samples()
        for monitor in self._monitors:
            if breach := detect_breach(monitor, self._clock.now_s()):
                raise GateBreached(self._describe_breach(breach))

    def wait_until_healthy(self, limit_s: float = FIRST_SAMPLE_S) -> None:
        """Wait until every gate has a value within its limit. Raises GateBreached."""
        end_s = self._clock.now_s() + limit_s
        while True:
            self._apply_samples()
            now_s = self._clock.now_s()
            waiting = [m for m in self._monitors if m.value is None or evaluate_gate(m, now_s) != GateState.INACTIVE]
            if not waiting:
                return
            if now_s >= end_s:
                first = waiting[0]
                is_stale = evaluate_gate(first, now_s) is not GateState.PENDING
                breach = Breach(now_s, first.gate, first.source, first.value, now_s, stale=is_stale)
                raise GateBreached(self._describe_breach(breach))
            time.sleep(_POLL_S)

    def _apply_samples(self) -> None:
        """Evaluate after each sample, so that a good one cannot hide the breach before it."""
        with suppress(queue.Empty):
            while isinstance(event := self._events.get_nowait(), SampleTaken):
                sample = event.sample
                self._sample_errors[sample.source, sample.signal] = sample.detail
                self._monitors, updated = apply_sample_to_all(self._monitors, sample)
                for monitor in updated:
                    if (breach := detect_breach(monitor, sample.at_s)) and not breach.stale:
                        raise GateBreached(self._describe_breach(breach))

    def _describe_breach(self, breach: Breach) -> str:
        subject = f"{breach.gate.signal} on {breach.source}"
        if breach.stale:
            reason = self._sample_errors.get((breach.source, breach.gate.signal)) or "no recent sample"
            return f"{subject} is stale: {reason}"
        return f"{subject} is {format_number(breach.value)} (limit {format_number(breach.gate.limit)})"


def list_watched_members(inventory: Inventory) -> tuple[Host, ...]:
    """Return the etcd members of the cluster and its bystanders. Raises Refused if one cannot be watched."""
    if gaps := [f"  {gap}" for gap in list_coverage_gaps(inventory, has_preflight=False)]:
        head = "REFUSED: an import needs every etcd to be watched. Nothing was imported."
        raise Refused("\n".join((head, *gaps)), code="etcd-not-monitored")
    return tuple(host for host in inventory.hosts if host.etcd_metrics_url is not None)


@contextmanager
def watch_etcd(members: Sequence[Host], election_timeout_s: float) -> Iterator[EtcdWatch]:
    """Sample `members` in the background for the duration of the block."""
    clock, events = BootClock.start(), EventQueue()
    gates = dict[str, list[Gate]]()
    sampler = Sampler(clock, events)
    try:
        for host in members:
            timeout_s = resolve_member_timeout_s(host, election_timeout_s)
            gates[host.name] = [gate for gate in build_safety_gates(timeout_s) if gate.signal in _PERIODS_S]
            reader = EtcdReader(host.name, build_etcd_scraper(host), compute_slow_fsync_s(timeout_s))
            sampler.start(f"etcd-{host.name}", reader.read)
        yield EtcdWatch(gates, events, clock)
    finally:
        sampler.stop()
