"""What a plan does to etcd's leadership, for somebody who has to say yes to it; and who leads after
a run that died."""

from itertools import pairwise

from stressor.core.events import LeaderMoved
from stressor.core.leadership import Lead
from stressor.journal import Journal
from stressor.model import Plan
from stressor.report import read

UNDO = (
    "etcd's leadership goes back to whoever had it before, by itself; after an abort it stays "
    "where it is, and the run says where"
)


def moves(plan: Plan) -> str:
    """How often it is moved, and what that costs (measured in docs/phases/cpu.md). Nobody knows who
    will lead before: the first move and the last one may not be needed."""
    wanted = [step.leader for step in plan.steps if step.leader]
    most = 2 + sum(one != other for one, other in pairwise(wanted))
    return (
        f"etcd's leadership is moved up to {most} times, while no load is on. Each time some "
        "writes of whoever uses the cluster fail, at once or after 7 s, and have to be tried again"
    )


def left(journal: Journal) -> str:
    """Who leads by the last word of a run that came to no end, and so did not say it itself; empty
    where it had moved nothing, or had given it back."""
    lead = Lead()
    for record in journal.of(("effect.MoveLeader", "event.LeaderMoved")):
        to = read.text(record.data, "to")
        if record.kind == "effect.MoveLeader":
            lead = lead.ordered(to, ())
        else:
            was, now = (read.text(record.data, key) or None for key in ("was", "now"))
            problem = read.text(record.data, "problem")
            lead = lead.answered(LeaderMoved(record.t, to, was, now, problem))
    return "" if lead.whole else lead.told()
