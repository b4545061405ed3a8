"""Plan R5b: replace a member whose data is lost, while the others hold the quorum.

The order is remove, move the data aside, add; otherwise a member that never starts would count for the quorum. The join
flags are verified before the data is moved; without them, kubeadm's first node would start a new, empty cluster. An
interrupted replacement is detected by a marker file in the data directory, and resumed according to the member list.
replace.sh implements the steps.
"""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.membership import describe_restart_risk, match_members
from stressor.safety.etcd.model.diagnosis import CauseKind, MemberState
from stressor.safety.etcd.model.facts import DataKind, MemberFacts, check_space_for_copy
from stressor.safety.etcd.model.member_ids import format_member_id
from stressor.safety.etcd.model.readings import ClientFiles, ListedMember, MemberIdentity
from stressor.safety.etcd.recover.cluster_view import ClusterView, MemberView, describe_safe_start_step
from stressor.safety.etcd.recover.kill_target import (
    KillTarget,
    get_distro_layout,
    get_valid_unit,
    match_program,
    verify_kill_target,
)
from stressor.safety.etcd.recover.model import (
    Barrier,
    ManualCommand,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
    RecoveryStep,
    StepAction,
)
from stressor.safety.etcd.recover.restore_steps.cluster_reset import format_join_setting
from stressor.safety.etcd.recover.restore_steps.commands import build_move_contents
from stressor.safety.etcd.recover.steps import START_S, StepBuilder, build_gateway_args, build_serving_stage, plan_abort
from stressor.safety.etcd.versions import describe_version, is_older, select_oldest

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


