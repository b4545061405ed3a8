"""Decides whether a route needs the OpenSSH backend: before the first login, or after paramiko failed."""

import os

from stressor.access.ssh.base import SshError, UnreachableReason, list_hops
from stressor.base.model.hosts import Route, Transport

FALLBACK_REASONS = frozenset({UnreachableReason.AUTH, UnreachableReason.PROTOCOL, UnreachableReason.LOST})
"""Failures that OpenSSH may avoid: hardware keys, ciphers or key exchanges that paramiko lacks, and banner errors
(which paramiko reports as a lost connection)."""


def has_expiring_access(route: Route) -> bool:
    """Return whether logins can stop working during a run: they need an agent, a certificate or a proxy command."""
    return any(hop.agent_socket or hop.certificate_paths or hop.proxy_command for hop in list_hops(route))


def needs_openssh(route: Route) -> bool:
    """Return whether some hop has a setting that paramiko cannot serve."""
    return any(
        (hop.agent_socket and not hop.is_agent_optional)
        or hop.certificate_paths
        or hop.proxy_command
        or hop.extra_key_paths
        for hop in list_hops(route)
    )


def select_transport(configured: Transport, route: Route) -> Transport:
    """Return the configured transport, or OpenSSH if paramiko cannot serve some hop. May read known_hosts."""
    if configured is not Transport.PARAMIKO:
        return configured
    uses_openssh = needs_openssh(route) or any(map(_needs_host_authority, list_hops(route)))
    return Transport.OPENSSH if uses_openssh else configured


def _needs_host_authority(hop: Route) -> bool:
    """Only OpenSSH verifies host certificates."""
    from stressor.access.ssh.host_keys import (  # Not at the top: it loads OpenSSL.
        list_known_hosts_paths,
        load_trusted_keys,
    )

    # A pipe can be read only once, and the backend needs its content.
    if any(os.path.exists(path) and not os.path.isfile(path) for path in list_known_hosts_paths(hop)):
        return False
    try:
        trust = load_trusted_keys(hop)
    except SshError:
        return False  # The backend reports the same error.
    return trust.has_authority
