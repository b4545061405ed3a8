from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class StorageClassFacts:
    """A StorageClass. `binding` is Immediate or WaitForFirstConsumer, `reclaim` is Delete or Retain; "" if unset."""

    name: str
    provisioner: str
    binding: str
    reclaim: str
    default: bool
    parameters: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FreeVolume:
    """An unclaimed PersistentVolume. `driver`, `attributes` and `handle` are empty unless it is a CSI volume."""

    name: str
    storage_class: str
    driver: str
    attributes: Mapping[str, str]
    handle: str = ""
