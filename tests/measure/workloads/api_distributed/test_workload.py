"""Planning, parsing and evaluating API load from generator pods."""

import json
from dataclasses import replace

import pytest

from stressor.access.kube.api_reader_role import build_reader_role
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Phase, Suite
from stressor.load.plan.service import make_plan
from stressor.load.preflight.checks.image_tools import check_tool_versions
from stressor.load.run.job_watcher import merge_pod_results
from stressor.measure.workloads.api_distributed import parse, planning, spec
from stressor.measure.workloads.api_distributed.analysis import evaluate_phase
from stressor.measure.workloads.api_distributed.histogram import BOUNDS_US
from stressor.measure.workloads.base.analysis import StepFact, TimeWindow
from tests.load.run.test_launcher import LauncherHarness
from tests.support.param_errors import list_messages
from tests.support.phase_evidence import HOLD_S, build_phase, build_series, build_step
from tests.support.plan_inputs import INVENTORY, NODE3, NODE4

FAST_US, SLOW_US = BOUNDS_US[25], BOUNDS_US[75]
READY = [build_series("apiserver_ready", "cp", {float(at_s): 1.0 for at_s in range(200)})]


def build_report(statuses, latency_us=FAST_US, ran_s=HOLD_S, late_s=0):
    """An imitation of vegeta's JSON report."""
    made = sum(statuses.values())
    report = {"requests": made, "duration": ran_s * 1e9, "wait": 0, "status_codes": statuses, "errors": ["timeout"]}
    report["earliest"] = f"2026-01-01T00:00:{late_s:02}.123456789Z"
    buckets = {str(bound * 1000): made * (bound == latency_us) for bound in BOUNDS_US}
    return json.dumps({**report, "buckets": buckets, "latencies": {"total": made * latency_us * 1000}})


def build_load_step(reports_by_node, index=0, **params):
    """A step in which each node has a pod for each of its reports."""
    step, results, facts = build_step(index, tuple(reports_by_node), params), [], []
    for node, reports in reports_by_node.items():
        pods = [parse.parse_result(report, 0, HOLD_S, node) for report in reports]
        totals = parse.add_up_pods(pods)
        results.append(replace(merge_pod_results(node, len(pods), pods), metrics=totals.metrics))
        facts += (StepFact(0.0, topic, json.loads(json.dumps(data))) for topic, data in totals.facts.items())
    return replace(step, results=tuple(results), facts=tuple(facts))


def evaluate(*steps):
    return evaluate_phase(build_phase(spec.KIND, steps, READY))


def plan_phase(inventory=INVENTORY, **changes):
    phase = replace(Phase("p", spec.KIND, ("node4",), 20.0, 120.0, params=spec.DEFAULTS), **changes)
    return make_plan(Suite("s", 0.0, (phase,)), inventory, run="r1", image="i", election_timeout_s=1.0)


def test_plan_addresses_each_api_server_and_shows_the_ceiling():
    plan = plan_phase()
    assert list(planning.validate_plan(plan, INVENTORY)) == []
    assert "https://10.0.0.3:6443" in spec.build_command(plan.steps[0].params, 20.0)
    assert next(planning.describe_step(plan.steps[0])).startswith("ceiling: 200 requests/s")


@pytest.mark.parametrize(
    ("server", "changes", "message"),
    [
        (None, {}, "no control-plane host has an `apiserver_url`"),
        ("https://127.0.0.1:6443", {}, "pods cannot reach"),
        ("https://[::1]:6443", {}, "pods cannot reach"),
        ("http://10.0.0.3:8080", {}, "must list URLs"),
        (NODE3.apiserver_url, {"nodes": ("node3",)}, "only on workers"),
        (NODE3.apiserver_url, {"warm_up_s": 1.0}, "warm_up"),
        (NODE3.apiserver_url, {"hold_s": 3000.0, "deadline_s": 3100.0}, "token"),
    ],
)
def test_plan_is_refused(server, changes, message):
    inventory = replace(INVENTORY, hosts=(replace(NODE3, apiserver_url=server), NODE4))
    assert message in " ".join(planning.validate_plan(plan_phase(inventory, **changes), inventory))


@pytest.mark.parametrize("servers", ["10.0.0.1", "https://a/b", "https://u@a", "https://a:x", "https://[", "https://"])
def test_token_is_sent_only_to_a_plain_https_address(servers):
    assert "must list URLs" in list_messages(spec.validate_params({"servers": servers}))[0]


