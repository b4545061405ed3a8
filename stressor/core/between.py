"""What was another one in the first bad run than in the last good one, as far as it is recorded."""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor import wire
from stressor.core.comparison import Upgrade, upgrades
from stressor.core.past import PastRun
from stressor.core.setups import SAME, Differences, differences


@wire.names("upgrades revision plan unknown setup")
@dataclass(frozen=True, slots=True)
class Between:
    """`upgrades` are of the nodes and of stressor itself, `revision` is the git revision of both CI
    jobs; empty: the same, or not known. `plan`: the runs had different plans. `unknown`: what the
    nodes ran is not known of one of them. `setup`: all else that runs record of their cluster."""

    upgrades: tuple[Upgrade, ...]
    revision: tuple[str, ...]
    plan: bool
    unknown: bool
    setup: Differences = SAME


def between(good: PastRun, bad: PastRun) -> Between:
    """What differs in every run, such as names, times and build pages, is left out."""
    revisions = (good.job.revision, bad.job.revision)
    return Between(
        (*upgrades(good, bad), *_joined(good, bad)),
        revisions if all(revisions) and len(set(revisions)) == 2 else (),
        bool(good.plan and bad.plan) and good.plan != bad.plan,
        not (good.versions and bad.versions),
        differences(good.setup, bad.setup),
    )


def _joined(good: PastRun, bad: PastRun) -> Iterator[Upgrade]:
    """Versions that came with new nodes: many clusters are upgraded by replacing their nodes."""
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
