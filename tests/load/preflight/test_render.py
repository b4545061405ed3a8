"""Preflight output: the areas, then the problems with their remedies, in text, JSON and JUnit."""

import json
from dataclasses import replace
from xml.etree import ElementTree

from stressor.base.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.base.common.text import RULE
from stressor.load.plan.render import describe_recovery_policy
from stressor.load.preflight.render import (
    PreflightResult,
    format_host_line,
    render_preflight_json,
    render_preflight_junit,
    render_preflight_text,
)

FINDINGS = (
    CheckFinding("psi", "n2", CheckLevel.PASS, "cpu, io and memory read"),
    CheckFinding("clock", "n1", CheckLevel.FAIL, "3.1 s ahead", "chronyc makestep"),
    CheckFinding("psi", "n1", CheckLevel.WARN, "pressure is off", "boot with psi=1"),
    make_unknown_finding("nodes", "", CheckLevel.FAIL, "the API names no node", "kubectl get nodes"),
    CheckFinding("sshd", "n1", CheckLevel.SKIP, "this machine"),
)
ALL = PreflightResult("c", ("n1", "n2"), FINDINGS, 1.25)
GOOD = PreflightResult("c", ("n2",), FINDINGS[:1], 0.5)


def test_areas_come_first_then_failures_then_warnings():
    assert render_preflight_text(ALL).splitlines() == [
        "-         SSH and sudo  not needed or not checked",
        "FAIL      cluster       0/1 checks",
        "FAIL      hosts         1/2 hosts",
        RULE,
        "FAIL      nodes: unknown: the API names no node",
        "          -> kubectl get nodes",
        "FAIL      n1: clock: 3.1 s ahead",
        "          -> chronyc makestep",
        "WARN      n1: psi: pressure is off",
        "          -> boot with psi=1",
        RULE,
        "FAIL      cluster c is not ready: 2 failures, 1 warning",
        "NEXT      fix the failures above (nodes, clock), then run:",
        "          stressor preflight",
    ]


def test_passing_preflight_suggests_the_run_command() -> None:
    assert render_preflight_text(GOOD).splitlines()[-1] == "NEXT      stressor run readiness"
    assert (GOOD.exit_code, ALL.exit_code) == (0, 3)


def test_recovery_policy_is_shown_if_automatic_or_with_all() -> None:
    automatic = replace(GOOD, recover=describe_recovery_policy(600.0), recovers_automatically=True)
    assert "RECOVER   auto: " in render_preflight_text(automatic)
    off = replace(GOOD, recover=describe_recovery_policy(None))
    assert "RECOVER" not in render_preflight_text(off)
    assert "RECOVER   off: " in render_preflight_text(off, show_all=True)


def test_i4_no_findings_exits_with_3() -> None:
    assert PreflightResult("c", (), (), 0.1).exit_code == 3


def test_json_has_the_verdict_and_a_stable_order() -> None:
    document = json.loads(render_preflight_json(ALL))
    assert (document["verdict"], document["exit_code"]) == ("fail", 3)
    shuffled = PreflightResult("c", ("n1", "n2"), FINDINGS[::-1], 1.25)
    assert json.loads(render_preflight_json(shuffled)) == document
    assert [finding["host"] for finding in document["findings"]] == ["", "n1", "n1", "n1", "n2"]


def test_junit_distinguishes_failures_from_unknowns() -> None:
    root = ElementTree.fromstring(render_preflight_junit(ALL))
    cluster, n1, n2 = root
    assert (cluster.get("errors"), cluster.get("failures")) == ("1", "0")
    assert [child.tag for case in cluster for child in case] == ["error"]
    assert (n1.get("failures"), n1.get("skipped"), n1.get("tests")) == ("1", "1", "3")
    assert [case.find("failure") is None for case in n2] == [True]


def test_terminal_escapes_are_stripped() -> None:
    odd = CheckFinding("psi", "n1", CheckLevel.FAIL, "\x1b[2Jgood", "look")
    output = render_preflight_text(PreflightResult("c", ("n1",), (odd,), 0.1))
    assert "\x1b" not in output
    assert "\x1b" not in render_preflight_junit(PreflightResult("c", ("n1",), (odd,), 0.1))


def test_a_hosts_line_counts_by_level() -> None:
    assert format_host_line("n1", FINDINGS[1:3], 0.84) == (
        "   0.8s n1                0 pass   1 warn   1 fail   0 skip"
    )
