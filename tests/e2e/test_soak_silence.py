"""`--tolerate-silence` on the stock lab: it rides out a short cut, and delays no other stop."""

import json
import time
from contextlib import contextmanager

import pytest

from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.engine.journal.reader import read_journal
from stressor.lab import faults
from stressor.lab.fault_names import LabFault
from stressor.lab.host import run_in_host
from tests.e2e.access import start_profile, start_stock_lab
from tests.e2e.harness import SCAN, wait_for
from tests.e2e.searches import list_stops
from tests.e2e.test_soak_objective import read_phase, run_soak, wait_until_reachable

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(600, func_only=True)]

TOLERATE = ("--tolerate-silence", "15s")
WORKER = "worker-a"
MAX_KILL_S = 19.0
"""The 17 s that the plan states, a cycle of the guard, and the scan."""
SAMPLE_PERIOD_S, TICK_S, FLUSH_S = 2.0, 0.25, 0.7


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


@pytest.fixture(scope="module")
def running(stock):
    return start_profile("stock")


@contextmanager
def cut_link(running, span_s, host=WORKER):
    faults.inject_fault(running, LabFault.CUT, host, None)
    cut_s = time.monotonic()
    try:
        yield cut_s
        time.sleep(max(0.0, cut_s + span_s - time.monotonic()))
    finally:
        faults.heal_faults(running)


def read_run_journal(stock, run):
    return read_journal(get_journal_path(get_state_dir(stock.make_env()), run.name))


def find_etcd_follower(running):
    """A cut of the leader would cause an election, which fails a soak."""
    status_argv = (*running.state.layout.etcdctl, "endpoint", "status", "-w", "json")
    (member,) = json.loads(run_in_host(running.state, running.get_host("cp-c"), status_argv))
    is_leader = member["Status"]["leader"] == member["Status"]["header"]["member_id"]
    return "cp-b" if is_leader else "cp-c"


@pytest.mark.parametrize("role", ["worker", "control-plane"])
def test_cut_of_5_s_is_listed_and_the_soak_passes(stock, running, tmp_path, role):
    host = WORKER if role == "worker" else find_etcd_follower(running)
    with run_soak(stock, tmp_path, 40, *TOLERATE) as run:
        with cut_link(running, 5.0, host):
            pass
        read_phase(stock, run, 0)
    (gap,) = read_run_journal(stock, run).filter_records(("effect.RecordSilence",))
    assert gap.data["host"] == host
    assert 5.0 <= gap.data["to_s"] - gap.data["from_s"] < 15.0


def test_i3_cut_of_40_s_kills_the_load_and_stops_the_run(stock, running, tmp_path):
    with run_soak(stock, tmp_path, 120, *TOLERATE) as run:

        def list_load():
            return run_in_host(running.state, running.get_host(WORKER), ("python3", "-c", SCAN, run.name)).strip()

        with cut_link(running, 40.0) as cut_s:
            assert list_load()
            wait_for(lambda: not list_load() or None, MAX_KILL_S, list_load)
            print(f"the load was dead {time.monotonic() - cut_s:.1f} s after the cut")
        # The link returns at about the time when the run gives up its proof.
        assert run.wait_for_exit(120.0) in (98, 99), run.read_output()
        wait_until_reachable(stock)
        print(run.read_output())
        assert not list_load()
    assert list_stops(read_run_journal(stock, run))[0].data["reason"] == "guard_lost"


def measure_stop_s(stock, running, folder, fault, options):
    """Return the time from the fault to the run's decision to stop."""
    with run_soak(stock, folder, 120, *options) as run:
        if fault is LabFault.SPINDLE:
            faults.inject_fault(running, fault, None, 1000 * FLUSH_S)
        else:
            faults.inject_fault(running, fault, find_etcd_follower(running), None, frozen=True)
        fault_unix_s = time.time()
        run.wait_kind("effect.StopLoad", 40.0)
        stock.heal()
        assert run.wait_for_exit(120.0) == 99, run.read_output()
    journal = read_run_journal(stock, run)
    stop = list_stops(journal)[0]
    stop_s = journal.header.anchor_unix_s + stop.t - fault_unix_s
    print(f"{fault} {' '.join(options)}: stopped after {stop_s:.1f} s: {stop.data.get('detail')}")
    return stop_s


@pytest.mark.parametrize("fault", [LabFault.SPINDLE, LabFault.APISERVER, LabFault.ETCD])
def test_fault_stops_the_soak_as_fast_as_without_the_option(stock, running, tmp_path, fault):
    default_s = measure_stop_s(stock, running, tmp_path, fault, ())
    tolerant_s = measure_stop_s(stock, running, tmp_path, fault, TOLERATE)
    # Each fault begins anywhere between two samples. The first slow fsync may also queue behind two others.
    queue_s = 2 * FLUSH_S if fault is LabFault.SPINDLE else 0.0
    assert 0 < tolerant_s <= default_s + SAMPLE_PERIOD_S + 2 * TICK_S + queue_s
