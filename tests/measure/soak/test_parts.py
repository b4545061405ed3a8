"""A soak with idle pods, network traffic and API load: its plan, start, grants and results."""

from dataclasses import replace

import pytest

from stressor.access.kube.job import build_job_name, has_run_marker
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Suite
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import expand_parts, find_fill_part, list_result_sources
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from stressor.load.plan.drift import PlanInputs, detect_drift
from stressor.load.plan.part_rows import render_parts
from stressor.load.plan.stages import allow_stage_time
from stressor.load.plan.workers_only import list_phases_needing_reason
from stressor.load.run.launcher import LoadLauncher
from stressor.measure.registry import evaluate_phase, schedule_paced_pods
from stressor.measure.soak import parts
from stressor.measure.workloads.api.planning import validate_api_plan
from stressor.measure.workloads.network import spec as network_spec
from tests.load.run.test_job_watcher import WatcherHarness
from tests.load.run.test_launcher import FakeHostLoad, LauncherHarness
from tests.load.run.test_launcher_peer import ClockAdvancingEvent, SlowPodKube
from tests.measure.soak.test_analysis import build_soak, replace_step
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_kube import FakeKube

PARAMS = {"idle_pods": 3, "network_mbps": 20, "requests_per_s": 4}
INVENTORY = Inventory(
    "c",
    (
        Host("cp", (), frozenset({Role.CONTROL_PLANE}), apiserver_url="https://192.0.2.1:6443"),
        Host("rancher", (), frozenset({Role.BYSTANDER}), apiserver_url="https://192.0.2.2:6443"),
        *(Host(name, (), frozenset({Role.WORKER})) for name in NODES),
    ),
)


def plan_step(**changes):
    step = replace(make_step(kind="soak", params=PARAMS), warm_up_s=1.0, hold_s=4.0, deadline_s=120.0)
    step = replace(step, **changes)
    return allow_stage_time((replace(step, parts=parts.plan_parts(step, INVENTORY)),))[0]


def plan_step_without_fill():
    return plan_step(params={"network_mbps": 20, "requests_per_s": 4})


def render_rows(step):
    return " ".join(" ".join(render_parts(make_plan(step), INVENTORY)).split())


def test_soak_without_the_new_parameters_has_no_parts():
    step = plan_step(params={"workers": 1})
    assert (step.parts, list_phases_needing_reason([step])) == ((), ())


def test_api_part_spares_bystanders_and_follows_the_rules_of_api_load():
    step = plan_step()
    assert [part.nodes for part in step.parts if part.kind == "api"] == [("cp",)]
    assert list_phases_needing_reason([step]) == (step.phase,)
    assert list(validate_api_plan(make_plan(step), INVENTORY)) == []
    undeclared = replace(INVENTORY, hosts=INVENTORY.hosts[:1])
    assert "bystander" in " ".join(validate_api_plan(make_plan(step), undeclared))


def test_plan_warns_of_parts_that_cannot_run():
    rows = render_rows(plan_step(nodes=NODES[:1], kind="soak_disk", params={**PARAMS, "host_path": "/data"}))
    assert "network traffic: left out, because it needs two nodes" in rows
    assert "refused unless storage isolation is settled" in rows
    assert "no `scratch_dir` for n1" in rows
    assert "CAUTION" not in render_rows(plan_step())


def test_idle_pods_are_paced_without_stages_too():
    fill = find_fill_part(plan_step(params={"idle_pods": 30}))
    schedule = schedule_paced_pods(fill)
    assert (schedule.jobs, schedule.jobs_per_s, schedule.is_fill) == (60, 2.0, True)


def test_deadline_must_leave_time_to_start_the_parts():
    (error,) = parts.validate_parts(make_plan(plan_step(deadline_s=60.0)), INVENTORY)
    assert "set it to 90 s or more" in error


