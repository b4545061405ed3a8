"""Selects the backend for a host, with an optional fallback from paramiko to OpenSSH.

Backends are imported on demand, because importing paramiko takes 0.2 s. `preload_abort_modules` imports them all before
any guard is armed (I6).
"""

import importlib
from dataclasses import replace
from typing import assert_never

from stressor.model import Host, Transport
from stressor.remote.base import Remote

_ABORT_MODULES = (
    "stressor.remote.fallback",
    "stressor.remote.local",
    "stressor.remote.openssh",
    "stressor.remote.paramiko_backend",
    "stressor.remote.scrape",
)


def connect(host: Host, *, route: int = 0) -> Remote:
    """Return the backend for the host's route with index `route`. It connects on first use. Raises IndexError."""
    match host.transport:
        case Transport.LOCAL:
            from stressor.remote.local import LocalRemote

            return LocalRemote(host)
        case Transport.OPENSSH:
            from stressor.remote.openssh import OpenSshRemote

            return OpenSshRemote(host, host.routes[route])
        case Transport.PARAMIKO:
            from stressor.remote.paramiko_backend import ParamikoRemote

            return ParamikoRemote(host, host.routes[route])
        case _:
            assert_never(host.transport)


def connect_with_fallback(host: Host, *, route: int = 0) -> Remote:
    """Like `connect`, but use OpenSSH if paramiko cannot log in."""
    if host.transport is not Transport.PARAMIKO:
        return connect(host, route=route)
    from stressor.remote.fallback import FallbackRemote

    openssh_host = replace(host, transport=Transport.OPENSSH)
    first = connect(host, route=route)
    return FallbackRemote(host, first, lambda: connect(openssh_host, route=route))


def preload_abort_modules() -> None:
    """Import every module that a backend may need later."""
    for name in _ABORT_MODULES:
        importlib.import_module(name)