MIN_MEMBERS = 3
"""With two members, neither can be stopped without losing the quorum."""
PEERS_SERVING_S = 20.0
"""Time for the other members to serve without it, including one election."""
JOIN_S = 300.0
"""Base time for the new member to start and catch up, including known delays."""
JOIN_BYTES_PER_S = 10 * 2**20
"""Assumed rate at which the leader sends the db."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,200}")
_URL = re.compile(r"https?://[A-Za-z0-9.:\[\]_-]{1,200}")
_ALREADY_ATTEMPTED = "only one replacement is attempted per recovery. Check its result, then run the command again"
REPLACEMENT_NEEDS_YES = "replacement-needs-yes"
SET_ASIDE_REQUIRED = "set-aside-required"
_DATA_PROBLEMS = {
    DataKind.EMPTY: "it has no data",
    DataKind.DAMAGED: "its data is damaged",
    DataKind.OTHER_CLUSTER: "it has another cluster's data",
}


@dataclass(frozen=True, slots=True)
class ReplacementInputs:
    """The inputs of a replacement plan.

    `others` are the healthy members, leader first. `is_removed`: the old member has left the list. `is_added`: the new
    one is also in it.
    """

    identity: MemberIdentity
    start_config: StartConfig
    others: tuple[tuple[MemberFacts, ClientFiles], ...]
    initial_cluster: str
    size_bytes: int
    is_removed: bool = False
    is_added: bool = False


def resume_replacement(view: ClusterView) -> RecoveryDecision | None:
    """Resume a replacement that was interrupted after the old member was removed.

    Before the removal nothing is lost, so the marker is ignored. It is also ignored while another member is unhealthy.
    """
    for member in view.list_included():
        identity, rows = member.facts.replacing, _get_peer_member_list(view, member)
        has_started = identity is not None and rows is not None and view.has_quorum
        if has_started and not _list_unhealthy_peers(view, member) and not _is_listed(identity, rows):
            return _decide_replacement(view, member, "its replacement was started and not finished")
    return None


def replace_damaged_member(view: ClusterView) -> RecoveryDecision | None:
    """Replace a member whose data is lost, if the quorum holds."""
    lost_members = _list_lost_members(view)
    if not lost_members or not view.has_quorum:
        return None
    member = lost_members[0]
    problem = "its raft log is damaged"
    if member.finding.state is not MemberState.BAD_RAFT_LOG:
        problem = _DATA_PROBLEMS[member.facts.data.kind]
    return _decide_replacement(view, member, f"{problem}; it has to be replaced")


def _list_lost_members(view: ClusterView) -> list[MemberView]:
    """Return the members that only a replacement brings back."""
    lost_members = []
    for member in view.list_included():
        # A member that was just added has no data yet, and a removed one has nothing to replace.
        is_voter = member.host not in view.non_voters
        has_joined = is_voter and CauseKind.UNSTARTED_VOTER not in view.get_blocker_kinds(member)
        if member.finding.state is MemberState.BAD_RAFT_LOG or (has_joined and member.facts.data.is_lost):
            lost_members.append(member)
    return lost_members


def _decide_replacement(view: ClusterView, member: MemberView, cause: str) -> RecoveryDecision:
    """Return the replacement plan, or a refusal with the manual steps."""
    summary = f"{member.host}: {cause}"
    if not member.facts.is_restart_safe:
        # The manual steps would start the member too.
        reason = f"{member.host} is not replaced: {describe_restart_risk(member.facts)}"
        return RecoveryRefusal((summary, reason), describe_safe_start_step(view, member), code="restart-unsafe")
    if refusal := _refuse_old_version(view, member, summary):
        return refusal
    if not view.options.yes:
        return RecoveryRefusal((summary,), "stressor recover --yes", code=REPLACEMENT_NEEDS_YES)
    if view.options.abort and not view.was_attempted(RecoveryLevel.ABORT):
        return plan_abort(view)
    if view.was_attempted(RecoveryLevel.REPLACE):
        # In the middle of a replacement, the full manual procedure would undo the progress.
        identity = member.facts.replacing
        has_started = identity is not None and not _is_listed(identity, _get_peer_member_list(view, member))
        manual_steps = () if has_started else build_manual_replacement(view, member)
        return RecoveryRefusal(
            (summary, _ALREADY_ATTEMPTED), "stressor recover --yes", manual_steps, code="replacement-already-attempted"
        )
    if refusal := _refuse_deleted_files(view, member, summary):
        return refusal
    inputs = _gather_inputs(view, member)
    if isinstance(inputs, str):
        reasons = (summary, f"cannot be replaced automatically: {inputs}")
        next_step = f"replace the member on {member.host} manually (`stressor docs etcd-recovery`)"
        manual_steps = build_manual_replacement(view, member)
        return RecoveryRefusal(reasons, next_step, manual_steps, code="replacement-unsupported")
    # Its data may be that of a cluster that was built on purpose (I7). Once the new member is added, nothing is moved.
    needs_name = member.facts.data.needs_set_aside and not inputs.is_added
    if needs_name and member.host not in view.options.set_aside:
        reason = f"its etcd is stopped and its data renamed only with --set-aside {member.host}"
        next_step = shlex.join(("stressor", "recover", "--set-aside", member.host))
        return RecoveryRefusal((summary, reason), next_step, code=SET_ASIDE_REQUIRED)
    return _build_plan(view, member, inputs, summary)


def _refuse_old_version(view: ClusterView, member: MemberView, summary: str) -> RecoveryRefusal | None:
    """Once the member is removed, the cluster takes the oldest version of the others. An older etcd cannot join it."""
    installed = member.facts.installed_version
    running = [other.facts.status[-1].version for other in view.members if other is not member and other.facts.status]
    cluster_version = select_oldest(running)
    if not is_older(installed, cluster_version):
        return None
    needed = describe_version(cluster_version)
    reason = f"{member.host} has {describe_version(installed)} installed, which cannot join members that run {needed}"
    next_step = f"install {needed} on {member.host}. Then: stressor diagnose"
    return RecoveryRefusal((summary, reason), next_step, code="version-too-old")


def _refuse_deleted_files(view: ClusterView, member: MemberView, summary: str) -> RecoveryRefusal | None:
    """Refuse if another member serves from deleted files, or if the new member has no directory."""
    for cause in view.diagnosis.cause_details:
        if cause.kind is CauseKind.DATA_DELETED and member.host not in cause.hosts:
            # That etcd is about to exit, so the quorum could end in the middle of the replacement.
            return RecoveryRefusal((summary, cause.message), cause.next_step, code="data-dir-missing")
    facts = member.facts
    has_file_system = facts.storage is not None and facts.storage.free_bytes is not None
    if facts.has_db is not False or has_file_system or find_start_config(facts) is None:
        return None
    # stressor does not create it: its disk may be unmounted, and its owner is unknown.
    reason = f"its data directory {facts.data_dir} was not found"
    command = shlex.join(("mkdir", "-m", "0700", facts.data_dir or "DATA_DIR"))
    next_step = (
        f"on {member.host}, mount etcd's disk. If the directory was deleted, run `{command}` "
        "and give it to etcd's user. Then: stressor diagnose"
    )
    return RecoveryRefusal((summary, reason), next_step, code="data-dir-missing")


def _gather_inputs(view: ClusterView, member: MemberView) -> ReplacementInputs | str:
    """Return the inputs of the plan, or the reason why it cannot be made."""
    start_config, facts = find_start_config(member.facts), member.facts
    if start_config is None or facts.data_dir is None or not facts.data_dir.startswith("/"):
        return _explain_unknown_start_config(facts)
    if facts.pod_data_dir is not None:
        return f"its data directory is {facts.data_dir} on the host, but {facts.pod_data_dir} in the pod"
    others = [other for other in view.members if other is not member]
    unhealthy = _list_unhealthy_peers(view, member)
    if unhealthy:
        return f"other members are unhealthy: {', '.join(unhealthy)}"
    if len(others) + 1 < MIN_MEMBERS:
        return f"the cluster has {len(others) + 1} members, and at least {MIN_MEMBERS} are needed"
    rows, others_by_id = _get_peer_member_list(view, member) or (), _index_by_member_id(others)
    if len(others_by_id) < len(others) or not others_by_id.keys() <= {row.member_id for row in rows}:
        return "the ids or client certificates of the other members are unknown"
    unclaimed = [row for row in rows if row.member_id not in others_by_id]
    identity = _resolve_identity(facts, unclaimed)
    if isinstance(identity, str):
        return identity
    remaining = [row for row in rows if row.member_id in others_by_id]
    future: tuple[MemberIdentity | ListedMember, ...] = (*remaining, identity)
    if any(row.is_learner for row in remaining) or not all(map(_has_safe_values, future)):
        return "the member list has a learner, or a name or address with unsupported characters"
    is_removed = not _is_listed(identity, rows)
    is_added = is_removed and bool(unclaimed)
    # The new member gets a copy of the db, next to its old data.
    size = max((other.facts.db_usage.size for other in others if other.facts.db_usage.size is not None), default=None)
    if not is_added and (problem := check_space_for_copy(facts, size)):
        return problem
    if not (is_removed or view.options.snapshot or view.options.no_snapshot):
        return "no snapshot can be taken from this machine. To skip it, pass --accept 'snapshot=REASON'"
    ranked = sorted(others, key=lambda other: (not other.claims_to_lead, other.host))
    peers = tuple((other.facts, files) for other in ranked if (files := other.facts.client_files))
    cluster = ",".join(f"{row.name}={url}" for row in future for url in row.peer_urls)
    return ReplacementInputs(identity, start_config, peers, cluster, size or 0, is_removed, is_added)


def _explain_unknown_start_config(facts: MemberFacts) -> str:
    layout = get_distro_layout(facts)
    if layout is not None and layout.has_embedded_runtime:
        return f"{facts.distro} regenerates etcd's flags at each start, and joining is set in its config.yaml"
    return "its unit, manifest or data directory is unknown"


def _list_unhealthy_peers(view: ClusterView, member: MemberView) -> list[str]:
    """Describe each other member that is not healthy."""
    healthy = MemberState.HEALTHY
    return [
        f"{other.host} ({other.finding.state})"
        for other in view.members
        if other is not member and other.finding.state is not healthy
    ]


def _get_peer_member_list(view: ClusterView, member: MemberView) -> tuple[ListedMember, ...] | None:
    """Return the member list according to the others. The damaged member's may be wrong."""
    return symptoms.get_member_list(other.facts for other in view.members if other is not member)


