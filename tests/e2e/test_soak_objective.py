"""A soak's objective on the stock lab, against write faults whose server, start and length are known."""

import json
import socket
import subprocess
import time
from contextlib import contextmanager

import pytest

from stressor.lab.paths import SWITCH_NAMESPACE
from tests.e2e.access import start_stock_lab
from tests.e2e.harness import wait_for

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(600, func_only=True)]

SERVERS, WORKERS = ["cp-a", "cp-b", "cp-c"], ("worker-a", "worker-b")
TOLERANCE_S = 3.0
WARM_UP_S = 5.0


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


@contextmanager
def run_soak(lab, folder, hold_s, *more):
    """Yield the built-in soak once its hold has begun."""
    options = ("--for", f"{hold_s}s", "--set", "soak.cool_down=3s", *more)
    run = lab.start("soak", *options, log=folder / "soak.log", nodes=WORKERS)
    try:
        run.wait_loading(90.0)
        time.sleep(WARM_UP_S)
        yield run
    finally:
        lab.heal()
        run.clean_up()


def change_lab(lab, *argv):
    """Return the time of the change, which is the command's last act."""
    done = lab.stressor("lab", *argv)
    assert done.returncode == 0, done.stderr
    return time.time()


def read_phase(lab, run, exit_code):
    assert run.wait_for_exit(180.0) == exit_code, run.read_output()
    text = lab.stressor("report", run.name).stdout
    print(text)
    assert len(text.splitlines()) <= 40
    (phase,) = json.loads(lab.stressor("report", run.name, "-o", "json").stdout)["phases"]
    return phase


def list_write_periods(phase):
    """These can include slow writes that no test planted.

    When the hold ends, five hosts scan and two pods end at once. On two slow cores, that can stall every API server for
    over a second.
    """
    return [period for period in phase["requests"]["periods"] if period["type"] == "writes"]


def check_misses(phase, servers, from_unix_s, to_unix_s, tolerance_s=TOLERANCE_S):
    """Check that exactly these servers missed the objective during the fault, and when. Return their periods."""
    assert "objective-missed" in [finding["code"] for finding in phase["findings"]]
    periods = [period for period in list_write_periods(phase) if period["from_unix_s"] < to_unix_s + tolerance_s]
    for total in phase["requests"]["servers"]:
        missed = sum(period["failed"] + period["slow"] for period in periods if period["server"] == total["server"])
        assert (missed > total["sent"] / 100) == (total["server"] in servers), (total, periods)
    periods = [period for period in periods if period["server"] in servers]
    for server in servers:
        start_error_s = min(period["from_unix_s"] for period in periods if period["server"] == server) - from_unix_s
        end_error_s = max(period["to_unix_s"] for period in periods if period["server"] == server) - to_unix_s
        print(f"{server}: start off by {start_error_s:.1f} s, end by {end_error_s:.1f} s")
        assert max(abs(start_error_s), abs(end_error_s)) <= tolerance_s, periods
    return periods


def check_outage(phase, from_unix_s):
    """Check that only cp-c rejected writes, and that its outage has the planted start and length."""
    assert {"objective-missed", "api-outage"} <= {finding["code"] for finding in phase["findings"]}
    (period,) = [period for period in list_write_periods(phase) if period["failed"]]
    assert period["server"] == "cp-c"
    assert "500" in period["first_error"]
    outage_from_unix_s = period["from_unix_s"] + period.get("outage_offset_s", 0.0)
    assert outage_from_unix_s == pytest.approx(from_unix_s, abs=TOLERANCE_S)
    assert period["outage_s"] == pytest.approx(15, abs=TOLERANCE_S)


def test_i12_outage_near_the_end_fails_the_soak(stock, tmp_path):
    with run_soak(stock, tmp_path, 25) as run:
        from_unix_s = change_lab(stock, "break", "outage", "cp-c")
        phase = read_phase(stock, run, 7)
    check_outage(phase, from_unix_s)


