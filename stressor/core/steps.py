"""Build recovery steps, and the plan of each recovery level from R0 to R5.

A step is a subcommand of recover.sh with its arguments, time limit and expected output.
"""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from stressor.common.framing import format_host_port
from stressor.core.killable import KillTarget, get_distro_layout, get_valid_unit, match_program
from stressor.core.ladder import FAILSAFE_S, RecoveryLevel, RecoveryOptions, RecoveryStep, StepAction
from stressor.core.member import ClientFiles, Distro, MemberFacts, ProcessInfo, WedgeEvidence

STOP_S = 120.0
"""Time limit for `systemctl stop`. RKE2 takes seconds; a kubelet that waits for its API server up to two minutes."""
TERM_S = 10.0
"""Grace period between SIGTERM and SIGKILL. A healthy etcd exits within one second."""
STUCK_TERM_S = 1.0
"""Grace period for a process that is stopped or blocked on its log pipe. It ignores SIGTERM for over 15 s
(docs/recovery.md)."""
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
_EVIDENCE_ARGS: Mapping[WedgeEvidence, str] = MappingProxyType(
    {
        WedgeEvidence.STOPPED: "stopped",
        WedgeEvidence.DISK_WAIT: "disk",
        WedgeEvidence.PIPE_WRITE: "pipe",
        WedgeEvidence.QUEUE_GROWS: "queue",
        WedgeEvidence.THREE_TIMEOUTS: "silence",
    }
)
"""The evidence that the host script checks again just before it kills etcd."""


class StepBuilder:
    """Builds the steps of one recovery level."""

    def __init__(self, options: RecoveryOptions, level: RecoveryLevel) -> None:
        self._options, self._level = options, level

    def abort_load(self) -> RecoveryStep:
        """Stop the load, from this machine (R0)."""
        return RecoveryStep("", self._level, StepAction.ABORT, self._options.abort, "", 60.0)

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
        args = (
            *(f"{grace_s:.0f}", str(target.ports[0]), str(target.ports[1]), target.db),
            *_format_process_args(target.etcd),
            _EVIDENCE_ARGS[evidence[0]],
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
