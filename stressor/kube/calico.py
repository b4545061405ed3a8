from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

CALICO_GROUP = "crd.projectcalico.org"
FELIX_PATH = f"/apis/{CALICO_GROUP}/v1/felixconfigurations"
_GO_BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
"""Boolean spellings accepted by Go's strconv.ParseBool."""


@dataclass(frozen=True, slots=True)
class FelixFacts:
    """A Calico FelixConfiguration: `default` for all nodes, or `node.NAME` for one. Unset fields are None."""

    name: str
    overrides: str | None = None
    vxlan_mtu: int | None = None

    @property
    def offload_broken(self) -> bool | None:
        """ChecksumOffloadBroken from featureDetectOverride, or None if Felix detects it itself."""
        pairs = (entry.partition("=") for entry in (self.overrides or "").split(","))
        overrides = {name.strip(): value.strip().lower() for name, _, value in pairs}
        return _GO_BOOLEANS.get(overrides.get("ChecksumOffloadBroken", ""))


def parse_felix_config(resource: Mapping[str, Any]) -> FelixFacts:
    """Parse a FelixConfiguration. Fields of the wrong type count as unset."""
    spec = resource.get("spec") or {}
    overrides, mtu = spec.get("featureDetectOverride"), spec.get("vxlanMTU")
    return FelixFacts(
        (resource.get("metadata") or {}).get("name", ""),
        overrides if isinstance(overrides, str) else None,
        mtu if type(mtu) is int else None,
    )


def resolve_felix_config(node: str, configs: Sequence[FelixFacts]) -> FelixFacts | None:
    """Merge a node's FelixConfiguration over the default one. None if neither exists."""
    matching = [config for name in (f"node.{node}", "default") for config in configs if config.name == name]
    if not matching:
        return None
    overrides = next((config.overrides for config in matching if config.overrides is not None), None)
    mtu = next((config.vxlan_mtu for config in matching if config.vxlan_mtu is not None), None)
    return FelixFacts(matching[0].name, overrides, mtu)
