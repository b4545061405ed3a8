"""Single steps of a recovery: who runs what, for how long at most, and what it answers.

Each is the script that lies on the host, a verb and words (engine/recover.sh says what they do).
"""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from stressor.core.killable import Target, known, place_of, unit_of
from stressor.core.ladder import SAFETY_S, Action, Options, Rung, Step
from stressor.core.member import ClientFiles, Distro, Executable, MemberFacts, Sign
from stressor.framing import host_port

STOP_S = 120.0
"""For `systemctl stop`: RKE2's own stop of containerd and kubelet takes seconds, a kubelet that
waits for its API server up to two minutes."""
TERM_S = 10.0
"""Between SIGTERM and SIGKILL: a healthy etcd is gone within one second."""
DEAF_TERM_S = 1.0
"""The same for a process that cannot hear SIGTERM: stopped, or stuck in a write to its log pipe (it
ignored SIGTERM for 15 s and more, docs/recovery.md)."""
API_TERM_S = 1.0
"""An API server whose etcd is gone has nothing left to end in peace."""
PROBE_S = 1.0
"""One 4 KiB write with fdatasync has to end within that, or a restart walks back into the wall."""
BACKLOG_S = 30.0
"""So long that write may wait for those of others, as long as they get done: a flush takes them
along, and load leaves up to a fifth of the memory to be written (vm.dirty_ratio). The next one
counts."""
DEFRAG_S = 120.0
"""etcd's client allows a defragmentation 5 s by default; a db of some GiB takes a minute."""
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
"""What the host looks for once more, just before it ends an etcd."""


class Hand:
    """Builds the steps of one rung."""

    def __init__(self, options: Options, rung: Rung) -> None:
        self._options, self._rung = options, rung

    def abort(self) -> Step:
        """R0: end the load, from here."""
        return Step("", self._rung, Action.ABORT, self._options.abort, "", 60.0)

    def probe(self, own: MemberFacts) -> Step:
        """Does the storage of the data folder answer?"""
        words = (own.data_dir or "", f"{PROBE_S:.0f}", f"{BACKLOG_S:.0f}")
        return self._step(own, Action.PROBE, words, "done flushed", BACKLOG_S)

    def hold(self, own: MemberFacts) -> Step:
        """Make the host this recovery's, with a timer that starts the unit whatever happens."""
        words = (f"{SAFETY_S:.0f}", unit_of(own) or "")
        return self._step(own, Action.HOLD, words, "done held", 10.0)

    def stop(self, own: MemberFacts) -> Step:
        """Stop the unit; where it is etcd itself, only if that does not run: see `end`."""
        place = place_of(own)
        at_once = place is not None and place.own_unit
        words = (unit_of(own) or "", "0" if at_once else f"{STOP_S:.0f}")
        return self._step(own, Action.STOP, words, "done stopped", STOP_S)

    def end(self, own: MemberFacts, target: Target, signs: Sequence[Sign], *, with_shim: bool) -> Step:
        """End a proven etcd that is as stuck as the first of `signs` says, and its own shim where
        nobody is left who would collect that."""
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
        """End the API server of a host whose etcd is gone."""
        words = (f"{API_TERM_S:.0f}", *_identity(server))
        return self._step(own, Action.END_API, words, "done ended", API_TERM_S + 10.0)

    def socket(self, own: MemberFacts) -> Step:
        """Move the socket of a dead container runtime aside, unless somebody listens on it."""
        path = own.runtime_socket.path if own.runtime_socket is not None else ""
        return self._step(own, Action.SOCKET, (path,), "done socket", 5.0)

    def start(self, own: MemberFacts) -> Step:
        """Start the unit without waiting for it: etcd is ready only once a second member is."""
        return self._step(own, Action.START, (unit_of(own) or "",), "done started", 10.0)

    def release(self, own: MemberFacts) -> Step:
        """Cancel the timer and give the host back, if its unit runs."""
        return self._step(own, Action.RELEASE, (unit_of(own) or "",), "done released", 10.0)

    def go_on(self, own: MemberFacts, etcd: Executable) -> Step:
        """SIGCONT for a stopped etcd."""
        return self._step(own, Action.CONTINUE, _identity(etcd), "done continued", 5.0)

    def drain(self, own: MemberFacts, etcd: Executable) -> Step:
        """Read its log pipe until it has ended, and keep what comes."""
        return self._step(own, Action.DRAIN, _identity(etcd), "done draining", 10.0)

    def read(self, own: MemberFacts, files: ClientFiles) -> Step:
        """Ask for a linearizable read: only a member with a quorum behind it answers."""
        return self._step(own, Action.READ, gateway(own, files), "done read", 3.0)

    def compact(self, own: MemberFacts, files: ClientFiles) -> Step:
        """Drop the history before the current revision."""
        return self._step(own, Action.COMPACT, gateway(own, files), "done compacted", 60.0)

    def defrag(self, own: MemberFacts, files: ClientFiles) -> Step:
        """Give the freed room back. That member answers nobody meanwhile."""
        words = gateway(own, files)
        return self._step(own, Action.DEFRAG, words, "done defragmented", DEFRAG_S)

    def disarm(self, own: MemberFacts, files: ClientFiles, member_ids: Sequence[str]) -> Step:
        """Take back the NOSPACE alarms of these members."""
        words = (*gateway(own, files), *member_ids)
        return self._step(own, Action.DISARM, words, "done disarmed", 60.0)

    def ready(self, own: MemberFacts) -> Step | None:
        """Ask the host's API server whether it is ready; None where none is seen."""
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
    """Where it listens, whom to believe there, and a certificate that it accepts, with its key: its
    own flags name them, for it is a client of kubelets. That of k3s is inside of its process."""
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
    """The words that lead to a member's JSON gateway on its own host."""
    return (str(own.gateway), files.ca, files.cert, files.key)
