"""Profiled components, and collections of profiles that were recorded at the same time.

A collection is a directory with the raw profiles and INDEX_FILE, which describes each of them.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, TypeVar, get_origin

from stressor import userfile, wire
from stressor.errors import ProfileError
from stressor.profiles.components import Component
from stressor.profiles.decode import MOST_STACKS, Profile, Stack

T = TypeVar("T", "ProfileCollection", "ProfileRecording")

LISTING = "collection.json"
SCHEMA = 1
NO_SAMPLES = "no samples"
"""The start of the decoder's error for a program that used no CPU time."""
MOST_MERGED_STACKS = 4 * MOST_STACKS
"""For all hosts together. The stacks of one program repeat from host to host."""


class State(StrEnum):
    """The result for one component on one host.

    IDLE: it used no CPU time, like a scheduler that is not the leader. ABSENT: it does not run there.
    """

    RECORDED = "recorded"
    IDLE = "idle"
    ABSENT = "absent"
    MISSING = "missing"


@wire.names("component host state file why remedy version")
@dataclass(frozen=True, slots=True)
class Recording:
    """The result of profiling one component on one host.

    `file` is the profile's name in the directory. Without one, `reason` and `remedy` explain why. An empty `version` is
    unknown.
    """

    component: Component
    host: str
    state: State
    file: str = ""
    why: str = ""
    remedy: str = ""
    version: str = ""


@wire.names("cluster began_unix_s seconds run phase recordings")
@dataclass(frozen=True, slots=True)
class Collection:
    """Profiles recorded together, each for `seconds`.

    `run` was active on this machine at the time, and `phase` is the one that was waited for. Both may be empty.
    """

    cluster: str
    began_unix_s: float
    seconds: int
    run: str
    phase: str
    recordings: tuple[Recording, ...]

    def of(self, component: Component) -> dict[str, Recording]:
        """Return the component's recordings by host."""
        return {one.host: one for one in self.recordings if one.component is component}

    @property
    def lacking(self) -> tuple[Component, ...]:
        """The components that lack an expected profile on some host, or that run on no host."""
        components = dict.fromkeys(one.component for one in self.recordings)
        return tuple(one for one in components if _lacks(self.of(one).values()))


def _lacks(recordings: Iterable[Recording]) -> bool:
    states = {one.state for one in recordings}
    return State.MISSING in states or states == {State.ABSENT}


def as_json(collection: Collection) -> str:
    """Serialize to the content of INDEX_FILE."""
    return json.dumps({"schema": SCHEMA, **wire.to_dict(collection)}, indent=2) + "\n"


def parse(text: str) -> Collection:
    """Parse the content of INDEX_FILE. Raises ProfileError if it is invalid."""
    try:
        said = userfile.parse_json(text)
        if said.pop("schema") != SCHEMA:
            raise ProfileError(f"{LISTING} was written by another version of stressor")
        recordings = tuple(map(_recording, said.pop("recordings")))
        return _typed(wire.from_dict(Collection, {**said, "recordings": recordings}))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ProfileError(f"{LISTING} is damaged: {type(error).__name__}") from error


def _recording(said: dict[str, Any]) -> Recording:
    kinds = {"component": Component(said["component"]), "state": State(said["state"])}
    return _typed(wire.from_dict(Recording, {**said, **kinds}))


def _typed(made: T) -> T:
    """Return `record` if every field has its declared type. Raises TypeError."""
    for field in wire.get_fields(type(made)):
        expected = get_origin(field.annotation) or field.annotation
        if not isinstance(getattr(made, field.attribute), expected):
            raise TypeError(field.key)
    return made


def merged(profiles: Iterable[Profile], idle_ns: int = 0) -> Profile:
    """Merge a component's profiles from several hosts; shares of a core become their mean.

    `idle_ns` is the recording time of hosts that used no CPU. Raises ProfileError for too many stacks.
    """
    stacks: dict[Stack, int] = {}
    ends: list[Profile] = []
    for one in profiles:
        for stack, spent_ns in one.stacks.items():
            stacks[stack] = stacks.get(stack, 0) + spent_ns
        if len(stacks) > MOST_MERGED_STACKS:
            raise ProfileError(f"more than {MOST_MERGED_STACKS} distinct stacks: compare fewer hosts")
        ends.append(Profile({}, one.period_ns, one.duration_ns, one.began_ns))
    lasted = [one.duration_ns for one in ends if one.duration_ns is not None]
    began = [one.began_ns for one in ends if one.began_ns is not None]
    return Profile(
        stacks,
        max(one.period_ns for one in ends),
        sum(lasted) + idle_ns if len(lasted) == len(ends) else None,
        min(began, default=None),
    )


def versions(recordings: Iterable[Recording]) -> tuple[str, ...]:
    """Return the distinct known versions, sorted."""
    return tuple(sorted({one.version for one in recordings if one.version}))


def common(before: Collection, after: Collection, component: Component) -> Iterator[str]:
    """Yield the hosts with a result in both collections. Idle and absent count, because leaders change."""
    old, new = before.of(component), after.of(component)
    for host in old:
        if host in new and State.MISSING not in (old[host].state, new[host].state):
            yield host
