"""Preflight's host collector against fake hosts."""

import threading
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.common.concurrency import ConcurrencyLimiter
from stressor.base.model.hosts import Host, Route, Transport
from stressor.load.preflight.checks.registry import HOST_CHECKS
from stressor.load.preflight.checks.routes import LocalMachine
from stressor.load.preflight.host_collector import (
    HOST_DEADLINE_S,
    MAX_CONCURRENT_LOGINS,
    HostInspector,
    count_hosts_behind_jumps,
)
from tests.load.preflight.checks.test_key_validity import run_keygen
from tests.support.fake_clock import ManualClock
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

HOST = Host("n1", (Route("127.0.0.1"),))
LOCAL = LocalMachine("boot-here", "ext4", "/dev/vda")
DONE = Completed(0, b"", b"", 0.0)
EMPTY: dict[tuple[str, ...], CommandOutcome] = {("true",): DONE, ("sudo", "-n", "--", "true"): DONE}


def probe_ok(_route: Route, _deadline_s: float) -> None:
    """An SSH probe that always succeeds."""


def make_inspector(*machines: FakeHost, only: frozenset[str] = frozenset()) -> HostInspector:
    by_name = {machine.host.name: machine for machine in machines}
    clock = ManualClock()

    def connect(host: Host, _route: int) -> Remote:
        # As in the real backends, the Host decides whether commands run under sudo.
        return FakeRemote(replace(by_name[host.name], host=host))

    return HostInspector(connect, only, LOCAL, probe=probe_ok, unix_s=clock.now_s, now_s=clock.now_s)


def get_levels(findings: tuple[CheckFinding, ...]) -> dict[str, CheckLevel]:
    return {finding.check: finding.level for finding in findings}


def test_i4_host_without_useful_output_passes_only_the_login() -> None:
    findings = make_inspector(FakeHost(HOST, commands=EMPTY)).inspect_host(HOST)
    assert get_levels(findings) == {
        "login": CheckLevel.PASS,
        **{check.NAME: CheckLevel.FAIL for check in HOST_CHECKS},
        "sshd": CheckLevel.WARN,
        "orchestrator": CheckLevel.FAIL,
        "guard": CheckLevel.FAIL,
        "scan": CheckLevel.FAIL,
    }
    assert all(finding.unknown for finding in findings if finding.check != "login")


def test_unreachable_host_fails_login_and_skips_other_checks() -> None:
    findings = make_inspector(FakeHost(HOST, fault=FakeFault.UNREACHABLE)).inspect_host(HOST)
    assert get_levels(findings) == {"login": CheckLevel.FAIL, "host": CheckLevel.SKIP}


def test_sudo_that_asks_for_a_password_is_a_failure_of_the_route() -> None:
    host = replace(HOST, become=True)
    denied = Completed(1, b"", b"sudo: a password is required\n", 0.0)
    machine = FakeHost(host, commands={**EMPTY, ("sudo", "-n", "--", "true"): denied})
    (login, *_) = make_inspector(machine).inspect_host(host)
    assert (login.check, login.level) == ("login", CheckLevel.FAIL)
    assert "sudo" in login.text


def test_noise_of_a_login_is_a_warning() -> None:
    noisy = replace(DONE, noise_bytes=12)
    (login, *_) = make_inspector(FakeHost(HOST, commands={("true",): noisy})).inspect_host(HOST)
    assert (login.level, "12 bytes" in login.text) == (CheckLevel.WARN, True)


def test_only_selected_checks_run() -> None:
    machine = FakeHost(HOST, commands=EMPTY)
    findings = make_inspector(machine, only=frozenset({"clock"})).inspect_host(HOST)
    assert set(get_levels(findings)) == {"clock"}
    assert len([call for call in machine.calls if call[0] == "sh"]) == 1


