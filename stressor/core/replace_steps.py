from dataclasses import dataclass

from stressor.core.killable import place_of, unit_of
from stressor.core.ladder import Action, Step
from stressor.core.member import ClientFiles, MemberFacts, Seat
from stressor.core.steps import Hand, gateway

SNAPSHOT_S = 1800.0
"""8 GiB, etcd's suggested maximum db size, at 5 MiB/s."""
ENDS_S = 20.0
"""A damaged etcd exits at its leader's first heartbeat, a few seconds after it starts. The script waits for that before
and after it stops the unit."""
HALT_S = 105.0 + 2 * ENDS_S
"""Includes 100 s for stopping the unit."""
CHANGE_S = 30.0
"""Time for a membership change. etcd rejects one for 5 s after a peer connects (HealthInterval), and each attempt may
take 5 s."""
_OWN = "/etc/systemd/system/{unit}.d/zz-stressor-replace"


@dataclass(frozen=True, slots=True)
class Papers:
    """Where a member's start configuration is.

    `kind` is "unit" or "pod". `source` is the unit or the manifest. `work_path` is the path of our drop-in files
    without their extension, or a directory for manifest copies that the kubelet does not read.
    """

    how: str
    paper: str
    keep: str


def papers_of(own: MemberFacts) -> Papers | None:
    """Return None if the configuration is unknown, or if the distribution regenerates it at each start."""
    place, unit = place_of(own), unit_of(own)
    if place is None or place.own_runtime or unit is None:
        return None
    if not place.contained:
        return Papers("unit", unit, _OWN.format(unit=unit))
    if own.manifest is None or own.manifest.count("/") < 3:
        return None
    return Papers("pod", own.manifest, f"{own.manifest.rsplit('/', 2)[0]}/stressor")


class Replacer(Hand):
    """Builds the steps of a member replacement. `cluster` is the value of --initial-cluster."""

    def snapshot(self) -> Step:
        """Take a snapshot of a healthy member, from this machine."""
        argv = self._options.snapshot
        return Step("", self._rung, Action.SNAPSHOT, argv, "", SNAPSHOT_S)

    def prepare(self, own: MemberFacts, papers: Papers, seat: Seat, cluster: str) -> Step:
        """Verify that the member can be configured to join, and write the marker file. Nothing is stopped yet."""
        words = _words(own, papers, seat, cluster)
        return self._step(own, Action.PREPARE, words, "done prepared", 30.0)

    def halt(self, own: MemberFacts) -> Step:
        """Stop the unit. Nothing is killed: a process that keeps the db lock is not a damaged etcd."""
        db = f"{(own.data_dir or '').rstrip('/')}/member/snap/db"
        words = (unit_of(own) or "", db, f"{ENDS_S:.0f}")
        return self._step(own, Action.HALT, words, "done halted", HALT_S)

    def remove(self, by: MemberFacts, files: ClientFiles, seat: Seat, count: int) -> Step:
        """Remove the member from a list of `count` members, after a read has shown that the quorum holds without it."""
        words = (*gateway(by, files), seat.member_id, str(count), seat.peer_urls[0])
        return self._step(by, Action.REMOVE, words, "done removed", CHANGE_S)

    def aside(self, own: MemberFacts, papers: Papers, seat: Seat, cluster: str) -> Step:
        """Move the data aside, after the join configuration is verified and synced to disk."""
        words = _words(own, papers, seat, cluster)
        return self._step(own, Action.ASIDE, words, "done aside", 60.0)

    def add(self, by: MemberFacts, files: ClientFiles, seat: Seat) -> Step:
        """Add the new member as a learner. Every etcd with this gateway supports learners (3.4)."""
        words = (*gateway(by, files), seat.member_id, *seat.peer_urls)
        return self._step(by, Action.ADD, words, "done added", CHANGE_S)

    def promote(self, by: MemberFacts, files: ClientFiles, seat: Seat) -> Step:
        """Promote the learner. etcd refuses until it has caught up."""
        words = (*gateway(by, files), seat.peer_urls[0])
        return self._step(by, Action.PROMOTE, words, "done votes", 15.0)

    def finish(self, own: MemberFacts, papers: Papers) -> Step:
        """Remove the configuration that only the first start needed."""
        words = (papers.how, papers.paper, papers.keep, own.data_dir or "")
        return self._step(own, Action.FINISH, words, "done finished", 10.0)


def _words(own: MemberFacts, papers: Papers, seat: Seat, cluster: str) -> tuple[str, ...]:
    place = (papers.how, papers.paper, papers.keep, own.data_dir or "")
    return (*place, seat.member_id, seat.name, ",".join(seat.peer_urls), cluster)
