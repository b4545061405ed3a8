"""Add the operator's labels and annotations to manifests. No I/O."""

import copy
from collections.abc import Mapping, Sequence
from typing import Any

from stressor.base.model.hosts import MetadataEntry

DEFAULT_ENTRIES = (
    MetadataEntry("Pod", "annotations", "cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
    MetadataEntry("Pod", "annotations", "karpenter.sh/do-not-disrupt", "true"),
)
"""Load pods request little, so an autoscaler may remove their node. Its load could then not be proven dead (I5).
The Cluster Autoscaler reads the annotation only on load without the PriorityClass: it ignores pods below -10."""


def add_metadata(manifest: Mapping[str, Any], entries: Sequence[MetadataEntry]) -> dict[str, Any]:
    """Return a copy of `manifest` with the entries for its kind. A Job's templates get those for their kinds."""
    # The operator's entries come last, so their values win.
    entries = (*DEFAULT_ENTRIES, *entries)
    changed = copy.deepcopy(dict(manifest))
    _merge_entries(changed["metadata"], changed["kind"], entries)
    if changed["kind"] != "Job":
        return changed
    template = changed["spec"]["template"]
    _merge_entries(template["metadata"], "Pod", entries)
    for volume in template["spec"]["volumes"]:
        if "ephemeral" in volume:
            _merge_entries(volume["ephemeral"]["volumeClaimTemplate"]["metadata"], "PersistentVolumeClaim", entries)
    return changed


def select_metadata(entries: Sequence[MetadataEntry], kind: str, section: str) -> dict[str, str]:
    """Return the labels or the annotations that objects of `kind` get."""
    return {entry.key: entry.value for entry in entries if entry.section == section and entry.kind in ("", kind)}


def describe_rejection_remedy(kind: str) -> str:
    """Return what to do if admission rejects an object of `kind`. Only the policy's message tells which case it is."""
    remedy = "if a policy requires a label or annotation, set stressor_labels or stressor_annotations in the"
    remedy += " inventory's vars of `all`, as in stressor_labels: {owner: TEAM}"
    if kind == "Pod":
        remedy += "; if it names an injected container, opt out with stressor_pod_labels or stressor_pod_annotations"
    return f"{remedy}; otherwise exempt the stressor-* namespaces from it"


def _merge_entries(metadata: dict[str, Any], kind: str, entries: Sequence[MetadataEntry]) -> None:
    for section in ("labels", "annotations"):
        if extra := select_metadata(entries, kind, section):
            # The manifest's keys win, because cleanup finds a run's objects by them.
            metadata[section] = {**extra, **metadata.get(section, {})}
