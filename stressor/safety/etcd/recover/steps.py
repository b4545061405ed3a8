"""Build recovery steps, and the plan of each recovery level from R0 to R5.

A step is a subcommand of recover.sh with its arguments, time limit and expected output.
"""

from collections.abc import Iterable, Mapping, Sequence

from stressor.base.common.framing import format_host_port
from stressor.safety.etcd.model.diagnosis import WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Alarm, ClientFiles, Distro, ProcessInfo
from stressor.safety.etcd.recover.cluster_view import ClusterView, MemberView
from stressor.safety.etcd.recover.kill_target import (
    KillTarget,
    get_distro_layout,
    get_valid_unit,
    list_kernel_evidence,
    match_program,
)
from stressor.safety.etcd.recover.model import (
    FAILSAFE_S,
    Barrier,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryStage,
    RecoveryStep,
    StepAction,
)

STOP_S = 120.0
"""Time limit for `systemctl stop`. RKE2 takes seconds; a kubelet that waits for its API server up to two minutes."""
TERM_S = 10.0
"""Grace period between SIGTERM and SIGKILL. A healthy etcd exits within one second."""
STUCK_TERM_S = 1.0
"""Grace period for a process that is stopped or blocked on its log pipe. It ignores SIGTERM for over 15 s."""
API_TERM_S = 1.0
"""Grace period for an API server without etcd, which cannot shut down cleanly anyway."""
PROBE_S = 1.0
"""A 4 KiB write with fdatasync must finish within this time, or a restarted etcd would stall again."""
BACKLOG_S = 30.0
"""How long that write may queue behind others, while they progress. A flush includes them, and load can leave a fifth
of the memory dirty (vm.dirty_ratio). The next write is then the one measured."""
DEFRAG_S = 120.0
"""etcd's client allows 5 s by default, but a db of several GiB takes a minute."""
_MARGIN_S = 5.0
_EVIDENCE_ARGS: Mapping[WedgeEvidence, str] = {
    WedgeEvidence.STOPPED: "stopped",
    WedgeEvidence.DISK_WAIT: "disk",
    WedgeEvidence.PIPE_WRITE: "pipe",
    WedgeEvidence.QUEUE_GROWS: "queue",
    WedgeEvidence.THREE_TIMEOUTS: "silence",
}
"""The evidence that the host script checks again just before it kills etcd."""
ABORT_LIMIT_S = 120.0
"""Time limit for `stressor abort`: its start, its budget of 60 s, and a last scan of a crowded host."""
PRECAUTION_BUDGET_S = 30.0
"""Budget of the first abort if no run is known. It covers a slow login (7 s) and a crowded host's proof (15 s)."""
OTHER_HOSTS_BUDGET_S = 5.0
"""How long the first abort retries an unreachable host that is in no known run. A dead worker must not prolong the
outage by a minute."""


