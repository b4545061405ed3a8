"""What earlier runs measured, as values: what a history keeps of a run, and what it answers."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

from stressor import wire
from stressor.core.findings import Figure
from stressor.core.setups import Setup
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
"""By the end of a figure's name, the longer ends first. Ratios and counts have none."""


@wire.names("revision build_url")
@dataclass(frozen=True, slots=True)
class Job:
    """The CI job that a run was part of: the git revision that it had checked out, and its page.
    Empty: not known, or none."""

    revision: str = ""
    build_url: str = ""


@wire.names("node component version")
@dataclass(frozen=True, slots=True)
class Version:
    """What a node ran: its `component` (kubelet, kernel, os), and which."""

    node: str
    component: str
    version: str


@wire.names("figure place")
@dataclass(frozen=True, slots=True)
class PastFigure:
    """A figure of a phase. `place` is its source with `*` for each host's name: "the kernel of *".
    The worst of several hosts is another one each night, and still the same figure."""

    figure: Figure
    place: str


@wire.names("phase kind verdict measured doubt figures")
@dataclass(frozen=True, slots=True)
class PastPhase:
    """A phase of a run's plan. `doubt`: why none of its figures counts; empty: they do."""

    phase: str
    kind: str
    verdict: Verdict
    measured: str
    doubt: str
    figures: tuple[PastFigure, ...] = ()


@wire.names(
    "run cluster suite started_unix_s verdict exit_code plan version judged_by job versions",
    "phases setup",
)
@dataclass(frozen=True, slots=True)
class PastRun:
    """A run as a history keeps it. `exit_code` None: it did not end. `plan` is the digest of what
    was planned, without what differs from run to run; empty: there was no plan yet. `version` is
    that of the stressor that ran, empty: not known; `judged_by` that of the one that made the
    figures out of the journal. `setup` is empty where the journal has none."""

    run: str
    cluster: str
    suite: str
    started_unix_s: float
    verdict: Verdict
    exit_code: int | None
    plan: str = ""
    version: str = ""
    judged_by: str = ""
    job: Job = Job()
    versions: tuple[Version, ...] = ()
    phases: tuple[PastPhase, ...] = ()
    setup: Setup = ()


@wire.names("cluster suite phase name source")
@dataclass(frozen=True, slots=True, order=True)
class Metric:
    """One figure over all runs of a suite on a cluster. `source` has `*` for any host; where
    several hosts have one each in the same run, it names the host."""

    cluster: str
    suite: str
    phase: str
    name: str
    source: str

    def __str__(self) -> str:
        return f"{self.phase}/{self.name} ({self.source})"

    @property
    def unit(self) -> str:
        """What its values are counted in; empty for a ratio or a count."""
        return unit_of(self.name)


@wire.names("run started_unix_s value low high n expected doubt plan")
@dataclass(frozen=True, slots=True)
class Point:
    """What one run has of a metric. `value` None: not measured. `doubt`: why it does not count;
    empty: it does. `plan` as in PastRun."""

    run: str
    started_unix_s: float
    value: float | None
    low: float | None
    high: float | None
    n: int | None
    expected: int | None
    doubt: str
    plan: str

    @property
    def counted(self) -> float | None:
        """The value, where it counts."""
        return None if self.doubt else self.value


def unit_of(name: str) -> str:
    """The unit that ends a figure's name; empty for a ratio or a count."""
    return next((unit for end, unit in UNITS.items() if name.endswith(end)), "")
