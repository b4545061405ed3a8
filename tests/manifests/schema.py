"""Whether an API server would know every field of a manifest: by the kubernetes client's models."""

from collections.abc import Mapping
from typing import Any


def understood(manifest: Mapping[str, Any]) -> dict[str, Any]:
    """The manifest as the models have it: without the fields that they do not know. Raises
    ValueError for a field that is missing or has another type."""
    from kubernetes.client import models

    version = manifest["apiVersion"].rpartition("/")[2]
    model = getattr(models, f"{version.capitalize()}{manifest['kind']}")
    found: dict[str, Any] = model.model_validate(manifest).model_dump(by_alias=True, exclude_none=True, mode="json")
    return found
