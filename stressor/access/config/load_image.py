"""Select the load image: the `image` setting, the inventory's, or a local name derived from the shipped build files."""

import hashlib
import re
from dataclasses import replace
from functools import cache
from pathlib import Path

from stressor.base import shipped
from stressor.base.model.hosts import Inventory

DEFAULT_REPOSITORY = "localhost/stressor-load"
"""podman and buildah use localhost/ for images that come from no registry."""


def get_containerfile_path() -> Path:
    return get_build_context_dir() / "load.Containerfile"


def get_build_context_dir() -> Path:
    return shipped.get_data_dir("containers")


@cache
def compute_default_image() -> str:
    """Return the default name. Its tag changes with the Containerfile and the entry point."""
    files = (get_containerfile_path(), get_build_context_dir() / "entrypoint.sh")
    digest = hashlib.sha256(b"\0".join(path.read_bytes() for path in files))
    return f"{DEFAULT_REPOSITORY}:{digest.hexdigest()[:12]}"


def is_default_image(image: str) -> bool:
    """Return whether this is the default name of some version of stressor."""
    return re.fullmatch(rf"{DEFAULT_REPOSITORY}:[0-9a-f]{{12}}", image) is not None


def select_load_image(setting: str | None, inventory: Inventory) -> str:
    """Return the image of load pods. `setting` comes from --image, STRESSOR_IMAGE or the settings file."""
    return setting or inventory.load_image or compute_default_image()


def override_image_file(inventory: Inventory, path: str | None) -> Inventory:
    """Return the inventory with the file of --image-file, if that was given."""
    return inventory if path is None else replace(inventory, load_image_file=path)


def read_default_base() -> str:
    """Return the base image that the Containerfile uses without --base."""
    (name,) = re.findall(r"^ARG BASE=(\S+)$", get_containerfile_path().read_text(), re.MULTILINE)
    return str(name)


def split_secret_reference(source: str) -> tuple[str, str] | None:
    """Return the namespace and name if a pull secret setting names a Secret, or None if it names a file."""
    match = re.fullmatch(r"([a-z0-9][a-z0-9-]*)/([a-z0-9][a-z0-9.-]*)", source)
    return None if match is None or source.endswith(".json") else (match[1], match[2])