def test_the_second_route_is_used_when_the_first_is_dead() -> None:
    host = replace(HOST, routes=(Route("127.0.0.1"), Route("127.0.0.2")))
    machines = (FakeHost(host, fault=FakeFault.UNREACHABLE), FakeHost(host, commands=EMPTY))
    findings = HostInspector(
        lambda target, route: FakeRemote(replace(machines[route], host=target)), probe=probe_ok
    ).inspect_host(host)
    assert [finding.level for finding in findings if finding.check == "login"] == [CheckLevel.FAIL, CheckLevel.PASS]
    assert "clock" in get_levels(findings)
    assert "sh" not in [call[0] for call in machines[0].calls]
    assert "sh" in [call[0] for call in machines[1].calls]


@pytest.mark.parametrize(
    ("output", "code", "level", "text"),
    [
        (b"1 err beat not-armed\n2 ok quit\n", 0, CheckLevel.PASS, "started, responded and exited"),
        (b"2 ok quit\n", 0, CheckLevel.FAIL, "unknown: the guard did not start: output: 2 ok quit"),
        (b"", 0, CheckLevel.FAIL, "output: none (exit 0)"),
        (b"sh: 1: Syntax error\n", 2, CheckLevel.FAIL, "Syntax error (exit 2)"),
    ],
)
def test_guard_must_respond_according_to_the_protocol(output: bytes, code: int, level: CheckLevel, text: str) -> None:
    outcome = Completed(code, output, b"", 0.0)
    machine = FakeHost(HOST, commands={**EMPTY, ("sh",): outcome})
    findings = make_inspector(machine, only=frozenset({"guard"})).inspect_host(HOST)
    (guard,) = [finding for finding in findings if finding.check == "guard"]
    assert guard.level is level
    assert text in guard.text


def test_i4_hung_script_is_unknown() -> None:
    hung = TimedOut("n1", 8.0)
    findings = make_inspector(FakeHost(HOST, commands={**EMPTY, ("sh",): hung})).inspect_host(HOST)
    selected = [finding for finding in findings if finding.check not in ("login", "guard", "scan")]
    assert {(finding.unknown, finding.text) for finding in selected} == {(True, "unknown: silent")}
    assert [finding.text for finding in findings if finding.check == "guard"] == [
        "unknown: the guard did not start: silent"
    ]


def test_local_host_skips_login_and_sshd_checks() -> None:
    host = replace(HOST, transport=Transport.LOCAL)
    findings = get_levels(make_inspector(FakeHost(host, commands=EMPTY)).inspect_host(host))
    assert (findings["login"], "sshd" in findings) == (CheckLevel.SKIP, False)


JUMP = Route("192.0.2.1", 2222, "gate", "/k")
INNER = Route("192.0.2.2", 22, "inner", "/k")


def test_each_jump_host_is_listed_with_its_host_count() -> None:
    hosts = (
        replace(HOST, routes=(Route("10.0.0.1", jumps=(JUMP, INNER)), Route("10.0.0.2"))),
        replace(HOST, name="n2", routes=(Route("10.0.0.3", jumps=(JUMP,)),), become=True),
    )
    jumps = {host.name: (host.routes, behind) for host, behind in count_hosts_behind_jumps(hosts).items()}
    assert jumps == {"jump 192.0.2.1": ((JUMP,), 2), "jump 192.0.2.2": ((replace(INNER, jumps=(JUMP,)),), 1)}
    assert count_hosts_behind_jumps((HOST,)) == {}


@pytest.mark.parametrize(
    ("setting", "level"), [("local", CheckLevel.PASS), ("no", CheckLevel.FAIL), ("remote", CheckLevel.FAIL)]
)
def test_jump_host_must_allow_forwarding(setting: str, level: CheckLevel) -> None:
    jump_host = Host("jump 192.0.2.1", (JUMP,))
    lines = ("port=22", "maxstartups=10:30:60", "maxsessions=10", f"allowtcpforwarding={setting}")
    output = "\n".join(("stressor-facts sshd", *lines, "end sshd", "")).encode()
    machine = FakeHost(jump_host, commands={**EMPTY, ("sh",): Completed(0, output, b"", 0.0)})
    behind = replace(HOST, routes=(Route("10.0.0.1", jumps=(JUMP,)),))
    machines = (machine, FakeHost(behind, commands=EMPTY))
    findings = {
        host.name: get_levels(host_findings)
        for host, host_findings in make_inspector(*machines).inspect_hosts([behind])
    }
    assert findings["jump 192.0.2.1"] == {"login": CheckLevel.PASS, "sshd": level}


