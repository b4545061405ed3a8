"""Functions that have another name in the second of two profiles.

With each version of a program some are renamed, moved to another package or, if they have no name
of their own, counted anew. They would look like the largest changes of all.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import islice

from stressor.profiles.change import LEAST, Pair
from stressor.profiles.decode import Profile, Stack
from stressor.profiles.stacks import by_function

MOST = 500
"""How many are looked for: only hostile profiles have more that matter."""


def renamed(before: Profile, after: Profile, scale: Pair) -> dict[str, str]:
    """New names by old ones: a function has gone, and a new one that the same function calls takes
    as much, but for chance. It may as well be a rewritten one: neither made anything slower. Where
    chance explains that only one of the profiles has it, nothing is told."""
    gone, new = _only(before, after), _only(after, before)
    callers_before, callers_after = _callers(before.stacks, gone), _callers(after.stacks, new)
    found: dict[str, str] = {}
    # Callers come first, so that what they call is recognized when they have a new name, too.
    for name, now_ns in new.items():
        alike = [
            old
            for old, was_ns in gone.items()
            if old not in found
            and any(found.get(one, one) in callers_after[name] for one in callers_before[old])
            and not scale.change(was_ns, now_ns)
        ]
        if alike:
            own = name.rpartition(".")[2]
            # One that has only moved to another package keeps its own name.
            best = min(alike, key=lambda old: (not old.endswith(own), abs(gone[old] - now_ns)))
            found[best] = name
    return {old: name for old, name in found.items() if scale.change(gone[old], 0) or scale.change(0, new[name])}


def with_names(profile: Profile, names: Mapping[str, str]) -> Profile:
    """The profile with other names for some functions."""
    stacks = {tuple(names.get(one, one) for one in way): ns for way, ns in profile.stacks.items()}
    return replace(profile, stacks=stacks)


def _only(one: Profile, other: Profile) -> dict[str, int]:
    """CPU time of functions that only `one` has, callers first, but for those that hardly count."""
    known = {name for stack in other.stacks for name in stack}
    least_ns = LEAST * one.busy_ns
    found = (
        (name, spent.cumulative_ns)
        for name, spent in by_function(one.stacks).items()
        if name not in known and spent.cumulative_ns > least_ns
    )
    return dict(islice(found, MOST))


def _callers(stacks: Iterable[Stack], names: Iterable[str]) -> dict[str, set[str]]:
    """Who calls these functions directly; an empty name where nobody does."""
    found: dict[str, set[str]] = {name: set() for name in names}
    for stack in stacks:
        for caller, name in zip(("", *stack), stack, strict=False):
            if name in found:
                found[name].add(caller)
    return found
