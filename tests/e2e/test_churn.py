"""A soak's churn on the stock lab: a healthy hour, planted leftovers, and an abort without the API."""

import json
import subprocess
import time
from contextlib import contextmanager
from statistics import median

import pytest

from scripts.pages.services import evaluate_churn_hour, evaluate_leftovers
from stressor.lab.host import build_enter_prefix, run_in_host
from stressor.measure.soak.trends import NODE_PROGRAMS, RESIDENT_BYTES_TOPIC
from stressor.measure.workloads.base.leftovers import ADVISED_HOLD_S
from tests.e2e.access import WORKERS, start_profile, start_stock_lab
from tests.e2e.health_service import Service, watch_service
from tests.e2e.test_long_soak import read_usage
from tests.e2e.test_soak_objective import change_lab, run_soak
from tests.e2e.test_soak_silence import read_run_journal

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(700, func_only=True)]

HOUR_S, PERIOD_S = 3600, 300
LEAVE_SHIMS = """\
import ctypes, glob, os, sys, time
end_s, seen = time.monotonic() + 300, set()
while time.monotonic() < end_s and not os.path.exists(sys.argv[1]):
    pods = set(glob.glob("/var/log/pods/stressor-*"))
    for _ in seen - pods:
        if not os.fork():
            ctypes.CDLL(None).prctl(15, b"containerd-shim")
            while time.monotonic() < end_s and not os.path.exists(sys.argv[1]):
                time.sleep(1)
            os._exit(0)
    seen = pods
    time.sleep(1)
"""
"""An imitation of a runtime that leaks: a process named as a shim stays for each pod that has gone."""
LEAVE_SLICES = """\
import glob, os, sys, time
end_s, planted = time.monotonic() + 500, set()
parent = sys.argv[2]
while time.monotonic() < end_s and not os.path.exists(sys.argv[1]):
    for pod in glob.glob("/var/log/pods/stressor-*"):
        uid = pod.rpartition("_")[2].replace("-", "_")
        planted.add(f"{parent}/kubepods-besteffort-pod{uid}.slice")
    for path in planted:
        os.makedirs(path, exist_ok=True)
    time.sleep(1)
for path in planted:
    os.rmdir(path)
"""
"""Each pod gets a second slice in the given parent, which outlives it."""
UNWATCHED_PARENT = "/sys/fs/cgroup/unified/kubepods.slice/kubepods-besteffort.slice"
"""The kubelet removes a pod's own slice, and every orphan in a v1 hierarchy. So this is in the v2 hierarchy, under
another QoS class than that of the churn's pods."""
LEAVE_NAMESPACES = """\
import glob, os, subprocess, sys, time
end_s, seen, planted = time.monotonic() + 500, set(), []
while time.monotonic() < end_s and not os.path.exists(sys.argv[1]):
    pods = set(glob.glob(sys.argv[2] + "/kubepods.slice/*/*-pod*.slice"))
    for _ in seen - pods:
        path = "/run/netns/cni-" + open("/proc/sys/kernel/random/uuid").read().strip()
        open(path, "w").close()
        subprocess.run(("unshare", f"--net={path}", "true"), check=True)
        planted.append(path)
    seen = pods
    time.sleep(1)
for path in planted:
    subprocess.run(("umount", path), check=True)
    os.remove(path)
"""
"""A network namespace, named and mounted as containerd does it, stays for each pod that has gone from the given
cgroup hierarchy."""


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


def read_phase(lab, run):
    (phase,) = json.loads(lab.stressor("report", run.name, "-o", "json").stdout)["phases"]
    print(lab.stressor("report", run.name).stdout)
    return phase


def list_texts(phase, *codes):
    return [finding["text"] for finding in phase["findings"] if finding["code"] in codes]


def count_jobs(lab, run):
    return len(lab.kubectl("get", "jobs", "-n", f"stressor-{run.name}", "-o", "name").split())


def test_i3_abort_during_churn_is_verified_and_no_pod_starts_load_later(stock, tmp_path):
    with run_soak(stock, tmp_path, 180, "--churn", "1") as run:
        assert count_jobs(stock, run) > len(WORKERS)
        change_lab(stock, "break", "apiserver", "all", "--frozen")
        abort = stock.stressor("abort", "--run", run.name)
        assert (abort.returncode, run.wait_for_exit(120.0)) == (0, 99), abort.stdout + run.read_output()
        assert "proven dead on 5 of 5 guarded hosts" in " ".join(run.read_output().split())
        # The kubelets now learn of the pods that were stored before the freeze.
        change_lab(stock, "heal")
        until_s = time.monotonic() + 30.0
        while time.monotonic() < until_s:
            assert [stock.list_marked_processes(host, run.name) for host in WORKERS] == [(), ()]
        stock.wait_until_ready()


