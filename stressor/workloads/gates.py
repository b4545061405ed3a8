"""Gate limits come from the etcd FAQ, the etcd mixin and measurements; the signal reference names each source."""

from stressor.model import Comparison, Gate, GateAction

FSYNC_P99_LIMIT_S = 0.128
"""About 100 ms, rounded up to a bucket bound of etcd's histogram. With few fsyncs the p99 is a bucket's upper bound,
and 0.1 lies inside the 64 to 128 ms bucket, where slow but healthy disks fall."""


def compute_slow_fsync_s(election_timeout_s: float) -> float:
    """Return half the election timeout. A leader that waits longer for its disk is close to losing its followers."""
    return election_timeout_s / 2


def build_safety_gates(election_timeout_s: float) -> tuple[Gate, ...]:
    """Return the gates that stop a run before etcd loses quorum, and two that only warn.

    etcd's election timeout is 1 s by default, and 5 s on k3s and RKE2.
    """
    above, below = Comparison.ABOVE, Comparison.BELOW
    return (
        Gate("etcd_wal_fsync_slow_count", above, 0.0),
        Gate("etcd_wal_fsync_p99_s", above, FSYNC_P99_LIMIT_S, hold_s=10.0),
        Gate("etcd_has_leader", below, 1.0, hold_s=election_timeout_s + 2.0),
        Gate("etcd_leader_changes_count", above, 1.0, window_s=300.0),
        Gate("apiserver_ready", below, 1.0, hold_s=3.0),
        Gate("psi_io_full_ratio", above, 0.4, hold_s=20.0, action=GateAction.WARN),
        Gate("psi_memory_full_ratio", above, 0.2, hold_s=20.0, action=GateAction.WARN),
    )
