"""A few hosts log in first, and no other host waits for long."""

import threading

import pytest

from stressor.base.model.hosts import Host, Role
from stressor.safety.abort import first_logins
from stressor.safety.abort.first_logins import MIN_HOSTS, FirstLogins
from stressor.safety.guard.protocol import StoppedRun

WORKERS = tuple(Host(f"w{number}", (), frozenset({Role.WORKER})) for number in range(MIN_HOSTS))
HOSTS = (*WORKERS, *(Host(name, (), frozenset({Role.CONTROL_PLANE})) for name in ("cp1", "cp2", "cp3")))
FOREVER_S = 600.0


@pytest.fixture
def logins(monkeypatch):
    monkeypatch.setattr(first_logins, "FIRST_LOGIN_S", FOREVER_S)
    monkeypatch.setattr(first_logins, "HEAD_START_S", FOREVER_S)
    first = FirstLogins(HOSTS)
    yield first
    first.release_all()


def may_log_in(logins, host, within_s):
    login = threading.Thread(target=logins.wait_for_turn, args=(host,), daemon=True)
    login.start()
    login.join(within_s)
    return not login.is_alive()


def test_workers_wait_until_the_first_control_plane_hosts_found_no_run(logins):
    assert may_log_in(logins, "cp1", 10)
    assert may_log_in(logins, "cp2", 10)
    logins.record_answer("cp1")
    assert not may_log_in(logins, "w0", 0.05)
    logins.record_answer("cp2", [StoppedRun("killed-long-ago", 3, 3600.0)])
    assert may_log_in(logins, "w0", 10)


def test_a_run_that_was_just_stopped_gets_a_head_start(logins):
    logins.record_answer("cp1", [StoppedRun("r1", 0, 0.0)])
    logins.record_answer("cp2")
    assert not may_log_in(logins, "w0", 0.05)


def test_a_small_cluster_logs_in_at_once(logins):
    assert may_log_in(FirstLogins(HOSTS[-MIN_HOSTS + 1 :]), "w9", 10)


@pytest.mark.parametrize("stopped_runs", [None, [StoppedRun("r1", 0, 0.0)]])
def test_i6_silent_first_hosts_and_a_frozen_run_delay_no_host_for_long(monkeypatch, stopped_runs):
    monkeypatch.setattr(first_logins, "FIRST_LOGIN_S", FOREVER_S if stopped_runs else 0.05)
    monkeypatch.setattr(first_logins, "HEAD_START_S", 0.05)
    logins = FirstLogins(HOSTS)
    if stopped_runs:
        logins.record_answer("cp1", stopped_runs)
    assert may_log_in(logins, "w0", 10)


@pytest.mark.parametrize(("host", "is_held"), [("cp1", True), ("w1", False)])
def test_workers_wait_while_a_first_host_that_has_logged_in_kills(monkeypatch, host, is_held):
    monkeypatch.setattr(first_logins, "FIRST_LOGIN_S", 0.5)
    monkeypatch.setattr(first_logins, "HEAD_START_S", 0.0)
    logins = FirstLogins(HOSTS)
    logins.record_login(host, FOREVER_S)
    assert may_log_in(logins, "w0", 0.8 if is_held else 10) is not is_held
    logins.record_answer("cp1", [StoppedRun("r1", 0, 0.0)])
    assert may_log_in(logins, "w0", 10)
