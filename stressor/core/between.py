from collections.abc import Iterator
from dataclasses import dataclass

from stressor import wire
from stressor.core.comparison import Upgrade, upgrades
from stressor.core.past import PastRun
from stressor.core.setups import NO_CONFIG_CHANGES, ConfigDiff, diff_snapshots


@wire.names("upgrades revision plan unknown setup")
@dataclass(frozen=True, slots=True)
class Between:
    """What changed between the last good run and the first bad one.

    `version_changes` covers the nodes and stressor. `revision` holds both CI jobs' git revisions, and is empty if they
    are equal or unknown.
    """

    upgrades: tuple[Upgrade, ...]
    revision: tuple[str, ...]
    plan: bool
    unknown: bool
    setup: ConfigDiff = NO_CONFIG_CHANGES


def between(good: PastRun, bad: PastRun) -> Between:
    """Ignore what differs in every run, such as IDs, times and build URLs."""
    revisions = (good.job.revision, bad.job.revision)
    return Between(
        (*upgrades(good, bad), *_joined(good, bad)),
        revisions if all(revisions) and len(set(revisions)) == 2 else (),
        bool(good.plan and bad.plan) and good.plan != bad.plan,
        not (good.versions and bad.versions),
        diff_snapshots(good.setup, bad.setup),
    )


def _joined(good: PastRun, bad: PastRun) -> Iterator[Upgrade]:
    """Yield versions that arrived with new nodes: many clusters are upgraded by replacing nodes."""
    if not good.versions:
        return
    old_nodes = {one.node for one in good.versions}
    old: dict[str, set[str]] = {}
    for one in good.versions:
        old.setdefault(one.component, set()).add(one.version)
    new: dict[tuple[str, str], list[str]] = {}
    for one in bad.versions:
        if one.node not in old_nodes and one.version not in old.get(one.component, {one.version}):
            new.setdefault((one.component, one.version), []).append(one.node)
    for (component, version), nodes in new.items():
        yield Upgrade(component, " and ".join(sorted(old[component])), version, tuple(nodes))
