"""The capacity searches find limits whose true value is known, on the stock lab, and stay safe meanwhile."""

import subprocess
import sys
import time

import pytest

from stressor.common.polling import poll_while
from stressor.common.request_results import RequestType
from stressor.common.search_results import SearchLimit
from stressor.journal.reader import read_journal
from stressor.kube.job import RUN_LABEL
from stressor.lab.paths import SCRATCH_DIR, list_stock_hosts, resolve_lab_paths
from stressor.lab.pod_network_limits import count_pod_addresses
from stressor.lab.throttled_disk import BURST_S
from stressor.model import DEFAULT_OBJECTIVE, PROBE_WRITE_SHARE
from stressor.report.probe_windows import read_probe_windows
from stressor.state.lifeline import get_journal_path, get_state_dir
from tests.e2e.access import WORKERS, start_stock_lab
from tests.e2e.early_ends import measure_early_ends
from tests.e2e.searches import (
    LIGHT_PROBE_SUITE,
    SEARCH_LIMIT_S,
    build_search_options,
    get_api_load,
    list_stops,
    run_search,
    wait_until_settled,
)

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(SEARCH_LIMIT_S + 600, func_only=True)]

MAX_BELOW, MAX_ABOVE = 0.15, 0.05
START_SHARE, CEILING_SHARE = 0.78, 1.17
"""Of the true value. Both are outside the tolerance, so a search that stays at either fails."""
USUAL_PROBE_WRITES_PER_S, USUAL_WRITE_SHARE = 18, 0.3
"""These only choose where an API search starts. The true value comes from the run's plan."""
WAITING_ABORT = """\
import sys
import stressor.abort.cli, stressor.abort.service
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


def check_answer(search, truth, record=print, max_above=MAX_ABOVE):
    error = search.capacity.carried / truth - 1
    print(f"found {search.capacity.carried:g} for {truth:g}: {error:+.1%} (-{MAX_BELOW:.0%} to +{max_above:.1%})")
    record({"truth": truth, "error_ratio": round(error, 4), **search.summarize()})
    assert -MAX_BELOW <= error <= max_above
    assert search.capacity.search.ended_by in (SearchLimit.OBJECTIVE, SearchLimit.MARGIN)
    search.check_safety()


def estimate_api_rate(writes_per_s):
    return (writes_per_s - USUAL_PROBE_WRITES_PER_S) / USUAL_WRITE_SHARE


def search_behind_webhook(lab, writes_per_s, hold_s, start_share, ceiling_share):
    """Return the search, the true API rate, and the writes a second that the probe leaves to the load."""
    plant_limit(lab, "writerate", ["all"], writes_per_s)
    start, ceiling = (round(share * estimate_api_rate(writes_per_s)) for share in (start_share, ceiling_share))
    search = run_search(lab.make_env(), "api", {"hold": f"{hold_s}s", "ramp.from": start, "ramp.to": ceiling})
    assert search.capacity.search.judged is RequestType.WRITES
    servers = {window.server for window in read_probe_windows(search.journal)}
    spare_per_s = writes_per_s - len(servers) * search.plan["probe_rate_per_s"] * PROBE_WRITE_SHARE
    _, write_share = get_api_load(search)
    ends = measure_early_ends(search.journal, search.trials)
    assert any(end.decided_s is not None for end in ends), "no step ended early, although the queue grew"
    print(f"limiting component: {search.capacity.search.component}")
    return search, spare_per_s / write_share, spare_per_s


@pytest.mark.ci
@pytest.mark.timeout(600, func_only=True)
def test_short_api_search_finds_the_rate_of_a_webhook(stock):
    writes_per_s, hold_s = 42, 24
    search, truth, spare_per_s = search_behind_webhook(stock, writes_per_s, hold_s, 0.9, 1.125)
    # A level above the truth meets the objective until the queue holds the writes of the objective's time. A short
    # hold can end before that, so the load may exceed its share by this queue, spread over the hold.
    queued_writes = writes_per_s * DEFAULT_OBJECTIVE.within_s
    check_answer(search, truth, max_above=queued_writes / hold_s / spare_per_s)


@pytest.mark.evidence
@pytest.mark.parametrize("writes_per_s", [36, 51])
def test_evidence_planted_write_rate(stock, record, writes_per_s):
    search, truth, _ = search_behind_webhook(stock, writes_per_s, 60, START_SHARE, CEILING_SHARE)
    check_answer(search, truth, record)
    assert "the admission webhook" in search.capacity.search.component


@pytest.mark.evidence
@pytest.mark.parametrize("pods_per_s", [0.35, 0.5])
def test_evidence_planted_pod_rate(stock, record, tmp_path, pods_per_s):
    """The limit is per node. The built-in hold stays, because a shorter one hides a queue of up to 5 s."""
    suite = tmp_path / "pods.yaml"
    suite.write_text(LIGHT_PROBE_SUITE)
    wait_until_settled(stock)
    plant_limit(stock, "podrate", WORKERS, pods_per_s)
    truth = pods_per_s * len(WORKERS)
    settings = {"ramp.from": round(START_SHARE * truth, 2), "ramp.to": round(CEILING_SHARE * truth, 2)}
    search = run_search(stock.make_env(), "pod-starts", settings, suite=str(suite))
    assert sorted(search.first_step["nodes"]) == WORKERS
    check_answer(search, truth, record)


@pytest.mark.evidence
@pytest.mark.parametrize("addresses", [10, 20])
def test_evidence_planted_addresses(stock, record, addresses):
    """The levels are 40%, 80%, 120% and 160% of the addresses, so only the Ready count is within the tolerance."""
    wait_until_settled(stock)
    plant_limit(stock, "addresses", WORKERS, addresses)
    roots = [resolve_lab_paths().get_root(host) for host in list_stock_hosts(3) if host.name in WORKERS]
    # A pod that was deleted by force returns its address later. One that is held for good lowers the true value.
    poll_while(lambda: any(map(count_pod_addresses, roots)), 60.0, 1.0)
    truth = addresses - max(map(count_pod_addresses, roots))
    search = run_search(stock.make_env(), "pods-held", {"hold": "40s", "ramp.to": addresses * 8 // 5})
    check_answer(search, truth, record)
    assert search.capacity.carried == truth
    stock.heal()
    stock.wait_until_ready()


@pytest.mark.evidence
@pytest.mark.parametrize("iops", [80, 200])
def test_evidence_planted_iops(stock, record, iops):
    """Only Ceph can prove that storage is separate, so the search needs a reason and a typed ceiling."""
    plant_limit(stock, "iops", WORKERS, iops)
    settings = {"hold": "60s", "ramp.from": round(START_SHARE * iops), "ramp.to": round(CEILING_SHARE * iops)}
    reason = ("--accept-unknown-storage", "the lab gave each worker a volume of its own")
    check_answer(run_search(stock.make_env(), "disk", settings, *reason), iops, record)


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
    plant_limit(stock, "writerate", ["all"], 30)
    settings = {"hold": "24s", "ramp.from": round(2 * estimate_api_rate(30)), "ramp.to": 90}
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
    """The guards must keep answering while they kill the pods, which takes the lab's workers several seconds."""
    pods = 36
    suite = tmp_path / "pods.yaml"
    suite.write_text(LIGHT_PROBE_SUITE.replace("pod-starts", "pods-held"))
    wait_until_settled(stock)
    # The first trial has 22 pods on each worker, and the second 44.
    run = stock.start(str(suite), *build_search_options("pods-held", {"ramp.to": 88}), log=tmp_path / "run.log")
    path = get_journal_path(get_state_dir(stock.make_env()), run.name)

    def count_running_pods():
        selector = ("-l", f"{RUN_LABEL}={run.name}", "--field-selector=status.phase=Running")
        return len(stock.kubectl("get", "pods", "-A", *selector, "-o", "name").split())

    def is_trial_running():
        after_end = path.read_bytes().partition(b'"effect.EndStep"')[2]
        return run.process.poll() is None and b'"effect.RecordDecision"' not in after_end

    try:
        assert not poll_while(lambda: count_running_pods() < pods * len(WORKERS), 400.0, 5.0), run.read_output()
        plant_limit(stock, "writerate", ["all"], 1)
        wait_for_early_end(run, 60.0)
        stock.heal()
        poll_while(is_trial_running, 90.0, 1.0)
        journal = read_journal(path)
        print(run.read_output())
        assert list_stops(journal) == []
        assert not is_trial_running()
        proofs = [record.data["proof"] for record in journal.filter_records(("event.HostProven",))]
        assert {proof["host"] for proof in proofs if proof["stopped"] >= pods} == set(WORKERS)
    finally:
        stock.heal()
        stock.stressor("abort", "--run", run.name)
        run.wait_for_exit()
        run.clean_up()
