"""Collect and store CPU profiles, and compare stored collections."""

import os
import shlex
import time
from collections.abc import Collection, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote, unquote

from stressor.access.config.settings import load_settings
from stressor.access.config.yaml_loader import did_you_mean
from stressor.access.inventory.loader import open_inventory
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.text import format_timestamp
from stressor.base.errors import ConfigError, KubeError, ProfileError
from stressor.base.model.hosts import Inventory
from stressor.measure.profiling import store
from stressor.measure.profiling.collector import (
    ApiAccess,
    ProfileRecorder,
    ProfileTarget,
    RawProfile,
    build_api_access,
    inspect_etcd_members,
    redirect_to_endpoint,
    select_targets,
)
from stressor.measure.profiling.diff import build_scale
from stressor.measure.profiling.model import (
    KubeComponent,
    ProfileCollection,
    ProfileProblem,
    ProfileRecording,
    RecordingState,
    find_common_hosts,
    list_versions,
    merge_profiles,
)
from stressor.measure.profiling.phase_load import (
    find_active_run,
    wait_for_phase_load,
)
from stressor.measure.profiling.pprof import EmptyProfileError, decode_profile
from stressor.measure.profiling.render import ComponentComparison, NamedProfile, build_svg_command, diff_profiles
from stressor.measure.profiling.store import (
    find_pair_around,
    format_stamp,
    get_profiles_root,
    load_collection,
    read_profiles,
)
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.connect import open_pinned_cluster
from stressor.safety.etcd.diagnose.collector import connect_host

MAX_PARALLEL_PROFILES = 64
"""Profiles recorded at once. Each may take 8 MiB of memory until it is written."""


@dataclass(frozen=True, slots=True)
class CollectResult:
    """A collection, its directory (None if nothing was recorded), and the previous one's, if any."""

    collection: ProfileCollection
    folder: Path | None = None
    previous: Path | None = None

    @property
    def next_command(self) -> str | None:
        """A diff with the previous collection, or else a command that shows a profile."""
        if self.folder is None:
            return None
        if self.previous is not None:
            return shlex.join(("stressor", "profile", "diff", str(self.previous), str(self.folder)))
        file = next(recording.file for recording in self.collection.recordings if recording.file)
        return shlex.join(("stressor", "profile", "show", str(self.folder / file)))


@dataclass(frozen=True, slots=True)
class CollectOptions:
    """Record `components` on the hosts in `names` (empty: all) for `seconds`, under the load of `phase` if set."""

    components: Sequence[KubeComponent]
    names: Sequence[str]
    seconds: int
    phase: str = ""


def collect_profiles(inventory: str | None, options: CollectOptions) -> CollectResult:
    """Record profiles and store them in the state directory.

    Raises ConfigError, or Refused while a run is being stopped.
    """
    hosts = open_inventory(load_settings(os.environ, inventory_flag=inventory).inventory_path)
    selected, state = _resolve_targets(hosts, options), get_state_dir(os.environ)
    root = store.get_profiles_root(state, hosts.cluster).absolute()
    _create_root_dir(root)
    where = (state, hosts.cluster)
    # This refuses while a run is being stopped, when no login may compete with its kill.
    active_run = find_active_run(*where)
    members = inspect_etcd_members(selected, connect_host)
    load = wait_for_phase_load(options.phase, *where) if options.phase else nullcontext(active_run)
    with load as run, closing(ApiServers(hosts)) as servers:
        selected, api = _open_api(hosts, servers, selected)
        started_unix_s = time.time()
        recorder = ProfileRecorder(api, connect_host, options.seconds, etcd_members=members)
        recordings, files = _record_targets(selected, recorder, started_unix_s)
    collection = ProfileCollection(hosts.cluster, started_unix_s, options.seconds, run, options.phase, recordings)
    if not files:
        # An empty collection would only displace a useful one.
        return CollectResult(collection)
    folder = store.store_collection(root, collection, files)
    store.prune_collections(root)
    return CollectResult(collection, folder, store.find_previous_collection(root, folder.name, options.phase))


