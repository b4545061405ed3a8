from dataclasses import dataclass

from stressor.core.killable import get_distro_layout, get_valid_unit
from stressor.core.ladder import RecoveryStep, StepAction
from stressor.core.member import ClientFiles, MemberFacts, MemberIdentity
from stressor.core.steps import StepBuilder, build_gateway_args

SNAPSHOT_S = 1800.0
"""8 GiB, etcd's suggested maximum db size, at 5 MiB/s."""
CRASH_WAIT_S = 20.0
"""A damaged etcd exits at its leader's first heartbeat, a few seconds after it starts. The script waits for that before
and after it stops the unit."""
HALT_S = 105.0 + 2 * CRASH_WAIT_S
"""Includes 100 s for stopping the unit."""
MEMBERSHIP_CHANGE_S = 30.0
"""Time for a membership change. etcd rejects one for 5 s after a peer connects (HealthInterval), and each attempt may
take 5 s."""
_DROP_IN_PATH = "/etc/systemd/system/{unit}.d/zz-stressor-replace"


@dataclass(frozen=True, slots=True)
class StartConfig:
    """Where a member's start configuration is.

    `kind` is "unit" or "pod". `source` is the unit or the manifest. `work_path` is the path of our drop-in files
    without their extension, or a directory for manifest copies that the kubelet does not read.
    """

    kind: str
    source: str
    work_path: str


def find_start_config(facts: MemberFacts) -> StartConfig | None:
    """Return None if the configuration is unknown, or if the distribution regenerates it at each start."""
    layout, unit = get_distro_layout(facts), get_valid_unit(facts)
    if layout is None or layout.has_embedded_runtime or unit is None:
        return None
    if not layout.is_static_pod:
        return StartConfig("unit", unit, _DROP_IN_PATH.format(unit=unit))
    if facts.manifest is None or facts.manifest.count("/") < 3:
        return None
    return StartConfig("pod", facts.manifest, f"{facts.manifest.rsplit('/', 2)[0]}/stressor")


class ReplacementStepBuilder(StepBuilder):
    """Builds the steps of a member replacement. `cluster` is the value of --initial-cluster."""

    def take_snapshot(self) -> RecoveryStep:
        """Take a snapshot of a healthy member, from this machine."""
        argv = self._options.snapshot
        return RecoveryStep("", self._level, StepAction.SNAPSHOT, argv, "", SNAPSHOT_S)

    def prepare_join(
        self, facts: MemberFacts, start_config: StartConfig, identity: MemberIdentity, cluster: str
    ) -> RecoveryStep:
        """Verify that the member can be configured to join, and write the marker file. Nothing is stopped yet."""
        args = _build_join_args(facts, start_config, identity, cluster)
        return self._build_step(facts, StepAction.PREPARE, args, "done prepared", 30.0)

    def halt_unit(self, facts: MemberFacts) -> RecoveryStep:
        """Stop the unit. Nothing is killed: a process that keeps the db lock is not a damaged etcd."""
        db = f"{(facts.data_dir or '').rstrip('/')}/member/snap/db"
        args = (get_valid_unit(facts) or "", db, f"{CRASH_WAIT_S:.0f}")
        return self._build_step(facts, StepAction.HALT, args, "done halted", HALT_S)

    def remove_member(
        self, peer: MemberFacts, files: ClientFiles, identity: MemberIdentity, count: int
    ) -> RecoveryStep:
        """Remove the member from a list of `count` members, after a read has shown that the quorum holds without it."""
        args = (*build_gateway_args(peer, files), identity.member_id, str(count), identity.peer_urls[0])
        return self._build_step(peer, StepAction.REMOVE, args, "done removed", MEMBERSHIP_CHANGE_S)

    def move_data_aside(
        self, facts: MemberFacts, start_config: StartConfig, identity: MemberIdentity, cluster: str
    ) -> RecoveryStep:
        """Move the data aside, after the join configuration is verified and synced to disk."""
        args = _build_join_args(facts, start_config, identity, cluster)
        return self._build_step(facts, StepAction.ASIDE, args, "done aside", 60.0)

    def add_learner(self, peer: MemberFacts, files: ClientFiles, identity: MemberIdentity) -> RecoveryStep:
        """Add the new member as a learner. Every etcd with this gateway supports learners (3.4)."""
        args = (*build_gateway_args(peer, files), identity.member_id, *identity.peer_urls)
        return self._build_step(peer, StepAction.ADD, args, "done added", MEMBERSHIP_CHANGE_S)

    def promote_learner(self, peer: MemberFacts, files: ClientFiles, identity: MemberIdentity) -> RecoveryStep:
        """Promote the learner. etcd refuses until it has caught up."""
        args = (*build_gateway_args(peer, files), identity.peer_urls[0])
        return self._build_step(peer, StepAction.PROMOTE, args, "done votes", 15.0)

    def finish_join(self, facts: MemberFacts, start_config: StartConfig) -> RecoveryStep:
        """Remove the configuration that only the first start needed."""
        args = (start_config.kind, start_config.source, start_config.work_path, facts.data_dir or "")
        return self._build_step(facts, StepAction.FINISH, args, "done finished", 10.0)


def _build_join_args(
    facts: MemberFacts, start_config: StartConfig, identity: MemberIdentity, cluster: str
) -> tuple[str, ...]:
    config_args = (start_config.kind, start_config.source, start_config.work_path, facts.data_dir or "")
    return (*config_args, identity.member_id, identity.name, ",".join(identity.peer_urls), cluster)