def _is_listed(identity: MemberIdentity | None, rows: Sequence[ListedMember] | None) -> bool:
    return identity is not None and any(row.member_id == identity.member_id for row in rows or ())


def _index_by_member_id(others: Sequence[MemberView]) -> dict[str, MemberView]:
    """Return the members that report an id and have a usable gateway, by id."""
    return {
        other.facts.status[-1].member_id: other
        for other in others
        if other.facts.status and other.facts.client_files and other.facts.gateway
    }


def _resolve_identity(facts: MemberFacts, unclaimed: Sequence[ListedMember]) -> MemberIdentity | str:
    """Return the identity to replace: the one in the marker file, or the only list entry that no other host has."""
    recorded = facts.replacing
    if recorded is not None and not _is_listed(recorded, unclaimed):
        unclaimed_urls = [row.peer_urls for row in unclaimed]
        changed = "the member list has changed since its replacement was started"
        return recorded if unclaimed_urls in ([], [recorded.peer_urls]) else changed
    if len(unclaimed) != 1 or unclaimed[0].is_learner:
        return f"{len(unclaimed)} entries of the member list could belong to this host, expected 1 voter"
    return MemberIdentity(unclaimed[0].member_id, unclaimed[0].name, unclaimed[0].peer_urls)


def _has_safe_values(entry: MemberIdentity | ListedMember) -> bool:
    """Return whether name, id and URLs are safe to put into a flag and a manifest."""
    has_safe_name = _NAME.fullmatch(entry.name) is not None and entry.member_id.isdigit()
    return has_safe_name and bool(entry.peer_urls) and all(map(_URL.fullmatch, entry.peer_urls))


