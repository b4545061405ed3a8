"""Collect facts from all etcd members in parallel. Read-only, over SSH (I6).

Collection stops at a deadline. Responses that arrived by then are used, and everything else is unknown.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from threading import Event

from stressor.core.diagnosis import diagnose
from stressor.core.member import Diagnosis, MemberFacts
from stressor.engine.etcd_asks import HASH_MOST_BYTES, LEAST_S
from stressor.engine.examine import Examination
from stressor.engine.sheet import Sheet
from stressor.metrics_url import parse_port
from stressor.model import Host
from stressor.probes.member_facts import Answers, facts
from stressor.remote.base import Remote
from stressor.remote.deadline import Deadline, now_s

BUDGET_S = 20.0
"""Time limit per host, including the login."""
PROOF_S = 60.0
"""Time limit with `--prove`: three consecutive reads of 17 s, the longest that RKE2 and k3s may take."""
TRIES = 3
CLOSE_S = 1.0


@dataclass(frozen=True, slots=True)
class Diagnoser:
    """Collects member facts over SSH and diagnoses them.

    `connect` opens a host by route index. With `prove`, the time limit is PROVE_BUDGET_S instead of `budget_s`.
    """

    connect: Callable[[Host, int], Remote]
    prove: bool = False
    now_s: Callable[[], float] = now_s
    unix_s: Callable[[], float] = time.time
    pause: Callable[[float], None] = time.sleep
    budget_s: float = BUDGET_S

    def ask(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]:
        """Return the facts of the member on each host, in the order of `hosts`."""
        deadline = Deadline.after(PROOF_S if self.prove else self.budget_s)
        visits = [self._visit(host, deadline) for host in hosts]
        try:
            _done([one.sheet.begin(one.run) for one in visits], deadline)
            _done(self._hashes(visits), deadline)
            return tuple(facts(one.host.name, one.sheet.told) for one in visits)
        finally:
            # Closing a hung connection may block.
            _done([one.sheet.begin(one.close) for one in visits], Deadline.after(CLOSE_S))

    def diagnose(self, hosts: Sequence[Host]) -> tuple[Diagnosis, tuple[MemberFacts, ...]]:
        """Return the diagnosis and the facts that it is based on."""
        found = self.ask(hosts)
        return diagnose(found, now_unix_s=self.unix_s()), found

    def _visit(self, host: Host, deadline: Deadline) -> Examination:
        addresses = tuple(route.address for route in host.routes)
        port = parse_port(host.etcd_metrics_url)
        told = Answers(host.etcd_data_dir, addresses=addresses, metrics_port=port)
        sheet = Sheet(told, deadline)
        tries = TRIES if self.prove else 1
        clocks = (self.now_s, self.unix_s, self.pause)
        return Examination(host, self.connect, sheet, *clocks, tries)

    def _hashes(self, visits: Sequence[Examination]) -> list[Event]:
        """Request the key-value hash from all fast members, at the highest revision that they all have.

        Slow members are skipped, because a hash reads every key.
        """
        able = [one for one in visits if one.asks is not None and self._may_hash(one.sheet)]
        if len(able) < 2 or able[0].sheet.deadline.remaining_s() < LEAST_S:
            return []
        revision = min(one.sheet.told.status[-1].revision for one in able)
        asks = [(one.sheet, one.asks) for one in able if one.asks is not None]
        return [sheet.begin(partial(ask.hash_at, revision)) for sheet, ask in asks]

    def _may_hash(self, sheet: Sheet) -> bool:
        told = sheet.told
        sizes = [one.db_size_bytes for one in told.counters if one.db_size_bytes is not None]
        small = bool(sizes) and (self.prove or sizes[-1] <= HASH_MOST_BYTES)
        well = any(one.ok and one.took_s < 1.0 for one in told.linearizable)
        return small and well and bool(told.status) and told.status[-1].revision > 0


def _done(begun: Sequence[Event], deadline: Deadline) -> None:
    for one in begun:
        one.wait(deadline.remaining_s())