MANY = [replace(HOST, name=f"n{index}", routes=(Route(f"10.0.0.{index}", jumps=(JUMP,)),)) for index in range(64)]


def inspect_busy_jump_host(commands: dict[tuple[str, ...], CommandOutcome]) -> list[CheckFinding]:
    """Return the findings of a jump host with 64 hosts behind it, each with two routes."""
    hosts = [replace(host, routes=(*host.routes, *host.routes)) for host in MANY]
    jump_host = FakeHost(Host("jump 192.0.2.1", (JUMP,)), commands=commands)
    machines = (jump_host, *(FakeHost(host, commands=EMPTY) for host in hosts))
    findings = make_inspector(*machines).inspect_hosts(hosts)
    return [
        finding for host, host_findings in findings for finding in host_findings if host.name == jump_host.host.name
    ]


def test_jump_host_must_accept_logins_for_all_hosts_behind_it() -> None:
    lines = ("port=22", "maxstartups=10:30:100", "maxsessions=10", "allowtcpforwarding=yes")
    output = "\n".join(("stressor-facts sshd", *lines, "end sshd", "")).encode()
    findings = inspect_busy_jump_host({**EMPTY, ("sh",): Completed(0, output, b"", 0.0)})
    assert [(finding.check, finding.level, finding.text) for finding in findings] == [
        ("login", CheckLevel.PASS, "gate@192.0.2.1:2222: login 0.00 s"),
        ("sshd", CheckLevel.WARN, "MaxStartups 10:30:100: drops some of 64 logins"),
    ]


def test_jump_host_is_probed_only_once() -> None:
    probes = list[Route]()

    def probe(route: Route, _deadline_s: float) -> None:
        probes.append(route)

    machines = [FakeHost(host, commands=EMPTY) for host in MANY]
    jump_host = FakeHost(Host("jump 192.0.2.1", (JUMP,)), commands=EMPTY)
    findings = list(replace(make_inspector(jump_host, *machines), probe=probe).inspect_hosts(MANY))
    assert len(findings) == len(MANY) + 1
    assert len(probes) == 1


@pytest.mark.parametrize("reason", [UnreachableReason.PROTOCOL, UnreachableReason.FORBIDDEN, UnreachableReason.LOST])
def test_jump_host_without_a_shell_only_warns(reason: UnreachableReason) -> None:
    (finding,) = inspect_busy_jump_host({("true",): Unreachable("jump", reason, "nologin")})
    assert (finding.check, finding.level, finding.unknown) == ("sshd", CheckLevel.WARN, True)
    assert "MaxStartups 128:30:256" in finding.remedy


def with_boot_id(boot: str) -> dict[tuple[str, ...], CommandOutcome]:
    lines = ("stressor-facts orchestrator", f"boot={boot}", "end orchestrator", "")
    return {**EMPTY, ("sh",): Completed(0, "\n".join(lines).encode(), b"", 0.0)}


@pytest.mark.parametrize(
    ("boot", "disposable", "warns", "fails"),
    [("b-1", False, True, True), ("b-1", True, True, False), ("b-2", False, False, False), ("", False, False, False)],
)
def test_jump_host_that_is_a_node_under_another_address_is_reported(
    boot: str, disposable: bool, warns: bool, fails: bool
) -> None:
    jump_host = Host("jump 192.0.2.1", (JUMP,))
    node = replace(HOST, name="node1")
    behind = replace(HOST, name="n2", routes=(Route("10.0.0.1", jumps=(JUMP,)),))
    machines = (
        FakeHost(jump_host, commands=with_boot_id(boot)),
        FakeHost(node, commands=with_boot_id("b-1")),
        FakeHost(behind, commands=with_boot_id("b-9")),
    )
    host_inspector = replace(make_inspector(*machines), disposable=disposable)
    findings = [
        (finding.host, finding.level, finding.text)
        for host, host_findings in host_inspector.inspect_hosts([node, behind])
        for finding in host_findings
        if finding.check in ("orchestrator", "routes") and finding.level is not CheckLevel.PASS
    ]
    same = (jump_host.name, CheckLevel.WARN, "the same machine as node1, a node of the cluster under test")
    only = ("n2", CheckLevel.FAIL, "every route goes through the cluster under test: node1")
    assert findings == [same] * warns + [only] * fails


