from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class QuotaFacts:
    """A ResourceQuota, or a ClusterResourceQuota if `namespace` is empty.

    Values are in base units, or None if unparsable. `scopes` restrict the pods that it counts.
    """

    namespace: str
    name: str
    hard: Mapping[str, float | None]
    used: Mapping[str, float | None]
    scopes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LimitFacts:
    """One item of a LimitRange. `kind` is Container, Pod or PersistentVolumeClaim."""

    kind: str
    maximum: Mapping[str, float | None]
    minimum: Mapping[str, float | None]
    max_ratio: Mapping[str, float | None]


@dataclass(frozen=True, slots=True)
class LimitRangeFacts:
    """A LimitRange."""

    namespace: str
    name: str
    limits: tuple[LimitFacts, ...]
