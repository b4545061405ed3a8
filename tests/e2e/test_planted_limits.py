"""The capacity searches find limits whose true value is known, on the stock lab, and stay safe meanwhile."""

import os
import random
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from scripts.pages.searches import (
    FOUND_LIMITS,
    MAX_FOUND_SHARE,
    MIN_FOUND_SHARE,
    POD_RATE_TOLERANCE,
    evaluate_planted_limit,
)
from stressor.access.kube.job import RUN_LABEL
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.polling import poll_while
from stressor.base.common.request_results import RequestType
from stressor.engine.journal.reader import read_journal
from stressor.lab.paths import SCRATCH_DIR, list_stock_hosts, resolve_lab_paths
from stressor.lab.pod_network_limits import count_pod_addresses
from stressor.lab.throttled_disk import BURST_S
from stressor.measure.report.builder import build_report
from stressor.measure.workloads.base.paced_pods import SANDBOX_COMPONENT
from stressor.measure.workloads.disk.search import SEARCH as DISK_SEARCH
from tests.e2e.access import WORKERS, start_stock_lab
from tests.e2e.searches import (
    SEARCH_LIMIT_S,
    Search,
    build_search_options,
    list_stops,
    run_search,
    wait_until_settled,
)

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(SEARCH_LIMIT_S + 600, func_only=True)]

WAITING_ABORT = """\
import sys
import stressor.safety.abort.cli, stressor.safety.abort.service
from stressor.main import main
sys.stdin.readline()
main()
"""
"""Does its imports first, so that it can act within the short time in which a step ends."""


@pytest.fixture(scope="module")
def stock_lab():
    return start_stock_lab()


@pytest.fixture
def stock(stock_lab):
    yield stock_lab
    stock_lab.heal()


def plant_limit(lab, fault, hosts, limit):
    for host in hosts:
        done = lab.stressor("lab", "break", fault, host, "--limit", str(limit))
        assert done.returncode == 0, done.stderr


@pytest.fixture
def seed():
    return int(os.environ.get("STRESSOR_PLANT_SEED") or random.randrange(10**6))


@contextmanager
def check_planted_limit(record, seed, truth, cause, *, is_exact=False):
    """Yield a dictionary for the search's results. Record it, also after a failure, and then judge it."""
    print(f"planted {truth:g}; repeat with STRESSOR_PLANT_SEED={seed}", flush=True)
    result = {"seed": seed, "truth": truth, "cause": cause, "is_exact": is_exact, "found": None}
    try:
        yield result
    finally:
        record(result)
    text, is_met = evaluate_planted_limit(result)
    assert is_met, text


def search_behind_webhook(lab, writes_per_s, hold_s):
    plant_limit(lab, "writerate", ["all"], writes_per_s)
    search = run_search(lab.make_env(), "api", {"hold": f"{hold_s}s"})
    assert search.capacity.search.judged is RequestType.WRITES
    assert search.phase.kind == "api_distributed"
    return search


@pytest.mark.ci
@pytest.mark.timeout(400, func_only=True)
def test_short_api_search_finds_the_rate_of_a_webhook(stock):
    """The webhook allows about 42 requests a second, a fifth of what two cores serve. The first level is above the
    tolerance. These holds have too few scrapes of the API servers to name the cause."""
    writes_per_s = 18
    search = search_behind_webhook(stock, writes_per_s, hold_s=20)
    summary = search.capacity.search
    assert MIN_FOUND_SHARE <= summary.total_writes_per_s / writes_per_s <= MAX_FOUND_SHARE
    assert summary.ended_by in FOUND_LIMITS
    assert list_stops(search.journal) == []


# In each range below, a search that stays at its first level or reaches its ceiling is outside the tolerance.


@pytest.mark.evidence
def test_evidence_planted_write_rate(stock, record, seed):
    """The webhook also serves the probe's writes, which a cluster without stressor would have for its clients."""
    writes_per_s = random.Random(seed).randint(28, 38)
    wait_until_settled(stock)
    with check_planted_limit(record, seed, writes_per_s, "the admission webhook writerate.lab.invalid") as result:
        search = search_behind_webhook(stock, writes_per_s, hold_s=90)
        result.update(search.summarize(), found=search.capacity.search.total_writes_per_s)
    search.check_safety()


@pytest.mark.evidence
def test_evidence_planted_pod_rate(stock, record, seed):
    """The limit is per node."""
    pods_per_s = random.Random(seed).randint(30, 45) / 100
    wait_until_settled(stock)
    plant_limit(stock, "podrate", WORKERS, pods_per_s)
    with check_planted_limit(record, seed, pods_per_s, SANDBOX_COMPONENT) as result:
        search = run_search(stock.make_env(), "pod-starts", {}, after=("pods-held",))
        assert (search.first_step["phase"], len(search.first_step["nodes"])) == ("pods-held", 1)
        result.update(search.summarize(), found=search.capacity.carried, tolerance=POD_RATE_TOLERANCE)
    search.check_safety()


@pytest.mark.evidence
def test_evidence_planted_addresses(stock, record, seed):
    addresses = random.Random(seed).randint(8, 20)
    wait_until_settled(stock)
    roots = {host.name: resolve_lab_paths().get_root(host) for host in list_stock_hosts(3) if host.name in WORKERS}
    # A pod that was deleted by force returns its address later. The limit includes one that is held for good.
    poll_while(lambda: any(map(count_pod_addresses, roots.values())), 60.0, 1.0)
    for worker, root in roots.items():
        plant_limit(stock, "addresses", [worker], addresses + count_pod_addresses(root))
    with check_planted_limit(record, seed, addresses, SANDBOX_COMPONENT, is_exact=True) as result:
        # With both phases, the fill is as fast as in the whole suite.
        starts = run_search(stock.make_env(), "pod-starts", {}, "--set", "pods-held.hold=40s", after=("pods-held",))
        search = Search(starts.journal, build_report(starts.journal).phases[0])
        result.update(search.summarize(), found=search.capacity.carried)
    search.check_safety()
    stock.heal()
    stock.wait_until_ready()