def _build_plan(view: ClusterView, member: MemberView, inputs: ReplacementInputs, summary: str) -> RecoveryPlan:
    builder, facts = ReplacementStepBuilder(view.options, RecoveryLevel.REPLACE), member.facts
    peer, files = inputs.others[0]
    wait_s = JOIN_S + inputs.size_bytes / JOIN_BYTES_PER_S
    promote_steps = (builder.promote_learner(peer, files, inputs.identity),)
    join_stages = (
        RecoveryStage("start the new member", (builder.start_unit(facts),), always=True),
        RecoveryStage("promote it once it has caught up", promote_steps, Barrier.VOTING, wait_s),
        build_serving_stage(builder, (member,), Barrier.SERVING, START_S),
        RecoveryStage("remove the temporary join configuration", (builder.finish_join(facts, inputs.start_config),)),
        RecoveryStage("release the host", (builder.release_host(facts),), always=True),
    )
    hold_stage = RecoveryStage("arm the fail-safe timer that restarts the unit", (builder.hold_host(facts),))
    before = (hold_stage,) if inputs.is_added else _build_removal_stages(view, facts, inputs, hold_stage)
    notes = _build_notes(view, member, inputs)
    # The causes name the alternatives: a disk to mount, or a cluster that was rebuilt on purpose.
    reasons = (summary, *(cause.message for cause in view.diagnosis.get_restart_blockers(member.host)))
    return RecoveryPlan(
        view.options.cluster, RecoveryLevel.REPLACE, (member.host,), reasons, (*before, *join_stages), notes
    )


def _build_removal_stages(
    view: ClusterView, facts: MemberFacts, inputs: ReplacementInputs, hold_stage: RecoveryStage
) -> tuple[RecoveryStage, ...]:
    """Return the stages up to adding the learner. Checks come first: nothing is lost until the member is removed."""
    builder = ReplacementStepBuilder(view.options, RecoveryLevel.REPLACE)
    identity, (peer, files) = inputs.identity, inputs.others[0]
    reads = tuple(builder.read_linearizable(other, other_files) for other, other_files in inputs.others)
    count, join_args = len(inputs.others) + 1, (facts, inputs.start_config, identity, inputs.initial_cluster)
    snapshot_steps = () if inputs.is_removed or view.options.no_snapshot else (builder.take_snapshot(),)
    stop_stages: tuple[RecoveryStage, ...] = (RecoveryStage("stop its unit", (builder.halt_unit(facts),)),)
    if facts.data.is_lost and facts.host in view.options.set_aside:
        stop_stages = _build_set_aside_stages(builder, facts, inputs.start_config, reads)
    stages = (
        RecoveryStage("take a snapshot of a healthy member", snapshot_steps),
        RecoveryStage("check that its storage responds", (builder.probe_storage(facts),)),
        hold_stage,
        RecoveryStage("prepare the join configuration", (builder.prepare_join(*join_args),)),
        *stop_stages,
        RecoveryStage("check that all other members serve without it", reads, Barrier.SERVING, PEERS_SERVING_S),
        RecoveryStage("remove it from the member list", (builder.remove_member(peer, files, identity, count),)),
        RecoveryStage("move its data aside", (builder.move_data_aside(*join_args),)),
        RecoveryStage("add the new member as a learner", (builder.add_learner(peer, files, identity),)),
    )
    return tuple(stage for stage in stages if stage.steps)


