"""Each version of a program renames functions, moves them to other packages or renumbers closures. Undetected, these
would look like the largest changes."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import islice

from stressor.profiles.change import MIN_CHANGE, ProfileScale
from stressor.profiles.decode import CpuProfile, Stack
from stressor.profiles.stacks import aggregate_by_function

MAX_RENAME_CANDIDATES = 500
"""Only a malicious profile has more significant candidates."""


def detect_renames(before: CpuProfile, after: CpuProfile, scale: ProfileScale) -> dict[str, str]:
    """Map old function names to new ones.

    A match is a removed function and a new one with the same caller and, within noise, the same CPU time. It may be a
    rewrite instead; neither is a regression. Matches that sampling noise explains are left out.
    """
    removed, new = _find_exclusive_functions(before, after), _find_exclusive_functions(after, before)
    callers_before, callers_after = _find_callers(before.stacks, removed), _find_callers(after.stacks, new)
    renames: dict[str, str] = {}
    # Callers come first, so that a renamed callee of a renamed caller is recognized.
    for name, now_ns in new.items():
        candidates = [
            old
            for old, was_ns in removed.items()
            if old not in renames
            and any(renames.get(caller, caller) in callers_after[name] for caller in callers_before[old])
            and not scale.compute_change(was_ns, now_ns)
        ]
        if candidates:
            base_name = name.rpartition(".")[2]
            # Prefer a function that only moved to another package.
            best = min(candidates, key=lambda old: (not old.endswith(base_name), abs(removed[old] - now_ns)))
            renames[best] = name
    return {
        old: name
        for old, name in renames.items()
        if scale.compute_change(removed[old], 0) or scale.compute_change(0, new[name])
    }


def apply_renames(profile: CpuProfile, names: Mapping[str, str]) -> CpuProfile:
    stacks = {tuple(names.get(name, name) for name in stack): ns for stack, ns in profile.stacks.items()}
    return replace(profile, stacks=stacks)


def _find_exclusive_functions(profile: CpuProfile, other: CpuProfile) -> dict[str, int]:
    """Return the CPU time of the significant functions that only `profile` has, callers first."""
    other_names = {name for stack in other.stacks for name in stack}
    min_ns = MIN_CHANGE * profile.busy_ns
    exclusive = (
        (name, spent.cumulative_ns)
        for name, spent in aggregate_by_function(profile.stacks).items()
        if name not in other_names and spent.cumulative_ns > min_ns
    )
    return dict(islice(exclusive, MAX_RENAME_CANDIDATES))


def _find_callers(stacks: Iterable[Stack], names: Iterable[str]) -> dict[str, set[str]]:
    """Return the direct callers of each function. A root frame has the caller ""."""
    callers: dict[str, set[str]] = {name: set() for name in names}
    for stack in stacks:
        for caller, name in zip(("", *stack), stack, strict=False):
            if name in callers:
                callers[name].add(caller)
    return callers
