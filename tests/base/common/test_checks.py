"""Check findings, their order, and the framing of facts."""

from itertools import pairwise

import pytest

from stressor.base.common.checks import (
    CheckFinding,
    CheckLevel,
    HostCheck,
    ScriptOutput,
    build_script_argv,
    evaluate_check,
    get_worst_level,
    make_unknown_finding,
    parse_facts,
    select_problems,
    sort_by_host,
)
from stressor.base.model.hosts import Host, Route
from stressor.load.preflight.checks.registry import HOST_CHECKS
from tests.support.host_readings import frame_facts, get_host_check, read_fixture

HOST = Host("cp-1", (Route("10.0.0.1"),), scratch_dir="/srv/a b", etcd_data_dir="/var/lib/etcd")


def make_finding(level: CheckLevel, host: str = "cp-1", name: str = "x") -> CheckFinding:
    return CheckFinding(name, host, level, f"{level} here", "do it")


@pytest.mark.parametrize("level", [CheckLevel.WARN, CheckLevel.FAIL])
def test_warning_or_failure_requires_a_remedy(level: CheckLevel) -> None:
    with pytest.raises(ValueError, match="without a remedy"):
        CheckFinding("x", "cp-1", level, "bad", "  ")
    assert CheckFinding("x", "cp-1", level, "bad", "do it").level is level


@pytest.mark.parametrize("level", [CheckLevel.PASS, CheckLevel.SKIP])
def test_i4_unknown_never_passes(level: CheckLevel) -> None:
    with pytest.raises(ValueError, match="an unknown finding must say so"):
        make_unknown_finding("x", "cp-1", level, "no file", "look")
    with pytest.raises(ValueError, match="an unknown finding must say so"):
        CheckFinding("x", "cp-1", CheckLevel.WARN, "no file", "look", unknown=True)


def test_worst_level_is_independent_of_order() -> None:
    order = [CheckLevel.PASS, CheckLevel.SKIP, CheckLevel.WARN, CheckLevel.FAIL]
    for better, worse in pairwise(order):
        assert get_worst_level([make_finding(worse), make_finding(better)]) is worse
        assert get_worst_level([make_finding(better), make_finding(worse)]) is worse


def test_i4_no_findings_is_a_failure() -> None:
    assert get_worst_level([]) is CheckLevel.FAIL


def test_problems_list_warnings_before_failures() -> None:
    levels = [CheckLevel.FAIL, CheckLevel.PASS, CheckLevel.WARN, CheckLevel.SKIP, CheckLevel.FAIL]
    findings = [make_finding(level, f"h{index}") for index, level in enumerate(levels)]
    assert select_problems(findings) == (findings[2], findings[0], findings[4])


def test_findings_are_sorted_in_host_order() -> None:
    findings = [
        make_finding(CheckLevel.PASS, "b"),
        make_finding(CheckLevel.PASS, "a", "y"),
        make_finding(CheckLevel.PASS, "a"),
    ]
    cluster = make_finding(CheckLevel.PASS, "")
    assert sort_by_host([*findings, cluster], ["a", "b"]) == (cluster, findings[2], findings[1], findings[0])


def test_facts_are_parsed_after_login_noise() -> None:
    noise = "Welcome!\nkey=noise\nstressor-facts other\nend x\n"
    facts = parse_facts("x", noise + frame_facts("x", "key=a=b", "key= c", "no fact", "none="))
    assert facts is not None
    assert facts.get_all("key") == ("a=b", "c")
    assert (facts.get_last("key"), facts.get_last("none"), facts.get_last("else")) == ("c", None, None)


@pytest.mark.parametrize("text", ["", "stressor-facts x\nkey=a\n", "key=a\nend x\n", "end x\nstressor-facts x\n"])
def test_i4_output_without_complete_frame_has_no_facts(text: str) -> None:
    assert parse_facts("x", text) is None


@pytest.mark.parametrize("name", [host_check.NAME for host_check in HOST_CHECKS])
def test_i4_missing_or_truncated_output_is_unknown(name: str) -> None:
    (silent,) = evaluate_check(get_host_check(name), ScriptOutput("cp-1", None, 1.0, 9.0, "no answer in 8 s"))
    assert (silent.level, silent.text) == (CheckLevel.FAIL, "unknown: no answer in 8 s")
    (cut,) = evaluate_check(get_host_check(name), ScriptOutput("cp-1", f"stressor-facts {name}\n", 1.0, 2.0))
    assert (cut.level, cut.code, cut.unknown) == (CheckLevel.FAIL, "check-output-missing", True)
    assert cut.remedy == f"stressor preflight --only {name}"


@pytest.mark.parametrize("name", [host_check.NAME for host_check in HOST_CHECKS])
def test_i4_output_without_facts_never_passes(name: str) -> None:
    findings = evaluate_check(get_host_check(name), ScriptOutput("cp-1", frame_facts(name), 100.0, 100.1))
    assert all(host_check.level in (CheckLevel.WARN, CheckLevel.FAIL) for host_check in findings)


def test_check_names_are_unique() -> None:
    names = [host_check.NAME for host_check in HOST_CHECKS]
    assert len(set(names)) == len(names)


@pytest.mark.parametrize("host_check", HOST_CHECKS, ids=lambda host_check: host_check.NAME)
def test_host_data_is_passed_as_arguments_not_script_text(host_check: HostCheck) -> None:
    shell, option, script, _, *given = host_check.build_command(HOST)
    assert (shell, option) == ("sh", "-c")
    assert script == host_check.build_command(Host("w", (Route("10.0.0.2"),)))[2]
    assert f"stressor-facts {host_check.NAME}'\n" in script
    if host_check.NAME == "free-disk":
        assert given == ["/run", "/var/lib", "/srv/a b", "/var/lib/etcd"]


def test_frame_starts_on_a_new_line() -> None:
    assert "\necho\necho 'stressor-facts x'\n" in build_script_argv("x", "true")[2]
    assert read_fixture("clock-root").startswith("\nstressor-facts clock\n")
