"""What Calico's Felix is told about its tunnels. Pure; what is not as Calico's schema has it is
not set."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

GROUP = "crd.projectcalico.org"
FELIX = f"/apis/{GROUP}/v1/felixconfigurations"
_TRUTHS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
"""As Go's strconv.ParseBool reads them."""


@dataclass(frozen=True, slots=True)
class FelixFacts:
    """A FelixConfiguration: `default` holds for all nodes, `node.NAME` for one. None: not set."""

    name: str
    overrides: str | None = None
    vxlan_mtu: int | None = None

    @property
    def offload_broken(self) -> bool | None:
        """ChecksumOffloadBroken of featureDetectOverride. None: Felix decides by itself."""
        pairs = (one.partition("=") for one in (self.overrides or "").split(","))
        said = {name.strip(): value.strip().lower() for name, _, value in pairs}
        return _TRUTHS.get(said.get("ChecksumOffloadBroken", ""))


def felix(thing: Mapping[str, Any]) -> FelixFacts:
    """A FelixConfiguration (crd.projectcalico.org/v1)."""
    spec = thing.get("spec") or {}
    overrides, mtu = spec.get("featureDetectOverride"), spec.get("vxlanMTU")
    return FelixFacts(
        (thing.get("metadata") or {}).get("name", ""),
        overrides if isinstance(overrides, str) else None,
        mtu if type(mtu) is int else None,
    )


def of_node(node: str, found: Sequence[FelixFacts]) -> FelixFacts | None:
    """What holds on a node: each of its own fields, else the default's. None: there is neither."""
    own = [one for name in (f"node.{node}", "default") for one in found if one.name == name]
    if not own:
        return None
    overrides = next((one.overrides for one in own if one.overrides is not None), None)
    mtu = next((one.vxlan_mtu for one in own if one.vxlan_mtu is not None), None)
    return FelixFacts(own[0].name, overrides, mtu)
