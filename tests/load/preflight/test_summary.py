"""Preflight's summary: areas, root causes, general advice and the next command."""

import json
from dataclasses import replace

import pytest

from stressor.access.kube.model import DryRunResult
from stressor.base.common.checks import Check, CheckLevel
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import NextStep
from stressor.load.preflight.checks.admission import check_admission
from stressor.load.preflight.next_step import Invocation
from stressor.load.preflight.render import (
    PreflightResult,
    render_preflight_json,
    render_preflight_text,
    render_refusal,
    render_run_notice,
)
from stressor.load.preflight.summary import COLD_ABORT_CHECK, Area, Topic, get_area
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet.audit import KubeletConfig, KubeletConfigSource, NodeConfig, check_node_config

HOSTS = ("n1", "n2", "n3")
LOGINS = tuple(Check("login").ok("fast", host) for host in HOSTS)
NO_DRILL = Check("drill").fail("never drilled", "stressor drill", "n1", code="drill-missing")
CLOCK = Check("clock").fail("3.1 s ahead", "chronyc makestep", "n1", code="clock-offset-too-large")
NO_CLASS = Check("storage-class").warn("no StorageClass exists", "install one", code="no-storage-classes")


def refuse_login(host, address="192.0.2.1"):
    return Check("login").fail(f"ops@{address}:22: the key was refused", "check the key", host, code="login-auth")


def list_unreachable_findings(host, address):
    return (
        Check("drill").fail("never drilled", "stressor drill", host, code="drill-missing"),
        Check("etcd-baseline").fail_unknown("no metrics", "curl the URL", host, code="etcd-metrics-unreadable"),
        refuse_login(host, address),
        Check("host").skip("unreachable", host),
    )


def make_result(*findings, **fields):
    return PreflightResult("c", HOSTS, findings, 1.0, **fields)


def test_a_refused_key_is_one_failure_for_all_hosts_with_its_consequences():
    result = make_result(*(f for n, host in enumerate(HOSTS) for f in list_unreachable_findings(host, f"192.0.2.{n}")))
    failure = [
        "FAIL      n1, n2, n3: login: ops@192.0.2.0:22: the key was refused (shown for",
        "          n1)",
        "          -> check the key",
        "          as a result, these checks cannot pass: etcd-baseline, drill",
    ]
    next_step = ["NEXT      fix the failure above (login), then run:", "          stressor preflight --prepare"]
    lines = render_preflight_text(result).splitlines()
    assert lines[:2] == ["FAIL      SSH and sudo  0/3 hosts", "unknown   hosts         0/3 hosts, 3 not reached"]
    assert lines[5:9] == failure
    assert lines[10:] == ["FAIL      cluster c is not ready: 1 failure", *next_step]
    assert render_refusal(result).splitlines()[1:] == failure
    assert len(json.loads(render_preflight_json(result))["findings"]) == 12
    assert render_preflight_text(result, show_all=True).count("-> ") == 9


def test_hosts_behind_a_failed_jump_host_are_its_consequences():
    findings = (*list_unreachable_findings("n1", "192.0.2.1"), refuse_login("jump 192.0.2.9", "192.0.2.9"))
    result = make_result(*findings, jump_hosts={"n1": ("jump 192.0.2.9",)})
    (problem,) = result.list_problems()
    assert problem.hosts == ("jump 192.0.2.9",)
    assert "also affects: n1" in render_preflight_text(result)


def test_an_unreachable_api_explains_unknown_api_servers_but_not_a_measured_failure():
    pin = Check("pin").fail_unknown("no answer", "check the server", code="api-unreachable")
    unknown = Check("api").fail_unknown("no answer", "read the log", "n1", code="apiserver-unreachable")
    unready = Check("api").fail("HTTP 500", "read the log", "n2", code="apiserver-not-ready")
    problems = make_result(unknown, unready, pin).list_problems()
    assert [(problem.first, problem.consequences) for problem in problems] == [(pin, (unknown,)), (unready, ())]


def test_different_failures_of_one_check_stay_separate():
    tools = Check("tools")
    findings = [tools.fail(f"no {tool}", "install it", "n1", code="required-tool-missing") for tool in ("sh", "kill")]
    assert len(make_result(CLOCK, refuse_login("n1"), *findings).list_problems()) == 4


@pytest.mark.parametrize(
    ("check", "host", "area"),
    [
        ("etcd-discovery", "n1", Area.ETCD),
        ("image-tools", "n1", Area.IMAGE),
        ("ssh-agent", "", Area.SSH),
        ("novel", "n1", Area.HOSTS),
        ("novel", "", Area.CLUSTER),
    ],
)
def test_an_unlisted_check_gets_an_area(check, host, area):
    assert get_area(Check(check).ok("fine", host)) is area


def test_storage_advice_is_counted_unless_it_is_planned_selected_or_requested():
    result = make_result(*LOGINS, NO_CLASS)
    assert "StorageClass" not in render_preflight_text(result)
    assert "ADVICE    1 general recommendation not shown; add --all" in render_preflight_text(result)
    assert "StorageClass" in render_preflight_text(result, show_all=True)
    assert "StorageClass" in render_preflight_text(replace(result, topics=frozenset({Topic.STORAGE})))
    assert "StorageClass" in render_preflight_text(
        replace(result, invocation=Invocation(RunOptions(only=("storage-class",))))
    )


def test_undeclared_bystanders_are_advice_unless_storage_load_is_planned():
    result = make_result(Check("bystanders").warn("none are listed", "list them", code="bystanders-not-configured"))
    assert "none are listed" not in render_preflight_text(result)
    assert "none are listed" in render_preflight_text(replace(result, topics=frozenset({Topic.STORAGE})))


