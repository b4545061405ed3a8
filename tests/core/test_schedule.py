"""Building and validating a plan."""

from dataclasses import replace

from stressor.core.schedule import flaws, plan, worst_case_end_s
from stressor.core.stopping import BUDGET_S
from stressor.model import (
    BlockDesign,
    Comparison,
    Gate,
    GateAction,
    Host,
    Inventory,
    Phase,
    Plan,
    Role,
    SignalSpec,
    SignalSubject,
    Suite,
)


def host(name: str, *roles: Role, etcd: bool = False, api: bool = False) -> Host:
    url = "http://127.0.0.1:2381"
    return Host(
        name,
        (),
        frozenset(roles),
        etcd_metrics_url=url if etcd else None,
        apiserver_url=url if api else None,
    )


INVENTORY = Inventory(
    "c",
    (
        host("mgmt", Role.BYSTANDER, etcd=True),
        host("w2", Role.WORKER),
        host("w1", Role.WORKER),
        host("cp", Role.CONTROL_PLANE, etcd=True, api=True),
    ),
)
SIGNALS = (
    SignalSpec("fsync_s", SignalSubject.ETCD, 1.0, ""),
    SignalSpec("ready", SignalSubject.APISERVER, 2.0, ""),
    SignalSpec("psi", SignalSubject.HOST, 1.0, ""),
)
SAFETY = (Gate("fsync_s", Comparison.ABOVE, 0.5), Gate("psi", Comparison.ABOVE, 50.0))
OWN = Gate("fsync_s", Comparison.ABOVE, 0.1)
PHASE = Phase(
    "disk", "disk", ("w1",), 30.0, 60.0, cool_down_s=5.0, params={"bs": "4k", "jobs": 1},
    steps=({"jobs": 2}, {"jobs": 4}),
)  # fmt: skip


def planned(*phases: Phase, safety: tuple[Gate, ...] = SAFETY) -> Plan:
    suite = Suite("s", 10.0, phases or (PHASE,))
    return plan(suite, INVENTORY, run="r", image="i", signals=SIGNALS, safety_gates=safety)


def test_guarded_are_control_plane_bystanders_and_load_hosts_in_inventory_order() -> None:
    assert planned().guarded == ("mgmt", "w1", "cp")


def test_sources_are_the_guarded_hosts_that_can_report() -> None:
    assert planned().sources == {
        "fsync_s": ("mgmt", "cp"),
        "ready": ("cp",),
        "psi": ("mgmt", "w1", "cp"),
    }


def test_steps_override_parameters_and_count_over_the_suite() -> None:
    steps = planned(PHASE, replace(PHASE, name="again", steps=({},))).steps
    assert [(s.index, s.phase, s.params["jobs"], s.params["bs"]) for s in steps] == [
        (0, "disk", 2, "4k"),
        (1, "disk", 4, "4k"),
        (2, "again", 1, "4k"),
    ]


def test_turns_place_the_same_load_on_each_node_and_on_all_in_an_order_and_backwards() -> None:
    asked = BlockDesign(3, 7, {"jobs": 1})
    one = Phase("p", "cpu", ("w1", "cp"), 5.0, 60.0, params={"jobs": 2, "bs": "4k"}, turns=asked)
    steps = planned(PHASE, one).steps[2:]
    assert [step.index for step in steps] == list(range(2, 2 + 18))
    for begin in range(0, 18, 6):
        block = [(step.nodes, step.params["jobs"]) for step in steps[begin : begin + 6]]
        assert block == block[::-1]
        assert set(block) == {(("w1",), 2), (("cp",), 2), (("w1", "cp"), 1)}
    assert {step.params["bs"] for step in steps} == {"4k"}
    assert planned(PHASE, one).steps[2:] == steps
    other = replace(one, turns=replace(asked, seed=8))
    assert planned(PHASE, other).steps[2:] != steps


def test_an_own_gate_replaces_a_safety_gate_of_the_same_signal_and_action_only() -> None:
    assert planned(replace(PHASE, gates=(OWN,))).steps[0].gates == (OWN, SAFETY[1])
    warn = replace(OWN, action=GateAction.WARN)
    assert planned(replace(PHASE, gates=(warn,))).steps[0].gates == (warn, *SAFETY)


def test_the_worst_case_end_counts_every_deadline_and_the_budget_of_an_abort() -> None:
    end_s = worst_case_end_s(10.0, planned().steps)
    assert end_s == 60.0 + 10.0 + 2 * (60.0 + 60.0 + 5.0) + BUDGET_S
    assert planned().deadline_s == end_s


def test_a_sound_plan_has_no_flaws() -> None:
    assert flaws(planned()) == ()


def test_flaws_name_the_step() -> None:
    stranger = planned(replace(PHASE, nodes=("elsewhere",)))
    assert flaws(stranger)[0] == ("step 0 (disk): elsewhere would run load but has no guard")
    assert flaws(planned(safety=())) == (
        "step 0 (disk): no gate can stop it",
        "step 1 (disk): no gate can stop it",
    )


def test_each_phase_begins_after_as_much_quiet_as_the_first() -> None:
    one = replace(PHASE, steps=({},))
    short, long = replace(one, name="a"), replace(one, name="b", cool_down_s=60.0)
    steps = planned(replace(short, steps=({}, {})), long, replace(short, name="c")).steps
    assert [(step.phase, step.cool_down_s) for step in steps] == [
        ("a", 5.0),
        ("a", 10.0),
        ("b", 60.0),
        ("c", 5.0),
    ]
