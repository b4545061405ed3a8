"""The login, sshd and routes checks."""

from dataclasses import replace

import pytest

from stressor.access.ssh.base import UnreachableReason
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.model.hosts import Host, Role, Route
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.preflight.checks import routes, ssh
from stressor.load.preflight.checks.routes import RouteValidity, check_route_validity, check_shared_dependencies
from stressor.load.preflight.checks.ssh import LoginAttempt, SshdDemand, check_login
from stressor.load.preflight.next_step import list_preparation_blockers
from tests.support.host_readings import MAX_MESSAGE_CHARS, frame_facts, make_reading, read_fixture

PASS, WARN, FAIL = CheckLevel.PASS, CheckLevel.WARN, CheckLevel.FAIL
GOOD = LoginAttempt("cp-1", "ops@10.0.0.1", login_s=0.2, command_s=0.05, sudo_s=0.08, noise_bytes=0, become=True)


def assert_concise(findings: tuple[CheckFinding, ...]) -> tuple[CheckFinding, ...]:
    assert findings
    for finding in findings:
        assert len(finding.text) <= MAX_MESSAGE_CHARS, finding.text
        assert len(finding.remedy) <= MAX_MESSAGE_CHARS, finding.remedy
    return findings


def check_attempt(**changes: float | str | bool | None) -> list[tuple[CheckLevel, str, str]]:
    findings = assert_concise(check_login(replace(GOOD, **changes)))  # type: ignore[arg-type]
    return [(f.level, f.text, f.remedy) for f in findings]


def test_fast_silent_login_passes() -> None:
    assert check_attempt() == [(PASS, "ops@10.0.0.1: login 0.20 s, sudo 0.08 s", "")]
    assert check_attempt(become=False, sudo_s=None) == [(PASS, "ops@10.0.0.1: login 0.20 s", "")]


@pytest.mark.parametrize(
    ("changes", "text", "remedy"),
    [
        ({"login_s": 5.2}, "login took 5.2 s", "UseDNS no and GSSAPIAuthentication no"),
        ({"login_s": 5.2, "command_s": 5.1, "sudo_s": 5.2}, "shell took 5.1 s", ".bashrc"),
        ({"sudo_s": 5.1}, "sudo -n took 5.0 s", "hostname to /etc/hosts"),
        ({"noise_bytes": 12}, "12 bytes printed before", "noisy .bashrc"),
    ],
)
def test_slow_or_noisy_login_warns_with_its_cause(
    changes: dict[str, float | str | bool | None], text: str, remedy: str
) -> None:
    ((level, message, actual_remedy),) = check_attempt(**changes)
    assert (level, text in message, remedy in actual_remedy) == (WARN, True, True)


@pytest.mark.parametrize(
    ("changes", "level"),
    [
        ({"login_s": 2.0, "command_s": 0.0, "sudo_s": 0.0}, PASS),
        ({"login_s": 2.1, "command_s": 0.0, "sudo_s": 0.0}, WARN),
        ({"login_s": 7.0}, FAIL),
        ({"login_s": 4.0, "sudo_s": 3.1}, FAIL),
        ({"login_s": 4.0, "sudo_s": 3.1, "become": False}, WARN),
    ],
)
def test_login_too_slow_for_an_abort_fails(changes: dict[str, float | str | bool | None], level: CheckLevel) -> None:
    assert check_attempt(**changes)[-1][0] is level


@pytest.mark.parametrize("field", ["login_s", "command_s", "sudo_s", "noise_bytes"])
def test_i4_missing_login_measurement_is_unknown(field: str) -> None:
    (finding,) = check_login(replace(GOOD, **{field: None}))  # type: ignore[arg-type]
    assert (finding.level, finding.unknown) == (FAIL, True)


def test_each_unreachable_reason_has_a_distinct_remedy() -> None:
    results = {reason: check_attempt(reason=reason.value) for reason in UnreachableReason}
    assert all(findings[0][0] is FAIL and len(findings) == 1 for findings in results.values())
    assert len({findings[0][2] for findings in results.values()}) == len(UnreachableReason)
    assert not any("unknown:" in findings[0][1] for findings in results.values())
    assert "NOPASSWD" in results[UnreachableReason.SUDO][0][2]
    assert check_login(replace(GOOD, reason="else"))[0].unknown


def check_settings(demand: SshdDemand, **changes: str) -> list[tuple[CheckLevel, str, str, bool]]:
    text = read_fixture("sshd-9.2").replace("end sshd\n", "")
    text += "".join(f"{key}={value}\n" for key, value in changes.items()) + "end sshd\n"
    findings = assert_concise(ssh.evaluate_reading(make_reading("sshd", text), demand))
    return [(f.level, f.text, f.remedy, f.unknown) for f in findings]


