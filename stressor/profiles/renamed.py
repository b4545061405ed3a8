"""Each version of a program renames functions, moves them to other packages or renumbers closures. Undetected, these
would look like the largest changes."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import islice

from stressor.profiles.change import LEAST, Pair
from stressor.profiles.decode import Profile, Stack
from stressor.profiles.stacks import by_function

MOST = 500
"""Only a malicious profile has more significant candidates."""


def renamed(before: Profile, after: Profile, scale: Pair) -> dict[str, str]:
    """Map old function names to new ones.

    A match is a removed function and a new one with the same caller and, within noise, the same CPU time. It may be a
    rewrite instead; neither is a regression. Matches that sampling noise explains are left out.
    """
    gone, new = _only(before, after), _only(after, before)
    callers_before, callers_after = _callers(before.stacks, gone), _callers(after.stacks, new)
    found: dict[str, str] = {}
    # Callers come first, so that a renamed callee of a renamed caller is recognized.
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
            # Prefer a function that only moved to another package.
            best = min(alike, key=lambda old: (not old.endswith(own), abs(gone[old] - now_ns)))
            found[best] = name
    return {old: name for old, name in found.items() if scale.change(gone[old], 0) or scale.change(0, new[name])}


def with_names(profile: Profile, names: Mapping[str, str]) -> Profile:
    stacks = {tuple(names.get(one, one) for one in way): ns for way, ns in profile.stacks.items()}
    return replace(profile, stacks=stacks)


def _only(one: Profile, other: Profile) -> dict[str, int]:
    """Return the CPU time of the significant functions that only `profile` has, callers first."""
    known = {name for stack in other.stacks for name in stack}
    least_ns = LEAST * one.busy_ns
    found = (
        (name, spent.cumulative_ns)
        for name, spent in by_function(one.stacks).items()
        if name not in known and spent.cumulative_ns > least_ns
    )
    return dict(islice(found, MOST))


def _callers(stacks: Iterable[Stack], names: Iterable[str]) -> dict[str, set[str]]:
    """Return the direct callers of each function. A root frame has the caller ""."""
    found: dict[str, set[str]] = {name: set() for name in names}
    for stack in stacks:
        for caller, name in zip(("", *stack), stack, strict=False):
            if name in found:
                found[name].add(caller)
    return found
