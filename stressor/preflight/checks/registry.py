"""The modules that implement `HostCheck`. Checks that need more than one host's output are called directly."""

from stressor.common.checks import HostCheck
from stressor.guard import leftovers
from stressor.preflight.checks import (
    cgroups,
    clock_skew,
    diskstats,
    etcd_snapshot,
    free_disk,
    hostname,
    privileges,
    psi,
    run_dir,
    systemd_timer,
    tools,
)

HOST_CHECKS: tuple[HostCheck, ...] = (
    leftovers,
    run_dir,
    privileges,
    tools,
    hostname,
    cgroups,
    systemd_timer,
    psi,
    diskstats,
    clock_skew,
    free_disk,
    etcd_snapshot,
)


def get_host_check(name: str) -> HostCheck:
    """Return the host check called `name`. Raises KeyError if there is none."""
    return {host_check.NAME: host_check for host_check in HOST_CHECKS}[name]
