"""The modules that implement `HostCheck`. Checks that need more than one host's output are called directly."""

from stressor.base.common.checks import HostCheck
from stressor.load.preflight.checks import (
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
from stressor.safety.guard import leftovers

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