def test_dead_hosts_do_not_delay_live_ones() -> None:
    """Each of many dead hosts holds its thread until the live host has been reported."""
    dead, reported = 100, threading.Event()
    hosts = [replace(HOST, name=f"n{index}", routes=(Route(f"10.0.0.{index}"),)) for index in range(dead + 1)]
    living = FakeHost(hosts[-1], commands=EMPTY)

    def connect(host: Host, _route: int) -> Remote:
        assert host.name == living.host.name, "no login is attempted after a failed probe"
        return FakeRemote(living)

    def probe(route: Route, _deadline_s: float) -> UnreachableReason | None:
        if route == living.host.routes[0]:
            return None
        assert reported.wait(30), "the living host was never reported"
        return UnreachableReason.SILENT

    order = []
    for host, _ in HostInspector(connect, probe=probe).inspect_hosts(hosts):
        order.append(host.name)
        reported.set()
    assert order[0] == living.host.name
    assert len(order) == dead + 1


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_every_host_gets_its_findings(order: tuple[int, int]) -> None:
    other = replace(HOST, name="n2")
    hosts = (HOST, other)
    machines = (FakeHost(HOST, commands=EMPTY), FakeHost(other, fault=FakeFault.UNREACHABLE))
    selected = [hosts[index] for index in order]
    findings = {
        host.name: get_levels(host_findings)
        for host, host_findings in make_inspector(*machines).inspect_hosts(selected)
    }
    assert findings["n1"]["login"] is CheckLevel.PASS
    assert findings["n2"]["login"] is CheckLevel.FAIL


def test_each_route_gets_one_login_and_checks_reuse_it() -> None:
    host = replace(HOST, become=True, routes=(Route("127.0.0.1"), Route("127.0.0.2")))
    machine, dialled = FakeHost(host, commands=EMPTY), list[tuple[bool, int]]()

    def connect(target: Host, route: int) -> Remote:
        dialled.append((target.become, route))
        return FakeRemote(replace(machine, host=target))

    findings = HostInspector(connect, probe=probe_ok).inspect_host(host)
    assert dialled == [(False, 0), (False, 1)]
    assert {"clock", "sshd"} < set(get_levels(findings))
    scripts = [call for call in machine.calls if "sh" in call]
    assert [call[:4] for call in scripts] == [("sudo", "-n", "--", "sh")] * 4


@pytest.mark.parametrize(
    ("code", "output", "level", "text"),
    [
        (0, b"motd\nstressor-begin\n1 err beat not-armed\n2 ok quit\n", CheckLevel.PASS, "started"),
        (1, b"motd\n", CheckLevel.FAIL, "unknown: the guard did not start: sudo"),
    ],
)
def test_sudo_output_is_not_taken_for_the_commands_output(
    code: int, output: bytes, level: CheckLevel, text: str
) -> None:
    host = replace(HOST, become=True)
    outcome = Completed(code, output, b"sudo: no\n", 0.0)
    machine = FakeHost(host, commands={**EMPTY, ("sudo", "-n", "--", "sh"): outcome})
    findings = make_inspector(machine, only=frozenset({"guard"})).inspect_host(host)
    (guard,) = [finding for finding in findings if finding.check == "guard"]
    assert (guard.level, guard.text.startswith(text)) == (level, True)


