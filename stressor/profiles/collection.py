"""Profiles that were recorded at one time, with what is needed to compare them with another
night's.

A collection is a folder: the profiles as they came, and LISTING, which says what each of them is.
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

T = TypeVar("T", "Collection", "Recording")

LISTING = "collection.json"
SCHEMA = 1
NO_SAMPLES = "no samples"
"""How `decode` refuses the profile of a program that took no CPU time."""
MOST_MERGED_STACKS = 4 * MOST_STACKS
"""Of all hosts together. Those of one program repeat from host to host."""


class State(StrEnum):
    """What came of one component on one host. IDLE: it took no CPU time, as a scheduler that does
    not lead may. ABSENT: it does not run there."""

    RECORDED = "recorded"
    IDLE = "idle"
    ABSENT = "absent"
    MISSING = "missing"


@wire.names("component host state file why remedy version")
@dataclass(frozen=True, slots=True)
class Recording:
    """`file` is a name in the folder, where there is a profile; else `why` there is none, and
    `remedy`. An empty version is not known."""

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
    """`seconds` is how long each was recorded. `run` is what this machine had running meanwhile,
    and `phase` whose load was waited for; empty: none that is known."""

    cluster: str
    began_unix_s: float
    seconds: int
    run: str
    phase: str
    recordings: tuple[Recording, ...]

    def of(self, component: Component) -> dict[str, Recording]:
        """Its recordings, by host."""
        return {one.host: one for one in self.recordings if one.component is component}

    @property
    def lacking(self) -> tuple[Component, ...]:
        """Components of which some host has no profile that should have one, or none runs at
        all."""
        components = dict.fromkeys(one.component for one in self.recordings)
        return tuple(one for one in components if _lacks(self.of(one).values()))


def _lacks(recordings: Iterable[Recording]) -> bool:
    states = {one.state for one in recordings}
    return State.MISSING in states or states == {State.ABSENT}


def as_json(collection: Collection) -> str:
    """The text of LISTING."""
    return json.dumps({"schema": SCHEMA, **wire.to_dict(collection)}, indent=2) + "\n"


def parse(text: str) -> Collection:
    """What `as_json` has written. Raises ProfileError for anything else."""
    try:
        said = userfile.parse_json(text)
        if said.pop("schema") != SCHEMA:
            raise ProfileError(f"{LISTING} is of another version of stressor")
        recordings = tuple(map(_recording, said.pop("recordings")))
        return _typed(wire.from_dict(Collection, {**said, "recordings": recordings}))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ProfileError(f"{LISTING} is damaged: {type(error).__name__}") from error


def _recording(said: dict[str, Any]) -> Recording:
    kinds = {"component": Component(said["component"]), "state": State(said["state"])}
    return _typed(wire.from_dict(Recording, {**said, **kinds}))


def _typed(made: T) -> T:
    """What was `made`, if each field is what it says: JSON may hold anything. Raises TypeError."""
    for field in wire.get_fields(type(made)):
        expected = get_origin(field.annotation) or field.annotation
        if not isinstance(getattr(made, field.attribute), expected):
            raise TypeError(field.key)
    return made


def merged(profiles: Iterable[Profile], idle_ns: int = 0) -> Profile:
    """One profile of a component on several hosts: shares of a core are their mean then. `idle_ns`:
    how long others were recorded that took no CPU time. Raises ProfileError for too many."""
    stacks: dict[Stack, int] = {}
    ends: list[Profile] = []
    for one in profiles:
        for stack, spent_ns in one.stacks.items():
            stacks[stack] = stacks.get(stack, 0) + spent_ns
        if len(stacks) > MOST_MERGED_STACKS:
            raise ProfileError(f"more than {MOST_MERGED_STACKS} different stacks: compare fewer")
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
    """Those that are known, each once."""
    return tuple(sorted({one.version for one in recordings if one.version}))


def common(before: Collection, after: Collection, component: Component) -> Iterator[str]:
    """Hosts of which both collections know what the component did. Who leads may have changed: that
    it was idle or not there is knowledge, too."""
    old, new = before.of(component), after.of(component)
    for host in old:
        if host in new and State.MISSING not in (old[host].state, new[host].state):
            yield host
