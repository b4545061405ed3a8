"""Decide which host scans count as proof that load has stopped (I11).

Reports travel over several connections, any of which can stall, so they are ordered by scan time and not by arrival.
The controller, `stressor abort` and the report all use this rule.
"""

from dataclasses import dataclass

from stressor.base.model.outcomes import HostProof, HostState

ROUNDING_S = 0.01
"""Hosts report times in hundredths of a second."""
DRIFT_S = 1.0
"""How much further a host's clock may advance than ours between two reports."""


@dataclass(frozen=True, slots=True)
class ScanTime:
    """When a host scanned for load: between `requested_s` and `received_s` on the caller's clock,
    and at `uptime_s` on the host's own (None: not reported)."""

    requested_s: float
    received_s: float
    uptime_s: float | None

    @classmethod
    def from_proof(cls, proof: HostProof, received_s: float) -> ScanTime:
        """The time of a proof whose `took_s` counts from the request to its arrival."""
        return cls(received_s - (proof.took_s or 0.0), received_s, proof.uptime_s)

    def is_after(self, other: ScanTime) -> bool:
        """Return whether this scan is known to be the later one. False if the order is unknown.

        The host's uptime decides. If it is missing or does not fit the elapsed time, as after a
        reboot, the scan must have been requested after the other report arrived.
        """
        if self.uptime_s is not None and other.uptime_s is not None:
            elapsed_s = self.received_s - other.requested_s + DRIFT_S
            if 0.0 <= self.uptime_s - other.uptime_s <= elapsed_s:
                return True
            if elapsed_s < self.uptime_s < other.uptime_s:
                return False
        return self.requested_s >= other.received_s - ROUNDING_S


def has_survivors(proof: HostProof) -> bool:
    """Return whether the host reported live load, even in an answer that is otherwise unusable."""
    return proof.state is HostState.SURVIVORS or bool(proof.survivors)