@pytest.mark.evidence
def test_evidence_planted_iops(stock, record, seed):
    """Only Ceph can prove that storage is separate, so the search needs a reason, and the default ceiling typed."""
    iops = random.Random(seed).randint(40, 100)
    plant_limit(stock, "iops", WORKERS, iops)
    reason = ("--accept-unknown-storage", "the lab gave each worker a volume of its own")
    with check_planted_limit(record, seed, iops, "the load's disk") as result:
        search = run_search(stock.make_env(), "disk", {"hold": "60s", "ramp.to": DISK_SEARCH.ceiling}, *reason)
        result.update(search.summarize(), found=search.capacity.carried)
    search.check_safety()


def test_limits_are_planted_on_a_worker_and_healed(stock):
    def find_scratch_source():
        return stock.ssh("worker-a", "findmnt", "--noheadings", "--output=SOURCE", SCRATCH_DIR).split()[-1]

    shared_disk = find_scratch_source()
    for fault, limit in (("iops", 50), ("podrate", 2), ("addresses", 30)):
        plant_limit(stock, fault, ["worker-a"], limit)
    assert find_scratch_source() != shared_disk
    started_s = time.monotonic()
    stock.ssh("worker-a", "dd", "if=/dev/zero", f"of={SCRATCH_DIR}/test", "bs=4k", "count=175", "oflag=dsync")
    assert time.monotonic() - started_s > 175 / 50 - BURST_S - 0.1
    stock.wait_until_ready()
    stock.heal()
    assert find_scratch_source() == shared_disk
    stock.wait_until_ready()


def wait_for_early_end(run, limit_s):
    """Search the journal's text, because parsing it would take longer than the step takes to end."""
    path = get_journal_path(get_state_dir(run.bed.make_env()), run.name)
    deadline_s = time.monotonic() + limit_s
    while not path.exists() or b'"effect.EndStep"' not in path.read_bytes():
        assert run.process.poll() is None, run.read_output()
        assert time.monotonic() < deadline_s, run.read_output()
        time.sleep(0.02)
    return path


@pytest.mark.timeout(400, func_only=True)
def test_i3_abort_while_a_bad_level_ends_stops_the_search(stock, tmp_path):
    # The idle probe fits into this limit, but even the bounded backlog of the first level takes a second to serve.
    plant_limit(stock, "writerate", ["all"], 10)
    settings = {"hold": "24s", "ramp.from": 160, "ramp.to": 200}
    run = stock.start("capacity", *build_search_options("api", settings), log=tmp_path / "run.log")
    argv = (sys.executable, "-c", WAITING_ABORT, "abort", "--run", run.name)
    abort = subprocess.Popen(argv, env=stock.make_env(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    try:
        path = wait_for_early_end(run, 150.0)
        output, _ = abort.communicate("\n", timeout=60)
        print(output)
        assert abort.returncode == 0
        assert [stock.list_marked_processes(host, run.name) for host in WORKERS] == [(), ()]
        assert run.wait_for_exit() == 99, run.read_output()
    finally:
        abort.kill()
        abort.communicate()
        stock.heal()
        run.clean_up()
    kinds = ("effect.StartLoad", "effect.EndStep", "effect.ProveClean", "effect.RecordDecision", "effect.StopLoad")
    records = list(read_journal(path).filter_records(kinds))
    ended_s = next(record.t for record in records if record.kind == "effect.EndStep")
    stop = next(record for record in records if record.kind == "effect.StopLoad")
    between = [record.kind for record in records if ended_s < record.t < stop.t]
    print(f"the abort arrived {stop.t - ended_s:.2f} s after the step began to end; between them: {between}")
    assert stop.data["breach"] is None
    assert "effect.RecordDecision" not in between
    assert [record for record in records if record.kind == "effect.StartLoad" and record.t > ended_s] == []


@pytest.mark.timeout(800, func_only=True)
def test_miss_with_many_held_pods_ends_only_the_trial(stock, tmp_path):
    """The guards must keep answering while the pods end, which keeps the lab's worker busy."""
    pods = 36
    wait_until_settled(stock)
    run = stock.start("capacity", *build_search_options("pods-held", {"ramp.to": pods}), log=tmp_path / "run.log")
    path = get_journal_path(get_state_dir(stock.make_env()), run.name)

    def count_running_pods():
        selector = ("-l", f"{RUN_LABEL}={run.name}", "--field-selector=status.phase=Running")
        return len(stock.kubectl("get", "pods", "-A", *selector, "-o", "name").split())

    def count_started_trials():
        assert run.process.poll() is None, run.read_output()
        return path.read_bytes().count(b'"effect.StartLoad"')

    try:
        assert not poll_while(lambda: count_running_pods() < pods, 400.0, 5.0), run.read_output()
        started = count_started_trials()
        outage = stock.stressor("lab", "break", "outage", "all", "--ms", "2000")
        assert outage.returncode == 0, outage.stderr
        # A fill that passes is the search's last trial, so another one shows that this one missed.
        assert not poll_while(lambda: count_started_trials() == started, 180.0, 1.0), run.read_output()
        assert list_stops(read_journal(path)) == []
    finally:
        stock.heal()
        stock.stressor("abort", "--run", run.name)
        run.wait_for_exit()
        run.clean_up()