class StepBuilder:
    """Builds the steps of one recovery level."""

    def __init__(self, options: RecoveryOptions, level: RecoveryLevel) -> None:
        self._options, self._level = options, level

    def abort_load(self, budget_s: float | None = None) -> RecoveryStep:
        """Kill and verify the load of all runs, from this machine (R0)."""
        argv = (*self._options.abort, "--output", "json")
        is_first_abort = (RecoveryLevel.ABORT, "") not in self._options.attempted
        if is_first_abort:
            argv += ("--other-hosts-budget", f"{OTHER_HOSTS_BUDGET_S:.0f}")
        if is_first_abort and self._options.is_abort_precaution:
            budget_s = PRECAUTION_BUDGET_S
        if budget_s is not None:
            argv += ("--budget", f"{max(budget_s, 1.0):.0f}")
        return RecoveryStep("", self._level, StepAction.ABORT, argv, "", ABORT_LIMIT_S)

    def probe_storage(self, facts: MemberFacts) -> RecoveryStep:
        """Check that the data directory's storage responds."""
        args = (facts.data_dir or "", f"{PROBE_S:.0f}", f"{BACKLOG_S:.0f}")
        return self._build_step(facts, StepAction.PROBE, args, "done flushed", BACKLOG_S)

    def hold_host(self, facts: MemberFacts) -> RecoveryStep:
        """Lease the host to this recovery, and arm a fail-safe timer that starts the unit."""
        args = (f"{FAILSAFE_S:.0f}", get_valid_unit(facts) or "")
        return self._build_step(facts, StepAction.HOLD, args, "done held", 10.0)

    def stop_unit(self, facts: MemberFacts) -> RecoveryStep:
        """Stop the unit. If the unit is etcd itself, it is stopped only if it has no process; see `kill_etcd`."""
        layout = get_distro_layout(facts)
        is_unit_process = layout is not None and layout.is_unit_process
        args = (get_valid_unit(facts) or "", "0" if is_unit_process else f"{STOP_S:.0f}")
        return self._build_step(facts, StepAction.STOP, args, "done stopped", STOP_S)

    def kill_etcd(
        self, facts: MemberFacts, target: KillTarget, evidence: Sequence[WedgeEvidence], *, with_shim: bool
    ) -> RecoveryStep:
        """Kill a verified etcd that still shows the first item of `evidence`, and its shim if no runtime would
        reap it."""
        ignores_sigterm = WedgeEvidence.STOPPED in evidence or WedgeEvidence.PIPE_WRITE in evidence
        grace_s = STUCK_TERM_S if ignores_sigterm else TERM_S
        shim = _get_verified_shim(facts) if with_shim else None
        return self._build_end_step(facts, target, grace_s, _EVIDENCE_ARGS[evidence[0]], shim)

    def kill_lost_etcd(self, facts: MemberFacts, target: KillTarget) -> RecoveryStep:
        """Kill a verified etcd that runs without the cluster's data. Only for a host named by `--set-aside`."""
        return self._build_end_step(facts, target, TERM_S, "set-aside", None)

    def _build_end_step(
        self, facts: MemberFacts, target: KillTarget, grace_s: float, reason: str, shim: ProcessInfo | None
    ) -> RecoveryStep:
        args = (
            *(f"{grace_s:.0f}", str(target.ports[0]), str(target.ports[1]), target.db),
            *_format_process_args(target.etcd),
            reason,
            *(() if shim is None else _format_process_args(shim)),
        )
        return self._build_step(facts, StepAction.END, args, "done ended", TERM_S + 25.0)

    def kill_api_server(self, facts: MemberFacts, server: ProcessInfo) -> RecoveryStep:
        """Kill the API server of a host whose etcd is gone."""
        args = (f"{API_TERM_S:.0f}", *_format_process_args(server))
        return self._build_step(facts, StepAction.END_API, args, "done ended", API_TERM_S + 10.0)

    def move_socket(self, facts: MemberFacts) -> RecoveryStep:
        """Move the socket of a dead container runtime aside, unless a process listens on it."""
        path = facts.runtime_socket.path if facts.runtime_socket is not None else ""
        return self._build_step(facts, StepAction.SOCKET, (path,), "done socket", 5.0)

    def start_unit(self, facts: MemberFacts) -> RecoveryStep:
        """Start the unit without waiting: etcd becomes ready only once a second member runs."""
        return self._build_step(facts, StepAction.START, (get_valid_unit(facts) or "",), "done started", 10.0)

    def release_host(self, facts: MemberFacts) -> RecoveryStep:
        """Cancel the timer and release the lease, if the unit is running."""
        return self._build_step(facts, StepAction.RELEASE, (get_valid_unit(facts) or "",), "done released", 10.0)

    def resume_etcd(self, facts: MemberFacts, etcd: ProcessInfo) -> RecoveryStep:
        """Send SIGCONT to a stopped etcd."""
        return self._build_step(facts, StepAction.CONTINUE, _format_process_args(etcd), "done continued", 5.0)

    def drain_log_pipe(self, facts: MemberFacts, etcd: ProcessInfo) -> RecoveryStep:
        """Read and save etcd's log pipe until etcd exits."""
        return self._build_step(facts, StepAction.DRAIN, _format_process_args(etcd), "done draining", 10.0)

    def read_linearizable(self, facts: MemberFacts, files: ClientFiles) -> RecoveryStep:
        """Make a linearizable read, which requires a quorum."""
        return self._build_step(facts, StepAction.READ, build_gateway_args(facts, files), "done read", 3.0)

    def compact_history(self, facts: MemberFacts, files: ClientFiles) -> RecoveryStep:
        """Drop the history before the current revision."""
        return self._build_step(facts, StepAction.COMPACT, build_gateway_args(facts, files), "done compacted", 60.0)

    def defragment_db(self, facts: MemberFacts, files: ClientFiles) -> RecoveryStep:
        """Defragment the db. The member serves no requests meanwhile."""
        args = build_gateway_args(facts, files)
        return self._build_step(facts, StepAction.DEFRAG, args, "done defragmented", DEFRAG_S)

    def disarm_alarms(self, facts: MemberFacts, files: ClientFiles, member_ids: Sequence[str]) -> RecoveryStep:
        """Clear the NOSPACE alarms of these members."""
        args = (*build_gateway_args(facts, files), *member_ids)
        return self._build_step(facts, StepAction.DISARM, args, "done disarmed", 60.0)

    def check_api_ready(self, facts: MemberFacts) -> RecoveryStep | None:
        """Request /readyz from the host's API server. Return None if it has none."""
        args = _build_api_server_args(facts)
        return None if args is None else self._build_step(facts, StepAction.READY, args, "done ready", 5.0)

    def _build_step(
        self, facts: MemberFacts, action: StepAction, args: Sequence[str], expects: str, limit_s: float
    ) -> RecoveryStep:
        options = self._options
        argv = ("sh", options.script, action.value, options.recovery_id, *args)
        return RecoveryStep(facts.host, self._level, action, argv, expects, limit_s + _MARGIN_S)


