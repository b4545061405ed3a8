"""Records that the history stores and returns, including measurements queried from Prometheus."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

from stressor import wire
from stressor.cluster.config_snapshot import ConfigSnapshot
from stressor.common.ci import CiJob
from stressor.common.results import Measurement
from stressor.model import Verdict

NOT_MEASURED = "not measured"
UNITS: Mapping[str, str] = MappingProxyType(
    {
        "_bytes_per_s": "B/s",
        "_per_s": "1/s",
        "_iops": "1/s",
        "_bps": "bit/s",
        "_bytes": "B",
        "_cores": "cores",
        "_s": "s",
    }
)
"""Keyed by name suffix, longer suffixes first. Ratios and counts have no unit."""


@wire.names("node component version")
@dataclass(frozen=True, slots=True)
class ComponentVersion:
    """The version of a component (kubelet, kernel, os) on a node."""

    node: str
    component: str
    version: str


@wire.names("figure place")
@dataclass(frozen=True, slots=True)
class StoredMeasurement:
    """A stored measurement. `source_pattern` is its source with `*` for each host name.

    The worst host differs between runs, but the series is the same.
    """

    measurement: Measurement
    source_pattern: str


@wire.names("phase kind verdict measured doubt figures")
@dataclass(frozen=True, slots=True)
class StoredPhase:
    """A stored phase. A non-empty `invalid_reason` invalidates all its measurements."""

    phase: str
    kind: str
    verdict: Verdict
    measured: str
    invalid_reason: str
    measurements: tuple[StoredMeasurement, ...] = ()


@wire.names("run cluster suite started_unix_s verdict exit_code plan version judged_by job versions", "phases setup")
@dataclass(frozen=True, slots=True)
class StoredRun:
    """A stored run. `exit_code` is None if it did not finish.

    `plan` is the plan's digest, `version` the stressor that ran, and `evaluator_version` the stressor that evaluated
    the journal. Unknown values are empty.
    """

    run: str
    cluster: str
    suite: str
    started_unix_s: float
    verdict: Verdict
    exit_code: int | None
    plan: str = ""
    version: str = ""
    evaluator_version: str = ""
    job: CiJob = CiJob()
    versions: tuple[ComponentVersion, ...] = ()
    phases: tuple[StoredPhase, ...] = ()
    config_snapshot: ConfigSnapshot = ()


@wire.names("cluster suite phase name source")
@dataclass(frozen=True, slots=True, order=True)
class HistoryMetric:
    """One measurement across the runs of a suite on a cluster.

    `source` has `*` for any host, or names the host if a run has a value for each of several hosts.
    """

    cluster: str
    suite: str
    phase: str
    name: str
    source: str

    def __str__(self) -> str:
        return f"{self.phase}/{self.name} ({self.source})"

    @property
    def unit(self) -> str:
        """The unit; empty for a ratio or a count."""
        return get_unit(self.name)


@wire.names("run started_unix_s value low high n expected doubt plan")
@dataclass(frozen=True, slots=True)
class HistoryPoint:
    """One run's value of a metric; None if not measured. `plan` is the plan's digest."""

    run: str
    started_unix_s: float
    value: float | None
    low: float | None
    high: float | None
    n: int | None
    expected: int | None
    invalid_reason: str
    plan: str

    @property
    def valid_value(self) -> float | None:
        """The value, or None if it is invalid."""
        return None if self.invalid_reason else self.value


def get_unit(name: str) -> str:
    """Return the unit for a measurement name's suffix; empty for a ratio or a count."""
    return next((unit for suffix, unit in UNITS.items() if name.endswith(suffix)), "")
