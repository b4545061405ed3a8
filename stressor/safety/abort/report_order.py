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
class HostScans:
    """The scans that one host has reported, over any connection."""

    survivors: list[tuple[ScanTime, HostProof]] = field(default_factory=list, init=False)
    _clean: list[ScanTime] = field(default_factory=list, init=False)
    _newest: ScanTime | None = field(default=None, init=False)

    def record_report(self, proof: HostProof, scan: ScanTime, *, covers_all_load: bool = True) -> bool:
        """Return whether the report may replace the host's state: not if its scan is older, or if it has none.

        Survivors always count. A clean scan replaces them only if it looked for all of the targeted load.
        """
        if has_survivors(proof):
            self.survivors.append((scan, proof))
        elif proof.state in PROVEN and covers_all_load:
            self._clean.append(scan)
        if not has_scan(proof):
            return self._newest is None
        if self._newest is not None and self._newest.is_after(scan) and not scan.is_after(self._newest):
            return False
        self._newest = scan
        return True

    def find_survivors(self) -> HostProof | None:
        """Return the last report of survivors that no later clean scan has replaced (I11)."""
        for scan, proof in reversed(self.survivors):
            if not any(clean.is_after(scan) for clean in self._clean):
                return proof
        return None