def test_tcp_rate_is_divided_among_the_streams():
    command = network_spec.build_command({"rate_mbps": 20, "streams": 4}, 5.0)
    assert command[command.index("--bitrate") + 1] == "5000000"
    assert network_spec.validate_params({"rate_mbps": 20, "protocol": "udp"})


def launch(kube, stop_s=float("inf")):
    """Return the launcher's event, the stored Jobs and the servers that got API load."""
    bench, api_load = LauncherHarness(plan=make_plan(plan_step_without_fill()), kube=kube), FakeHostLoad()
    for node in NODES:
        kube.api.add_node(node)
    halted = ClockAdvancingEvent(bench.clock, stop_s)
    args = (bench.plan, bench.clock, bench.events, bench, bench, kube, str)
    LoadLauncher(*args, halted=halted, api_load=api_load).start(fx.StartLoad(bench.plan.steps[0], 0.0))
    event = bench.events.get(timeout=5.0)
    jobs = [resource for resource in kube.api.objects.values() if resource["kind"] == "Job"]
    return event, jobs, [node for _, node in api_load.started]


def test_i2_every_part_is_a_marked_job_with_deadlines():
    event, jobs, servers = launch(FakeKube())
    assert (event, len(jobs), servers) == (ev.LoadCreated(0.0, 0, 1), 4, ["cp"])
    for job in jobs:
        pod = job["spec"]["template"]["spec"]
        assert has_run_marker(pod, "r1")
        assert 0 < job["spec"]["activeDeadlineSeconds"] == pod["activeDeadlineSeconds"] <= 120


class StuckPodKube(FakeKube):
    def list_pods(self, run, namespace, *, deadline_s):
        stuck = build_job_name(run, 0, NODES[1], "network")
        pods = super().list_pods(run, namespace, deadline_s=deadline_s)
        return tuple(replace(pod, container_state="waiting") if pod.job == stuck else pod for pod in pods)


def test_i5_pod_that_has_not_started_keeps_the_start_deadline_open():
    event, _, _ = launch(StuckPodKube())
    assert event.pods > 1


def test_i3_stop_between_parts_starts_no_more_of_them():
    event, jobs, _ = launch(SlowPodKube(99), stop_s=2.0)
    assert (type(event), event.created, len(jobs)) == (ev.StartDropped, 1, 1)


def test_i11_unmarked_pod_of_a_part_is_reported_for_its_node():
    step = plan_step()
    scenario, bench = ControllerScenario(make_plan(step)).advance_to_starting(), WatcherHarness(make_plan(step))
    main = bench.kube.list_pods("r1", "stressor-r1", deadline_s=1.0)
    unmarked = replace(main[0], job=build_job_name("r1", 0, NODES[0], "network"), uid="u", marked=False)
    bench.watcher.monitor.observe_event(scenario.state, ev.Tick(0.0, 0.0), ())
    bench.watcher.monitor.report_pods((*main, unmarked))
    events = [bench.events.get() for _ in range(bench.events.qsize())]
    findings = {event.node: event.finding for event in events if isinstance(event, ev.PodsChecked)}
    assert findings == {NODES[0]: ev.PodFinding.UNMARKED, NODES[1]: ev.PodFinding.MARKED}


def count_granted(scenario):
    return sum(effect.count for effect in scenario.effects if isinstance(effect, fx.GrantRequests))


def test_i2_requests_are_granted_only_while_the_load_is_seen_and_until_a_stop():
    scenario = (
        ControllerScenario(make_plan(plan_step_without_fill())).advance_to_starting().report_created().run_healthy(2.0)
    )
    assert count_granted(scenario) == 0
    assert count_granted(scenario.report_load_seen().run_healthy(2.0)) == 8
    assert count_granted(scenario.request_stop().run_healthy(2.0)) == 8