def test_sufficient_per_source_max_startups_passes() -> None:
    assert check_settings(SshdDemand(4, 4), persourcemaxstartups="4")[0][0] is PASS
    assert check_settings(SshdDemand(4, 4), persourcemaxstartups="none")[0][0] is PASS


def test_debian_sshd_defaults_pass_for_one_host() -> None:
    assert check_settings(SshdDemand(10, 10)) == [(PASS, "accepts 10 concurrent logins", "", False)]


@pytest.mark.parametrize(
    ("demand", "changes", "level", "text", "remedy"),
    [
        (SshdDemand(11, 4), {}, WARN, "MaxStartups 10:30:100: drops", "MaxStartups 22:30:100"),
        (SshdDemand(64, 4), {}, WARN, "MaxStartups 10:30:100: drops", "MaxStartups 128:30:256"),
        (SshdDemand(101, 4), {}, FAIL, "MaxStartups 10:30:100: drops", "MaxStartups 202:30:404"),
        (SshdDemand(2, 11), {}, FAIL, "MaxSessions 10: 11 are needed", "MaxSessions 11"),
        (SshdDemand(2, 2), {"maxsessions": "1"}, FAIL, "MaxSessions 1: 2 are needed", "MaxSessions 10"),
        (
            SshdDemand(4, 4),
            {"persourcemaxstartups": "3"},
            FAIL,
            "PerSourceMaxStartups 3: drops some of 4",
            "PerSourceMaxStartups 8, or none",
        ),
        (SshdDemand(2, 2), {"usedns": "yes"}, WARN, "UseDNS yes", "UseDNS no"),
        (
            SshdDemand(2, 2),
            {"usedns": "yes", "stressor-lookup": "slow"},
            WARN,
            "UseDNS yes: a lookup currently takes more than 3 s",
            "UseDNS no",
        ),
        (SshdDemand(2, 2), {"gssapiauthentication": "yes"}, WARN, "GSSAPIAuthentication yes", "GSSAPI"),
        (SshdDemand(2, 2), {"allowtcpforwarding": "no"}, WARN, "AllowTcpForwarding no", "install curl"),
        (SshdDemand(2, 2), {"allowtcpforwarding": "remote"}, WARN, "AllowTcpForwarding remote", "install curl"),
        (SshdDemand(2, 2), {"disableforwarding": "yes"}, WARN, "AllowTcpForwarding no (Dis", "install curl"),
        (
            SshdDemand(2, 2, is_jump=True),
            {"allowtcpforwarding": "no"},
            FAIL,
            "AllowTcpForwarding no: cannot be used as a jump host",
            "AllowTcpForwarding local",
        ),
    ],
)
def test_restrictive_sshd_setting_is_reported_with_remedy(
    demand: SshdDemand, changes: dict[str, str], level: CheckLevel, text: str, remedy: str
) -> None:
    ((actual_level, message, actual_remedy, is_unknown),) = check_settings(demand, **changes)
    assert (actual_level, is_unknown) == (level, False)
    assert message.startswith(text)
    assert actual_remedy.removeprefix("set ").startswith(remedy)


PENALTIES = "crash:90 authfail:5 noauth:1 grace-exceeded:10 max:600 min:15 max-sources4:65536"


def test_penalties_warn_if_one_round_of_failed_logins_locks_out() -> None:
    assert check_settings(SshdDemand(2, 2), persourcepenalties=PENALTIES)[0][0] is PASS
    ((level, text, remedy, _),) = check_settings(SshdDemand(3, 2), persourcepenalties=PENALTIES)
    assert (level, text) == (WARN, "PerSourcePenalties: 3 failed logins would lock out this machine")
    assert remedy == "set PerSourcePenaltyExemptList YOUR-IP"
    exempt = {"persourcepenalties": PENALTIES, "persourcepenaltyexemptlist": "10.0.0.9"}
    assert check_settings(SshdDemand(3, 2), **exempt)[0][0] is PASS
    assert check_settings(SshdDemand(3, 2), persourcepenalties="no")[0][0] is PASS


@pytest.mark.parametrize(
    "changes",
    [
        {"maxstartups": "x"},
        {"maxsessions": ""},
        {"persourcemaxstartups": "odd"},
        {"persourcepenalties": "odd"},
        {"allowtcpforwarding": "unknown"},
    ],
)
def test_i4_unreadable_sshd_setting_is_unknown(changes: dict[str, str]) -> None:
    ((level, _, _, is_unknown),) = check_settings(SshdDemand(2, 2), **changes)
    assert (level, is_unknown) == (WARN, True)


def test_i4_empty_sshd_output_is_unknown() -> None:
    (finding,) = ssh.evaluate_reading(make_reading("sshd", frame_facts("sshd")), SshdDemand(2, 2))
    assert (finding.level, finding.unknown) == (WARN, True)


