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
    recoveries = document["figures"]["recoveries"]
    head = HEAD.format(provenance=format_provenance("recovery", document))
    return head + "\n".join(_render_rows(recoveries)) + "\n"


def _render_rows(recoveries: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    for flavour, loss in dict.fromkeys((recovery["flavour"], recovery["loss"]) for recovery in recoveries):
        group = [recovery for recovery in recoveries if (recovery["flavour"], recovery["loss"]) == (flavour, loss)]
        by_stressor = [recovery for recovery in group if recovery["by"] == "recover"]
        times_s = [recovery["quorum_s"] for recovery in by_stressor]
        own_s = max(recovery["own_s"] for recovery in by_stressor)
        levels = ", ".join(sorted({level for recovery in by_stressor for level in recovery["rungs"]}))
        others = [_format_rolling_time(recovery["quorum_s"]) for recovery in group if recovery["by"] != "recover"]
        name = _NAMES.get(flavour, flavour)
        yield (
            f"| {name} | {loss} | {levels} | {len(by_stressor)} | {median(times_s):.0f} s "
            f"| {max(times_s):.0f} s | {own_s:.0f} s | {', '.join(others) or '-'} |"
        )


def _format_rolling_time(quorum_s: float | None) -> str:
    return "no quorum" if quorum_s is None else f"{quorum_s:.0f} s"
