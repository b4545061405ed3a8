"""Orders the reports of each host by their scans, because they arrive over several connections, and any can stall."""

from dataclasses import dataclass, field

from stressor.base.model.outcomes import PROVEN, HostProof
from stressor.base.model.proof_order import ScanTime, has_survivors
from stressor.safety.abort.kill import KillProgress


def date_direct_scan(progress: KillProgress) -> ScanTime:
    return ScanTime(progress.started_s, progress.at_s, progress.proof.uptime_s)


def date_relayed_scan(proof: HostProof, received_s: float) -> ScanTime:
    """The request is dated to the start of the abort, because the run may have been paused."""
    return ScanTime(min(0.0, received_s - (proof.took_s or 0.0)), received_s, proof.uptime_s)


def has_scan(proof: HostProof) -> bool:
    """Return whether the host finished a scan, whatever it found."""
    return proof.state in PROVEN or has_survivors(proof) or proof.uptime_s is not None


@dataclass(slots=True)
class ReportOrder:
    """The newest scan of each host."""

    _newest: dict[str, ScanTime] = field(default_factory=dict, init=False)

    def accept_report(self, proof: HostProof, scan: ScanTime) -> bool:
        """Return whether the report may replace its host's state: not if its scan is older, or if it has none."""
        newest = self._newest.get(proof.host)
        if not has_scan(proof):
            return newest is None
        if newest is not None and newest.is_after(scan) and not scan.is_after(newest):
            return False
        self._newest[proof.host] = scan
        return True
