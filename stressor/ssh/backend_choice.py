"""Decides whether a route needs the OpenSSH backend: before the first login, or after paramiko failed."""

import os

from stressor.model import Route, Transport
from stressor.ssh.base import SshError, UnreachableReason, list_hops

FALLBACK_REASONS = frozenset({UnreachableReason.AUTH, UnreachableReason.PROTOCOL, UnreachableReason.LOST})
"""Failures that OpenSSH may avoid: hardware keys, ciphers or key exchanges that paramiko lacks, and banner errors
(which paramiko reports as a lost connection)."""


def has_expiring_access(route: Route) -> bool:
    """Return whether logins can stop working during a run: they need an agent, a certificate or a proxy command."""
    return any(hop.agent_socket or hop.certificate_paths or hop.proxy_command for hop in list_hops(route))


def select_transport(configured: Transport, route: Route) -> Transport:
    """Return the configured transport, or OpenSSH if paramiko cannot serve some hop. May read known_hosts."""
    if configured is not Transport.PARAMIKO:
        return configured
    needs_openssh = has_expiring_access(route) or any(
        hop.extra_key_paths or _has_host_authority(hop) for hop in list_hops(route)
    )
    return Transport.OPENSSH if needs_openssh else configured


def _has_host_authority(hop: Route) -> bool:
    from stressor.ssh.host_keys import list_known_hosts_paths, load_trusted_keys  # Not at the top: it loads OpenSSL.

    # A pipe can be read only once, and the backend needs its content.
    if any(os.path.exists(path) and not os.path.isfile(path) for path in list_known_hosts_paths(hop)):
        return False
    try:
        return load_trusted_keys(hop).has_authority
    except SshError:
        return False  # The backend reports the same error.