def _format_process_args(process: ProcessInfo) -> tuple[str, ...]:
    return (str(process.pid), str(process.start_ticks), process.exe)


def _get_verified_shim(facts: MemberFacts) -> ProcessInfo | None:
    return match_program(facts.shim, "containerd-shim-runc-v2", "containerd-shim-runc-v1", "containerd-shim")


def _build_api_server_args(facts: MemberFacts) -> tuple[str, ...] | None:
    """Return the API server's address, CA, client certificate and key.

    They come from its flags, which name its kubelet client certificate. k3s embeds the API server, so its paths are
    fixed.
    """
    if facts.distro is Distro.K3S and facts.processes and facts.data_dir is not None:
        tls_dir = f"{facts.data_dir.rstrip('/').removesuffix('/db/etcd')}/tls"
        files = ("server-ca.crt", "client-admin.crt", "client-admin.key")
        return (f"127.0.0.1:{facts.api_port or 6443}", *(f"{tls_dir}/{name}" for name in files))
    if facts.apiserver is None:
        return None
    flags = dict(arg.lstrip("-").partition("=")[::2] for arg in facts.apiserver.argv)
    bound, port = flags.get("bind-address", ""), flags.get("secure-port", "")
    address = "127.0.0.1" if bound in ("", "0.0.0.0", "::") else bound
    flag_names = ("tls-cert-file", "kubelet-client-certificate", "kubelet-client-key")
    endpoint = format_host_port(address, int(port) if port.isdigit() else 6443)
    return (endpoint, *(flags.get(name, "") for name in flag_names))


def build_gateway_args(facts: MemberFacts, files: ClientFiles) -> tuple[str, ...]:
    """Return the script arguments for a member's JSON gateway: address, CA, certificate and key."""
    return (str(facts.gateway), files.ca, files.cert, files.key)