@pytest.mark.parametrize(("fault", "target", "servers"), [("webhook", "all", SERVERS), ("delay", "cp-b", ["cp-b"])])
def test_slow_writes_fail_the_soak(stock, tmp_path, fault, target, servers):
    with run_soak(stock, tmp_path, 40) as run:
        from_unix_s = change_lab(stock, "break", fault, target)
        time.sleep(20)
        to_unix_s = change_lab(stock, "heal")
        phase = read_phase(stock, run, 7)
    for period in check_misses(phase, servers, from_unix_s, to_unix_s):
        assert period["slow"] > 0.75 * period["sent"]


def test_errors_on_five_percent_of_writes_fail_the_soak(stock, tmp_path):
    with run_soak(stock, tmp_path, 50) as run:
        from_unix_s = change_lab(stock, "break", "errors", "all")
        time.sleep(40)
        to_unix_s = change_lab(stock, "heal")
        phase = read_phase(stock, run, 7)
    # One write in twenty fails, and the first or last such write may be another client's.
    between_errors_s = 20 / 6
    periods = check_misses(phase, SERVERS, from_unix_s, to_unix_s, TOLERANCE_S + 2 * between_errors_s)
    share = sum(period["failed"] for period in periods) / sum(period["sent"] for period in periods)
    assert share == pytest.approx(0.05, abs=0.015)


def test_constant_delay_within_the_objective_passes(stock, tmp_path):
    change_lab(stock, "break", "delay", "all", "--ms", "400")
    with run_soak(stock, tmp_path, 60) as run:
        phase = read_phase(stock, run, 0)
    for total in phase["requests"]["servers"]:
        assert 0.4 < total["p50_s"] < 0.6
        assert total["unknown"] == 0


@contextmanager
def cut_off_operator():
    uplink = ("ip", "-n", SWITCH_NAMESPACE, "link", "set", "uplink")
    subprocess.run((*uplink, "down"), check=True)
    try:
        yield
    finally:
        subprocess.run((*uplink, "up"), check=True)


def wait_until_reachable(lab):
    """After a cut, the kernel still fails the connections that wait for its unanswered ARP requests."""

    def accepts_connection(host):
        route = host.routes[0]
        with socket.socket() as connection:
            connection.settimeout(1.0)
            return connection.connect_ex((route.address, route.port)) == 0

    wait_for(lambda: all(map(accepts_connection, lab.inventory.hosts)) or None, 15.0, lambda: "a host is unreachable")


def test_i3_soak_that_lost_its_network_continues_as_a_new_run(stock, tmp_path):
    with run_soak(stock, tmp_path, 90) as first:
        time.sleep(20)
        with cut_off_operator():
            assert first.wait_for_exit(120.0) == 98, first.read_output()
        wait_until_reachable(stock)
        assert "RESUME" not in first.read_output()
        assert [stock.list_marked_processes(host, first.name) for host in WORKERS] == [(), ()]
        aborted = stock.stressor("abort", "--run", first.name)
        assert aborted.returncode == 0, aborted.stdout
        next_line, resume_line = aborted.stdout.splitlines()[-3:-1]
        assert next_line == f"NEXT     stressor cleanup --run {first.name}"
        assert resume_line.startswith("RESUME   stressor run "), aborted.stdout
        assert f"--resume {first.name}" in resume_line
        cleaned = stock.stressor("cleanup", "--run", first.name)
        assert cleaned.returncode == 0, cleaned.stdout
        second = stock.start("soak", "--resume", first.name, log=tmp_path / "resumed.log", nodes=WORKERS)
        try:
            parts = read_phase(stock, second, 0)["soak"]["parts"]
        finally:
            second.clean_up()
    assert [part["run"] for part in parts] == [first.name, second.name]
    assert sum(part["to_unix_s"] - part["from_unix_s"] for part in parts) == pytest.approx(90, abs=TOLERANCE_S)
