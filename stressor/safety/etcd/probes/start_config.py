"""Find the flags that reset etcd's membership at its next start.

With `--force-new-cluster`, etcd drops its uncommitted entries and removes all other members at every start
(server/etcdserver/bootstrap.go). `--cluster-reset` makes RKE2 and k3s start etcd with that flag.
"""

from dataclasses import dataclass

from stressor.base.common.framing import ScriptFacts
from stressor.safety.etcd.model.readings import ResetFlag

FORCE_NEW_CLUSTER = "force-new-cluster"
COMMAND_LIMITS_S = (3, 9, 27)
"""The time limit of each command of the search: at the first attempt, and at each retry on a slow host."""
_FLAG_NAMES = (FORCE_NEW_CLUSTER, "cluster-reset")


@dataclass(frozen=True, slots=True)
class StartConfigSearch:
    """The result of start_config.sh. `unread` names the files and units that could not be searched.

    `has_timed_out` can be true with nothing unread: if systemctl does not answer, the unit's files are searched.
    """

    reset_flags: tuple[ResetFlag, ...] = ()
    unread: tuple[str, ...] = ()
    has_timed_out: bool = False


def parse_start_config(facts: ScriptFacts | None) -> StartConfigSearch | None:
    """Parse the output of start_config.sh. Return None if it is incomplete."""
    if facts is None or facts.get_last("searched") is None:
        return None
    reset_flags = []
    for name in _FLAG_NAMES:
        for source in dict.fromkeys(facts.get_all(name)):
            reset_flags.append(ResetFlag(name, source))
    unread = tuple(dict.fromkeys(facts.get_all("unread")))
    return StartConfigSearch(tuple(reset_flags), unread, facts.get_last("timed-out") is not None)