WAIT_S = 60.0
"""R1: a transient fault clears within this time (etcd's FAQ on leader loss), or within three ReqTimeouts if that is
longer."""
START_S = 120.0
"""Time from starting the units to a quorum: 5 to 8 s on kubeadm, up to 81 s for a whole RKE2 cluster."""
CORRUPT_CHECK_WAIT_S = 15.0
"""With InitialCorruptCheck, a starting member waits this long for each unresponsive peer."""
KUBELET_HANG_S = 34.0
"""An API server that runs without its etcd delays the kubelet's start of etcd by this long."""


def plan_abort(view: ClusterView, budget_s: float | None = None) -> RecoveryPlan:
    """Plan R0: stop the load before any recovery."""
    step = StepBuilder(view.options, RecoveryLevel.ABORT).abort_load(budget_s)
    stage = RecoveryStage("stop the load", (step,))
    return RecoveryPlan(view.options.cluster, RecoveryLevel.ABORT, (), ("load may be running",), (stage,))


def plan_wait(view: ClusterView, starting: Sequence[MemberView] = ()) -> RecoveryPlan:
    """Plan R1: wait for the quorum, or for the `starting` members. After a partial R4, allow a full start-up time."""
    timeouts_s = [3.0 * member.facts.req_timeout_s for member in view.members]
    is_starting = bool(starting) or view.was_attempted(RecoveryLevel.RESTART_ALL)
    wait_s = START_S if is_starting else max((WAIT_S, *timeouts_s))
    stage = RecoveryStage("wait for etcd to recover by itself", (), Barrier.HEALED, wait_s)
    if starting:
        return _build_plan(view, RecoveryLevel.WAIT, starting, (stage,))
    reasons = ("the quorum may still return without intervention",)
    return RecoveryPlan(view.options.cluster, RecoveryLevel.WAIT, (), reasons, (stage,))


def plan_revival(view: ClusterView, stuck: Sequence[MemberView], orphans: Sequence[MemberView]) -> RecoveryPlan:
    """Plan R2: resume `stuck` members or drain their log pipes, then start the stopped units of `orphans`."""
    builder = StepBuilder(view.options, RecoveryLevel.REVIVE)
    revived = tuple(
        builder.resume_etcd(member.facts, etcd)
        if WedgeEvidence.STOPPED in member.finding.kill_evidence
        else builder.drain_log_pipe(member.facts, etcd)
        for member in stuck
        if (etcd := member.etcd) is not None
    )
    stages = (
        RecoveryStage("revive without a restart", revived),
        RecoveryStage("start units that were stopped", tuple(builder.start_unit(member.facts) for member in orphans)),
    )
    drained = [member.host for member in stuck if WedgeEvidence.PIPE_WRITE in member.finding.kill_evidence]
    notes = tuple(f"{host}: its log goes to /run until its etcd is restarted" for host in drained)
    members = tuple(dict.fromkeys((*stuck, *orphans)))
    active_stages = tuple(stage for stage in stages if stage.steps)
    return _build_plan(view, RecoveryLevel.REVIVE, members, active_stages, notes)


def plan_single_restart(view: ClusterView, member: MemberView) -> RecoveryPlan:
    """Plan R3: restart one member while the others hold the quorum."""
    builder, facts = StepBuilder(view.options, RecoveryLevel.RESTART_ONE), member.facts
    is_killed = member.kill_target is not None
    stop_stage = (
        RecoveryStage("kill the wedged etcd", (_build_kill_step(builder, member, member.kill_target, together=False),))
        if member.kill_target is not None
        else RecoveryStage("stop its unit", (builder.stop_unit(facts),))
    )
    stages = (
        RecoveryStage("check that its storage responds", (builder.probe_storage(facts),)),
        RecoveryStage("arm the fail-safe timer that restarts the unit", (builder.hold_host(facts),)),
        stop_stage,
        RecoveryStage("start its unit", (builder.start_unit(facts),), always=True),
        build_serving_stage(builder, (member,), Barrier.SERVING, START_S),
        RecoveryStage("release the host", (builder.release_host(facts),), always=True),
    )
    notes = _describe_expected_delays(view, (member,), has_surviving_api=is_killed)
    return _build_plan(view, RecoveryLevel.RESTART_ONE, (member,), stages, notes)


