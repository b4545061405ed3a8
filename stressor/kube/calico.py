from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

GROUP = "crd.projectcalico.org"
FELIX = f"/apis/{GROUP}/v1/felixconfigurations"
_TRUTHS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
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
        pairs = (one.partition("=") for one in (self.overrides or "").split(","))
        said = {name.strip(): value.strip().lower() for name, _, value in pairs}
        return _TRUTHS.get(said.get("ChecksumOffloadBroken", ""))


def felix(thing: Mapping[str, Any]) -> FelixFacts:
    """Parse a FelixConfiguration. Fields of the wrong type count as unset."""
    spec = thing.get("spec") or {}
    overrides, mtu = spec.get("featureDetectOverride"), spec.get("vxlanMTU")
    return FelixFacts(
        (thing.get("metadata") or {}).get("name", ""),
        overrides if isinstance(overrides, str) else None,
        mtu if type(mtu) is int else None,
    )


def of_node(node: str, found: Sequence[FelixFacts]) -> FelixFacts | None:
    """Merge a node's FelixConfiguration over the default one. None if neither exists."""
    own = [one for name in (f"node.{node}", "default") for one in found if one.name == name]
    if not own:
        return None
    overrides = next((one.overrides for one in own if one.overrides is not None), None)
    mtu = next((one.vxlan_mtu for one in own if one.vxlan_mtu is not None), None)
    return FelixFacts(own[0].name, overrides, mtu)
