"""Small plans for the simulator."""

from dataclasses import replace

from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Comparison, Gate

FSYNC_GATE = Gate("fsync_p99_s", Comparison.ABOVE, 0.1)
HOSTS = ("cp", "n1", "n2")
NODES = ("n1", "n2")


def make_step(index: int = 0, **changes: object) -> Step:
    """Build a step on two nodes, with a 60 s deadline and one stopping gate."""
    default = Step(index, "disk", "disk", NODES, {}, 0.0, 30.0, 2.0, 60.0, (FSYNC_GATE,))
    return replace(default, **changes)  # type: ignore[arg-type]


def make_plan(*steps: Step, **changes: object) -> Plan:
    """Build a plan with three guarded hosts and one fsync sample per second from the first."""
    default = Plan(
        run="r1",
        cluster="c",
        suite="s",
        baseline_s=2.0,
        steps=steps or (make_step(),),
        guarded=HOSTS,
        sources={"fsync_p99_s": ("cp",), "load_1m": ("n1",)},
        periods_s={"fsync_p99_s": 1.0, "load_1m": 1.0},
        deadline_s=400.0,
        namespace="stressor-r1",
        image="load:1",
    )
    return replace(default, **changes)  # type: ignore[arg-type]
