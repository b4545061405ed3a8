"""Validate manifests against the Kubernetes client's models."""

from collections.abc import Mapping
from typing import Any


def keep_known_fields(manifest: Mapping[str, Any]) -> dict[str, Any]:
    """Return the manifest without unknown fields. Raises ValueError for a missing or mistyped field."""
    from kubernetes.client import models

    version = manifest["apiVersion"].rpartition("/")[2]
    model = getattr(models, f"{version.capitalize()}{manifest['kind']}")
    known_fields: dict[str, Any] = model.model_validate(manifest).model_dump(
        by_alias=True, exclude_none=True, mode="json"
    )
    return known_fields
