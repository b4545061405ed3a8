"""Collect facts from all etcd members in parallel. Read-only, over SSH (I6).

Collection stops at a deadline. Responses that arrived by then are used, and everything else is unknown.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from threading import Event

from stressor.common.concurrency import Deadline, now_s
from stressor.common.metrics_url import parse_port
from stressor.core.diagnosis import diagnose_cluster
from stressor.core.member import Diagnosis, MemberFacts
from stressor.engine.etcd_asks import MAX_HASH_BYTES, MIN_REQUEST_S
from stressor.engine.examine import HostCollector
from stressor.engine.sheet import ResponseStore
from stressor.model import Host
from stressor.probes.member_facts import HostResponses, build_member_facts
from stressor.ssh.base import Remote

BUDGET_S = 20.0
"""Time limit per host, including the login."""
PROVE_BUDGET_S = 60.0
"""Time limit with `--prove`: three consecutive reads of 17 s, the longest that RKE2 and k3s may take."""
PROVE_READ_ATTEMPTS = 3
CLOSE_S = 1.0


@dataclass(frozen=True, slots=True)
class EtcdDiagnoser:
    """Collects member facts over SSH and diagnoses them.

    `connect` opens a host by route index. With `prove`, the time limit is PROVE_BUDGET_S instead of `budget_s`.
    """

    connect: Callable[[Host, int], Remote]
    prove: bool = False
    now_s: Callable[[], float] = now_s
    unix_s: Callable[[], float] = time.time
    sleep: Callable[[float], None] = time.sleep
    budget_s: float = BUDGET_S

    def collect_facts(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]:
        """Return the facts of the member on each host, in the order of `hosts`."""
        deadline = Deadline.after(PROVE_BUDGET_S if self.prove else self.budget_s)
        collectors = [self._create_collector(host, deadline) for host in hosts]
        try:
            _wait_for_all([collector.store.start_task(collector.run) for collector in collectors], deadline)
            _wait_for_all(self._start_hash_requests(collectors), deadline)
            return tuple(build_member_facts(collector.host.name, collector.store.responses) for collector in collectors)
        finally:
            # Closing a hung connection may block.
            _wait_for_all(
                [collector.store.start_task(collector.close) for collector in collectors], Deadline.after(CLOSE_S)
            )

    def diagnose(self, hosts: Sequence[Host]) -> tuple[Diagnosis, tuple[MemberFacts, ...]]:
        """Return the diagnosis and the facts that it is based on."""
        member_facts = self.collect_facts(hosts)
        return diagnose_cluster(member_facts, now_unix_s=self.unix_s()), member_facts

    def _create_collector(self, host: Host, deadline: Deadline) -> HostCollector:
        addresses = tuple(route.address for route in host.routes)
        port = parse_port(host.etcd_metrics_url)
        responses = HostResponses(host.etcd_data_dir, addresses=addresses, metrics_port=port)
        store = ResponseStore(responses, deadline)
        attempts = PROVE_READ_ATTEMPTS if self.prove else 1
        clocks = (self.now_s, self.unix_s, self.sleep)
        return HostCollector(host, self.connect, store, *clocks, attempts)

    def _start_hash_requests(self, collectors: Sequence[HostCollector]) -> list[Event]:
        """Request the key-value hash from all fast members, at the highest revision that they all have.

        Slow members are skipped, because a hash reads every key.
        """
        eligible = [
            collector
            for collector in collectors
            if collector.etcd_client is not None and self._can_hash(collector.store)
        ]
        if len(eligible) < 2 or eligible[0].store.deadline.remaining_s() < MIN_REQUEST_S:
            return []
        revision = min(collector.store.responses.status[-1].revision for collector in eligible)
        clients = [
            (collector.store, collector.etcd_client) for collector in eligible if collector.etcd_client is not None
        ]
        return [store.start_task(partial(client.query_hash, revision)) for store, client in clients]

    def _can_hash(self, store: ResponseStore) -> bool:
        responses = store.responses
        sizes = [sample.db_size_bytes for sample in responses.counters if sample.db_size_bytes is not None]
        is_small = bool(sizes) and (self.prove or sizes[-1] <= MAX_HASH_BYTES)
        is_fast = any(sample.ok and sample.took_s < 1.0 for sample in responses.linearizable)
        return is_small and is_fast and bool(responses.status) and responses.status[-1].revision > 0


def _wait_for_all(events: Sequence[Event], deadline: Deadline) -> None:
    for event in events:
        event.wait(deadline.remaining_s())