@contextmanager
def plant_leftovers(name, script, *args):
    lab, stop_file = start_profile("stock"), f"/run/stop-planting-{time.time_ns()}"
    host = lab.get_host(name)
    argv = (*build_enter_prefix(lab.state, host), "python3", "-c", script, stop_file, *args)
    with subprocess.Popen(argv) as planter:
        try:
            yield
        finally:
            run_in_host(lab.state, host, ("touch", stop_file))
    assert planter.returncode == 0


def run_shortest_churn(lab, folder):
    """Return the exit code and the phase of the shortest soak that is advised for finding leftovers."""
    with run_soak(lab, folder, int(ADVISED_HOLD_S), "--churn", "0.4") as run:
        return run.wait_for_exit(300.0), read_phase(lab, run)


def test_planted_pod_slices_and_network_namespaces_each_fail_a_short_soak(stock, tmp_path):
    """Each worker has one kind of leftover, and is the control for the other kind."""
    with (
        plant_leftovers("worker-a", LEAVE_SLICES, UNWATCHED_PARENT),
        plant_leftovers("worker-b", LEAVE_NAMESPACES, "/sys/fs/cgroup/memory"),
    ):
        exit_code, phase = run_shortest_churn(stock, tmp_path)
    failures = [finding for finding in phase["findings"] if finding["severity"] != "pass"]
    assert exit_code == 7
    assert [(finding["code"], finding["severity"]) for finding in failures] == [("pod-leftovers-growing", "fail")] * 2
    texts = list_texts(phase, "pod-leftovers-growing")
    assert any("on worker-a" in text and "besteffort-pod" in text for text in texts), texts
    assert any("on worker-b" in text and "/netns/cni-" in text for text in texts), texts


@pytest.mark.parametrize("attempt", [1, 2])
def test_short_soak_with_churn_passes_without_planted_leftovers(stock, tmp_path, attempt):
    exit_code, phase = run_shortest_churn(stock, tmp_path)
    assert exit_code == 0
    # A soak that was too short to look passes too, but has no counts.
    assert len(list_texts(phase, "pod-leftovers")) == len(WORKERS)


@pytest.mark.evidence
def test_evidence_churn_leftovers(stock, tmp_path, record):
    """The other worker is the healthy control."""
    with plant_leftovers("worker-a", LEAVE_SHIMS), run_soak(stock, tmp_path, 200, "--churn", "0.4") as run:
        exit_code, phase = run.wait_for_exit(300.0), read_phase(stock, run)
    failures = [finding["text"] for finding in phase["findings"] if finding["severity"] != "pass"]
    result = {"exit_code": exit_code, "failures": failures, "notes": list_texts(phase, "soak-churn", "pod-leftovers")}
    record(result)
    assert evaluate_leftovers(result)[1], result


def measure_period(lab, run, until_s):
    samples = []
    while time.monotonic() < until_s:
        assert run.process.poll() is None, run.read_output()
        samples.append((read_usage(run.process.pid)[0], count_jobs(lab, run)))
        time.sleep(10.0)
    memory_bytes, jobs = zip(*samples, strict=True)
    return {"memory_bytes": median(memory_bytes), "most_jobs": max(jobs)}


def read_node_memory_mib(journal):
    facts = [record.data for record in journal.filter_records(("note.Fact",))]
    curves = {program: {host: [] for host in WORKERS} for program in NODE_PROGRAMS}
    for sizes in (fact["data"] for fact in facts if fact["topic"] == RESIDENT_BYTES_TOPIC):
        for program in sizes.keys() & curves.keys():
            for host, size_bytes in sizes[program].items():
                curves[program][host].append(round(size_bytes / 2**20, 1))
    return curves


@pytest.mark.evidence
@pytest.mark.timeout(HOUR_S + 600, func_only=True)
def test_evidence_churn_hour(stock, tmp_path, record):
    with watch_service(stock, tmp_path, Service()) as lab, run_soak(lab, tmp_path, HOUR_S, "--churn", "0.2") as run:
        started_s = time.monotonic()
        usage = [measure_period(lab, run, started_s + at_s - 10) for at_s in range(PERIOD_S, HOUR_S + 1, PERIOD_S)]
        exit_code, phase = run.wait_for_exit(300.0), read_phase(lab, run)
    result = {"exit_code": exit_code, "usage": usage, "notes": list_texts(phase, "soak-churn", "pod-leftovers")}
    record({**result, "node_memory_mib": read_node_memory_mib(read_run_journal(stock, run))})
    text, is_met = evaluate_churn_hour(result)
    assert is_met, text
