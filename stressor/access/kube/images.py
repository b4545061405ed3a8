"""Parse and validate image references, and compare them with the images on a node."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

DEFAULT_REGISTRY = "docker.io"
# The grammar of github.com/distribution/reference. Kubelets reject other names.
_REGISTRY = re.compile(r"(?:[A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(?::[0-9]+)?")
_REPOSITORY = re.compile(r"[a-z0-9]+(?:(?:[._/]|__|-+)[a-z0-9]+)*")
_TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}")
_DIGEST = re.compile(r"[a-z0-9+._-]+:[0-9a-fA-F]+")


@dataclass(frozen=True, slots=True)
class ImageReference:
    """A parsed image reference. `digest` takes precedence over `tag`."""

    registry: str
    repository: str
    tag: str
    digest: str
    is_short: bool

    def is_satisfied_by(self, other: ImageReference) -> bool:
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
    reference = parse_reference(image)
    return any(reference.is_satisfied_by(parse_reference(name)) for name in names)


def is_local_image(image: str) -> bool:
    """Return whether the name refers to an image that exists only on the nodes, and in no registry."""
    return parse_reference(image).registry == "localhost"


def select_pull_policy(image: str) -> str:
    """A local image is never pulled: whatever answers at the node's localhost is not its source."""
    return "Never" if is_local_image(image) else "IfNotPresent"


def normalize_image_name(image: str) -> str:
    """Return the full name under which a container runtime stores the image."""
    reference = parse_reference(image)
    version = f"@{reference.digest}" if reference.digest else f":{reference.tag}"
    return f"{reference.registry}/{reference.repository}{version}"


def parse_reference(image: str) -> ImageReference:
    """Parse a reference as containerd does.

    The first component is a registry if it has a dot or colon or is localhost. Otherwise the registry is docker.io,
    where single-word names are in library/.
    """
    name, _, digest = image.partition("@")
    head, slash, tail = name.rpartition("/")
    last, _, tag = tail.partition(":")
    first, inner, rest = f"{head}{slash}{last}".partition("/")
    has_registry = bool(inner) and ("." in first or ":" in first or first == "localhost")
    registry, repository = (first, rest) if has_registry else (DEFAULT_REGISTRY, f"{first}{inner}{rest}")
    if registry == DEFAULT_REGISTRY and "/" not in repository:
        repository = f"library/{repository}"
    # A digest without a tag does not imply "latest".
    return ImageReference(registry, repository, tag or ("" if digest else "latest"), digest, not has_registry)


def is_valid_image_name(image: str) -> bool:
    """Return whether a kubelet would accept `image` instead of reporting InvalidImageName."""
    name, at_sign, _ = image.partition("@")
    reference = parse_reference(image)
    return bool(
        _REGISTRY.fullmatch(reference.registry)
        and _REPOSITORY.fullmatch(reference.repository)
        and (_TAG.fullmatch(reference.tag) or (at_sign and not reference.tag))
        and (_DIGEST.fullmatch(reference.digest) or not at_sign)
        and not name.endswith(":")
    )
