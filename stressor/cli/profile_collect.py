"""Collect and store CPU profiles at the right moment of a run, and compare stored collections."""

import os
import shlex
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from stressor.cli.profile_when import find_active_run, wait_for_phase_load
from stressor.cluster.connect import load_inventory_credentials, open_pinned_cluster
from stressor.config.settings import load_settings
from stressor.config.yaml_loader import did_you_mean
from stressor.engine import profile_folder
from stressor.engine.api_page import ApiAccess, build_api_access
from stressor.engine.profiling import ProfileRecorder, ProfileTarget, RawProfile, select_targets
from stressor.errors import ConfigError, KubeError, ProfileError
from stressor.inventory.loader import open_inventory
from stressor.model import Inventory
from stressor.profiles.collection import NO_SAMPLES, ProfileCollection, ProfileRecording, RecordingState
from stressor.profiles.components import KubeComponent, ProfileProblem
from stressor.profiles.decode import decode_profile
from stressor.ssh.connect import connect_with_fallback
from stressor.state.lifeline import get_state_dir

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
    root = profile_folder.get_profiles_root(state, hosts.cluster).absolute()
    _create_root_dir(root)
    where = (state, hosts.cluster)
    with wait_for_phase_load(options.phase, *where) if options.phase else nullcontext(find_active_run(*where)) as run:
        started_unix_s = time.time()
        recordings, files = _record_targets(selected, _open_api(hosts), options.seconds, started_unix_s)
    collection = ProfileCollection(hosts.cluster, started_unix_s, options.seconds, run, options.phase, recordings)
    if not files:
        # An empty collection would only displace a useful one.
        return CollectResult(collection)
    folder = profile_folder.store_collection(root, collection, files)
    profile_folder.prune_collections(root)
    return CollectResult(collection, folder, profile_folder.find_previous_collection(root, folder.name, options.phase))


def _record_targets(
    selected: Sequence[ProfileTarget], api: ApiAccess | str, seconds: int, started_unix_s: float
) -> tuple[tuple[ProfileRecording, ...], dict[str, bytes]]:
    """Return the result for each target, and the profiles by file name."""
    recorder = ProfileRecorder(api, lambda host, route: connect_with_fallback(host, route=route), seconds)
    recordings, files = list[ProfileRecording](), dict[str, bytes]()
    for target, result in recorder.record_all(selected):
        name = _build_file_name(target, started_unix_s)
        recordings.append(_classify_result(target, result, name))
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


def _open_api(hosts: Inventory) -> ApiAccess | str:
    """Return the API access, or the reason why it is unavailable. etcd can be profiled without it."""
    try:
        return build_api_access(load_inventory_credentials(hosts), open_pinned_cluster(hosts), hosts.hosts)
    except (ConfigError, KubeError) as error:
        return str(error)


def _build_file_name(target: ProfileTarget, started_unix_s: float) -> str:
    host = quote(target.host.name, safe="")
    return f"{target.component}-{host}-{profile_folder.format_stamp(started_unix_s)}.pb.gz"


def _classify_result(target: ProfileTarget, result: RawProfile | ProfileProblem, name: str) -> ProfileRecording:
    """Decode the profile now to classify it: an unreadable one is useless later."""
    identity = (target.component, target.host.name)
    if isinstance(result, ProfileProblem):
        state = RecordingState.ABSENT if result.absent else RecordingState.MISSING
        return ProfileRecording(*identity, state, reason=result.reason, remedy=result.remedy)
    try:
        decode_profile(result.data)
    except ProfileError as error:
        idle = str(error).startswith(NO_SAMPLES)
        state, reason = (RecordingState.IDLE, "") if idle else (RecordingState.MISSING, str(error))
        return ProfileRecording(*identity, state, reason=reason, version=result.version)
    return ProfileRecording(*identity, RecordingState.RECORDED, name, version=result.version)
