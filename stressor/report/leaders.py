"""etcd leadership: what a plan does to it, and who leads after a run that died."""

from itertools import pairwise

from stressor.controller.events import LeaderMoved
from stressor.controller.leader_transfer import LeaderState
from stressor.journal import Journal
from stressor.model import Plan
from stressor.report import read

LEADERSHIP_RESTORE_NOTE = (
    "etcd leadership returns to the original leader automatically; after an abort it stays "
    "where it is, and the run reports the current leader"
)


def describe_leader_moves(plan: Plan) -> str:
    """Describe how often leadership moves and what that costs (docs/phases/cpu.md).

    The initial leader is unknown, so the first and last moves may not be needed.
    """
    leaders = [step.leader for step in plan.steps if step.leader]
    max_moves = 2 + sum(leader != next_leader for leader, next_leader in pairwise(leaders))
    return (
        f"etcd leadership is moved up to {max_moves} times, between steps. Each move makes some "
        "client writes fail, immediately or after 7 s, so they must be retried"
    )


def describe_final_leader(journal: Journal) -> str:
    """Describe who leads etcd after an unfinished run; "" if leadership was not moved or was restored."""
    leadership = LeaderState()
    for record in journal.filter_records(("effect.MoveLeader", "event.LeaderMoved")):
        to = read.get_text(record.data, "to")
        if record.kind == "effect.MoveLeader":
            leadership = leadership.begin_transfer(to, ())
        else:
            was, now = (read.get_text(record.data, key) or None for key in ("was", "now"))
            problem = read.get_text(record.data, "problem")
            leadership = leadership.apply_result(LeaderMoved(record.t, to, was, now, problem))
    return "" if leadership.is_original_leader else leadership.describe_status()
