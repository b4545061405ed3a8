"""Parses image references and compares them with the images on a node."""

from collections.abc import Sequence
from dataclasses import dataclass

_DOCKER = "docker.io"


@dataclass(frozen=True, slots=True)
class _ImageReference:
    """A parsed image reference. `digest` takes precedence over `tag`."""

    registry: str
    repository: str
    tag: str
    digest: str
    is_short: bool

    def is_satisfied_by(self, other: "_ImageReference") -> bool:
        """Return whether a node's image satisfies this reference.

        A short name also matches images built on the node (localhost/ in podman and CRI-O).
        """
        registries = {self.registry} | ({"localhost"} if self.is_short else set())
        repositories = {self.repository, self.repository.removeprefix("library/")}
        if other.registry not in registries or other.repository not in repositories:
            return False
        if self.digest:
            return other.digest == self.digest
        return bool(other.tag) and other.tag == self.tag


def has_image(image: str, names: Sequence[str]) -> bool:
    reference = _parse_reference(image)
    return any(reference.is_satisfied_by(_parse_reference(name)) for name in names)


def _parse_reference(image: str) -> _ImageReference:
    """Parse a reference as containerd does.

    The first component is a registry if it has a dot or colon or is localhost. Otherwise the registry is docker.io,
    where single-word names are in library/.
    """
    name, _, digest = image.partition("@")
    head, slash, tail = name.rpartition("/")
    last, _, tag = tail.partition(":")
    first, inner, rest = f"{head}{slash}{last}".partition("/")
    has_registry = bool(inner) and ("." in first or ":" in first or first == "localhost")
    registry, repository = (first, rest) if has_registry else (_DOCKER, f"{first}{inner}{rest}")
    if registry == _DOCKER and "/" not in repository:
        repository = f"library/{repository}"
    # A digest without a tag does not imply "latest".
    return _ImageReference(registry, repository, tag or ("" if digest else "latest"), digest, not has_registry)
