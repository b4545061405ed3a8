"""Connect to a host that has several SSH routes."""

from stressor.access.ssh.base import Completed, Connect, Remote
from stressor.base.model.hosts import Host


def connect_first_route(connect: Connect, host: Host, timeout_s: float) -> Remote:
    """Connect on the first route that works within `timeout_s`, or else the last one.

    Routes are tried with a harmless command, because one that times out may still have run it.
    """
    *others, last = range(max(len(host.routes), 1))
    for route in others:
        remote = connect(host, route)
        if isinstance(remote.run(("true",), deadline_s=timeout_s), Completed):
            return remote
        remote.close()
    return connect(host, last)
