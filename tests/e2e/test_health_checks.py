"""A real service stops a soak on the stock lab, and limits a search."""

import json
import os
import random
import time
from collections import deque
from contextlib import suppress
from pathlib import Path

import pytest

from scripts.pages.services import evaluate_service_limit, evaluate_service_stops
from stressor.access.state.lifeline import get_state_dir
from tests.e2e.access import WORKERS, start_stock_lab
from tests.e2e.health_service import SECRET, Service, watch_service
from tests.e2e.searches import run_search, wait_until_settled

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(1200, func_only=True)]

FAULTS = {
    "503": lambda service: setattr(service, "find_status", lambda _: 503),
    "hang": lambda service: setattr(service, "find_status", lambda _: None),
    "closed port": Service.close,
}


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


def write_short_soak(folder, hold_s):
    phase = {"name": "soak", "kind": "soak", "placement": {"nodes": WORKERS}, "hold": f"{hold_s}s", "deadline": "120s"}
    phase |= {"cool_down": "2s", "params": {"workers": 1, "load": "20%", "bytes": "128MiB"}}
    (folder / "soak.yaml").write_text(json.dumps({"suite": "soak", "baseline": "3s", "phases": [phase]}))
    return folder / "soak.yaml"


def break_service_in_soak(stock, folder, fault):
    """Return the seconds from the fault until the run had exited."""
    service = Service()
    with watch_service(stock, folder, service) as lab:
        run = lab.start(write_short_soak(folder, 60), log=folder / "run.log", nodes=tuple(WORKERS))
        try:
            run.wait_loading()
            broken_unix_s = time.time()
            FAULTS[fault](service)
            assert run.wait_for_exit() == 99, run.read_output()
            exit_s = time.time() - broken_unix_s
            outputs = {form: lab.stressor("report", run.name, "-v", "-o", form).stdout for form in ("json", "html")}
        finally:
            run.clean_up()
    report, text = json.loads(outputs["json"]), " ".join(run.read_output().split())
    assert [lab.list_marked_processes(host, run.name) for host in WORKERS] == [(), ()]
    assert "proven dead on 5 of 5 guarded hosts" in text
    assert "HEALTH shop failed" in text
    assert "Health check latency" in outputs["html"]
    assert SECRET not in text + "".join(outputs.values())
    assert list_files_with_secret(get_state_dir(lab.make_env())) == []
    assert (report["stop"]["breach"]["signal"], report["verdict"]) == ("health_check_ok", "fail")
    return round(exit_s, 1)


def list_files_with_secret(state):
    files = [path for path in state.rglob("*") if path.is_file() and state / "lab" not in path.parents]
    return [path for path in files if SECRET.encode() in path.read_bytes()]


@pytest.mark.ci
def test_failing_service_stops_a_soak_and_its_token_is_stored_nowhere(stock, tmp_path):
    assert break_service_in_soak(stock, tmp_path, "503") >= 5.0


@pytest.mark.evidence
def test_evidence_health_check_stops(stock, tmp_path, record):
    stops = {fault: break_service_in_soak(stock, tmp_path, fault) for fault in FAULTS}
    with watch_service(stock, tmp_path, Service(lambda count: 503 if count % 200 == 20 else 200)) as lab:
        runs = [lab.stressor("run", str(write_short_soak(tmp_path, 25)), "-o", "json") for _ in range(10)]
    exit_codes = [run.returncode for run in runs]
    failed = sum(json.loads(run.stdout)["health_checks"][0]["failed"] for run in runs)
    result = {"exit_s": stops, "exit_codes": exit_codes, "failed_requests": failed}
    record(result)
    text, is_met = evaluate_service_stops(result)
    assert is_met, (text, [run.stdout for run in runs if run.returncode])


class CpuMeter:
    """Measures the cores that stress-ng used in the last three seconds, on this machine."""

    def __init__(self):
        self.readings = deque(maxlen=4)

    def measure_cores(self):
        ticks = {}
        for path in Path("/proc").glob("[0-9]*/stat"):
            with suppress(FileNotFoundError, ProcessLookupError):
                head, _, tail = path.read_text().rpartition(")")
                if "(stress-ng" in head:
                    ticks[head] = sum(map(int, tail.split()[11:13]))
        self.readings.append((time.monotonic(), ticks))
        (from_s, before), (to_s, _) = self.readings[0], self.readings[-1]
        used_s = sum(count - before.get(name, 0) for name, count in ticks.items()) / os.sysconf("SC_CLK_TCK")
        return used_s / max(1.0, to_s - from_s)


@pytest.mark.evidence
def test_evidence_health_check_limit(stock, tmp_path, record):
    limit_cores, meter = random.randint(55, 85) / 100, CpuMeter()
    wait_until_settled(stock)
    with watch_service(stock, tmp_path, Service(lambda _: 503 if meter.measure_cores() > limit_cores else 200)) as lab:
        search = run_search(lab.make_env(), "cpu", {})
    result = {"truth": limit_cores, **search.summarize()}
    record(result)
    text, is_met = evaluate_service_limit(result)
    assert is_met, text
    search.check_safety()