def test_only_generator_pods_get_a_token_and_a_role():
    for harness, is_generator in ((LauncherHarness(plan=plan_phase()), True), (LauncherHarness(), False)):
        harness.start()
        objects = {resource["kind"]: resource for resource in harness.kube.api.objects.values()}
        assert objects["Job"]["spec"]["template"]["spec"]["automountServiceAccountToken"] is is_generator
        assert ("Role" in objects, "RoleBinding" in objects) == (is_generator, is_generator)
        assert (objects["Job"]["spec"].get("completionMode") == "Indexed") is is_generator
    role, _ = build_reader_role("r1", "n")
    assert role["rules"] == [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list"]}]


def test_preflight_names_the_build_option_if_the_image_lacks_vegeta():
    (finding,) = check_tool_versions({}, plan_phase())
    assert (finding.code, finding.remedy.split()[-1]) == ("image-tool-missing", "--with-vegeta`")
    assert check_tool_versions({"vegeta": "Version: v12.13.0"}, plan_phase())[0].text == "the image has vegeta 12.13.0"


@pytest.mark.parametrize(
    ("output", "exit_code", "message"),
    [
        ("sh: 1: vegeta: not found", 127, "vegeta: not found"),
        (build_report({"200": 2000})[:-40], 0, "no complete report"),
        (build_report({"200": 2000}, latency_us=FAST_US + 1), 0, "no complete report"),
        (build_report({"200": 2000}), 137, "killed"),
        (build_report({"200": 500}, ran_s=5.0), 0, "ended early"),
        (build_report({"0": 2000}), 0, "no API server answered"),
        (build_report({"200": 1000, "403": 1000}), 0, "status 403"),
    ],
    ids=["missing", "truncated", "empty-histogram", "killed", "short", "unreachable", "denied"],
)
def test_i4_incomplete_load_is_unknown(output, exit_code, message):
    result = parse.parse_result(output, exit_code, HOLD_S, "n")
    assert result.verdict is Verdict.UNKNOWN
    assert message in " ".join(result.problems)


def test_percentiles_come_from_the_merged_histogram_of_all_pods():
    fast, slow = build_report({"200": 2000}), build_report({"200": 2000}, SLOW_US)
    result = evaluate(build_load_step({"a": [fast, fast], "b": [fast, slow]}))
    figures = {figure.name: figure for figure in result.measurements}
    assert (result.verdict, figures["requests_offered_per_s"].value) == (Verdict.PASS, 400.0)
    assert (figures["client_read_p50_s"].low, figures["client_read_p99_s"].low) == (FAST_US / 1e6, SLOW_US / 1e6)
    assert figures["client_read_p99_s"].n == 8000


@pytest.mark.parametrize(
    ("report", "verdict", "code", "bounds"),
    [
        (build_report({"200": 3900, "429": 100}), Verdict.FAIL, "api-distributed-errors", (100, 200)),
        (build_report({"200": 3900, "0": 100}), Verdict.FAIL, "api-distributed-errors", (100, 200)),
        (build_report({"200": 2400}, SLOW_US), Verdict.PASS, "api-distributed-saturated", (100, 120)),
        (build_report({"200": 20, "0": 60}), Verdict.FAIL, "api-distributed-errors", (100, 200)),
        (build_report({"200": 2400}), Verdict.PASS, "api-load-generator-limit", (120, None)),
    ],
    ids=["rejected", "timeouts", "slow-servers", "collapse", "slow-generator"],
)
def test_rate_that_is_not_carried_bounds_the_capacity(report, verdict, code, bounds):
    low = build_load_step({"a": [build_report({"200": 2000})]}, pods=1)
    result = evaluate(low, build_load_step({"a": [report]}, 1, pods=1, requests_per_s=200))
    assert (result.verdict, [finding.code for finding in result.findings]) == (verdict, [code])
    assert (result.capacity.carried, result.capacity.exceeded) == bounds


def test_rates_of_nodes_that_barely_overlapped_are_not_added():
    step = build_load_step({"a": [build_report({"200": 2000})], "b": [build_report({"200": 2000})]}, pods=1)
    result = evaluate(replace(step, held=TimeWindow(30.0, 35.0)))
    assert (result.verdict, result.capacity) == (Verdict.UNKNOWN, None)
    assert "together for only 5 s of 20 s" in result.reasons[0]


def test_rates_of_a_nodes_pods_that_barely_overlapped_are_not_added():
    result = evaluate(build_load_step({"a": [build_report({"200": 2000}, late_s=late_s) for late_s in (0, 16)]}))
    assert (result.verdict, result.capacity) == (Verdict.UNKNOWN, None)
    assert "together for only 4 s of 20 s" in result.reasons[0]
