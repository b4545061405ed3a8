import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stressor.profiles.decode import Profile, Stack
from stressor.profiles.names import printable


@dataclass(frozen=True, slots=True)
class Spent:
    """A function's self and cumulative CPU time in ns (`flat` and `cum` in `go tool pprof`)."""

    self_ns: int = 0
    cumulative_ns: int = 0


def by_function(stacks: Mapping[Stack, int]) -> dict[str, Spent]:
    """A recursive function counts once per sample. Callers are ordered before their exclusive callees."""
    inner: dict[str, int] = {}
    whole: dict[str, int] = {}
    for stack, spent_ns in stacks.items():
        inner[stack[-1]] = inner.get(stack[-1], 0) + spent_ns
        for name in dict.fromkeys(stack):
            whole[name] = whole.get(name, 0) + spent_ns
    return {name: Spent(inner.get(name, 0), spent_ns) for name, spent_ns in whole.items()}


def folded(profile: Profile) -> Iterator[str]:
    """Yield `outer;inner 12` lines with sample counts, as stackcollapse-go.pl writes them for flamegraph.pl.

    A semicolon in a name becomes a comma.
    """
    for stack, spent_ns in sorted(profile.stacks.items()):
        names = ";".join(printable(name).replace(";", ",") for name in stack)
        yield f"{names} {round(spent_ns / profile.period_ns)}"


def speedscope(profiles: Mapping[str, Profile], exporter: str) -> str:
    """Render named profiles for https://www.speedscope.app, which also works offline.

    The format is file-format-schema.json in npm's speedscope.
    """
    frames: dict[str, int] = {}
    views = [_view(name, profile, frames) for name, profile in profiles.items()]
    document = {
        "$schema": "https://www.speedscope.app/file-format-schema.json",
        "exporter": exporter,
        "shared": {"frames": [{"name": printable(name)} for name in frames]},
        "profiles": views,
    }
    return json.dumps(document) + "\n"


def _view(name: str, profile: Profile, frames: dict[str, int]) -> dict[str, object]:
    """Also adds new functions to `frames`."""
    ordered = sorted(profile.stacks.items())
    return {
        "type": "sampled",
        "name": printable(name),
        "unit": "nanoseconds",
        "startValue": 0,
        "endValue": profile.busy_ns,
        "samples": [[frames.setdefault(one, len(frames)) for one in stack] for stack, _ in ordered],
        "weights": [spent_ns for _, spent_ns in ordered],
    }
