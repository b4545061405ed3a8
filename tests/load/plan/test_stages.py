"""Planning a soak in stages: its levels, what is left out, its deadlines, and its resumption."""

from dataclasses import replace

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.engine.controller.effects import StopLoad
from stressor.engine.controller.parts import list_part_steps
from stressor.load.plan.part_rows import render_stages
from stressor.load.plan.resume import plan_remainder
from stressor.load.plan.service import load_plan_source, replace_suite
from stressor.load.plan.soak_runs import collect_soak_inputs
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight import fit_service
from stressor.load.preflight.checks.capacity import build_memory_check
from stressor.measure.registry import list_unmet_requirements
from stressor.measure.report.results.phases import list_resumable_parts
from stressor.measure.soak import part_results
from stressor.measure.soak.inherited_levels import apply_sustained_levels
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.base.analysis import StepEvidence
from tests.load.plan.test_overview import INVENTORY
from tests.measure.soak.test_analysis import build_soak
from tests.support.fitting_cluster import MANAGED_INVENTORY, MIB, FittingCluster
from tests.support.staged_soak import write_staged_soak

STAGES = "25%,50%,75%"
CAPACITY = (
    SustainedLoad("r0", "cpu", "cpu", ("cp1",), 0.4, "", fraction=0.4, measured=0.8),
    SustainedLoad("r0", "memory", "memory", ("w1",), 1200 * MIB, "", fraction=0.375, measured=2400 * MIB),
    SustainedLoad("r0", "api", "api", ("w1",), 59.0, "", measured=356.0, writes="20%"),
    SustainedLoad("r0", "pods-held", "density", ("w1",), 44.0, "", measured=88.0),
)
PHASE = "suite: s\nphases:\n  - {name: soak, kind: soak, placement: {role: worker}, hold: 5m, stages: [10%, 90%]KEYS}\n"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def load_soak(loads=CAPACITY, suite="soak", **options):
    options = RunOptions("inventory.yaml", **{"stages": STAGES, "soak_for": "15m", **options})
    source = load_plan_source(resolve_phase_file(suite), options, {})
    if loads is None:
        return source
    return replace_suite(source, replace(source.suite, phases=(apply_sustained_levels(*source.suite.phases, loads),)))


def load_file(cluster, text):
    (cluster.folder / "s.yaml").write_text(text.replace("soak.yaml", str(resolve_phase_file("soak"))))
    return load_plan_source(cluster.folder / "s.yaml", RunOptions("inventory.yaml"), {})


def fit_soak(cluster, source, **options):
    return fit_service.fit_to_cluster(source, RunOptions(**options), cluster.connect).source


