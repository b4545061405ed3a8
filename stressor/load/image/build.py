"""Build the load image unless the builder's store already has it, and write it to a file."""

import os
import platform
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from stressor.access.config.load_image import compute_default_image, read_default_base
from stressor.access.kube.images import is_valid_image_name, parse_reference
from stressor.base.common.fs import write_atomically
from stressor.base.errors import ConfigError
from stressor.load.image.archive import ImageArchive, compute_checksum, get_checksum_path
from stressor.load.image.builder import (
    OFFLINE_ADVICE,
    VEGETA_SUFFIX,
    Builder,
    compute_base_name,
    find_local_base,
    read_base_architecture,
)
from stressor.load.image.model import ImageError
from stressor.load.image.parse import normalize_architecture

_WITHOUT_VEGETA = (
    "so pods cannot send API load. All other load works. To add it, set GOPROXY to a Go module proxy that this machine "
    "reaches, and run: stressor image build --with-vegeta"
)


def get_local_architecture() -> str:
    return normalize_architecture(platform.machine())


def require_tagged_name(image: str) -> None:
    """Raise ConfigError unless an image can be built, pushed or imported under this name."""
    if not is_valid_image_name(image):
        raise ConfigError((f"{image!r} is not a valid image name: use REGISTRY/NAME:TAG",))
    if parse_reference(image).digest:
        raise ConfigError((f"{image}: only a registry assigns a digest: use REGISTRY/NAME:TAG",))


def build_if_needed(
    builder: Builder,
    image: str,
    architecture: str,
    echo: Callable[[str], None],
    *,
    base: str | None = None,
    force: bool = False,
    with_vegeta: bool = False,
) -> bool:
    """Return whether a build was needed. Without `base`, an image on any base is up to date.

    The image gets vegeta if that can be built. `with_vegeta` requires it. Raises ConfigError or ImageError.
    """
    root = None if base is None else find_local_base(base)
    if root is not None and (found := read_base_architecture(root)) not in (None, architecture):
        remedy = f"make it with `debootstrap --arch={architecture}`, or pass --arch {found}"
        raise ConfigError((f"--base {base} has programs for {found}, but the image is for {architecture}: {remedy}",))
    base_image = base if root is None else compute_base_name(root, architecture)
    plain_recipe = parse_reference(compute_default_image()).tag
    full_recipe = plain_recipe + VEGETA_SUFFIX
    # An image without vegeta stays current, or every delivery on a site without a Go proxy would wait for a new try.
    current_recipes = (full_recipe,) if with_vegeta else (full_recipe, plain_recipe)
    stored = builder.inspect_image(image)
    is_current = stored is not None and stored.architecture == architecture and stored.recipe in current_recipes
    if stored is not None and is_current and base_image in (None, stored.base) and not force:
        if stored.recipe == plain_recipe:
            echo(f"{image} has no vegeta, {_WITHOUT_VEGETA}")
        return False
    started_s = time.monotonic()
    echo(f"building {image} for {architecture} with {builder.program}; the first build takes a few minutes")
    base_image = base_image or read_default_base()
    if root is not None and (force or builder.inspect_image(base_image) is None):
        builder.import_base(root, base_image, architecture)
    try:
        _build_with_advice(builder, image, base_image, architecture, full_recipe, use_cache=not force)
    except ImageError:
        if with_vegeta:
            raise
        # If vegeta was not the cause, this build fails too and reports the real one.
        _build_with_advice(builder, image, base_image, architecture, plain_recipe, use_cache=not force)
        echo(f"vegeta could not be built, {_WITHOUT_VEGETA}")
    built = builder.inspect_image(image)
    if built is None or built.architecture != architecture:
        raise ImageError(f"{builder.program} did not store {image} for {architecture}: use a base of that architecture")
    echo(f"built {image} in {time.monotonic() - started_s:.0f} s")
    return True


def _build_with_advice(
    builder: Builder, image: str, base: str, architecture: str, recipe: str, *, use_cache: bool
) -> None:
    """Build the image. The ImageError of a failure gets advice only on the causes that are possible."""
    try:
        builder.build_image(image, base, architecture, recipe, use_cache=use_cache)
    except ImageError as error:
        lines = [str(error)]
        if builder.inspect_image(base) is None:
            lines.append(
                f"{builder.program} has not stored the base image {base}. If its registry cannot be reached, use "
                "`stressor image build --base` with a mirror's image or a directory from debootstrap."
            )
        if architecture != get_local_architecture():
            lines.append(f"Building for {architecture} on {get_local_architecture()} needs qemu-user-static.")
        lines.append(f"If this machine reaches no Debian mirror, set http_proxy and https_proxy, or {OFFLINE_ADVICE}.")
        raise ImageError("\n".join(lines)) from error


@contextmanager
def export_checked_image(builder: Builder, image: str, architecture: str) -> Iterator[ImageArchive]:
    """Yield a temporary archive. Raises ImageError unless its programs fit: the label only repeats what was asked."""
    with tempfile.TemporaryDirectory(prefix="stressor-image-") as folder:
        archive = builder.export_image(image, Path(folder))
        if problem := archive.describe_wrong_architecture(architecture):
            remedy = f"Build it again with --force, on a base for {architecture}"
            raise ImageError(f"{image} is labelled {architecture}, but {problem}. {remedy}")
        yield archive


def require_new_file(path: Path) -> None:
    """Raise ConfigError before the build if its result could not be written."""
    for target in (path, get_checksum_path(path)):
        if os.path.lexists(target):
            raise ConfigError((f"{target} exists and is not overwritten: remove it, or name another --output",))
    if not (path.parent.is_dir() and os.access(path.parent, os.W_OK)):
        raise ConfigError((f"--output {path}: {path.parent} is not a directory that you can write to",))


def save_archive(archive: ImageArchive, path: Path) -> None:
    """Write the archive, and beside it its checksum for `sha256sum -c`. Raises ImageError."""
    try:
        write_atomically(path, archive.path.read_bytes(), overwrite=False)
        write_atomically(get_checksum_path(path), f"{compute_checksum(path)}  {path.name}\n".encode(), overwrite=False)
        for written in (path, get_checksum_path(path)):
            # They hold no secret, and are carried to other users.
            written.chmod(0o644)
    except OSError as error:
        raise ImageError(f"{path} cannot be written: {error.strerror}") from error
