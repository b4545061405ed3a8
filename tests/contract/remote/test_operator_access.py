"""Logins with an agent, certificates, host certificates, aliases and proxy commands, against a real sshd."""

import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.net.tunnel import FetchedPage, Scraper
from stressor.access.ssh import openssh
from stressor.access.ssh.base import CommandOutcome, Completed, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.connect import connect, connect_with_fallback
from stressor.access.ssh.openssh import OpenSshRemote
from stressor.access.ssh.options import SshOptions, build_hosts_from_options
from stressor.access.ssh.refusals import REFUSALS
from stressor.access.ssh.standby import keep_standby_connections
from stressor.access.state import lifeline
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.abort.factory import create_ssh_killer
from tests.contract.remote.conftest import CountingServer
from tests.support.ssh_access import (
    copy_with_passphrase,
    list_proxy_pids,
    running_agent,
    sign_key,
    wait_for,
    write_proxy,
)
from tests.support.sshd import Sshd, is_alive, make_key, running_sshd

pytestmark = pytest.mark.ssh

HUNG_PROXY = '#!/bin/sh\ntrap "" HUP TERM\necho $$ >>"$0.pids"\necho "open your browser" >&2\nexec sleep 60\n'


@pytest.fixture(autouse=True)
def no_real_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)


@pytest.fixture(scope="module")
def certified_sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Sshd, Path]]:
    """An sshd with a host certificate for node1.example, and the authority that signs host and user keys."""
    folder = tmp_path_factory.mktemp("certified")
    authority, host_key = folder / "authority", folder / "certified"
    make_key(authority)
    make_key(host_key)
    certificate = sign_key(authority, host_key, "node1.example", "-h")
    options = (f"HostCertificate {certificate}", f"TrustedUserCAKeys {authority}.pub")
    with running_sshd(folder, *options, keys=[host_key]) as server:
        yield replace(server, host_key=Path(f"{host_key}.pub").read_text()), authority


def run_over(route: Route, *argv: str, deadline_s: float = 15.0) -> CommandOutcome:
    with closing(connect_with_fallback(Host("node1", (route,)))) as remote:
        return remote.run(argv or ("true",), deadline_s=deadline_s)


def require_failure(outcome: object, reason: UnreachableReason) -> str:
    assert isinstance(outcome, Unreachable), outcome
    assert outcome.reason is reason, outcome
    return outcome.detail


def read_log(server: Sshd) -> str:
    return Path(server.key_path).with_name("log").read_text()


def test_agent_serves_jump_host_and_target_and_is_not_forwarded(private_sshd: Sshd, tmp_path: Path) -> None:
    with running_agent(private_sshd.key_path) as agent:
        locked = copy_with_passphrase(private_sshd.key_path, tmp_path / "locked")
        jump = private_sshd.route(key_path=None, agent_socket=agent.socket_path)
        route = replace(jump, address="localhost", key_path=locked, jumps=(jump,))
        outcome = run_over(route, "sh", "-c", 'echo "${SSH_AUTH_SOCK:-none}"')
    assert isinstance(outcome, Completed), outcome
    assert outcome.stdout == b"none\n"
    assert read_log(private_sshd).count("Accepted publickey") == 2
    assert "authenticating user" not in read_log(private_sshd), "a login failed first"