def list_levels(plan):
    levels = (read_step_levels(step.params, step.parts) for step in plan.steps)
    return [(e.stage, e.cores, e.memory_bytes and e.memory_bytes // MIB, e.pods, e.requests_per_s) for e in levels]


def get_left_out(plan):
    return read_step_levels(plan.steps[-1].params, plan.steps[-1].parts).left_out


def render_rows(plan):
    return " ".join(" ".join(render_stages(plan)).split())


def test_each_stage_has_its_share_of_what_was_measured(cluster):
    source = fit_soak(cluster, load_soak(soak_for="3h", churn=0.2))
    plan = source.plan
    assert list_levels(plan) == [("25%", 0.38, 600, 22, 89), ("50%", 0.76, 1200, 44, 178), ("75%", 1.14, 1800, 66, 267)]
    assert "soak at 50%: 0.76 cores, 1200 MiB, 44 pods on each node; 178 API requests/s" in render_rows(plan)
    assert [(step.hold_s, step.verdict_limit_s > 0) for step in plan.steps] == [(3600, True)] * 2 + [(3600, False)]
    assert list_unmet_requirements(plan, source.inventory) == ()
    pods, generator, churn = list_part_steps(plan.steps[0])
    assert (pods.nodes, generator.nodes, generator.params["writes"], churn.kind) == (
        ("w1", "w2"),
        ("w1",),
        "20%",
        "pod_rate",
    )
    assert plan.deadline_s > sum(step.deadline_s + step.verdict_limit_s for step in plan.steps)


def test_without_levels_the_shares_are_of_the_free_resources(cluster):
    plan = fit_soak(cluster, load_soak(None)).plan
    _, cores, size_mib, pods, rate = list_levels(plan)[-1]
    assert (cores, pods, rate) == (pytest.approx(0.75 * 1.9, abs=0.02), 66, None)
    assert size_mib + 16 * pods < cluster.available_mib
    assert "without --levels-from, shares are of the nodes' free resources" in render_rows(plan)
    assert "API load: left out, because no rate was measured" in render_rows(plan)


@pytest.mark.parametrize(("index", "title"), list(enumerate(("CPU", "memory", "API load", "idle pods"))))
def test_a_resource_without_an_answer_is_left_out_and_named(cluster, index, title):
    loads = list(CAPACITY)
    loads[index] = replace(loads[index], amount=None, measured=None, reason="it confirmed no level")
    plan = fit_soak(cluster, load_soak(loads)).plan
    assert get_left_out(plan) == {title: f"{loads[index].phase} of run r0 has no answer: it confirmed no level"}
    assert list_levels(plan)[-1].count(None) == 1
    # A later run that has the answer brings it back, and one that lacks it takes nothing away.
    (phase,) = load_soak(loads).suite.phases
    assert apply_sustained_levels(apply_sustained_levels(phase, CAPACITY), loads) == load_soak().suite.phases[0]


@pytest.mark.parametrize(
    ("change", "options", "reason"),
    [
        ({}, {"tolerate_silence": "15s"}, "--tolerate-silence"),
        (
            {"inventory": INVENTORY.replace("stressor_bystanders_none: a test, ", "")},
            {},
            "whether other clusters share",
        ),
        ({"inventory": MANAGED_INVENTORY}, {}, "the provider runs"),
        ({"quota_mib": 150}, {}, "more than half of etcd's free quota (130 MiB)"),
        ({"db_mib": {"cp1": 20, "cp2": 20}}, {}, "the etcd on cp3 does not report"),
    ],
)
def test_api_load_that_is_not_allowed_is_left_out_and_named(cluster, change, options, reason):
    cluster.write_inventory(change.get("inventory", INVENTORY))
    vars(cluster).update(change)
    plan = fit_soak(cluster, load_soak(**options)).plan
    assert reason in get_left_out(plan)["API load"]
    assert [rate for *_, rate in list_levels(plan)] == [None] * 3


def list_size_limits_mib(source):
    gates = source.plan.steps[0].gates
    return [(gate.action, gate.limit / MIB) for gate in gates if gate.signal == "etcd_db_size_bytes"]


def test_api_load_stops_at_half_of_the_free_quota_and_that_limit_never_rises(cluster):
    source = fit_soak(cluster, load_soak(soak_for="24h"))
    assert list_size_limits_mib(source) == [("stop", 1034)]
    cluster.db_mib["cp2"] = 1000
    assert list_size_limits_mib(fit_soak(cluster, source)) == [("stop", 1034)]


def test_preflight_adds_up_the_memory_of_the_parts(cluster):
    held_bytes = build_memory_check(fit_soak(cluster, load_soak()).plan).held_bytes
    assert held_bytes["w2"] == (1800 + 66 * 16) * MIB < held_bytes["w1"]


def test_a_resume_keeps_its_api_load_although_its_own_writes_grew_the_database(cluster):
    loads = (replace(CAPACITY[2], measured=2000.0, writes="30%"),)
    fitted = fit_soak(cluster, load_soak(loads, soak_for="3h"))
    stored = collect_soak_inputs(fitted, "r1", "uid", None).phases["soak"].resolved
    cluster.db_mib["cp2"] = 547
    resumed = fit_soak(cluster, replace_suite(fitted, replace(fitted.suite, phases=(stored,))))
    assert (list_levels(resumed.plan)[-1][-1], list_size_limits_mib(resumed)) == (1500, [("stop", 1034)])
    assert "API load" in get_left_out(fit_soak(cluster, load_soak(loads, soak_for="3h")).plan)


@pytest.mark.parametrize(
    ("measured", "slots", "pods", "reason"),
    [
        (88, 50, [10, 20, 30], "only 40 of 88 pods on each node (limit 80% of the 50 free pod slots of the smallest"),
        (400, 500, [62, 125, 187], "only 250 of 400 pods on each node (limit 500 pods on all nodes together)"),
    ],
)
def test_pods_are_limited_by_the_smallest_node_and_in_total(cluster, measured, slots, pods, reason):
    cluster.get_node("w1")["status"]["allocatable"].update(pods="500", cpu="64", memory="64Gi")
    cluster.get_node("w2")["status"]["allocatable"].update(pods=str(slots), cpu="64", memory="64Gi")
    source = fit_soak(cluster, load_soak((replace(CAPACITY[3], measured=measured),)))
    assert [levels[3] for levels in list_levels(source.plan)] == pods
    assert reason in get_left_out(source.plan)["part of the idle pods"]
    assert reason in render_rows(source.plan)
    assert list_unmet_requirements(source.plan, source.inventory) == ()


def test_all_of_the_free_resources_leave_slots_for_the_other_pods(cluster):
    plan = fit_soak(cluster, load_soak(None, stages="50%,100%")).plan
    assert ([levels[3] for levels in list_levels(plan)], list(get_left_out(plan))) == ([44, 88], ["API load"])


def test_stages_without_any_load_are_refused(cluster):
    source = load_soak((replace(CAPACITY[0], measured=None),))
    (error,) = list_unmet_requirements(source.plan, source.inventory)
    assert "its stages would have no CPU, memory, pods or API load" in error


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        *(
            ({"stages": text}, "--stages has .* no whole percentage")
            for text in ("", "25,50", "0%", "101%", "2.5%", "5%,")
        ),
        ({"stages": "50%,25%"}, "has 25% after 50%"),
        ({"stages": "50%,50%"}, "list each share once"),
        ({"stages": ",".join(f"{number}%" for number in range(1, 12))}, r"11 shares \(limit 10\)"),
        ({"suite": "cpu"}, "--stages: cpu has no soak"),
        ({"overrides": ("soak.params.bytes=1GiB",)}, "`bytes` cannot be used with `stages`"),
        ({"soak_for": "100h"}, "exceeds the 24h limit"),
    ],
)
def test_a_bad_option_is_an_error(cluster, options, expected):
    with pytest.raises(ConfigError, match=expected):
        load_soak(**options)


