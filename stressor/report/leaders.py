"""etcd leadership: what a plan does to it, and who leads after a run that died."""

from itertools import pairwise

from stressor.core.events import LeaderMoved
from stressor.core.leadership import LeaderState
from stressor.journal import Journal
from stressor.model import Plan
from stressor.report import read

UNDO = (
    "etcd leadership returns to the original leader automatically; after an abort it stays "
    "where it is, and the run reports the current leader"
)


def moves(plan: Plan) -> str:
    """Describe how often leadership moves and what that costs (docs/phases/cpu.md).

    The initial leader is unknown, so the first and last moves may not be needed.
    """
    wanted = [step.leader for step in plan.steps if step.leader]
    most = 2 + sum(one != other for one, other in pairwise(wanted))
    return (
        f"etcd leadership is moved up to {most} times, between steps. Each move makes some "
        "client writes fail, immediately or after 7 s, so they must be retried"
    )


def left(journal: Journal) -> str:
    """Describe who leads etcd after an unfinished run; "" if leadership was not moved or was restored."""
    lead = LeaderState()
    for record in journal.filter_records(("effect.MoveLeader", "event.LeaderMoved")):
        to = read.text(record.data, "to")
        if record.kind == "effect.MoveLeader":
            lead = lead.begin_transfer(to, ())
        else:
            was, now = (read.text(record.data, key) or None for key in ("was", "now"))
            problem = read.text(record.data, "problem")
            lead = lead.apply_result(LeaderMoved(record.t, to, was, now, problem))
    return "" if lead.is_original_leader else lead.describe_status()