def test_current_agent_replaces_a_dead_pinned_one(sshd: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    route = sshd.route(key_path=None, agent_socket="/nonexistent/agent")
    detail = require_failure(run_over(route), UnreachableReason.AUTH)
    assert detail.startswith("the SSH agent at /nonexistent/agent is not running: start an agent")
    assert isinstance(run_over(replace(route, key_path=sshd.key_path)), Completed), "a key file needs no agent"
    with running_agent(sshd.key_path) as agent:
        monkeypatch.setenv("SSH_AUTH_SOCK", agent.socket_path)
        assert isinstance(run_over(route), Completed)
        require_failure(run_over(replace(route, agent_socket=None)), UnreachableReason.AUTH)


def test_empty_or_frozen_agent_is_named_within_the_deadline(sshd: Sshd) -> None:
    with running_agent() as agent:
        route = sshd.route(key_path=None, agent_socket=agent.socket_path)
        assert "is locked or holds no key" in require_failure(run_over(route), UnreachableReason.AUTH)
        agent.freeze()
        detail = require_failure(run_over(route, deadline_s=0.9), UnreachableReason.AUTH)
    assert f"{agent.socket_path} did not respond within 0.3 s" in detail


def test_second_key_and_hashed_alias_in_second_file(sshd: Sshd, tmp_path: Path) -> None:
    known_hosts = tmp_path / "known_hosts"
    known_hosts.write_text(f"node1 {sshd.host_key}\n")
    subprocess.run(["ssh-keygen", "-H", "-f", known_hosts], check=True, capture_output=True, timeout=20)
    files = {"known_hosts_path": str(tmp_path / "missing"), "extra_known_hosts_paths": (str(known_hosts),)}
    route = sshd.route(host_key=None, host_key_alias="node1", **files)
    assert isinstance(run_over(route), Completed)
    make_key(tmp_path / "other")
    assert isinstance(
        run_over(replace(route, key_path=f"{tmp_path}/other", extra_key_paths=(sshd.key_path,))), Completed
    )
    require_failure(run_over(replace(route, host_key_alias="node2")), UnreachableReason.KEY_UNKNOWN)


def test_user_certificate_works_until_it_expires(certified_sshd: tuple[Sshd, Path], tmp_path: Path) -> None:
    (server, authority), key = certified_sshd, tmp_path / "user"
    make_key(key)
    certificate = sign_key(authority, key, "root").rename(tmp_path / "elsewhere.pub")
    with running_agent(str(key)) as agent:
        route = server.route(key_path=None, certificate_paths=(str(certificate),), agent_socket=agent.socket_path)
        assert isinstance(run_over(route), Completed)
    expired = sign_key(authority, key, "root", "-V", "20200101Z:20200102Z")
    remedy = "expired at 2020-01-02T00:00:00Z: renew it"
    assert f"{expired} {remedy}" in require_failure(run_over(server.route(key_path=str(key))), UnreachableReason.AUTH)
    REFUSALS.clear()
    with running_agent(str(key)) as agent:
        outcome = run_over(server.route(key_path=None, agent_socket=agent.socket_path))
    assert f"{agent.socket_path} {remedy}" in require_failure(outcome, UnreachableReason.AUTH)


def test_host_certificate_needs_the_right_name_and_authority(certified_sshd: tuple[Sshd, Path], tmp_path: Path) -> None:
    (server, authority), known_hosts = certified_sshd, tmp_path / "known_hosts"
    authority_key = Path(f"{authority}.pub").read_text()
    known_hosts.write_text(f"@cert-authority *.example {authority_key}")
    route = server.route(host_key=None, known_hosts_path=str(known_hosts), name="node1.example")
    assert isinstance(run_over(replace(route, jumps=(route,))), Completed)
    assert "principal" in require_failure(run_over(replace(route, name="node2.example")), UnreachableReason.KEY_CHANGED)
    known_hosts.write_text(f"@cert-authority *.example {authority_key}@revoked * {authority_key}")
    require_failure(run_over(route), UnreachableReason.KEY_CHANGED)
    known_hosts.write_text(f"@cert-authority *.example {make_key(tmp_path / 'other')}\n")
    require_failure(run_over(route), UnreachableReason.KEY_CHANGED)


def test_plain_host_key_is_trusted_beside_an_authority(certified_sshd: tuple[Sshd, Path], tmp_path: Path) -> None:
    """The host's certificate does not list its IP address."""
    (sshd, authority), known_hosts = certified_sshd, tmp_path / "known_hosts"
    known_hosts.write_text(f"@cert-authority * {Path(f'{authority}.pub').read_text()}* {sshd.host_key}\n")
    assert isinstance(run_over(sshd.route(host_key=None, known_hosts_path=str(known_hosts))), Completed)


def test_host_option_tries_the_default_key_before_the_agent(sshd: Sshd, tmp_path: Path) -> None:
    def build_route(agent_socket: str) -> Route:
        direct = sshd.route()
        options = SshOptions((direct.address,), direct.user, direct.port, host_keys=(sshd.host_key,))
        return build_hosts_from_options(options, {"HOME": str(tmp_path), "SSH_AUTH_SOCK": agent_socket})[0].routes[0]

    default_key, others = tmp_path / ".ssh" / "id_ed25519", [tmp_path / f"other-{number}" for number in range(6)]
    default_key.parent.mkdir()
    for path in others:
        make_key(path)
    shutil.copy(sshd.key_path, default_key)
    with running_agent(*map(str, others)) as agent:
        assert isinstance(run_over(build_route(agent.socket_path)), Completed)
    shutil.copy(others[0], default_key)
    with running_agent(sshd.key_path) as agent:
        route = build_route(agent.socket_path)
        assert isinstance(run_over(route), Completed)
        assert isinstance(connect_with_fallback(Host("node1", (route,))), OpenSshRemote)
        assert create_ssh_killer().kill(Host("node1", (route,)), "t0000000", "test", 0.0).state is HostState.CLEAN


def test_standby_connection_is_used_if_the_proxy_command_hangs(
    sshd: Sshd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(openssh, "STANDBY_RESERVE_S", 1.4)
    proxy = write_proxy(tmp_path / "proxy")
    route = sshd.route(proxy_command=(proxy, str(sshd.port)))
    with keep_standby_connections((Host("node1", (route,)),), pytest.fail):
        Path(proxy).unlink()
        Path(proxy).write_text("#!/bin/sh\nexec sleep 30\n")
        Path(proxy).chmod(0o700)
        assert isinstance(run_over(route, deadline_s=3.0), Completed)


def test_proxy_command_reaches_a_jump_host_and_ends_on_close(sshd: Sshd, tmp_path: Path) -> None:
    proxy = write_proxy(tmp_path / "100% 'my' $proxy")
    jump = sshd.route(address="i-0abc", port=1, proxy_command=(proxy, str(sshd.port)))
    with closing(connect(Host("node1", (sshd.route(jumps=(jump,)),)))) as remote:
        assert isinstance(remote.run(("true",), deadline_s=15), Completed)
        channel = remote.open_channel(("cat",), deadline_s=15)
        assert not isinstance(channel, Unreachable | TimedOut), channel
        with closing(channel):
            lines: list[str] = []
            channel.send("ping")
            assert wait_for(lambda: lines.extend(channel.receive()) or lines == ["ping"])  # type: ignore[func-returns-value]
    assert len(list_proxy_pids(proxy)) == 2
    assert wait_for(lambda: not any(map(is_alive, list_proxy_pids(proxy))))
    require_failure(run_over(replace(jump, host_key=make_key(tmp_path / "other"))), UnreachableReason.KEY_CHANGED)


def test_missing_or_failing_proxy_command_is_named(sshd: Sshd, tmp_path: Path) -> None:
    missing = run_over(sshd.route(proxy_command=("no-such-tunnel",)))
    assert "proxy command no-such-tunnel was not found" in require_failure(missing, UnreachableReason.NO_ROUTE)
    proxy = write_proxy(tmp_path / "proxy", "#!/bin/sh\necho 'token has expired' >&2\n")
    detail = require_failure(run_over(sshd.route(proxy_command=(proxy,))), UnreachableReason.LOST)
    assert f"proxy command {proxy} is logged in and needs no prompt (token has expired)" in detail


def test_hung_proxy_command_dies_with_stressor(sshd: Sshd, tmp_path: Path) -> None:
    proxy = write_proxy(tmp_path / "proxy", HUNG_PROXY)
    host = sshd.host(Transport.PARAMIKO, proxy_command=(proxy,))
    lifeline.write_lifeline(tmp_path, lifeline.Lifeline("loop", 1.0, (host,)))
    argv = (sys.executable, "-m", "stressor", "abort")
    env = {"STRESSOR_STATE": str(tmp_path), "PATH": "/usr/bin:/bin"}
    with subprocess.Popen(argv, env=env, stdout=subprocess.DEVNULL) as abort:
        has_started = wait_for(lambda: list_proxy_pids(proxy))
        abort.kill()
    assert has_started
    assert wait_for(lambda: not any(map(is_alive, list_proxy_pids(proxy))))


def test_login_that_outlasts_a_scrape_is_not_restarted(sshd: Sshd, web: CountingServer, tmp_path: Path) -> None:
    proxy = write_proxy(tmp_path / "proxy")
    slow_proxy = ("sh", "-c", 'sleep 0.6; exec "$@"', "sh", proxy, str(sshd.port))
    with closing(connect(sshd.host(Transport.PARAMIKO, proxy_command=slow_proxy))) as remote:
        scraper = Scraper(remote, f"http://127.0.0.1:{web.server_port}/metrics")
        require_failure(scraper.fetch(deadline_s=0.4), UnreachableReason.SILENT)
        assert wait_for(lambda: isinstance(scraper.fetch(deadline_s=0.4), FetchedPage))
        scraper.close()
    assert len(list_proxy_pids(proxy)) == 1


def test_concurrent_logins_stay_below_a_bastions_limits(sshd: Sshd, tmp_path: Path) -> None:
    with running_sshd(tmp_path, "MaxStartups 12:100:12", "MaxSessions 0") as bastion:
        with running_agent(bastion.key_path) as agent, ThreadPoolExecutor(20) as pool:
            route = sshd.route(jumps=(bastion.route(key_path=None, agent_socket=agent.socket_path),))
            outcomes = list(pool.map(lambda _: run_over(route, deadline_s=40), range(20)))
        assert [outcome for outcome in outcomes if not isinstance(outcome, Completed)] == []


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_run_keeps_its_access_when_the_agent_fails(private_sshd: Sshd, web: CountingServer, fault: str) -> None:
    with running_agent(private_sshd.key_path) as agent:
        host = private_sshd.host(Transport.PARAMIKO, key_path=None, agent_socket=agent.socket_path)
        with keep_standby_connections([host], pytest.fail), closing(connect_with_fallback(host)) as scraped:
            assert isinstance(scraped.run(("true",), deadline_s=15), Completed)
            getattr(agent, fault)()
            for _ in range(3):
                with closing(Scraper(scraped, f"http://127.0.0.1:{web.server_port}/metrics")) as scraper:
                    assert isinstance(scraper.fetch(deadline_s=5), FetchedPage)
            assert create_ssh_killer().kill(host, "t0000000", "test", 0.0).state is HostState.CLEAN
            assert read_log(private_sshd).count("Accepted publickey") == 2
            started_s = time.monotonic()
            # No guard is armed over the standby connection (I1).
            require_failure(scraped.open_channel(("cat",), deadline_s=1.5), UnreachableReason.AUTH)
            assert time.monotonic() - started_s < 1.5
        agent.kill()
        cold = create_ssh_killer().kill(host, "t0000000", "test", 0.0)
    assert cold.state is HostState.UNREACHABLE
    assert cold.detail.startswith(f"the SSH agent at {agent.socket_path} is not running")
