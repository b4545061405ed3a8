import shlex
from collections.abc import Collection as Names
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from stressor.common.text import format_timestamp
from stressor.engine.profile_folder import (
    find_pair_around,
    format_stamp,
    get_profiles_root,
    load_collection,
    read_profiles,
)
from stressor.errors import ConfigError, ProfileError
from stressor.profiles.change import build_scale
from stressor.profiles.collection import (
    ProfileCollection,
    RecordingState,
    find_common_hosts,
    list_versions,
    merge_profiles,
)
from stressor.profiles.components import KubeComponent
from stressor.report.collected import ComponentComparison
from stressor.report.profiles import NamedProfile, build_svg_command, diff_profiles


@dataclass(frozen=True, slots=True)
class StoredCollection:
    """A collection and its directory."""

    folder: Path
    collection: ProfileCollection

    def has_profile(self, component: KubeComponent, hosts: Names[str]) -> bool:
        recordings = self.collection.get_recordings(component)
        return any(recordings[host].state is RecordingState.RECORDED for host in hosts if host in recordings)

    def explain_missing(self, component: KubeComponent) -> str:
        """Return why the component has no profile at all, or empty if it has one."""
        recordings = self.collection.get_recordings(component)
        if self.has_profile(component, recordings):
            return ""
        idle = any(recording.state is RecordingState.IDLE for recording in recordings.values())
        fallback = "it used no CPU time" if idle else "it was not selected"
        reason = next((recording.reason for recording in recordings.values() if recording.reason), fallback)
        return f"no profile in {self.folder}: {reason}"

    def merge_hosts(self, component: KubeComponent, hosts: Names[str]) -> NamedProfile:
        """Merge the component's profiles on `hosts`. Idle hosts count toward the duration."""
        recordings = {host: self.collection.get_recordings(component)[host] for host in hosts}
        idle = sum(recording.state is RecordingState.IDLE for recording in recordings.values())
        idle_ns = idle * self.collection.seconds * 10**9
        return NamedProfile(str(self.folder), merge_profiles(read_profiles(self.folder, recordings), idle_ns))

    def describe_versions(self, component: KubeComponent, hosts: Names[str]) -> str:
        """Return the component's versions on `hosts`, comma-separated; empty if unknown."""
        recordings = self.collection.get_recordings(component)
        return ", ".join(list_versions(recordings[host] for host in hosts))


def open_collection(folder: Path) -> StoredCollection:
    """Raises ProfileError."""
    return StoredCollection(folder, load_collection(folder))


def compare_collections(before: StoredCollection, after: StoredCollection) -> tuple[ComponentComparison, ...]:
    """Compare each component that either collection has. Raises ProfileError if none can be compared."""
    comparisons = tuple(
        _compare_component(before, after, component)
        for component in KubeComponent
        if not (before.explain_missing(component) and after.explain_missing(component))
    )
    if all(comparison.difference is None for comparison in comparisons):
        reason = "; ".join(comparison.reason for comparison in comparisons) or "no profiles"
        raise ProfileError(f"{before.folder} and {after.folder} cannot be compared: {reason}")
    return comparisons


def merge_common_hosts(
    before: StoredCollection, after: StoredCollection, component: KubeComponent
) -> tuple[NamedProfile, NamedProfile]:
    """Merge a component's profiles over the hosts common to both collections. Raises ProfileError."""
    hosts = _require_common_hosts(before, after, component)
    return before.merge_hosts(component, hosts), after.merge_hosts(component, hosts)


def _compare_component(
    before: StoredCollection, after: StoredCollection, component: KubeComponent
) -> ComponentComparison:
    try:
        hosts = _require_common_hosts(before, after, component)
    except ProfileError as error:
        return ComponentComparison(component, reason=str(error))
    old, new = merge_common_hosts(before, after, component)
    both = before.collection.get_recordings(component), after.collection.get_recordings(component)
    missing = {host for recordings in both for host in recordings if recordings[host].state is RecordingState.MISSING}
    ran = [host for host in hosts if any(recordings[host].state is not RecordingState.ABSENT for recordings in both)]
    return ComponentComparison(
        component,
        tuple(ran),
        tuple(sorted(missing)),
        (before.describe_versions(component, hosts), after.describe_versions(component, hosts)),
        diff_profiles(old, new, build_scale(old.profile, new.profile)),
    )


def _require_common_hosts(
    before: StoredCollection, after: StoredCollection, component: KubeComponent
) -> tuple[str, ...]:
    """Return the hosts with a result in both collections. Raises ProfileError if either has no profile."""
    for stored in (before, after):
        if reason := stored.explain_missing(component):
            raise ProfileError(f"{component}: {reason}")
    hosts = tuple(find_common_hosts(before.collection, after.collection, component))
    if not (before.has_profile(component, hosts) and after.has_profile(component, hosts)):
        raise ProfileError(f"{component}: no host has a profile in both directories")
    return hosts


def build_detail_command(comparisons: Sequence[ComponentComparison]) -> str:
    """Build the command that shows and draws the first component in detail."""
    for comparison in sorted(comparisons, key=lambda comparison: not comparison.is_slower):
        if comparison.difference is not None:
            return build_svg_command(comparison.difference, "--component", comparison.component)
    raise ValueError("nothing was compared")


def find_collections_around(state: Path, cluster: str | None, unix_s: float, phase: str | None) -> tuple[Path, Path]:
    """Return the last collection before `unix_s` and the first one since. Raises ConfigError if there are none.

    Both were recorded under the load of `phase`, or of the same phase if it is None.
    """
    root = _find_only_root(state) if cluster is None else get_profiles_root(state, cluster)
    folders = find_pair_around(root, format_stamp(unix_s), phase) if root.is_dir() else None
    if folders is None:
        condition = "the same load" if phase is None else f"the load of phase {phase}"
        reason = f"no profiles were recorded under {condition} both before and after {format_timestamp(unix_s)}"
        raise ConfigError((f"{root}: {reason}",))
    return folders


def _find_only_root(state: Path) -> Path:
    """Return the profile directory of the only cluster that has one. Raises ConfigError."""
    roots = sorted(path for path in (state / "profiles").glob("*") if path.is_dir())
    if len(roots) != 1:
        lines = (f"  --cluster {shlex.quote(unquote(path.name))}" for path in roots)
        several = "several clusters have profiles. Choose one:"
        reason = several if roots else f"no profiles in {state}. Run `stressor profile collect` first."
        raise ConfigError((reason, *lines))
    return roots[0]
