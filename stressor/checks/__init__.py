"""Preflight checks: host scripts, and pure functions that turn their output into findings.

`HOST_CHECKS` lists the modules that implement `HostCheck`. Checks that need more than one host's output are called
directly. This package does no I/O and reads no clock.
"""

from stressor.checks import (
    cgroups,
    clock,
    flush,
    free_disk,
    host_timer,
    own_name,
    pressure,
    privileges,
    run_folder,
    snapshot,
    tools,
)
from stressor.common.checks import HostCheck
from stressor.guard import leftovers

HOST_CHECKS: tuple[HostCheck, ...] = (
    leftovers,
    run_folder,
    privileges,
    tools,
    own_name,
    cgroups,
    host_timer,
    pressure,
    flush,
    clock,
    free_disk,
    snapshot,
)


def get_host_check(name: str) -> HostCheck:
    """Return the host check called `name`. Raises KeyError if there is none."""
    return {host_check.NAME: host_check for host_check in HOST_CHECKS}[name]