END, DAY = 1.8e9, 86400.0
ROUTE = Route("10.0.0.1", user="ops", key_path="/k/a")
PLAIN = RouteValidity(ROUTE)
EXPIRING = RouteValidity(ROUTE, ends_unix_s=END - 3600)
TOUCH = RouteValidity(ROUTE, needs_touch=True)
UNREAD = RouteValidity(ROUTE, known=False)


@pytest.mark.parametrize(
    ("validities", "levels"),
    [
        ((PLAIN,), [PASS]),
        ((RouteValidity(ROUTE, ends_unix_s=END + DAY),), [PASS]),
        ((RouteValidity(ROUTE, ends_unix_s=END + DAY - 1),), [WARN]),
        ((EXPIRING,), [FAIL]),
        ((TOUCH,), [FAIL]),
        ((RouteValidity(ROUTE, needs_touch=True, known=False),), [FAIL]),
        ((EXPIRING, TOUCH), [FAIL, FAIL]),
        ((PLAIN, EXPIRING), [WARN]),
        ((PLAIN, UNREAD), [WARN]),
        ((UNREAD,), [WARN]),
        ((UNREAD, EXPIRING), [WARN]),
        ((), [FAIL]),
    ],
)
def test_host_needs_a_route_that_outlasts_the_run(
    validities: tuple[RouteValidity, ...], levels: list[CheckLevel]
) -> None:
    findings = assert_concise(check_route_validity("cp-1", validities, worst_case_end_unix_s=END))
    assert [finding.level for finding in findings] == levels
    assert any(finding.unknown for finding in findings) == (UNREAD in validities)


def test_unusable_route_finding_gives_the_reason() -> None:
    (finding,) = check_route_validity("cp-1", (EXPIRING,), worst_case_end_unix_s=END)
    assert finding.text == "ops@10.0.0.1: the certificate expires 1.0 h too early"
    (touch,) = check_route_validity("cp-1", (TOUCH,), worst_case_end_unix_s=END)
    assert touch.text == "ops@10.0.0.1: the key needs a touch"


def test_certificate_that_is_not_yet_valid_makes_route_unusable() -> None:
    later = RouteValidity(ROUTE, begins_unix_s=END)
    findings = check_route_validity("n", (later,), worst_case_end_unix_s=END, now_unix_s=END - 3600)
    assert [(finding.level, finding.text) for finding in findings] == [
        (FAIL, "ops@10.0.0.1: the certificate only becomes valid in 1.0 h")
    ]
    findings = check_route_validity("n", (later, PLAIN), worst_case_end_unix_s=END, now_unix_s=END - 3600)
    assert [finding.level for finding in assert_concise(findings)] == [WARN]
    findings = check_route_validity("n", (later,), worst_case_end_unix_s=END, now_unix_s=END)
    assert [finding.level for finding in findings] == [PASS]


def test_identical_unusable_routes_are_each_reported() -> None:
    findings = check_route_validity("cp-1", (EXPIRING, EXPIRING), worst_case_end_unix_s=END)
    assert [finding.level for finding in findings] == [FAIL, FAIL]


def check_shared(*host_routes: Route) -> list[tuple[CheckLevel, str]]:
    hosts = tuple(Host(f"h{index}", (route,)) for index, route in enumerate(host_routes))
    findings = assert_concise(check_shared_dependencies(hosts))
    assert {finding.host for finding in findings} == {""}
    return [(finding.level, finding.text) for finding in findings]


def test_key_user_or_jump_host_shared_by_all_routes_warns() -> None:
    jump, other = Route("10.9.9.9"), Route("10.9.9.8")
    first = replace(ROUTE, jumps=(jump,))
    assert check_shared(first, first) == [
        (WARN, "one key for all routes: /k/a"),
        (WARN, "one user for all routes: ops"),
        (WARN, "one jump host for all routes: 10.9.9.9"),
    ]
    second = Route("10.0.0.2", user="root", key_path="/k/b", jumps=(other, jump))
    assert check_shared(first, second) == [(WARN, "one jump host for all routes: 10.9.9.9")]
    direct = replace(second, jumps=())
    assert check_shared(first, direct) == [(PASS, "no key, user or jump host is shared by all routes")]
    assert check_shared_dependencies(())[0].level is FAIL


def test_dependency_shared_by_one_hosts_routes_warns() -> None:
    """Hosts that share the same dependency are reported in one finding."""
    jump_host, other = Route("10.9.9.9"), Route("10.9.9.8")
    host_routes = (
        replace(ROUTE, jumps=(jump_host,)),
        Route("10.0.0.2", user="root", key_path="/k/b", jumps=(jump_host, other)),
    )
    single = Host("single", (Route("10.0.0.9", user="x", key_path="/k/c"),))
    hosts = (*(Host(f"h{index}", host_routes) for index in range(3)), single)
    findings = [
        (finding.level, finding.host, finding.text) for finding in assert_concise(check_shared_dependencies(hosts))
    ]
    assert findings == [(WARN, "", "h0 and 2 more: one jump host for all routes: 10.9.9.9")]
    twice = Host("h", (ROUTE, replace(ROUTE, address="10.0.0.7")))
    assert [finding.text for finding in check_shared_dependencies((twice, single))] == [
        "h: one key for all routes: /k/a",
        "h: one user for all routes: ops",
    ]
    assert len(check_shared_dependencies((twice,))) == 2, "a cluster-wide dependency is reported once"