def test_step_ends_only_with_a_result_from_every_part():
    step = plan_step_without_fill()
    scenario = ControllerScenario(make_plan(step)).advance_to_loading().run_healthy(6.0)
    assert count_granted(scenario) == 20
    *others, last = list_result_sources(step)
    assert scenario.report_finished(*others).is_at(Stage.LOADING)
    scenario.report_finished(last, verdict=Verdict.UNKNOWN)
    assert (scenario.stage, scenario.state.verdicts) == (Stage.PROVING, (Verdict.UNKNOWN,))


def evaluate(step, changed=None):
    """Evaluate a healthy soak with the step's parts. `changed` replaces results by source; None removes one."""
    evidence = build_soak()
    sources = [f"{node}/{load.part}" for load in expand_parts([step])[1:] for node in load.nodes]
    results = {source: LoadResult(source, Verdict.PASS) for source in sources} | (changed or {})
    all_results = (*evidence.steps[0].results, *filter(None, results.values()))
    return evaluate_phase(replace_step(evidence, parts=step.parts, results=all_results))


def test_result_names_the_parts_that_ran_and_those_left_out():
    assert (
        evaluate(plan_step()).measured
        == "stable over 180 s, with idle pods, network traffic, API load, API latency not judged"
    )
    alone = evaluate(plan_step(nodes=NODES[:1]))
    assert (alone.verdict, "network" in alone.measured) == (Verdict.PASS, False)
    assert "soak-part-left-out" in [finding.code for finding in alone.findings]


@pytest.mark.parametrize(
    ("source", "result", "reason"),
    [
        ("n2/pods_held", None, "idle pods on n2: no result"),
        ("n1/network", (Verdict.UNKNOWN, {}, ("refused",)), "network traffic on n1: refused"),
        (
            "cp/api",
            (Verdict.PASS, {"requests_made_count": 50, "requests_asked_count": 100}, ("too slow",)),
            "API load on cp: too slow",
        ),
    ],
)
def test_i4_part_that_did_not_run_makes_the_soak_inconclusive(source, result, reason):
    phase = evaluate(plan_step(), {source: result and LoadResult(source, *result)})
    assert (phase.verdict, phase.reasons) == (Verdict.UNKNOWN, (f"step 0: {reason}",))


def test_i12_tolerated_denials_are_a_note():
    result = LoadResult("cp/api", Verdict.PASS, {"requests_made_count": 1000, "requests_denied_count": 4})
    phase = evaluate(plan_step(), {"cp/api": result})
    (note,) = [finding for finding in phase.findings if finding.code == "soak-requests-denied"]
    assert phase.verdict is Verdict.PASS
    assert note.text.startswith("4 of 1000 requests to cp were denied")


@pytest.mark.parametrize(
    ("source", "metrics", "codes"),
    [
        ("cp/api", {"requests_made_count": 100, "requests_refused_count": 2}, ["soak-requests-failed"]),
        ("cp/api", {"requests_made_count": 100, "requests_failed_count": 1}, []),
        ("n1/network", {"received_bps": 17e6}, ["soak-throughput-low"]),
        ("n1/network", {"received_bps": 19e6}, []),
    ],
)
def test_load_that_the_cluster_did_not_carry_fails_the_soak(source, metrics, codes):
    phase = evaluate(plan_step(), {source: LoadResult(source, Verdict.PASS, metrics)})
    assert [finding.code for finding in phase.findings if finding.severity is Verdict.FAIL] == codes


def test_saved_plan_is_not_out_of_date_because_a_reason_was_reworded():
    step = plan_step(nodes=NODES[:1])
    saved_parts = tuple(replace(part, omission_reason="as an earlier release put it") for part in step.parts)
    current = PlanInputs("1", 1.0, "image", INVENTORY, {}, Suite("s", 0.0, ()), (step,), None)
    assert detect_drift(replace(current, steps=(replace(step, parts=saved_parts),)), current) == ()
    assert detect_drift(replace(current, steps=(plan_step(),)), current)