def plan_joint_restart(view: ClusterView, members: Sequence[MemberView]) -> RecoveryPlan:
    """Plan R4: restart all broken members together.

    etcd becomes ready only once a second member runs, so a rolling restart would block on the first (k3s #1965, #2316).
    """
    builder = StepBuilder(view.options, RecoveryLevel.RESTART_ALL)
    member_facts = [member.facts for member in members]
    kill_steps = tuple(
        _build_kill_step(builder, member, member.kill_target, together=True)
        for member in members
        if member.kill_target is not None
    )
    api_kill_steps = tuple(
        builder.kill_api_server(member.facts, server)
        for member in members
        if member.is_static_pod and (server := match_program(member.facts.apiserver, "kube-apiserver"))
    )
    has_surviving_api = len(api_kill_steps) < len(members)
    limit_s = START_S + _estimate_delay_s(view, members, has_surviving_api=has_surviving_api)
    stop_steps = tuple(builder.stop_unit(member.facts) for member in members if _needs_stop_step(member))
    stale_sockets = [member.facts for member in members if member.has_embedded_runtime and member.facts.runtime_socket]
    stages = (
        RecoveryStage("check that their storage responds", tuple(map(builder.probe_storage, member_facts))),
        RecoveryStage("arm the fail-safe timers that restart the units", tuple(map(builder.hold_host, member_facts))),
        RecoveryStage("stop the units", stop_steps),
        RecoveryStage("kill the wedged etcd processes", kill_steps),
        RecoveryStage("kill API servers whose etcd is gone", api_kill_steps),
        RecoveryStage("move dead runtime sockets aside", tuple(map(builder.move_socket, stale_sockets))),
        RecoveryStage("start all units at once", tuple(map(builder.start_unit, member_facts)), always=True),
        build_serving_stage(builder, tuple(view.list_included()), Barrier.QUORUM, limit_s),
        RecoveryStage("release the hosts", tuple(map(builder.release_host, member_facts)), always=True),
    )
    active_stages = tuple(stage for stage in stages if stage.steps or stage.wait_s)
    notes = _describe_expected_delays(view, members, has_surviving_api=has_surviving_api)
    return _build_plan(view, RecoveryLevel.RESTART_ALL, members, active_stages, notes)


def plan_quota_repair(view: ClusterView, full: Sequence[tuple[MemberView, ClientFiles]]) -> RecoveryPlan:
    """Plan R5: compact once, defragment one member at a time with the leader last, and clear the alarms.

    No key is deleted. A quota that is filled by live keys needs the operator. See etcd #16779 and #17318.
    """
    builder = StepBuilder(view.options, RecoveryLevel.REPAIR)
    ordered = order_leader_last(full)
    first, files = ordered[0]
    alarms = {
        member_id for member, _ in full for member_id, alarm in member.facts.alarms or () if alarm is Alarm.NOSPACE
    }
    stages = [build_compact_stage(builder, first, files)]
    for member, cert_files in ordered:
        stages.append(build_defrag_stage(builder, member, cert_files))
        stages.append(build_serving_stage(builder, (member,), Barrier.SERVING, START_S))
    stages.append(
        RecoveryStage("clear the NOSPACE alarms", (builder.disarm_alarms(first.facts, files, sorted(alarms)),))
    )
    notes = (
        "history before the current revision is dropped; no key is deleted",
        "if the quota fills again, live keys are the cause. List them: `etcdctl get / --prefix --keys-only`",
    )
    return _build_plan(view, RecoveryLevel.REPAIR, tuple(member for member, _ in ordered), tuple(stages), notes)


def order_leader_last(members: Iterable[tuple[MemberView, ClientFiles]]) -> list[tuple[MemberView, ClientFiles]]:
    return sorted(members, key=lambda pair: (pair[0].claims_to_lead, pair[0].host))


def build_compact_stage(builder: StepBuilder, member: MemberView, files: ClientFiles) -> RecoveryStage:
    step = builder.compact_history(member.facts, files)
    return RecoveryStage("compact the history (one request covers all members)", (step,))


