"""The versions of Kubernetes and etcd that the lab can run. No I/O.

A user asks for a minor version, such as 1.34. The lab runs a release of it, such as v1.34.4.
"""

from collections.abc import Mapping
from dataclasses import dataclass

DEFAULT_KUBERNETES = "1.34"
DEFAULT_ETCD = "3.6"

COMPILED_KUBERNETES_RELEASES: Mapping[str, str] = frozendict({"1.34": "v1.34.4", "1.37": "v1.37.2"})
"""The releases of Kubernetes that have Go pins."""
ETCD_RELEASES: Mapping[str, str] = frozendict({"3.5": "3.5.37", "3.6": "3.6.16", "3.7": "3.7.4"})
"""All have Go pins. conda-forge's etcd is too old."""
COREDNS_RELEASE = "v1.15.0"
"""It has Go pins. conda-forge's CoreDNS is too old for kubeadm's Corefile."""
CONTAINERD_RELEASE = "v2.4.2"
_CONTAINERD_SINCE = (1, 35)
"""Later kubelets are meant for containerd 2. Earlier ones run on Debian's 1.6, which needs no compiler."""


@dataclass(frozen=True, slots=True)
class CondaPin:
    """The version and build of conda-forge's Kubernetes packages for linux-64."""

    version: str
    build: str

    @property
    def release(self) -> str:
        return f"v{self.version}"


CONDA_PINS: Mapping[str, CondaPin] = frozendict(
    {
        "1.29": CondaPin("1.29.4", "hca7a7c1_0"),
        "1.30": CondaPin("1.30.3", "haa56f51_0"),
        "1.31": CondaPin("1.31.4", "h6d84b8b_0"),
        "1.32": CondaPin("1.32.3", "h6d84b8b_0"),
        "1.33": CondaPin("1.33.4", "hc050d84_0"),
        "1.34": CondaPin("1.34.3", "h6950dcc_0"),
    }
)
KUBERNETES_VERSIONS = tuple(sorted({*CONDA_PINS, *COMPILED_KUBERNETES_RELEASES}))
"""Every minor version of Kubernetes that the lab can run."""


def parse_version(text: str) -> tuple[int, ...]:
    """Return (1, 34, 4) for `v1.34.4`, and (3, 6) for `3.6`."""
    return tuple(int(part) for part in text.removeprefix("v").split("."))


def get_minor_version(release: str) -> str:
    """Return `1.34` for `v1.34.4`."""
    major, minor = parse_version(release)[:2]
    return f"{major}.{minor}"


@dataclass(frozen=True, slots=True)
class LabVersions:
    """The minor versions that a user asks for."""

    kubernetes: str = DEFAULT_KUBERNETES
    etcd: str = DEFAULT_ETCD


@dataclass(frozen=True, slots=True)
class LabReleases:
    """The releases that a lab runs, as the programs report them."""

    kubernetes: str = COMPILED_KUBERNETES_RELEASES[DEFAULT_KUBERNETES]
    etcd: str = ETCD_RELEASES[DEFAULT_ETCD]

    @property
    def versions(self) -> LabVersions:
        return LabVersions(get_minor_version(self.kubernetes), get_minor_version(self.etcd))

    @property
    def has_compiled_containerd(self) -> bool:
        return parse_version(self.kubernetes) >= _CONTAINERD_SINCE

    @property
    def etcd_image_tag(self) -> str:
        """kubeadm 1.34 chooses etcd's flags by this tag. Older ones pass 3.5's flags, which 3.6 accepts too."""
        return f"{self.etcd}-0"


DEFAULT_RELEASES = LabReleases()
