"""List the versions and settings that differ between two runs."""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base import wire
from stressor.safety.cluster.config_snapshot import NO_CONFIG_CHANGES, ConfigDiff, diff_snapshots
from stressor.track.history.model import StoredRun


@wire.names()
@dataclass(frozen=True, slots=True)
class VersionChange:
    """A component whose version changed, and the affected nodes (none for stressor itself)."""

    component: str
    before: str
    after: str
    nodes: tuple[str, ...]


def find_version_changes(before: StoredRun, after: StoredRun) -> tuple[VersionChange, ...]:
    """Return the version changes of the components that both runs recorded, also those that came with new nodes."""
    new = {(entry.node, entry.component): entry.version for entry in after.versions}
    changes: dict[tuple[str, str, str], list[str]] = {}
    if before.version and after.version and before.version != after.version:
        changes["stressor", before.version, after.version] = []
    for entry in before.versions:
        new_version = new.get((entry.node, entry.component), entry.version)
        if new_version != entry.version:
            changes.setdefault((entry.component, entry.version, new_version), []).append(entry.node)
    in_place = [VersionChange(*change, tuple(nodes)) for change, nodes in changes.items()]
    return (*in_place, *_find_new_node_versions(before, after))


@wire.names(
    renamed={
        "version_changes": "upgrades",
        "plan_changed": "plan",
        "versions_unknown": "unknown",
        "config_changes": "setup",
    }
)
@dataclass(frozen=True, slots=True)
class RunDiff:
    """What changed between the last good run and the first bad one.

    `version_changes` covers the nodes and stressor. `revision` holds both CI jobs' git revisions, and is empty if they
    are equal or unknown.
    """

    version_changes: tuple[VersionChange, ...]
    revision: tuple[str, ...]
    plan_changed: bool
    versions_unknown: bool
    config_changes: ConfigDiff = NO_CONFIG_CHANGES


def diff_runs(good: StoredRun, bad: StoredRun) -> RunDiff:
    """Ignore what differs in every run, such as IDs, times and build URLs."""
    revisions = (good.job.revision, bad.job.revision)
    return RunDiff(
        find_version_changes(good, bad),
        revisions if all(revisions) and len(set(revisions)) == 2 else (),
        bool(good.plan and bad.plan) and good.plan != bad.plan,
        not (good.versions and bad.versions),
        diff_snapshots(good.config_snapshot, bad.config_snapshot),
    )


def _find_new_node_versions(good: StoredRun, bad: StoredRun) -> Iterator[VersionChange]:
    """Yield versions that arrived with new nodes: many clusters are upgraded by replacing nodes."""
    if not good.versions:
        return
    old_nodes = {entry.node for entry in good.versions}
    old: dict[str, set[str]] = {}
    for entry in good.versions:
        old.setdefault(entry.component, set()).add(entry.version)
    new: dict[tuple[str, str], list[str]] = {}
    for entry in bad.versions:
        if entry.node not in old_nodes and entry.version not in old.get(entry.component, {entry.version}):
            new.setdefault((entry.component, entry.version), []).append(entry.node)
    for (component, version), nodes in new.items():
        yield VersionChange(component, " and ".join(sorted(old[component])), version, tuple(nodes))
