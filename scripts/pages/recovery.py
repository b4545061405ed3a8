"""Generate docs/recovery-evidence.md from docs/evidence/recovery.json."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

from scripts.pages.results import format_provenance

HEAD = """\
# Recovery: the evidence

{provenance}
This page is generated; do not edit.

The times are from real recoveries on the [lab](lab.md): three Kubernetes nodes lose their quorum,
and `stressor recover --confirm` runs once. The clock runs from that command to the first
linearizable read from inside a node. *stressor's part* ends with the last command on a host; the
rest is etcd's start-up. After each recovery, a key written before it was present, all members had
the same data, and their data directories were unchanged. *Rolling restart* is what many playbooks
do: stop, kill and start one host at a time. In the original outage, manual recovery took 75 minutes.

| Kubernetes | Fault | Levels | Runs | Median time to quorum | Slowest | stressor's part | Rolling restart |
|---|---|---|---|---|---|---|---|
"""
_NAMES = {"rke2": "RKE2 imitation"}


def render(document: Mapping[str, Any]) -> str:
    """Render the page for an evidence document."""
    seen = document["figures"]["recoveries"]
    head = HEAD.format(provenance=format_provenance("recovery", document))
    return head + "\n".join(_rows(seen)) + "\n"


def _rows(seen: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    for flavour, loss in dict.fromkeys((one["flavour"], one["loss"]) for one in seen):
        mine = [one for one in seen if (one["flavour"], one["loss"]) == (flavour, loss)]
        ours = [one for one in mine if one["by"] == "recover"]
        times_s = [one["quorum_s"] for one in ours]
        own_s = max(one["own_s"] for one in ours)
        rungs = ", ".join(sorted({rung for one in ours for rung in one["rungs"]}))
        others = [_serial(one["quorum_s"]) for one in mine if one["by"] != "recover"]
        name = _NAMES.get(flavour, flavour)
        yield (
            f"| {name} | {loss} | {rungs} | {len(ours)} | {median(times_s):.0f} s "
            f"| {max(times_s):.0f} s | {own_s:.0f} s | {', '.join(others) or '-'} |"
        )


def _serial(quorum_s: float | None) -> str:
    return "no quorum" if quorum_s is None else f"{quorum_s:.0f} s"
