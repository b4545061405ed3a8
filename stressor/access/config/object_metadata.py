"""The inventory variables that add labels and annotations to stressor's Kubernetes objects, and their syntax.

The syntax is that of k8s.io/apimachinery/pkg/util/validation.
"""

import re
from collections.abc import Mapping

from stressor.base.model.hosts import MetadataEntry

LABELS, ANNOTATIONS = "labels", "annotations"
METADATA_VARIABLES: Mapping[str, tuple[str, str]] = {
    "stressor_labels": ("", LABELS),
    "stressor_annotations": ("", ANNOTATIONS),
    "stressor_namespace_labels": ("Namespace", LABELS),
    "stressor_namespace_annotations": ("Namespace", ANNOTATIONS),
    "stressor_job_labels": ("Job", LABELS),
    "stressor_job_annotations": ("Job", ANNOTATIONS),
    "stressor_pod_labels": ("Pod", LABELS),
    "stressor_pod_annotations": ("Pod", ANNOTATIONS),
}
"""The kind and section that each variable sets. Those for every kind come first, so that the others override them."""

MAX_NAME_CHARS, MAX_PREFIX_CHARS = 63, 253
_NAME = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?")
_DNS_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_NAME_RULE = "letters, digits, `-`, `_` and `.`, with a letter or digit at each end"

# Cleanup and the check for unmarked pods find objects by these keys. The Pod Security level confines the load.
_RESERVED_PREFIXES = {
    "stressor.dev": "stressor",
    "pod-security.kubernetes.io": "stressor",
    "batch.kubernetes.io": "Kubernetes",
}
_RESERVED_KEYS = {
    "app.kubernetes.io/name": "stressor",
    "openshift.io/required-scc": "stressor",
    "kubernetes.io/metadata.name": "Kubernetes",
    "job-name": "Kubernetes",
    "controller-uid": "Kubernetes",
}


def validate_key(key: str) -> None:
    """Raise ValueError unless an operator may set the label or annotation `key`."""
    prefix, slash, name = key.rpartition("/")
    if owner := _RESERVED_KEYS.get(key) or _RESERVED_PREFIXES.get(prefix):
        raise ValueError(f"is set by {owner}: remove it")
    if len(name) > MAX_NAME_CHARS:
        raise ValueError(f"has a name of {len(name)} characters (limit {MAX_NAME_CHARS}): shorten it")
    if not _NAME.fullmatch(name):
        raise ValueError(f"is not a valid key: use {_NAME_RULE}")
    if len(prefix) > MAX_PREFIX_CHARS:
        raise ValueError(f"has a prefix of {len(prefix)} characters (limit {MAX_PREFIX_CHARS}): shorten it")
    if slash and not all(_DNS_LABEL.fullmatch(part) for part in prefix.split(".")):
        raise ValueError("has an invalid prefix: use a lower-case DNS name before the `/`, as in example.com/owner")


def validate_label_value(value: str) -> None:
    """Raise ValueError unless `value` is a valid label value. It may be empty."""
    if len(value) > MAX_NAME_CHARS:
        raise ValueError(f"has a value of {len(value)} characters (limit {MAX_NAME_CHARS}): shorten it")
    if value and not _NAME.fullmatch(value):
        raise ValueError(f"has the invalid value `{value}`: use {_NAME_RULE}, or make it an annotation")


def list_metadata_entries(cluster_variables: Mapping[str, object]) -> tuple[MetadataEntry, ...]:
    """Return the entries of the parsed variables. For one key, a later entry overrides an earlier one."""
    entries = []
    for variable, (kind, section) in METADATA_VARIABLES.items():
        values = cluster_variables.get(variable)
        if isinstance(values, Mapping):
            entries += [MetadataEntry(kind, section, key, value) for key, value in values.items()]
    return tuple(entries)