def build_defrag_stage(builder: StepBuilder, member: MemberView, files: ClientFiles) -> RecoveryStage:
    return RecoveryStage(f"defragment {member.host}", (builder.defragment_db(member.facts, files),))


def build_serving_stage(
    builder: StepBuilder, members: Sequence[MemberView], barrier: Barrier, limit_s: float
) -> RecoveryStage:
    """Build a stage that polls `members` until they serve. Without a client certificate, a new diagnosis decides."""
    reads = tuple(
        builder.read_linearizable(member.facts, member.facts.client_files)
        for member in members
        if member.facts.client_files is not None and member.facts.gateway is not None
    )
    return RecoveryStage("check that etcd serves reads", reads, barrier, limit_s)


def _build_kill_step(builder: StepBuilder, member: MemberView, target: KillTarget, *, together: bool) -> RecoveryStep:
    """Build the kill step. The shim is killed too if its runtime is dead; RKE2's exits with the unit."""
    socket, runtime_exits = member.facts.runtime_socket, together and member.has_embedded_runtime
    is_runtime_dead = socket is not None and socket.served is False
    evidence = member.finding.kill_evidence or list_kernel_evidence(member.facts)
    return builder.kill_etcd(member.facts, target, evidence, with_shim=runtime_exits or is_runtime_dead)


def _needs_stop_step(member: MemberView) -> bool:
    """If the unit is etcd itself, the kill step stops the unit after it has verified the process."""
    layout = get_distro_layout(member.facts)
    return member.kill_target is None or (layout is not None and not layout.is_unit_process)


def _estimate_delay_s(view: ClusterView, members: Sequence[MemberView], *, has_surviving_api: bool) -> float:
    checked = any(member.facts.initial_corrupt_check is not False for member in members)
    missing_peers = len(members) - 1 + view.excluded_voter_count
    hang_s = KUBELET_HANG_S if has_surviving_api and any(member.is_static_pod for member in members) else 0.0
    return hang_s + (CORRUPT_CHECK_WAIT_S * missing_peers if checked else 0.0)


def _describe_expected_delays(
    view: ClusterView, members: Sequence[MemberView], *, has_surviving_api: bool
) -> tuple[str, ...]:
    """Return notes on delays that are normal."""
    notes = []
    missing_peers = len(members) - 1 + view.excluded_voter_count
    checks = {member.facts.initial_corrupt_check for member in members}
    if missing_peers and checks != {False}:
        condition = "InitialCorruptCheck is on" if True in checks else "if InitialCorruptCheck is on"
        notes.append(f"{condition}: each member waits 15 s for each unresponsive peer, {15 * missing_peers} s here")
    if has_surviving_api and any(member.is_static_pod for member in members):
        notes.append("an API server left without etcd may delay the kubelet by 34 s")
    return (*notes, *_warn_unknown_version(view))


def _warn_unknown_version(view: ClusterView) -> tuple[str, ...]:
    has_version = any(status.version for member in view.members for status in member.facts.status)
    warning = "etcd's version is unknown: copy the data first if it is 3.5.0, 3.5.1 or 3.5.2"
    return () if has_version else (warning,)


def _build_plan(
    view: ClusterView,
    level: RecoveryLevel,
    members: Sequence[MemberView],
    stages: tuple[RecoveryStage, ...],
    notes: tuple[str, ...] = (),
) -> RecoveryPlan:
    reasons = tuple(f"{member.host}: {member.finding.state}: {_quote_evidence(member)}" for member in members)
    hosts = tuple(member.host for member in members)
    return RecoveryPlan(view.options.cluster, level, hosts, reasons, stages, notes)


def _quote_evidence(member: MemberView) -> str:
    orphan_note = f"{member.facts.unit} is {member.facts.unit_state}, so nothing reads etcd's log pipe"
    return "; ".join((*member.finding.evidence[:3], *((orphan_note,) if member.is_orphaned else ())))
