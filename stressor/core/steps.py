"""Build recovery steps, and the plan of each recovery level from R0 to R5.

A step is a subcommand of recover.sh with its arguments, time limit and expected output.
"""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from stressor.core.killable import Target, known, place_of, unit_of
from stressor.core.ladder import SAFETY_S, Action, Options, Rung, Step
from stressor.core.member import ClientFiles, Distro, Executable, MemberFacts, Sign
from stressor.framing import host_port

STOP_S = 120.0
"""Time limit for `systemctl stop`. RKE2 takes seconds; a kubelet that waits for its API server up to two minutes."""
TERM_S = 10.0
"""Grace period between SIGTERM and SIGKILL. A healthy etcd exits within one second."""
DEAF_TERM_S = 1.0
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
_SHOWN: Mapping[Sign, str] = MappingProxyType(
    {
        Sign.STOPPED: "stopped",
        Sign.DISK_WAIT: "disk",
        Sign.PIPE_WRITE: "pipe",
        Sign.QUEUE_GROWS: "queue",
        Sign.THREE_SILENCES: "silence",
    }
)
"""The evidence that the host script checks again just before it kills etcd."""


class Hand:
    """Builds the steps of one recovery level."""

    def __init__(self, options: Options, rung: Rung) -> None:
        self._options, self._rung = options, rung

    def abort(self) -> Step:
        """Stop the load, from this machine (R0)."""
        return Step("", self._rung, Action.ABORT, self._options.abort, "", 60.0)

    def probe(self, own: MemberFacts) -> Step:
        """Check that the data directory's storage responds."""
        words = (own.data_dir or "", f"{PROBE_S:.0f}", f"{BACKLOG_S:.0f}")
        return self._step(own, Action.PROBE, words, "done flushed", BACKLOG_S)

    def hold(self, own: MemberFacts) -> Step:
        """Lease the host to this recovery, and arm a fail-safe timer that starts the unit."""
        words = (f"{SAFETY_S:.0f}", unit_of(own) or "")
        return self._step(own, Action.HOLD, words, "done held", 10.0)

    def stop(self, own: MemberFacts) -> Step:
        """Stop the unit. If the unit is etcd itself, it is stopped only if it has no process; see `kill_etcd`."""
        place = place_of(own)
        at_once = place is not None and place.own_unit
        words = (unit_of(own) or "", "0" if at_once else f"{STOP_S:.0f}")
        return self._step(own, Action.STOP, words, "done stopped", STOP_S)

    def end(self, own: MemberFacts, target: Target, signs: Sequence[Sign], *, with_shim: bool) -> Step:
        """Kill a verified etcd that still shows the first item of `evidence`, and its shim if no runtime would
        reap it."""
        deaf = Sign.STOPPED in signs or Sign.PIPE_WRITE in signs
        grace_s = DEAF_TERM_S if deaf else TERM_S
        shim = _shim(own) if with_shim else None
        words = (
            *(f"{grace_s:.0f}", str(target.ports[0]), str(target.ports[1]), target.db),
            *_identity(target.etcd),
            _SHOWN[signs[0]],
            *(() if shim is None else _identity(shim)),
        )
        return self._step(own, Action.END, words, "done ended", TERM_S + 25.0)

    def end_api(self, own: MemberFacts, server: Executable) -> Step:
        """Kill the API server of a host whose etcd is gone."""
        words = (f"{API_TERM_S:.0f}", *_identity(server))
        return self._step(own, Action.END_API, words, "done ended", API_TERM_S + 10.0)

    def socket(self, own: MemberFacts) -> Step:
        """Move the socket of a dead container runtime aside, unless a process listens on it."""
        path = own.runtime_socket.path if own.runtime_socket is not None else ""
        return self._step(own, Action.SOCKET, (path,), "done socket", 5.0)

    def start(self, own: MemberFacts) -> Step:
        """Start the unit without waiting: etcd becomes ready only once a second member runs."""
        return self._step(own, Action.START, (unit_of(own) or "",), "done started", 10.0)

    def release(self, own: MemberFacts) -> Step:
        """Cancel the timer and release the lease, if the unit is running."""
        return self._step(own, Action.RELEASE, (unit_of(own) or "",), "done released", 10.0)

    def go_on(self, own: MemberFacts, etcd: Executable) -> Step:
        """Send SIGCONT to a stopped etcd."""
        return self._step(own, Action.CONTINUE, _identity(etcd), "done continued", 5.0)

    def drain(self, own: MemberFacts, etcd: Executable) -> Step:
        """Read and save etcd's log pipe until etcd exits."""
        return self._step(own, Action.DRAIN, _identity(etcd), "done draining", 10.0)

    def read(self, own: MemberFacts, files: ClientFiles) -> Step:
        """Make a linearizable read, which requires a quorum."""
        return self._step(own, Action.READ, gateway(own, files), "done read", 3.0)

    def compact(self, own: MemberFacts, files: ClientFiles) -> Step:
        """Drop the history before the current revision."""
        return self._step(own, Action.COMPACT, gateway(own, files), "done compacted", 60.0)

    def defrag(self, own: MemberFacts, files: ClientFiles) -> Step:
        """Defragment the db. The member serves no requests meanwhile."""
        words = gateway(own, files)
        return self._step(own, Action.DEFRAG, words, "done defragmented", DEFRAG_S)

    def disarm(self, own: MemberFacts, files: ClientFiles, member_ids: Sequence[str]) -> Step:
        """Clear the NOSPACE alarms of these members."""
        words = (*gateway(own, files), *member_ids)
        return self._step(own, Action.DISARM, words, "done disarmed", 60.0)

    def ready(self, own: MemberFacts) -> Step | None:
        """Request /readyz from the host's API server. Return None if it has none."""
        words = _api_server(own)
        return None if words is None else self._step(own, Action.READY, words, "done ready", 5.0)

    def _step(self, own: MemberFacts, action: Action, words: Sequence[str], expects: str, took_s: float) -> Step:
        options = self._options
        argv = ("sh", options.script, action.value, options.recovery, *words)
        return Step(own.host, self._rung, action, argv, expects, took_s + _MARGIN_S)