def _build_set_aside_stages(
    builder: ReplacementStepBuilder, facts: MemberFacts, start_config: StartConfig, reads: tuple[RecoveryStep, ...]
) -> tuple[RecoveryStage, ...]:
    """Return the stages that stop a member which may not exit by itself. `reads` query the other members."""
    stages = [
        # The snapshot may have taken minutes, so the diagnosis no longer shows that this member can be spared.
        RecoveryStage("check that all other members serve", reads, Barrier.SERVING, PEERS_SERVING_S),
        RecoveryStage("stop its unit", (builder.stop_unit(facts),)),
    ]
    target = verify_kill_target(facts)
    if isinstance(target, KillTarget):
        stages.append(RecoveryStage("kill its etcd", (builder.kill_lost_etcd(facts, target),)))
    stages.append(RecoveryStage("check that its etcd has exited", (builder.halt_unit(facts),)))
    server = match_program(facts.apiserver, "kube-apiserver")
    if server is not None and start_config.kind == "pod":
        # Its watch cache may hold objects and revisions of the other data.
        stages.append(RecoveryStage("kill its API server", (builder.kill_api_server(facts, server),)))
    return tuple(stages)


def _warn_about_data(view: ClusterView, member: MemberView) -> list[str]:
    """Return notes on writes that only this member has, and on API servers that may have cached its data."""
    notes, data = [], member.facts.data
    intact = [other.facts.data for other in view.members if not other.facts.data.is_lost]
    peer_revision = max((other.revision or 0 for other in intact), default=0)
    if data.kind is DataKind.DAMAGED and data.revision is not None and data.revision > peer_revision:
        notes.append(
            f"{member.host} may have newer data: it is at revision {data.revision}, and the other members at "
            f"{peer_revision or 'unknown'}. Writes that only it has are lost to the cluster"
        )
    if data.needs_set_aside and not member.is_static_pod:
        notes.append(f"afterwards, restart every API server that uses {member.host}: it may have cached other data")
    return notes


