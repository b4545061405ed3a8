"""docs/recovery-evidence.md, made from docs/evidence/recovery.json."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

from scripts.pages.results import format_provenance

HEAD = """\
# Recovery: the evidence

{provenance}
This page is generated; do not edit.

Each figure is from real recoveries on the [lab](lab.md): three nodes of Kubernetes, their quorum
lost, then one `stressor recover --confirm`. The clock runs from that command to the first read that
needs a quorum, asked from inside the nodes; *own* is the part until the last command on a host had
ended: after that, etcd took its time. After each one a key written before was there, all members
had the same data, and their folders were the same ones. *One by one* is the way of many playbooks:
stop, end and start host by host. In field report 003 people needed 75 minutes.

| Kubernetes | Lost by | Rungs | Times | Quorum after, median | Slowest | Own | One by one |
|---|---|---|---|---|---|---|---|
"""
_NAMES = {"rke2": "RKE2 imitation"}


def render(document: Mapping[str, Any]) -> str:
    """The page for an evidence document."""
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