def test_hung_logins_do_not_delay_live_hosts() -> None:
    """As behind a jump host, probes succeed but logins hang. There are more hung hosts than login slots."""
    hung, reported = 5 * MAX_CONCURRENT_LOGINS, threading.Event()
    hosts = [replace(HOST, name=f"n{index}") for index in range(hung + 1)]
    living = FakeHost(hosts[-1], commands=EMPTY)

    def hang(_argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
        assert reported.wait(30), "the living host was never reported"
        return TimedOut("n", 8.0)

    def connect(host: Host, _route: int) -> Remote:
        if host.name == living.host.name:
            return FakeRemote(replace(living, host=host))
        return FakeRemote(FakeHost(host, commands={("true",): hang}))

    order = []
    host_inspector = HostInspector(
        connect, probe=probe_ok, login_slots=ConcurrencyLimiter(MAX_CONCURRENT_LOGINS, hang_after_s=0.01)
    )
    for host, _ in host_inspector.inspect_hosts(hosts):
        order.append(host.name)
        reported.set()
    assert order[0] == living.host.name
    assert len(order) == hung + 1


def test_host_checks_stop_at_the_host_deadline() -> None:
    """The deadline covers all routes and scripts. Checks that did not run are unknown."""
    clock, given = ManualClock(), list[float]()
    routes = tuple(Route(f"127.0.0.{index}") for index in range(1, 12))
    host = replace(HOST, routes=routes)

    def probe(route: Route, remaining_s: float) -> UnreachableReason | None:
        given.append(remaining_s)
        if route == routes[0]:
            return None
        clock.advance(remaining_s)
        return UnreachableReason.SILENT

    def slow(_argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
        clock.advance(13.0)
        return TimedOut("n1", 13.0)

    machine = FakeHost(host, commands={**EMPTY, ("sh",): slow})
    host_inspector = HostInspector(lambda *_: FakeRemote(machine), probe=probe, now_s=clock.now_s)
    findings = host_inspector.inspect_host(host)
    assert clock.now_s() == pytest.approx(HOST_DEADLINE_S)
    # The first probe, four sessions of 13 s, six full probes, and the remainder for another.
    assert given == pytest.approx([8.0] * 7 + [5.0])
    logins = [finding for finding in findings if finding.check == "login"]
    assert [finding.level for finding in logins] == [CheckLevel.PASS] + [CheckLevel.FAIL] * 10
    assert all(finding.unknown for finding in findings if finding.check in {check.NAME for check in HOST_CHECKS})


def test_i4_checks_past_the_host_deadline_are_unknown() -> None:
    clock = ManualClock()

    def slow(argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
        clock.advance(HOST_DEADLINE_S)
        return DONE

    machine = FakeHost(HOST, commands={("true",): slow})
    findings = HostInspector(
        lambda *_: FakeRemote(machine), probe=probe_ok, now_s=clock.now_s, only=frozenset({"psi"})
    ).inspect_host(HOST)
    results = {finding.check: (finding.unknown, finding.text) for finding in findings}
    assert results["psi"] == (True, "unknown: silent")
    assert results["login"] == (True, "unknown: root@127.0.0.1:22: a step timed out")
    assert [call[0] for call in machine.calls] == ["true"]


@pytest.mark.parametrize(("passphrase", "expected"), [("", "was refused"), ("secret", "has a passphrase")])
def test_refused_login_reports_a_key_passphrase(tmp_path: Path, passphrase: str, expected: str) -> None:
    run_keygen("-t", "ed25519", "-N", passphrase, "-f", tmp_path / "k")
    host = Host("n1", (Route("127.0.0.1", key_path=str(tmp_path / "k")),))
    refused = Unreachable("n1", UnreachableReason.AUTH, "")
    machine = FakeHost(host, commands={("true",): refused})
    findings = [finding for finding in make_inspector(machine).inspect_host(host) if finding.check == "login"]
    assert [finding.level for finding in findings] == [CheckLevel.FAIL]
    assert f"the key {expected}" in findings[0].text