def _build_notes(view: ClusterView, member: MemberView, inputs: ReplacementInputs) -> tuple[str, ...]:
    """Return the risks, the files that are kept and the expected delays."""
    spare = len(inputs.others) - (len(inputs.others) // 2 + 1)
    risk = f"until it is promoted, the quorum tolerates the loss of {spare} more" if spare else ""
    risk = risk or "until it is promoted, the loss of one more member costs the quorum"
    data_note = f"its old data is kept as {member.facts.data_dir}/member.stressor-TIME"
    reason = view.options.no_snapshot
    snapshot_note = f"no snapshot is taken first: {reason}" if reason and not inputs.is_removed else ""
    is_pod = inputs.start_config.kind == "pod"
    manifest = (
        f"the manifest change is permanent; the original is saved in {inputs.start_config.work_path}" if is_pod else ""
    )
    waits = "an API server left without etcd may delay the kubelet by 34 s" if is_pod else ""
    notes = (*_warn_about_data(view, member), risk, data_note, snapshot_note, manifest, waits)
    return tuple(note for note in notes if note)


def build_manual_replacement(view: ClusterView, member: MemberView) -> tuple[ManualCommand, ...]:
    """Return the commands that replace `member`, and every other lost member, manually.

    All removals come first, because etcd refuses an addition while a voter is down.
    """
    entries = match_members([other.facts for other in view.members])
    others = [other for other in _list_lost_members(view) if other is not member and other.facts.is_restart_safe]
    removals, additions = list[ManualCommand](), list[ManualCommand]()
    for lost in (member, *others):
        removals += _build_manual_removal(view, lost, entries.get(lost.host))
        additions += _build_manual_addition(view, lost, entries.get(lost.host))
    return (*removals, *additions)


def _build_manual_removal(view: ClusterView, member: MemberView, entry: ListedMember | None) -> list[ManualCommand]:
    steps = [ManualCommand(note, "") for note in _warn_about_data(view, member)]
    steps.append(ManualCommand(member.host, shlex.join(("systemctl", "stop", member.facts.unit or "UNIT"))))
    target = verify_kill_target(member.facts)
    if member.is_static_pod and member.facts.data.is_lost and isinstance(target, KillTarget):
        steps.append(ManualCommand(f"{member.host}, if this is still its etcd", f"kill {target.etcd.pid}"))
    if CauseKind.MEMBER_REMOVED not in view.get_blocker_kinds(member):
        where = "a healthy member" + ("" if entry else "; `etcdctl member list` shows the ID")
        member_id = format_member_id(entry.member_id) if entry else "ID"
        steps.append(ManualCommand(where, shlex.join(("etcdctl", "member", "remove", member_id))))
    return steps


def _build_manual_addition(view: ClusterView, member: MemberView, entry: ListedMember | None) -> list[ManualCommand]:
    facts, steps = member.facts, []
    unit, data = facts.unit or "UNIT", (facts.data_dir or "DATA").rstrip("/")
    if facts.has_db is not False or facts.data.has_wal:
        where = f"{member.host}, once no etcd process runs there"
        steps.append(ManualCommand(where, _format_data_move(member, data, view.options.recovery_id)))
    steps += _build_join_steps(view, member, entry)
    steps.append(ManualCommand(member.host, shlex.join(("systemctl", "start", "--no-block", unit))))
    if not member.has_embedded_runtime:
        where = "a healthy member, with the ID that `member add` printed"
        steps.append(ManualCommand(where, "etcdctl member promote NEW_ID"))
    return steps


def _format_data_move(member: MemberView, data_dir: str, recovery_id: str) -> str:
    """Return the command that moves a member's data aside. The directory itself stays: it may be a mount point."""
    if not member.has_embedded_runtime:
        return shlex.join(("mv", f"{data_dir}/member", f"{data_dir}/member.stressor-{recovery_id}"))
    # RKE2 and k3s keep the member's name beside `member`, and a new member needs a new name.
    backup_dir = f"{data_dir}.stressor-{recovery_id}"
    commands = (("mkdir", "-m", "0700", backup_dir), build_move_contents(data_dir, backup_dir))
    return " && ".join(map(shlex.join, commands))


def _build_join_steps(view: ClusterView, member: MemberView, entry: ListedMember | None) -> list[ManualCommand]:
    """Keep a member without data from starting a second cluster (kubespray #13261, k3k #836)."""
    facts = member.facts
    if member.has_embedded_runtime:
        addresses = (
            address
            for other in view.members
            if other is not member and other.finding.state is MemberState.HEALTHY
            for address in other.facts.addresses
        )
        where = (
            f"{member.host}, in /etc/rancher/{facts.distro}/config.yaml or config.yaml.d, with the "
            "cluster's `token:`; else it starts a new cluster"
        )
        setting = format_join_setting(facts.distro, facts.api_port, next(addresses, "A_HEALTHY_HOST"))
        return [ManualCommand(where, setting)]
    name = facts.member_name or (entry.name if entry else "") or member.host
    urls = ",".join(entry.peer_urls) if entry else "URL"
    # A learner does not raise the quorum while it has not started.
    add = shlex.join(("etcdctl", "member", "add", name, "--learner", f"--peer-urls={urls}"))
    flags = "--initial-cluster-state=existing --initial-cluster=VALUE_FROM_MEMBER_ADD"
    return [
        ManualCommand("a healthy member", add),
        ManualCommand(f"{member.host}, in etcd's flags: else it starts a new cluster", flags),
    ]
