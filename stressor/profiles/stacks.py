import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stressor.profiles.decode import CpuProfile, Stack
from stressor.profiles.names import escape_unprintable


@dataclass(frozen=True, slots=True)
class FunctionTime:
    """A function's self and cumulative CPU time in ns (`flat` and `cum` in `go tool pprof`)."""

    self_ns: int = 0
    cumulative_ns: int = 0


def aggregate_by_function(stacks: Mapping[Stack, int]) -> dict[str, FunctionTime]:
    """A recursive function counts once per sample. Callers are ordered before their exclusive callees."""
    self_ns: dict[str, int] = {}
    cumulative_ns: dict[str, int] = {}
    for stack, spent_ns in stacks.items():
        self_ns[stack[-1]] = self_ns.get(stack[-1], 0) + spent_ns
        for name in dict.fromkeys(stack):
            cumulative_ns[name] = cumulative_ns.get(name, 0) + spent_ns
    return {name: FunctionTime(self_ns.get(name, 0), spent_ns) for name, spent_ns in cumulative_ns.items()}


def format_folded_stacks(profile: CpuProfile) -> Iterator[str]:
    """Yield `outer;inner 12` lines with sample counts, as stackcollapse-go.pl writes them for flamegraph.pl.

    A semicolon in a name becomes a comma.
    """
    for stack, spent_ns in sorted(profile.stacks.items()):
        names = ";".join(escape_unprintable(name).replace(";", ",") for name in stack)
        yield f"{names} {round(spent_ns / profile.period_ns)}"


def render_speedscope(profiles: Mapping[str, CpuProfile], exporter: str) -> str:
    """Render named profiles for https://www.speedscope.app, which also works offline.

    The format is file-format-schema.json in npm's speedscope.
    """
    frames: dict[str, int] = {}
    views = [_build_speedscope_profile(name, profile, frames) for name, profile in profiles.items()]
    document = {
        "$schema": "https://www.speedscope.app/file-format-schema.json",
        "exporter": exporter,
        "shared": {"frames": [{"name": escape_unprintable(name)} for name in frames]},
        "profiles": views,
    }
    return json.dumps(document) + "\n"


def _build_speedscope_profile(name: str, profile: CpuProfile, frames: dict[str, int]) -> dict[str, object]:
    """Also adds new functions to `frames`."""
    ordered = sorted(profile.stacks.items())
    return {
        "type": "sampled",
        "name": escape_unprintable(name),
        "unit": "nanoseconds",
        "startValue": 0,
        "endValue": profile.busy_ns,
        "samples": [[frames.setdefault(function, len(frames)) for function in stack] for stack, _ in ordered],
        "weights": [spent_ns for _, spent_ns in ordered],
    }
