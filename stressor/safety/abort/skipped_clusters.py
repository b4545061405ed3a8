"""The clusters in the state directory that may have load, and that an abort does not contact (I12)."""

import os
import shlex
from dataclasses import dataclass
from pathlib import Path

from stressor.access.state.known_clusters import find_known_uid
from stressor.access.state.lookup import read_all_lifelines
from stressor.safety.abort.cluster_selection import ClusterSelection


@dataclass(frozen=True, slots=True)
class SkippedCluster:
    """`reason` says why it may have load, and `command` stops that load."""

    name: str
    reason: str
    command: str


@dataclass(frozen=True, slots=True)
class UnusedLifelines:
    """`damaged` names every cluster with a damaged lifeline file, which may include the selected one."""

    skipped: tuple[SkippedCluster, ...] = ()
    damaged: tuple[str, ...] = ()


def check_unused_lifelines(state: Path, selection: ClusterSelection) -> UnusedLifelines:
    """Read the lifeline files other than the selected one. Never raises."""
    try:
        readable, damaged = read_all_lifelines(state, excluded=selection.path)
    except OSError:
        # An abort from the inventory needs no state directory.
        return UnusedLifelines()
    skipped = []
    for stored in readable:
        name, open_runs = stored.lifeline.cluster, stored.lifeline.open_runs
        # A passed deadline proves nothing: the clock may have jumped, or the load may have survived.
        if open_runs:
            skipped.append(SkippedCluster(name, f"run {open_runs[-1].run} is open", f"stressor abort --cluster {name}"))
    for name in damaged:
        if _is_selected_cluster(state, name, selection):
            continue
        script = state / "lifeline" / f"abort-{name}.sh"
        command = shlex.join(("sh", str(script))) if os.path.exists(script) else "stressor abort --host IP"
        skipped.append(SkippedCluster(name, "its lifeline file is damaged", command))
    return UnusedLifelines(tuple(skipped), damaged)


def _is_selected_cluster(state: Path, name: str, selection: ClusterSelection) -> bool:
    """A damaged file has no hosts to compare, so its name decides unless the UIDs differ."""
    if name != selection.lifeline.cluster:
        return False
    stored_uid, selected_uid = find_known_uid(state, name), selection.lifeline.cluster_uid
    return stored_uid is None or selected_uid is None or stored_uid == selected_uid