NODE1 = Host("node1", (Route("10.0.0.1"),), frozenset({Role.CONTROL_PLANE}))
OTHERS = Host("other", (Route("10.1.0.1"),), frozenset({Role.BYSTANDER}))


def list_route_failures(*hosts: Host) -> list[tuple[str, str]]:
    findings = assert_concise(check_shared_dependencies((NODE1, OTHERS, *hosts)))
    return [(finding.host, finding.text) for finding in findings if finding.level is FAIL]


def test_host_reachable_only_through_tested_cluster_fails() -> None:
    over = Route("10.0.0.2", jumps=(Route("192.0.2.1"), Route("10.0.0.1", user="gate")))
    assert list_route_failures(Host("n2", (over,))) == [
        ("n2", "every route goes through the cluster under test: node1")
    ]
    node3 = Host("node3", (Route("10.0.0.3"),))
    third = replace(over, jumps=(Route("10.0.0.3"),))
    assert list_route_failures(node3, Host("n2", (over, third))) == [
        ("n2", "every route goes through the cluster under test: node1, node3")
    ]
    assert list_route_failures(Host("n2", (over, replace(over, jumps=())))) == []
    assert list_route_failures(Host("n2", (replace(over, jumps=(Route("10.1.0.1"),)),))) == []
    assert list_route_failures(Host("n2", (over, Route("10.0.0.7")))) == []


def test_jump_through_the_hosts_other_address_passes() -> None:
    inner = Route("10.5.0.2", jumps=(Route("10.0.0.2"),))
    assert list_route_failures(Host("n2", (Route("10.0.0.2"), inner))) == []
    assert list_route_failures(Host("n2", (inner, replace(inner, address="10.0.0.2")))) == []


def test_hosts_behind_one_nat_address_are_matched_by_port() -> None:
    """With NAT the gateway has the hosts' address but is not one of them."""
    natted = [Host(f"n{index}", (Route("192.0.2.1", 2200 + index, jumps=(Route("192.0.2.1"),)),)) for index in range(2)]
    assert list_route_failures(*natted) == []
    over = Host("n2", (Route("10.0.0.2", jumps=(Route("192.0.2.1", 2201),)),))
    assert list_route_failures(*natted, over) == [("n2", "every route goes through the cluster under test: n1")]


def test_routes_without_a_named_key_share_the_default_one() -> None:
    bare = Route("10.0.0.1", user="a")
    assert check_shared(bare, replace(bare, user="b")) == [(WARN, "one key for all routes: the default key")]


def test_findings_carry_their_check_name() -> None:
    assert {ssh.LOGIN_CHECK, ssh.NAME, routes.ROUTES_CHECK} == {"login", "sshd", "routes"}
    assert check_login(GOOD)[0].check == ssh.LOGIN_CHECK
    assert check_shared_dependencies(())[0].check == routes.ROUTES_CHECK


@pytest.mark.parametrize(
    ("changes", "remedy", "blocks_preparation"),
    [
        ({"ends_unix_s": 7200.0}, "--phases cpu,network ", False),
        ({"ends_unix_s": 900.0}, "shorten the phases", False),
        ({"ends_unix_s": 60.0}, "renew the certificate", True),
        ({"ends_unix_s": 7200.0, "locked": True}, "ssh-add", True),
        ({"ends_unix_s": 7200.0, "begins_unix_s": 60.0}, "renew the certificate", True),
    ],
)
def test_short_certificate_names_the_phases_that_fit_and_allows_preparation(changes, remedy, blocks_preparation):
    deadlines_s = {"cpu": 3000.0, "api": 5000.0, "after-api": 60.0, "network": 1000.0}
    steps = [make_step(index, phase=phase, deadline_s=deadlines_s[phase]) for index, phase in enumerate(deadlines_s)]
    plan = make_plan(*steps, deadline_s=10_000.0, needs={"after-api": ("api",)})
    validity = RouteValidity(Route(address="10.0.0.1", user="ops"), **changes)
    (finding,) = check_route_validity("cp", [validity], worst_case_end_unix_s=10_000.0, now_unix_s=0.0, plan=plan)
    assert (finding.level, finding.code) == (FAIL, "key-unusable")
    assert remedy in finding.remedy
    assert bool(list_preparation_blockers([finding])) is blocks_preparation
