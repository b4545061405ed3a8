import shlex
from collections.abc import Collection as Names
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from stressor.engine.profile_folder import around, load, profiles, root_of, stamp
from stressor.errors import ConfigError, ProfileError
from stressor.profiles.change import pair
from stressor.profiles.collection import Collection, State, common, merged, versions
from stressor.profiles.components import Component
from stressor.report.collected import Compared
from stressor.report.lines import moment
from stressor.report.profiles import Named, difference, drawing_command


@dataclass(frozen=True, slots=True)
class Night:
    """A collection and its directory."""

    folder: Path
    collection: Collection

    def has(self, component: Component, hosts: Names[str]) -> bool:
        found = self.collection.of(component)
        return any(found[host].state is State.RECORDED for host in hosts if host in found)

    def lack(self, component: Component) -> str:
        """Return why the component has no profile at all, or empty if it has one."""
        found = self.collection.of(component)
        if self.has(component, found):
            return ""
        idle = any(one.state is State.IDLE for one in found.values())
        other = "it used no CPU time" if idle else "it was not selected"
        why = next((one.why for one in found.values() if one.why), other)
        return f"no profile in {self.folder}: {why}"

    def together(self, component: Component, hosts: Names[str]) -> Named:
        """Merge the component's profiles on `hosts`. Idle hosts count toward the duration."""
        side = {host: self.collection.of(component)[host] for host in hosts}
        idle = sum(one.state is State.IDLE for one in side.values())
        idle_ns = idle * self.collection.seconds * 10**9
        return Named(str(self.folder), merged(profiles(self.folder, side), idle_ns))

    def version(self, component: Component, hosts: Names[str]) -> str:
        """Return the component's versions on `hosts`, comma-separated; empty if unknown."""
        found = self.collection.of(component)
        return ", ".join(versions(found[host] for host in hosts))


def open_night(folder: Path) -> Night:
    """Raises ProfileError."""
    return Night(folder, load(folder))


def compared(before: Night, after: Night) -> tuple[Compared, ...]:
    """Compare each component that either collection has. Raises ProfileError if none can be compared."""
    found = tuple(
        _compared(before, after, component)
        for component in Component
        if not (before.lack(component) and after.lack(component))
    )
    if all(one.difference is None for one in found):
        why = "; ".join(one.why for one in found) or "no profiles"
        raise ProfileError(f"{before.folder} and {after.folder} cannot be compared: {why}")
    return found


def together(before: Night, after: Night, component: Component) -> tuple[Named, Named]:
    """Merge a component's profiles over the hosts common to both collections. Raises ProfileError."""
    hosts = _shared(before, after, component)
    return before.together(component, hosts), after.together(component, hosts)


def _compared(before: Night, after: Night, component: Component) -> Compared:
    try:
        hosts = _shared(before, after, component)
    except ProfileError as error:
        return Compared(component, why=str(error))
    old, new = together(before, after, component)
    nights = before.collection.of(component), after.collection.of(component)
    missing = {host for one in nights for host in one if one[host].state is State.MISSING}
    ran = [host for host in hosts if any(one[host].state is not State.ABSENT for one in nights)]
    return Compared(
        component,
        tuple(ran),
        tuple(sorted(missing)),
        (before.version(component, hosts), after.version(component, hosts)),
        difference(old, new, pair(old.profile, new.profile)),
    )


def _shared(before: Night, after: Night, component: Component) -> tuple[str, ...]:
    """Return the hosts with a result in both collections. Raises ProfileError if either has no profile."""
    for one in (before, after):
        if lack := one.lack(component):
            raise ProfileError(f"{component}: {lack}")
    hosts = tuple(common(before.collection, after.collection, component))
    if not (before.has(component, hosts) and after.has(component, hosts)):
        raise ProfileError(f"{component}: no host has a profile in both directories")
    return hosts


def detail_command(found: Sequence[Compared]) -> str:
    """Build the command that shows and draws the first component in detail."""
    for one in sorted(found, key=lambda one: not one.slower):
        if one.difference is not None:
            return drawing_command(one.difference, "--component", one.component)
    raise ValueError("nothing was compared")


def nights(state: Path, cluster: str | None, unix_s: float, phase: str | None) -> tuple[Path, Path]:
    """Return the last collection before `unix_s` and the first one since. Raises ConfigError if there are none.

    Both were recorded under the load of `phase`, or of the same phase if it is None.
    """
    root = _only_root(state) if cluster is None else root_of(state, cluster)
    found = around(root, stamp(unix_s), phase) if root.is_dir() else None
    if found is None:
        load_ = "the same load" if phase is None else f"the load of phase {phase}"
        why = f"no profiles were recorded under {load_} both before and after {moment(unix_s)}"
        raise ConfigError((f"{root}: {why}",))
    return found


def _only_root(state: Path) -> Path:
    """Return the profile directory of the only cluster that has one. Raises ConfigError."""
    roots = sorted(path for path in (state / "profiles").glob("*") if path.is_dir())
    if len(roots) != 1:
        lines = (f"  --cluster {shlex.quote(unquote(path.name))}" for path in roots)
        several = "several clusters have profiles. Choose one:"
        why = several if roots else f"no profiles in {state}. Run `stressor profile collect` first."
        raise ConfigError((why, *lines))
    return roots[0]
