"""Track each host's current proof through a journal, by the controller's rules (I5)."""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.base.model.proof_order import ScanTime
from stressor.engine.controller.effects import KillOverSsh
from stressor.engine.controller.events import HostProven
from stressor.engine.controller.state import PROOF_ROUNDING_S
from stressor.measure.report.model import ProofFact
from stressor.measure.report.replay import records

_NO_ANSWER_STATES = frozenset({HostState.UNREACHABLE, HostState.UNVERIFIED, HostState.KEY_CHANGED})
_SCANNED_STATES = PROVEN | {HostState.UNVERIFIED}
_SAME_REQUEST_S = 0.25
"""Journals of release 0.1.0 have no host uptimes. That release ordered reports by the time of their
request, and took requests less than this apart for the same one."""


@dataclass(slots=True)
class ProofTracker:
    """The proofs since the last start or stop, by host.

    `requested_s`: when an unanswered proof was requested. `survivor_scans`: scans that found survivors since the last
    clean proof. `survived_s`: the last request that found survivors and has no host uptime. `unseen_load`: why the
    controller did not accept the host's scans as proof.
    """

    by_host: dict[str, ProofFact] = field(default_factory=dict)
    requested_s: dict[str, float] = field(default_factory=dict)
    survivor_scans: dict[str, list[ScanTime]] = field(default_factory=dict)
    survived_s: dict[str, float] = field(default_factory=dict)
    unseen_load: dict[str, str] = field(default_factory=dict)

    def record_fallback_kill(self, kill: KillOverSsh) -> None:
        """Note a host that may have load which its scans do not find."""
        if kill.unseen_load:
            self.unseen_load[kill.host] = kill.unseen_load

    def record_request(self, hosts: Iterable[str], at_s: float) -> None:
        """Record a new request; answers to earlier ones no longer count."""
        self.requested_s |= dict.fromkeys(hosts, at_s)

    def record_proof(self, event: HostProven, at_s: float) -> ProofFact:
        """Apply a proof and return it, or the host's current one if it predates a report of survivors.

        A missing answer never replaces a proof, and an empty scan never replaces the first kill's count.
        """
        proof, ordered_s = records.summarize_proof(event, at_s), at_s - (event.proof.took_s or 0.0)
        scan = ScanTime(ordered_s, at_s, event.proof.uptime_s)
        if proof.proven and self._is_outdated(proof.host, scan):
            return self.by_host[proof.host]
        has_survivors = self._track_survivors(proof, scan)
        old, is_repeat = self.by_host.get(proof.host), proof.proven and proof.stopped == 0
        has_no_answer = proof.state in _NO_ANSWER_STATES and not has_survivors
        if old is None or not old.proven or not (is_repeat or has_no_answer):
            self.by_host[proof.host] = proof
        if proof.proven and ordered_s >= self.requested_s.get(proof.host, 0.0) - PROOF_ROUNDING_S:
            self.requested_s.pop(proof.host, None)
        return proof

    def _is_outdated(self, host: str, scan: ScanTime) -> bool:
        if scan.requested_s < self.survived_s.get(host, -math.inf) - _SAME_REQUEST_S:
            return True
        return not all(map(scan.is_after, self.survivor_scans.get(host, ())))

    def _track_survivors(self, proof: ProofFact, scan: ScanTime) -> bool:
        """Update the host's reports of survivors; return whether `proof` is one."""
        host, reported = proof.host, proof.state is HostState.SURVIVORS
        if proof.proven:
            self.survivor_scans.pop(host, None)
        elif scan.uptime_s is not None and (reported or proof.survivors):
            self.survivor_scans.setdefault(host, []).append(scan)
            return True
        elif reported:
            self.survived_s[host] = max(self.survived_s.get(host, -math.inf), scan.requested_s)
        return reported

    def get_final_proofs(self, guarded: Iterable[str], *, accepted: bool) -> tuple[ProofFact, ...]:
        """Return one proof per host.

        `accepted` means that the controller accepted all of them as fresh; it knows its request times better than the
        journal does.
        """
        return tuple(self._get_host_proof(host, accepted) for host in dict.fromkeys((*guarded, *self.by_host)))

    def _get_host_proof(self, host: str, accepted: bool) -> ProofFact:
        proof = self.by_host.get(host)
        if proof is not None and host in self.unseen_load and proof.state in _SCANNED_STATES:
            return replace(proof, state=HostState.UNVERIFIED, detail=self.unseen_load[host])
        if proof is not None and (accepted or not proof.proven or host not in self.requested_s):
            return proof
        reason = "no proof in the journal" if proof is None else "no proof since the last request"
        return ProofFact(host, HostState.UNVERIFIED, None, proof.stopped if proof else 0, (), reason, False)
