"""Recorded profiles. The README.md next to them describes how they were made."""

import re
from collections import Counter
from dataclasses import replace
from functools import cache
from random import Random

from stressor.measure.profiling.diff import FunctionTime
from stressor.measure.profiling.model import KubeComponent
from stressor.measure.profiling.pprof import CpuProfile, decode_profile
from stressor.measure.profiling.shares import ProfileShares, summarize_profile
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "profiles"
_ROW = re.compile(r" *([\d.]+m?s|0) +[\d.]+% +[\d.]+% +([\d.]+m?s|0) +[\d.]+% +(.*?)( \((?:partial-)?inline\))?")


@cache
def load_recorded_profile(name: str) -> CpuProfile:
    return decode_profile((FIXTURES / f"{name}.pb.gz").read_bytes())


def load_kubelet_shares(version: str) -> ProfileShares:
    """`version` is 1.32.3, 1.33.4 (with the regression) or 1.34.3."""
    return summarize_profile(KubeComponent.KUBELET, load_recorded_profile(f"kubelet-{version}"))


def draw_kubelet_shares(version: str, samples: int, random: Random) -> ProfileShares:
    """Return what another recording of that kubelet could be, with sampling error alone."""
    return draw_shares(load_recorded_profile(f"kubelet-{version}"), samples, random)


def draw_shares(profile: CpuProfile, samples: int, random: Random) -> ProfileShares:
    """Resample a kubelet's profile."""
    counts = Counter(random.choices(list(profile.stacks), list(profile.stacks.values()), k=samples))
    stacks = {stack: count * profile.period_ns for stack, count in counts.items()}
    return summarize_profile(KubeComponent.KUBELET, replace(profile, stacks=stacks))


def load_pprof_top(name: str) -> dict[str, FunctionTime]:
    """Parse the recorded output of `go tool pprof -top`."""
    lines = (FIXTURES / f"{name}.top.txt").read_text().splitlines()
    rows = [row for row in map(_ROW.fullmatch, lines) if row is not None]
    return {row[3]: FunctionTime(_parse_ns(row[1]), _parse_ns(row[2])) for row in rows}


def _parse_ns(text: str) -> int:
    return round(float(text.rstrip("ms")) * (1e6 if text.endswith("ms") else 1e9))
