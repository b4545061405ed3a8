"""Keep this process below the number of refused logins at which sshd blocks its address.

OpenSSH 9.8 and later add a penalty of 5 s for each refused login, and block the address at 15 s (sshd_config(5),
PerSourcePenalties). That would also block an abort. Kills, guards and the repair of etcd do not log in through
here: they try every route.
"""

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from stressor.access.ssh.base import SshError, UnreachableReason, list_hops
from stressor.access.ssh.handshake_limit import HandshakeSlot
from stressor.base.model.hosts import Route

MAX_REFUSALS = 2
MEMORY_S = 60.0
"""Longer than a preflight or a drill takes. After it, a long run tries again: the key may have been renewed."""
FIRST_JUMP_LOGIN_S = 2.0
"""How long other logins wait for the first one through a jump host. A refusal comes sooner, and a dead host never."""


@dataclass(frozen=True, slots=True)
class Login:
    """One hop's user and keys. `server` names the sshd, which may have several addresses."""

    server: str
    hop: Route


@dataclass(frozen=True, slots=True)
class Refusal:
    login: Login
    at_s: float
    detail: str


@dataclass(slots=True)
class RefusalRecord:
    """The logins that were refused or accepted. Thread-safe."""

    now_s: Callable[[], float] = time.monotonic
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _refusals: list[Refusal] = field(default_factory=list)
    _accepted: set[Login] = field(default_factory=set)
    _first_jump_logins: dict[Login, threading.Event] = field(default_factory=dict)

    def limit_slot(self, host_name: str, slot: HandshakeSlot) -> HandshakeSlot:
        """Return `slot`, which then also raises SshError in place of a login that would add to the penalties."""

        @contextmanager
        def hold_slot(route: Route, wait_s: float) -> Iterator[None]:
            logins = _list_logins(host_name, route)
            with self._wait_for_jump_host(logins[:-1], wait_s), slot(route, wait_s):
                for login in logins:
                    self._require_chance(login)
                try:
                    yield
                except SshError as error:
                    self._record_refusal(logins, error)
                    raise
                with self._lock:
                    self._accepted.update(logins)

        return hold_slot

    @contextmanager
    def _wait_for_jump_host(self, jumps: list[Login], wait_s: float) -> Iterator[None]:
        """Otherwise a jump host would refuse the logins of many hosts at once, before the first refusal is known."""
        if not jumps:
            yield
            return
        own = threading.Event()
        with self._lock:
            first = self._first_jump_logins.setdefault(jumps[-1], own)
        if first is not own:
            first.wait(min(FIRST_JUMP_LOGIN_S, wait_s / 2))
            # If the first host is silent, later logins must not wait for it again.
            first.set()
        try:
            yield
        finally:
            own.set()

    def _require_chance(self, login: Login) -> None:
        with self._lock:
            self._refusals = [refusal for refusal in self._refusals if self.now_s() - refusal.at_s < MEMORY_S]
            on_server = [refusal for refusal in self._refusals if refusal.login.server == login.server]
            has_worked = login in self._accepted
        same = [refusal for refusal in on_server if refusal.login == login]
        if len(same) >= _count_useful_attempts(login.hop):
            raise SshError(UnreachableReason.AUTH, same[-1].detail)
        if len(on_server) >= MAX_REFUSALS and not has_worked:
            detail = f"not tried after {MAX_REFUSALS} refused logins, to avoid a lockout ({on_server[-1].detail})"
            raise SshError(UnreachableReason.AUTH, detail)

    def _record_refusal(self, logins: list[Login], error: SshError) -> None:
        if error.refused_address is None:
            return
        refusing_jumps = [login for login in logins[:-1] if login.hop.address == error.refused_address]
        is_from_target = not refusing_jumps or logins[-1].hop.address == error.refused_address
        login = logins[-1] if is_from_target else refusing_jumps[0]
        with self._lock:
            self._refusals.append(Refusal(login, self.now_s(), error.detail))
            self._accepted.discard(login)

    def clear(self) -> None:
        with self._lock:
            self._refusals.clear()
            self._accepted.clear()
            self._first_jump_logins.clear()


def _list_logins(host_name: str, route: Route) -> list[Login]:
    *jumps, target = (replace(hop, jumps=()) for hop in list_hops(route))
    return [*(Login(f"{jump.address}:{jump.port}", jump) for jump in jumps), Login(host_name, target)]


def _count_useful_attempts(hop: Route) -> int:
    """OpenSSH gets a second one only if it can offer more than paramiko did: an agent's keys, or a certificate."""
    has_certificate = hop.key_path is not None and os.path.exists(f"{hop.key_path}-cert.pub")
    return 2 if hop.is_agent_optional or has_certificate else 1


REFUSALS = RefusalRecord()