@pytest.mark.parametrize(
    "text", [PHASE.replace("KEYS", ""), "suite: s\nphases: [{from: soak.yaml, stages: [10%, 90%]}]"]
)
def test_a_file_needs_one_key_and_no_deadline(cluster, text):
    source = load_file(cluster, text)
    for step, share in zip(source.plan.steps, ("10%", "90%"), strict=True):
        assert (step.params["bytes"], step.load_deadline_s - step.warm_up_s) == (share, 420)
    assert list_unmet_requirements(source.plan, source.inventory) == ()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (PHASE.replace("KEYS", ", steps: [{}]"), "cannot be used with `steps`"),
        (PHASE.replace("KEYS", ", params: {stage: 5%}"), "stage"),
        (PHASE.replace("KEYS", "").replace("kind: soak", "kind: cpu"), "only for a soak"),
        (PHASE.replace("[10%, 90%]KEYS", "10%"), "must be a list"),
    ],
)
def test_a_bad_file_is_an_error(cluster, text, expected):
    with pytest.raises(ConfigError, match=expected):
        load_file(cluster, text)


@pytest.mark.parametrize(
    ("started", "stop_s", "remaining"), [(2, 100, ["50%", "75%"]), (2, 300, ["50%", "75%"]), (3, 100, ["75%"])]
)
def test_a_resume_never_begins_above_the_stage_that_started_last(cluster, started, stop_s, remaining):
    fitted = fit_soak(cluster, load_soak())
    inputs = collect_soak_inputs(fitted, "r1", "uid", None)
    (folder := cluster.folder / "run").mkdir()
    journal = write_staged_soak(folder, started=started, stop=StopLoad(StopReason.OPERATOR, "^C"), stop_s=stop_s)
    resumed = fit_soak(cluster, plan_remainder(load_soak(), inputs, list_resumable_parts(journal)))
    assert list_levels(resumed.plan) == [levels for levels in list_levels(fitted.plan) if levels[0] in remaining]
    assert resumed.plan.steps[-1].deadline_s == fitted.plan.steps[-1].deadline_s - (stop_s if started == 3 else 0)
    assert len(list_size_limits_mib(resumed)) == 1


@pytest.mark.parametrize(
    ("served_per_s", "latency_s", "codes", "problems"),
    [(267, 0.02, [], 0), (180, 0.55, ["soak-api-saturated"], 1), (180, 0.02, [], 1)],
)
def test_an_api_that_serves_less_fails_the_stage_and_a_slow_generator_does_not(
    cluster, served_per_s, latency_s, codes, problems
):
    step = load_soak().plan.steps[-1]
    metrics = {"requests_offered_per_s": served_per_s, "requests_mean_latency_s": latency_s}
    results = (LoadResult("w1/api_distributed", Verdict.PASS, metrics),)
    evidence = StepEvidence(2, step.nodes, step.params, 0.0, None, results=results, parts=step.parts[1:])
    assert [
        finding.code for finding in part_results.evaluate_parts(replace(build_soak(), steps=(evidence,))).findings
    ] == codes
    assert len(list(part_results.find_part_problems(evidence))) == problems