def _record_targets(
    selected: Sequence[ProfileTarget], recorder: ProfileRecorder, started_unix_s: float
) -> tuple[tuple[ProfileRecording, ...], dict[str, bytes]]:
    """Return the result for each target, and the profiles by file name."""
    recordings, files = list[ProfileRecording](), dict[str, bytes]()
    for target, result in recorder.record_all(selected):
        name = build_file_name(target, started_unix_s)
        recordings.append(classify_result(target, result, name))
        if recordings[-1].state is RecordingState.RECORDED and isinstance(result, RawProfile):
            files[name] = result.data
    return tuple(recordings), files


def _resolve_targets(hosts: Inventory, options: CollectOptions) -> tuple[ProfileTarget, ...]:
    """Raises ConfigError for unknown hosts, no targets, or too many."""
    host_names = [host.name for host in hosts.hosts]
    errors = [
        f"--node {name}: {hosts.source_path} has no such host{did_you_mean(name, host_names)}"
        for name in options.names
        if name not in host_names
    ]
    selected = select_targets(hosts.hosts, options.components or tuple(KubeComponent), options.names)
    if not errors and not selected:
        errors.append("nothing to profile: none of these components runs on these hosts")
    if len(selected) > MAX_PARALLEL_PROFILES:
        errors.append(f"{len(selected)} profiles requested (limit {MAX_PARALLEL_PROFILES}): select hosts with --node")
    if errors:
        raise ConfigError(tuple(errors))
    return selected


def _create_root_dir(root: Path) -> None:
    """Fail on an unwritable directory before the recording starts."""
    try:
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError((f"{root}: {error.strerror}",)) from error


def _open_api(
    hosts: Inventory, servers: ApiServers, targets: tuple[ProfileTarget, ...]
) -> tuple[tuple[ProfileTarget, ...], ApiAccess | str]:
    """Return the targets to record, and the API access or the reason why it is unavailable. etcd needs no API."""
    try:
        kube = open_pinned_cluster(hosts)
        return redirect_to_endpoint(targets, servers), build_api_access(servers, kube, hosts.hosts)
    except (ConfigError, KubeError) as error:
        return targets, str(error)


def build_file_name(target: ProfileTarget, started_unix_s: float) -> str:
    host = quote(target.host.name, safe="")
    return f"{target.component}-{host}-{store.format_stamp(started_unix_s)}.pb.gz"


def classify_result(target: ProfileTarget, result: RawProfile | ProfileProblem, name: str) -> ProfileRecording:
    """Decode the profile now to classify it: an unreadable one is useless later."""
    identity = (target.component, target.host.name)
    if isinstance(result, ProfileProblem):
        state = RecordingState.ABSENT if result.absent else RecordingState.MISSING
        return ProfileRecording(*identity, state, reason=result.reason, remedy=result.remedy)
    try:
        decode_profile(result.data)
    except EmptyProfileError:
        return ProfileRecording(*identity, RecordingState.IDLE, version=result.version)
    except ProfileError as error:
        return ProfileRecording(*identity, RecordingState.MISSING, reason=str(error), version=result.version)
    return ProfileRecording(*identity, RecordingState.RECORDED, name, version=result.version)


@dataclass(frozen=True, slots=True)
class StoredCollection:
    """A collection and its directory."""

    folder: Path
    collection: ProfileCollection

    def has_profile(self, component: KubeComponent, hosts: Collection[str]) -> bool:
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

    def merge_hosts(self, component: KubeComponent, hosts: Collection[str]) -> NamedProfile:
        """Merge the component's profiles on `hosts`. Idle hosts count toward the duration."""
        recordings = {host: self.collection.get_recordings(component)[host] for host in hosts}
        idle = sum(recording.state is RecordingState.IDLE for recording in recordings.values())
        idle_ns = idle * self.collection.seconds * 10**9
        return NamedProfile(str(self.folder), merge_profiles(read_profiles(self.folder, recordings), idle_ns))

    def describe_versions(self, component: KubeComponent, hosts: Collection[str]) -> str:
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
