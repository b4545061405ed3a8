"""Collect and store CPU profiles at the right moment of a run, and compare stored collections."""

import os
import shlex
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from stressor.cli.clusters import load_inventory_credentials
from stressor.cli.inventories import open_inventory
from stressor.cli.profile_when import load_of, run_on
from stressor.cli.psi_cluster import pinned
from stressor.config.settings import settings
from stressor.config.yamlfile import did_you_mean
from stressor.engine import profile_folder
from stressor.engine.api_page import Api, api_of
from stressor.engine.profiling import Profiled, Recorder, Target, targets
from stressor.errors import ConfigError, KubeError, ProfileError
from stressor.lifeline import get_state_dir
from stressor.model import Inventory
from stressor.profiles.collection import NO_SAMPLES, Collection, Recording, State
from stressor.profiles.components import Component, Problem
from stressor.profiles.decode import decode
from stressor.remote.connect import connect_with_fallback

MOST = 64
"""Profiles recorded at once. Each may take 8 MiB of memory until it is written."""


@dataclass(frozen=True, slots=True)
class Collected:
    """A collection, its directory (None if nothing was recorded), and the previous one's, if any."""

    collection: Collection
    folder: Path | None = None
    earlier: Path | None = None

    @property
    def following(self) -> str | None:
        """A diff with the previous collection, or else a command that shows a profile."""
        if self.folder is None:
            return None
        if self.earlier is not None:
            return shlex.join(("stressor", "profile", "diff", str(self.earlier), str(self.folder)))
        file = next(one.file for one in self.collection.recordings if one.file)
        return shlex.join(("stressor", "profile", "show", str(self.folder / file)))


@dataclass(frozen=True, slots=True)
class Asked:
    """Record `components` on the hosts in `names` (empty: all) for `seconds`, under the load of `phase` if set."""

    components: Sequence[Component]
    names: Sequence[str]
    seconds: int
    phase: str = ""


def collect(inventory: str | None, asked: Asked) -> Collected:
    """Record profiles and store them in the state directory.

    Raises ConfigError, or Refused while a run is being stopped.
    """
    hosts = open_inventory(settings(os.environ, inventory_flag=inventory).inventory_path)
    wanted, state = _targets(hosts, asked), get_state_dir(os.environ)
    root = profile_folder.root_of(state, hosts.cluster).absolute()
    _make(root)
    where = (state, hosts.cluster)
    with load_of(asked.phase, *where) if asked.phase else nullcontext(run_on(*where)) as run:
        began_unix_s = time.time()
        recordings, files = _recorded(wanted, _api(hosts), asked.seconds, began_unix_s)
    collection = Collection(hosts.cluster, began_unix_s, asked.seconds, run, asked.phase, recordings)
    if not files:
        # An empty collection would only displace a useful one.
        return Collected(collection)
    folder = profile_folder.store(root, collection, files)
    profile_folder.trim(root)
    return Collected(collection, folder, profile_folder.earlier(root, folder.name, asked.phase))


def _recorded(
    wanted: Sequence[Target], api: Api | str, seconds: int, began_unix_s: float
) -> tuple[tuple[Recording, ...], dict[str, bytes]]:
    """Return the result for each target, and the profiles by file name."""
    recorder = Recorder(api, lambda host, route: connect_with_fallback(host, route=route), seconds)
    recordings, files = list[Recording](), dict[str, bytes]()
    for target, found in recorder.all(wanted):
        name = _name(target, began_unix_s)
        recordings.append(_recording(target, found, name))
        if recordings[-1].state is State.RECORDED and isinstance(found, Profiled):
            files[name] = found.data
    return tuple(recordings), files


def _targets(hosts: Inventory, asked: Asked) -> tuple[Target, ...]:
    """Raises ConfigError for unknown hosts, no targets, or too many."""
    known = [host.name for host in hosts.hosts]
    mistakes = [
        f"--node {name}: {hosts.source_path} has no such host{did_you_mean(name, known)}"
        for name in asked.names
        if name not in known
    ]
    found = targets(hosts.hosts, asked.components or tuple(Component), asked.names)
    if not mistakes and not found:
        mistakes.append("nothing to profile: none of these components runs on these hosts")
    if len(found) > MOST:
        mistakes.append(f"{len(found)} profiles requested (limit {MOST}): select hosts with --node")
    if mistakes:
        raise ConfigError(tuple(mistakes))
    return found


def _make(root: Path) -> None:
    """Fail on an unwritable directory before the recording starts."""
    try:
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError((f"{root}: {error.strerror}",)) from error


def _api(hosts: Inventory) -> Api | str:
    """Return the API access, or the reason why it is unavailable. etcd can be profiled without it."""
    try:
        return api_of(load_inventory_credentials(hosts), pinned(hosts), hosts.hosts)
    except (ConfigError, KubeError) as error:
        return str(error)


def _name(target: Target, began_unix_s: float) -> str:
    host = quote(target.host.name, safe="")
    return f"{target.component}-{host}-{profile_folder.stamp(began_unix_s)}.pb.gz"


def _recording(target: Target, found: Profiled | Problem, name: str) -> Recording:
    """Decode the profile now to classify it: an unreadable one is useless later."""
    who = (target.component, target.host.name)
    if isinstance(found, Problem):
        state = State.ABSENT if found.absent else State.MISSING
        return Recording(*who, state, why=found.why, remedy=found.remedy)
    try:
        decode(found.data)
    except ProfileError as error:
        idle = str(error).startswith(NO_SAMPLES)
        state, why = (State.IDLE, "") if idle else (State.MISSING, str(error))
        return Recording(*who, state, why=why, version=found.version)
    return Recording(*who, State.RECORDED, name, version=found.version)
