"""The soak with all its parts on the stock lab: an abort, and its verdicts on real faults."""

import json
import re
import time
from contextlib import closing

import pytest
import yaml

from stressor.lab.faults import RunningLab
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabState
from stressor.load.plan.suites import resolve_phase_file
from stressor.safety.cluster.api_servers import ApiServers
from tests.e2e.access import start_stock_lab
from tests.e2e.harness import wait_for
from tests.support import soak_faults

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(600, func_only=True)]

WORKERS = ("worker-a", "worker-b")
LEAKED_WATCHES, FINAL_FLUSH_MS, CRASH_AFTER_S = 800, 10.0, 110.0


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


def write_soak(folder, *, baseline=None, has_disk=True, idle_pods=None, **changes):
    """Write the built-in soak-full with a hold of two minutes, and with these keys of its phase changed."""
    suite = yaml.safe_load(resolve_phase_file("soak-full").read_text())
    (phase,) = suite["phases"]
    phase |= {"hold": "120s", "deadline": "210s"} | changes
    phase["params"]["idle_pods"] = idle_pods or phase["params"]["idle_pods"]
    if not has_disk:
        phase["kind"] = "soak"
        del phase["params"]["host_path"], phase["params"]["rate_iops"]
    path = folder / f"{phase['kind']}.yaml"
    path.write_text(json.dumps({**suite, "baseline": baseline or suite["baseline"]}))
    return path


def start_soak(lab, folder, **changes):
    path = write_soak(folder, **changes)
    return lab.start(path, log=path.with_suffix(".log"), nodes=WORKERS)


def has_granted_requests(run):
    kinds = run.list_kinds()
    return "effect.GrantRequests" in kinds[kinds.index("effect.AddLoad") :]


def test_i5_abort_proves_all_six_parts_dead(stock, tmp_path):
    gates = [{"signal": "etcd_wal_fsync_slow_count", "above": 20}]
    run = start_soak(stock, tmp_path, baseline="1s", idle_pods=1, gates=gates)
    try:
        # The idle pods are granted first, and the API requests once all other load runs.
        run.wait_kind("effect.AddLoad", 60.0)
        wait_for(lambda: has_granted_requests(run) or time.sleep(1), 60.0, run.read_output)
        for host in WORKERS:
            programs = {entry.partition(":")[2] for entry in stock.list_marked_processes(host, run.name)}
            assert programs >= {"stress-ng", "fio", "sleep", "iperf3"}
        assert stock.stressor("abort", "--run", run.name).returncode == 0
        assert [stock.list_marked_processes(host, run.name) for host in WORKERS] == [(), ()]
        # Less than the start deadline of a minute: every pod is known to have started.
        assert run.wait_for_exit(45.0) == 99, run.read_output()
        kinds = run.list_kinds()
        assert "effect.GrantRequests" not in kinds[kinds.index("effect.StopLoad") :]
    finally:
        run.clean_up()


def test_run_refuses_a_deadline_too_short_for_the_parts(stock, tmp_path):
    result = stock.stressor("run", str(write_soak(tmp_path, deadline="140s")), timeout_s=120)
    assert result.returncode == 3, result.stderr
    assert "`deadline` is 140 s, but its parts start one after another" in result.stderr


def read_outcome(lab, run):
    exit_code = run.wait_for_exit(240.0)
    (phase,) = json.loads(lab.stressor("report", run.name, "-o", "json").stdout)["phases"]
    return {"exit_code": exit_code} | {key: phase[key] for key in ("verdict", "measured", "reasons", "findings")}


def list_failures(outcome, code):
    return [entry["text"] for entry in outcome["findings"] if (entry["severity"], entry["code"]) == ("fail", code)]


def run_with_faults(lab, folder):
    """Without disk load, so that the probe writes and can see the slow flushes."""
    paths = resolve_lab_paths()
    running = RunningLab(LabState.load(paths.state_file), paths)
    run = start_soak(lab, folder, baseline="10s", has_disk=False)
    try:
        run.wait_loading()
        with (
            closing(ApiServers(lab.inventory)) as servers,
            soak_faults.leak_watches(servers.get_load_target("cp-a"), LEAKED_WATCHES, CRASH_AFTER_S),
            soak_faults.slow_down_flushes(running, FINAL_FLUSH_MS, CRASH_AFTER_S),
        ):
            time.sleep(CRASH_AFTER_S)
            soak_faults.crash_api_server(running, "cp-c")
            return read_outcome(lab, run)
    finally:
        run.clean_up()


def restart_leaking_server(lab):
    """Give later tests an API server of the usual size."""
    paths = resolve_lab_paths()
    soak_faults.crash_api_server(RunningLab(LabState.load(paths.state_file), paths), "cp-a")

    def find_all_ready():
        with closing(ApiServers(lab.inventory)) as servers:
            return all(result.status == 200 for result in servers.probe_all()) or None

    wait_for(find_all_ready, 90.0, lambda: "an API server did not come back")


@pytest.mark.evidence
def test_evidence_soak_faults(stock, tmp_path, record):
    run = start_soak(stock, tmp_path)
    try:
        control = read_outcome(stock, run)
    finally:
        run.clean_up()
    faulty = run_with_faults(stock, tmp_path)
    restart_leaking_server(stock)
    record({"control": control, "faults": faulty})
    assert (control["exit_code"], control["verdict"]) == (0, "pass"), control
    assert "with idle pods, network traffic, API load" in control["measured"]
    assert {"soak-drift-resolution", "soak-too-short"} <= {finding["code"] for finding in control["findings"]}
    # 99 if the restart took long enough to fire the readiness gate.
    assert (faulty["exit_code"] in (7, 99), faulty["verdict"]) == (True, "fail"), faulty
    assert ["cp-a" in text for text in list_failures(faulty, "memory-leak")] == [True], faulty
    assert any(text.startswith("writes through cp-b") for text in list_failures(faulty, "latency-drift")), faulty
    assert [re.findall(r"cp-\w", text) for text in list_failures(faulty, "apiserver-restarted")] == [["cp-c"]], faulty
