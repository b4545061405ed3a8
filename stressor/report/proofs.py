"""Which word of each host stands, as a journal goes on: by the rules of the decider (I5)."""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from stressor.core.state import ORDER_SLACK_S, SAME_ORDER_S
from stressor.journal import Record
from stressor.model import HostState
from stressor.report import read
from stressor.report.facts import ProofFact

_SILENT = frozenset({HostState.UNREACHABLE, HostState.UNVERIFIED, HostState.KEY_CHANGED})


@dataclass(slots=True)
class Proofs:
    """Those since the last start or stop. `asked_s`: by host, when an order was given to which
    no proof has come yet; `survived_s`: when the last one was that found survivors."""

    words: dict[str, ProofFact] = field(default_factory=dict)
    asked_s: dict[str, float] = field(default_factory=dict)
    survived_s: dict[str, float] = field(default_factory=dict)

    def ask(self, hosts: Iterable[str], at_s: float) -> None:
        """What they answer to earlier orders says nothing of now."""
        self.asked_s |= dict.fromkeys(hosts, at_s)

    def take(self, record: Record) -> ProofFact:
        """The proof in the record; the word that stands where it answers an earlier order than a
        word of survivors. Silence never replaces proof, nor does "nothing here" replace what the
        first kill counted."""
        data = read.part(record.data, "proof")
        proof = read.proof(data, record.t, cold=record.data.get("cold") is True)
        ordered_s = record.t - (read.number(data, "took_s") or 0.0)
        survived_s = self.survived_s.get(proof.host, -math.inf)
        if proof.proven and ordered_s < survived_s - SAME_ORDER_S:
            return self.words[proof.host]
        if proof.state is HostState.SURVIVORS:
            self.survived_s[proof.host] = max(survived_s, ordered_s)
        old, again = self.words.get(proof.host), proof.proven and proof.stopped == 0
        if old is None or not old.proven or not (again or proof.state in _SILENT):
            self.words[proof.host] = proof
        if proof.proven and ordered_s >= self.asked_s.get(proof.host, 0.0) - ORDER_SLACK_S:
            self.asked_s.pop(proof.host, None)
        return proof

    def final(self, guarded: Iterable[str], *, accepted: bool) -> tuple[ProofFact, ...]:
        """One for each host. `accepted`: the decider has ended with all of them as fresh, and it
        knows the moments of its orders better than their records do."""
        return tuple(self._of(host, accepted) for host in dict.fromkeys((*guarded, *self.words)))

    def _of(self, host: str, accepted: bool) -> ProofFact:
        word = self.words.get(host)
        if word is not None and (accepted or not word.proven or host not in self.asked_s):
            return word
        why = "no proof in the journal" if word is None else "no proof since the last order"
        return ProofFact(
            host, HostState.UNVERIFIED, None, word.stopped if word else 0, (), why, False
        )
