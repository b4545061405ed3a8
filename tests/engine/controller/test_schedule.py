"""Building and validating a plan."""

from dataclasses import replace

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import BlockDesign, Phase, Plan, Suite
from stressor.base.model.signals import Comparison, Gate, GateAction, SignalSpec, SignalSubject
from stressor.engine.controller.schedule import build_plan, compute_run_deadline_s, validate_plan
from stressor.engine.controller.stop import ABORT_BUDGET_S
from stressor.measure.registry import TRAITS_BY_KIND


def build_host(name: str, *roles: Role, etcd: bool = False, api: bool = False) -> Host:
    url = "http://127.0.0.1:2381"
    return Host(name, (), frozenset(roles), etcd_metrics_url=url if etcd else None, apiserver_url=url if api else None)


INVENTORY = Inventory(
    "c",
    (
        build_host("mgmt", Role.BYSTANDER, etcd=True),
        build_host("w2", Role.WORKER),
        build_host("w1", Role.WORKER),
        build_host("cp", Role.CONTROL_PLANE, etcd=True, api=True),
    ),
)
SIGNALS = (
    SignalSpec("fsync_s", SignalSubject.ETCD, 1.0, ""),
    SignalSpec("ready", SignalSubject.APISERVER, 2.0, ""),
    SignalSpec("psi", SignalSubject.HOST, 1.0, ""),
)
SAFETY = (Gate("fsync_s", Comparison.ABOVE, 0.5), Gate("psi", Comparison.ABOVE, 50.0))
PHASE_GATE = Gate("fsync_s", Comparison.ABOVE, 0.1)
PHASE = Phase(
    "disk", "disk", ("w1",), 30.0, 60.0, cool_down_s=5.0, params={"bs": "4k", "jobs": 1},
    steps=({"jobs": 2}, {"jobs": 4}),
)  # fmt: skip


def make_test_plan(*phases: Phase, safety: tuple[Gate, ...] = SAFETY) -> Plan:
    suite = Suite("s", 10.0, phases or (PHASE,))
    return build_plan(suite, INVENTORY, run="r", image="i", signals=SIGNALS, safety_gates=safety)


def test_guarded_hosts_are_control_plane_bystanders_and_load_hosts() -> None:
    assert make_test_plan().guarded == ("mgmt", "w1", "cp")


def test_sources_are_the_guarded_hosts_that_can_report() -> None:
    assert make_test_plan().sources == {"fsync_s": ("mgmt", "cp"), "ready": ("cp",), "psi": ("mgmt", "w1", "cp")}


def test_steps_override_parameters_and_are_numbered_across_phases() -> None:
    steps = make_test_plan(PHASE, replace(PHASE, name="again", steps=({},))).steps
    assert [(s.index, s.phase, s.params["jobs"], s.params["bs"]) for s in steps] == [
        (0, "disk", 2, "4k"),
        (1, "disk", 4, "4k"),
        (2, "again", 1, "4k"),
    ]


def test_turns_place_load_on_each_node_and_on_all_in_mirrored_order() -> None:
    rounds = BlockDesign(3, 7, {"jobs": 1})
    phase = Phase("p", "cpu", ("w1", "cp"), 5.0, 60.0, params={"jobs": 2, "bs": "4k"}, turns=rounds)
    steps = make_test_plan(PHASE, phase).steps[2:]
    assert [step.index for step in steps] == list(range(2, 2 + 18))
    for begin in range(0, 18, 6):
        block = [(step.nodes, step.params["jobs"]) for step in steps[begin : begin + 6]]
        assert block == block[::-1]
        assert set(block) == {(("w1",), 2), (("cp",), 2), (("w1", "cp"), 1)}
    assert {step.params["bs"] for step in steps} == {"4k"}
    assert make_test_plan(PHASE, phase).steps[2:] == steps
    other = replace(phase, turns=replace(rounds, seed=8))
    assert make_test_plan(PHASE, other).steps[2:] != steps


def test_phase_gate_replaces_safety_gate_with_same_signal_and_action() -> None:
    assert make_test_plan(replace(PHASE, gates=(PHASE_GATE,))).steps[0].gates == (PHASE_GATE, SAFETY[1])
    warn = replace(PHASE_GATE, action=GateAction.WARN)
    assert make_test_plan(replace(PHASE, gates=(warn,))).steps[0].gates == (warn, *SAFETY)


def test_run_deadline_includes_step_deadlines_and_abort_budget() -> None:
    end_s = compute_run_deadline_s(10.0, make_test_plan().steps)
    assert end_s == 60.0 + 10.0 + 2 * (60.0 + 60.0 + 5.0) + ABORT_BUDGET_S
    assert make_test_plan().deadline_s == end_s


def test_valid_plan_has_no_errors() -> None:
    assert validate_plan(make_test_plan(), TRAITS_BY_KIND) == ()


def test_validation_errors_name_the_step() -> None:
    unguarded = make_test_plan(replace(PHASE, nodes=("elsewhere",)))
    assert validate_plan(unguarded, TRAITS_BY_KIND)[0] == ("step 0 (disk): elsewhere would run load but has no guard")
    assert validate_plan(make_test_plan(safety=()), TRAITS_BY_KIND) == (
        "step 0 (disk): no gate can stop it",
        "step 1 (disk): no gate can stop it",
    )


def test_cooldown_between_phases_is_at_least_the_baseline() -> None:
    phase = replace(PHASE, steps=({},))
    short, long = replace(phase, name="a"), replace(phase, name="b", cool_down_s=60.0)
    steps = make_test_plan(replace(short, steps=({}, {})), long, replace(short, name="c")).steps
    assert [(step.phase, step.cool_down_s) for step in steps] == [("a", 5.0), ("a", 10.0), ("b", 60.0), ("c", 5.0)]
