"""Check that the load image is present on each load node, or can be pulled.

The API only knows what kubelets report. Load refuses to start more than 60 s after its Job was created, so a slow pull
can prevent it.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "images"
LISTED_AT_MOST = 50
"""The kubelet's default nodeStatusMaxImages: it reports the largest images only."""
_DOCKER = "docker.io"
# The grammar of github.com/distribution/reference. Kubelets reject other names.
_REGISTRY = re.compile(r"(?:[A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(?::[0-9]+)?")
_REPOSITORY = re.compile(r"[a-z0-9]+(?:(?:[._/]|__|-+)[a-z0-9]+)*")
_TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}")
_DIGEST = re.compile(r"[a-z0-9+._-]+:[0-9a-fA-F]+")


@dataclass(frozen=True, slots=True)
class NodeImages:
    """The tags and digests that a load node reports, and the number of images `listed`."""

    host: str
    node: str
    names: tuple[str, ...]
    listed: int


@dataclass(frozen=True, slots=True)
class _Reference:
    """A parsed image reference. `digest` takes precedence over `tag`."""

    registry: str
    repository: str
    tag: str
    digest: str
    short: bool

    def names(self, other: "_Reference") -> bool:
        """Return whether a node's image satisfies this reference.

        A short name also matches images built on the node (localhost/ in podman and CRI-O).
        """
        places = {self.registry} | ({"localhost"} if self.short else set())
        repositories = {self.repository, self.repository.removeprefix("library/")}
        if other.registry not in places or other.repository not in repositories:
            return False
        if self.digest:
            return other.digest == self.digest
        return bool(other.tag) and other.tag == self.tag


def judge(image: str, pull_policy: str, nodes: Sequence[NodeImages]) -> tuple[Finding, ...]:
    """Return a finding per load node, or one FAIL for an invalid image name.

    FAIL if the image is missing and cannot be pulled. WARN if it would be pulled or the node's list is incomplete.
    """
    if not _is_name(image):
        text = f"{image!r} is not a valid image name"
        return (
            Finding(
                NAME, "", Level.FAIL, text, "set stressor_load_image: REGISTRY/NAME:TAG", code="image-name-invalid"
            ),
        )
    if not nodes:
        remedy = "check status.images in kubectl get nodes --output yaml"
        return (unknown(NAME, "", Level.FAIL, "no load node reports its images", remedy, code="node-images-unknown"),)
    return tuple(_judged(image, pull_policy, node) for node in nodes)


def has(image: str, names: Sequence[str]) -> bool:
    wanted = _read(image)
    return any(wanted.names(_read(name)) for name in names)


def _judged(image: str, policy: str, node: NodeImages) -> Finding:
    wanted, there = _read(image), has(image, node.names)
    if there and policy != "Always":
        return Finding(NAME, node.host, Level.PASS, f"{image} is present")
    if there:
        text = f"{image} is present, but each start contacts its registry ({policy})"
        return Finding(
            NAME, node.host, Level.WARN, text, "use imagePullPolicy: IfNotPresent", code="image-pulled-always"
        )
    if node.listed == 0 or node.listed >= LISTED_AT_MOST:
        why = f"{image} is not among the {node.listed} images that the node lists, but the list may be incomplete"
        return unknown(NAME, node.host, Level.WARN, why, "run crictl images on the node", code="image-presence-unknown")
    return _absent(image, policy, node.host, next(_unpullable(wanted, policy), ""))


def _absent(image: str, policy: str, host: str, obstacle: str) -> Finding:
    if obstacle:
        text = f"{image} is missing and cannot be pulled: {obstacle}"
        remedy = "push it and set stressor_load_image: REGISTRY/NAME:TAG; or import it on the node"
        return Finding(NAME, host, Level.FAIL, text, remedy, code="image-missing")
    text = f"{image} is missing and would be pulled ({policy}) when the load starts"
    remedy = f"stressor pull --host {host}, or on the node: crictl pull {image}"
    return Finding(NAME, host, Level.WARN, text, remedy, code="image-needs-pull")


def _unpullable(wanted: _Reference, policy: str) -> Iterator[str]:
    if policy == "Never":
        yield "imagePullPolicy is Never"
    if wanted.registry == "localhost":
        yield "localhost/ refers to images built on the node, not to a registry"
    if wanted.registry.partition(":")[0].endswith(".invalid"):
        yield f"{wanted.registry} is not a real registry (RFC 2606)"
    if wanted.short and wanted.repository.startswith("library/"):
        yield f"without a registry it means {_DOCKER}/{wanted.repository}"


def _is_name(image: str) -> bool:
    """Return whether a kubelet would accept `image` instead of reporting InvalidImageName."""
    name, at, _ = image.partition("@")
    wanted = _read(image)
    return bool(
        _REGISTRY.fullmatch(wanted.registry)
        and _REPOSITORY.fullmatch(wanted.repository)
        and (_TAG.fullmatch(wanted.tag) or (at and not wanted.tag))
        and (_DIGEST.fullmatch(wanted.digest) or not at)
        and not name.endswith(":")
    )


def _read(image: str) -> _Reference:
    """Parse a reference as containerd does.

    The first component is a registry if it has a dot or colon or is localhost. Otherwise the registry is docker.io,
    where single-word names are in library/.
    """
    name, _, digest = image.partition("@")
    head, slash, tail = name.rpartition("/")
    last, _, tag = tail.partition(":")
    first, inner, rest = f"{head}{slash}{last}".partition("/")
    named = bool(inner) and ("." in first or ":" in first or first == "localhost")
    registry, repository = (first, rest) if named else (_DOCKER, f"{first}{inner}{rest}")
    if registry == _DOCKER and "/" not in repository:
        repository = f"library/{repository}"
    # A digest without a tag does not imply "latest".
    return _Reference(registry, repository, tag or ("" if digest else "latest"), digest, not named)
