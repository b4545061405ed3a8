"""Track each host's current proof through a journal, by the controller's rules (I5)."""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from stressor.core.proof_order import ScanTime
from stressor.core.state import PROOF_ROUNDING_S
from stressor.journal import JournalRecord
from stressor.model import PROVEN, HostState
from stressor.report import read
from stressor.report.facts import ProofFact

_SILENT = frozenset({HostState.UNREACHABLE, HostState.UNVERIFIED, HostState.KEY_CHANGED})
_SCANNED = PROVEN | {HostState.UNVERIFIED}
_SAME_REQUEST_S = 0.25
"""Journals of release 0.1.0 have no host uptimes. That release ordered reports by the time of their
request, and took requests less than this apart for the same one."""


@dataclass(slots=True)
class Proofs:
    """The proofs since the last start or stop, by host.

    `requested_s`: when an unanswered proof was requested. `survivor_scans`: scans that found survivors since the last
    clean proof. `survived_s`: the last request that found survivors and has no host uptime. `unseen_load`: why the
    controller did not accept the host's scans as proof.
    """

    words: dict[str, ProofFact] = field(default_factory=dict)
    asked_s: dict[str, float] = field(default_factory=dict)
    survivor_scans: dict[str, list[ScanTime]] = field(default_factory=dict)
    survived_s: dict[str, float] = field(default_factory=dict)
    unseen_load: dict[str, str] = field(default_factory=dict)

    def record_cold_kill(self, record: JournalRecord) -> None:
        """Note a host that may have load which its scans do not find."""
        if reason := read.text(record.data, "unseen_load"):
            self.unseen_load[read.text(record.data, "host")] = reason

    def ask(self, hosts: Iterable[str], at_s: float) -> None:
        """Record a new request; answers to earlier ones no longer count."""
        self.asked_s |= dict.fromkeys(hosts, at_s)

    def take(self, record: JournalRecord) -> ProofFact:
        """Apply a proof and return it, or the host's current one if it predates a report of survivors.

        A missing answer never replaces a proof, and an empty scan never replaces the first kill's count.
        """
        data = read.part(record.data, "proof")
        proof = read.proof(data, record.t, cold=record.data.get("cold") is True)
        ordered_s = record.t - (read.number(data, "took_s") or 0.0)
        scan = ScanTime(ordered_s, record.t, read.number(data, "uptime_s"))
        if proof.proven and self._is_outdated(proof.host, scan):
            return self.words[proof.host]
        has_survivors = self._track_survivors(proof, scan)
        old, again = self.words.get(proof.host), proof.proven and proof.stopped == 0
        silent = proof.state in _SILENT and not has_survivors
        if old is None or not old.proven or not (again or silent):
            self.words[proof.host] = proof
        if proof.proven and ordered_s >= self.asked_s.get(proof.host, 0.0) - PROOF_ROUNDING_S:
            self.asked_s.pop(proof.host, None)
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

    def final(self, guarded: Iterable[str], *, accepted: bool) -> tuple[ProofFact, ...]:
        """Return one proof per host.

        `accepted` means that the controller accepted all of them as fresh; it knows its request times better than the
        journal does.
        """
        return tuple(self._of(host, accepted) for host in dict.fromkeys((*guarded, *self.words)))

    def _of(self, host: str, accepted: bool) -> ProofFact:
        word = self.words.get(host)
        if word is not None and host in self.unseen_load and word.state in _SCANNED:
            return replace(word, state=HostState.UNVERIFIED, detail=self.unseen_load[host])
        if word is not None and (accepted or not word.proven or host not in self.asked_s):
            return word
        why = "no proof in the journal" if word is None else "no proof since the last request"
        return ProofFact(host, HostState.UNVERIFIED, None, word.stopped if word else 0, (), why, False)