def test_failures_and_unlisted_warnings_are_never_hidden():
    novel = Check("novel").warn("something new", "look", code="novel")
    output = render_preflight_text(make_result(novel, replace(NO_CLASS, level=CheckLevel.FAIL)))
    assert ("something new" in output, "StorageClass" in output) == (True, True)


@pytest.mark.parametrize("level", [CheckLevel.PASS, CheckLevel.WARN])
def test_what_a_cold_abort_depends_on_is_always_shown(level):
    finding = Check(COLD_ABORT_CHECK).report(level, "needs the agent", "keep it running", code="cold-abort-dependency")
    assert render_preflight_text(make_result(*LOGINS, finding)).count("needs the agent") == 1


def test_a_run_counts_problems_as_preflight_does_and_names_its_abort_dependencies():
    warnings = (Check("psi").warn("off", "boot with psi=1", host, code="psi-unavailable") for host in HOSTS)
    result = make_result(
        *warnings,
        NO_CLASS,
        Check(COLD_ABORT_CHECK).ok("needs the agent"),
        invocation=Invocation(RunOptions(phasefile="cpu")),
    )
    assert render_run_notice(result).splitlines() == [
        "preflight 1 warning; details: `stressor preflight cpu`",
        "NOTE      needs the agent",
    ]


def test_manual_abort_commands_leave_out_a_rejected_key():
    commands = {"n1": ("stressor abort --host one",), "n2": ("stressor abort --host two",)}
    output = render_preflight_text(make_result(refuse_login("n1"), manual_abort_commands=commands), show_all=True)
    assert ("--host one" in output, "--host two" in output) == (False, True)


GIVEN = Invocation(RunOptions(phasefile="my.yaml", phases="a", inventory="i.yaml"))
FIX_CLOCK = "fix the failure above (clock)"


@pytest.mark.parametrize(
    ("findings", "invocation", "expected"),
    [
        ((), Invocation(), NextStep("stressor run readiness")),
        ((), GIVEN, NextStep("stressor run my.yaml --phases a --inventory i.yaml")),
        ((), Invocation(RunOptions(only=("login",))), NextStep("stressor preflight")),
        ((NO_DRILL,), GIVEN, NextStep("stressor preflight --prepare my.yaml --phases a --inventory i.yaml")),
        ((CLOCK,), Invocation(), NextStep("stressor preflight", FIX_CLOCK)),
        ((CLOCK, NO_DRILL), Invocation(), NextStep("stressor preflight --prepare", FIX_CLOCK)),
        (
            (CLOCK,),
            Invocation(RunOptions(phasefile="cpu", resume="r1"), is_run=True),
            NextStep("stressor run cpu --resume r1", FIX_CLOCK),
        ),
        (
            (Check("images").warn("missing", "load it", "n1", code="image-missing"),),
            Invocation(),
            NextStep("stressor preflight --prepare"),
        ),
        (
            (Check("snapshot").fail("none", "take one", code="snapshot-required"),),
            GIVEN,
            NextStep("stressor etcd snapshot --inventory i.yaml"),
        ),
    ],
)
def test_next_step_makes_progress(findings, invocation, expected):
    assert make_result(*LOGINS, *findings, invocation=invocation).next_step == expected


@pytest.mark.parametrize("findings", [LOGINS, (NO_DRILL,)])
def test_next_step_on_a_protected_cluster_names_the_protection(findings):
    assert "protected: true" in make_result(*findings, is_protected=True).next_step.prerequisite


def reject_objects(kinds, security_level="restricted"):
    dry_runs = []
    for kind in kinds:
        namespace = "" if kind == "Namespace" else "default"
        dry_runs.append(DryRunResult(kind, namespace, "stressor-r1", False, message="the label owner is required"))
    return make_result(*check_admission(security_level, dry_runs))


@pytest.mark.parametrize(
    ("kinds", "verdict"),
    [
        (("Namespace", "Job", "Pod"), "is not ready: 1 failure\n"),
        (("Job", "Pod", "ConfigMap"), "is ready to be tested: 1 warning\n"),
    ],
)
def test_one_missing_label_is_one_problem_with_one_remedy(kinds, verdict):
    result = reject_objects(kinds)
    text = render_preflight_text(result)
    assert verdict in text
    assert text.count("-> ") == 1
    assert f"{kinds[0]} stressor-r1" in text
    assert "other objects rejected: 2; add --all" in text
    assert render_preflight_text(result, show_all=True).count("-> ") == 3
    assert render_preflight_json(result).count("the label owner is required") == 3


def test_a_rejection_does_not_hide_other_admission_warnings():
    problems = reject_objects(("Namespace", "Job"), "privileged").list_problems()
    assert [problem.first.code for problem in problems] == ["admission-rejected", "privileged-namespace"]


@pytest.mark.parametrize("threshold", ["1%", "1000000Ki", "100000000000"])
def test_commands_in_kubelet_advice_stay_on_one_line(threshold):
    """The length of the thresholds moves the second command along the line."""
    thresholds = dict.fromkeys(("memory.available", "imagefs.available", "nodefs.available"), threshold)
    kubelet = KubeletConfig(thresholds, system_reserved={"memory": "1Gi"})
    config = NodeConfig(1, kubelet, KubeletConfigSource(Distro.KUBEADM))
    text = render_preflight_text(make_result(*check_node_config("n1", config)), show_all=True)
    assert "kubectl edit -n kube-system configmap kubelet-config" in text
    assert "kubeadm upgrade node phase kubelet-config" in text
