"""The measured parts of docs/reliability.md and docs/scale.md, from docs/evidence/."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.section import placed
from stressor.report.markdown import table
from tests.evidence.sources import ROOT


def _sim(seen: dict[str, Any]) -> Iterator[str]:
    yield f"**{seen['seeds']:,} seeds** in {seen['took_s'] / 60:.0f} min; none broke an invariant."
    yield f"Their ends: {'; '.join(f'{end}: {n:,}' for end, n in sorted(seen['ends'].items()))}.\n"
    yield from table(("Bug put into the decider", "Caught by"), list(seen["mutants"].items()))


def _scale(seen: dict[str, Any]) -> Iterator[str]:
    head = ("Hosts", "Length", "CPU, of a core", "Journal, an hour", "State of the decider")
    yield from table(head, [_cost(**one) for one in seen["costs"]])
    report = seen["report"]
    yield f"\n`stressor report` of an hour of 10 hosts: {report['cpu_s']:.0f} s of CPU,"
    yield f"{report['memory_bytes'] / 2**20:.0f} MiB of memory."


def _cost(
    hosts: int, length_s: int, cores: float, journal_bytes: int, state_bytes: int
) -> list[str]:
    length = f"{length_s} s" if length_s < 3600 else f"{length_s // 3600} h"
    journal = f"{journal_bytes / length_s * 3600 / 2**20:,.0f} MiB"
    return [f"{hosts:,}", length, f"{cores:.1%}", journal, f"{state_bytes / 1024:.1f} KiB"]


def _page(seen: dict[str, Any]) -> Iterator[str]:
    yield f"An hour of 10 hosts, all signals as noise: {seen['size_bytes'] / 2**20:.2f} MiB,"
    yield f"first paint in Chromium on two cores after {seen['first_paint_s']:.2f} s,"
    yield f"{len(seen['requests'])} requests, {len(seen['violations'])} findings of axe."


SECTIONS = {"sim": ("reliability", _sim), "scale": ("scale", _scale), "page": ("watch", _page)}


def page(name: str) -> tuple[Path, str]:
    """The page that shows the evidence `name`, and how it has to read."""
    stem, lines = SECTIONS[name]
    evidence = json.loads((ROOT / "docs" / "evidence" / f"{name}.json").read_text())
    made = f"\nMeasured {evidence['date']} by `make evidence-{name}`.\n"
    path = ROOT / "docs" / f"{stem}.md"
    text = placed(path.read_text(), name, "\n".join((*lines(evidence["figures"]), made)))
    assert text is not None, f"{path} has no place for it"
    return path, text


def write(name: str) -> None:
    path, text = page(name)
    path.write_text(text)