def _identity(one: Executable) -> tuple[str, ...]:
    return (str(one.pid), str(one.start_ticks), one.exe)


def _shim(own: MemberFacts) -> Executable | None:
    return known(own.shim, "containerd-shim-runc-v2", "containerd-shim-runc-v1", "containerd-shim")


def _api_server(own: MemberFacts) -> tuple[str, ...] | None:
    """Return the API server's address, CA, client certificate and key.

    They come from its flags, which name its kubelet client certificate. k3s embeds the API server, so its paths are
    fixed.
    """
    if own.distro is Distro.K3S and own.processes and own.data_dir is not None:
        papers = f"{own.data_dir.rstrip('/').removesuffix('/db/etcd')}/tls"
        files = ("server-ca.crt", "client-admin.crt", "client-admin.key")
        return (f"127.0.0.1:{own.api_port or 6443}", *(f"{papers}/{name}" for name in files))
    if own.apiserver is None:
        return None
    flags = dict(word.lstrip("-").partition("=")[::2] for word in own.apiserver.argv)
    bound, port = flags.get("bind-address", ""), flags.get("secure-port", "")
    address = "127.0.0.1" if bound in ("", "0.0.0.0", "::") else bound
    named = ("tls-cert-file", "kubelet-client-certificate", "kubelet-client-key")
    at = host_port(address, int(port) if port.isdigit() else 6443)
    return (at, *(flags.get(name, "") for name in named))


def gateway(own: MemberFacts, files: ClientFiles) -> tuple[str, ...]:
    """Return the script arguments for a member's JSON gateway: address, CA, certificate and key."""
    return (str(own.gateway), files.ca, files.cert, files.key)
