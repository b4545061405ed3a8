"""Full runs over real sshds, guards, etcd and API, ended by Ctrl-C: the `hosts` and `soak` experiments.

There is no kubelet; marked processes on three hosts stand in for pods.
"""

import os
import pickle
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import pytest

from bench.abort.hosts import BenchCluster, run_hosts
from bench.abort.processes import clean_up, prioritize_client, read_cpu_s
from bench.abort.trees import count_processes, run_trees
from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.lenient_json import get_mapping
from stressor.base.model.hosts import Inventory, Role, Transport
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Phase, Plan, Suite
from stressor.engine.journal.reader import Journal, read_journal
from stressor.load.plan.service import make_plan
from stressor.load.preflight.checks.capacity import estimate_journal_bytes
from stressor.measure.report.builder import build_report
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.e2e.harness import wait_for
from tests.scale.control_plane import LocalControlPlane, run_control_plane

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(3000)]
COUNTS = tuple(map(int, os.environ.get("STRESSOR_SCALE_HOSTS", "10,50,100,200").split(",")))
LOADED = 3
API_THREADS = 2
"""Threads that share the API client during load: the pod poller and the Lease renewer."""
REPEATS = 5
"""Of the largest count."""


def test_evidence_hosts(record: Callable[[object], None], tmp_path: Path) -> None:
    with run_control_plane(tmp_path / "plane") as api:
        # Largest first, as it is the most likely to overload the machine.
        largest = [run_trial(api, tmp_path / f"largest{number}", COUNTS[-1], 20) for number in range(REPEATS)]
        smaller = [run_trial(api, tmp_path / f"hosts{count}", count, 20) for count in COUNTS[:-1]]
    exit_codes = [trial["exit_code"] for trial in largest]
    typical = sorted(largest, key=lambda trial: trial["cores"])[REPEATS // 2]
    record([*smaller, {**typical, "exit_codes": exit_codes}])
    assert {*exit_codes, *(trial["exit_code"] for trial in smaller)} == {130}


def test_evidence_soak(record: Callable[[object], None], tmp_path: Path) -> None:
    with run_control_plane(tmp_path / "plane") as api:
        result = run_trial(api, tmp_path / "soak", LOADED, 1800)
    # The first sixth fills the gates' windows of five minutes.
    early, late = result["sixths"][1], result["sixths"][-1]
    assert late["memory_bytes"] < early["memory_bytes"] + 4 * 2**20
    # The client opens a second connection whenever two threads first overlap, which may be at any time.
    others = [item["descriptors"] - item["api_connections"] for item in (early, late)]
    assert others[1] <= others[0]
    assert late["api_connections"] <= early["api_connections"] + API_THREADS - 1
    assert late["threads"] <= early["threads"]
    assert result["journal_bytes"] < result["foretold_bytes"]
    record(result)


def run_trial(api: LocalControlPlane, state: Path, count: int, length_s: int) -> dict[str, Any]:
    with ExitStack() as stack:
        clean_up(folder := Path("/var/tmp") / f"stressor-{state.name}")
        stack.callback(clean_up, folder)
        cluster = stack.enter_context(run_hosts(folder, count))
        plan = _prepare_plan(api, cluster, state, length_s)
        stack.enter_context(run_trees(cluster, plan.run, 5, hosts=cluster.hosts[:LOADED], life_s=2400))
        argv = (sys.executable, "-m", "tests.scale.orchestrator", state / "request")
        env, log = {**os.environ, "STRESSOR_STATE": str(state)}, state / "log"
        log_file = stack.enter_context(log.open("wb"))
        run = stack.enter_context(subprocess.Popen(argv, env=env, stderr=log_file, start_new_session=True))
        stack.callback(run.kill)
        prioritize_client(run.pid)
        wait_for(lambda: " LOAD " in log.read_text() or run.poll(), 200.0, log.read_text)
        before_s = read_cpu_s(run.pid)
        sixths = [_sample_resources(run, log, length_s / 6, api.api_url) for _ in range(6)]
        cores = (read_cpu_s(run.pid) - before_s) / length_s
        run.send_signal(signal.SIGINT)
        assert run.wait(120.0) in (130, 98), log.read_text()[-2000:]
        assert not any(count_processes(host.tree) for host in cluster.hosts)
    path = get_journal_path(state, plan.run)
    sizes = {"journal_bytes": path.stat().st_size, "foretold_bytes": estimate_journal_bytes(plan)}
    result = {
        "hosts": count,
        "exit_code": run.returncode,
        "cores": round(cores, 3),
        **sizes,
        **_extract_timings(read_journal(path)),
        "sixths": sixths,
    }
    print(result)
    return result


def _prepare_plan(api: LocalControlPlane, cluster: BenchCluster, state: Path, length_s: int) -> Plan:
    """Disable the guards' limits, because all guards would see this one machine's stalls."""
    first, *others = (item.to_inventory_host(Transport.PARAMIKO, cluster.key_path) for item in cluster.hosts)
    first = replace(first, etcd_metrics_url=f"{api.etcd_url}/metrics", apiserver_url=api.api_url)
    hosts = (
        replace(first, roles=frozenset({Role.CONTROL_PLANE})),
        *(replace(item, roles=frozenset({Role.BYSTANDER})) for item in others),
    )
    inventory = Inventory("c", hosts, kubeconfig_path=str(api.kubeconfig))
    phase = Phase("p", "cpu", tuple(item.name for item in hosts[:LOADED]), length_s, length_s + 120)
    plan = make_plan(Suite("s", 3.0, (phase,)), inventory, run=state.name, image="i", election_timeout_s=1.0)
    publish_lifeline(state, "c", hosts, time.time())
    (state / "request").write_bytes(pickle.dumps((replace(plan, limits=()), inventory)))
    return plan


def _sample_resources(run: subprocess.Popen[bytes], log: Path, span_s: float, api_url: str) -> dict[str, int]:
    """Return the medians of 15 samples of the process's resources."""
    proc_dir, samples = Path(f"/proc/{run.pid}"), defaultdict(list)
    for _ in range(15):
        time.sleep(span_s / 15)
        assert run.poll() is None, log.read_text()[-2000:]
        pages = int((proc_dir / "statm").read_text().split()[1])
        samples["memory_bytes"].append(pages * os.sysconf("SC_PAGE_SIZE"))
        samples["descriptors"].append(len(os.listdir(proc_dir / "fd")))
        samples["api_connections"].append(_count_connections(proc_dir, int(api_url.rpartition(":")[2])))
        samples["threads"].append(len(os.listdir(proc_dir / "task")))
    return {name: int(median(values)) for name, values in samples.items()}


def _count_connections(proc_dir: Path, port: int) -> int:
    """Count the process's sockets to `port`, from /proc."""
    rows = (line.split() for line in (proc_dir / "net/tcp").read_text().splitlines()[1:])
    sockets = {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{port:04X}")}
    held = set()
    for link in (proc_dir / "fd").iterdir():
        with suppress(FileNotFoundError):
            held.add(os.readlink(link))
    return len(held & sockets)


def _extract_timings(journal: Journal) -> dict[str, float | None]:
    stop, start = build_report(journal).stop, next(journal.filter_records(("effect.StartLoad",)))
    assert stop is not None
    assert stop.reason == StopReason.OPERATOR, stop.detail
    return {
        "arming_s": round(max(item.t for item in journal.filter_records(("event.GuardArmed",))), 1),
        "jitter_p99_s": _compute_p99(_list_jitters_s(journal, start.t, stop.ordered_s)),
        "acknowledged_p99_s": _compute_p99((item.acknowledged_s for item in stop.hosts), stop.ordered_s),
        "proven_p99_s": _compute_p99((item.proven_s for item in stop.hosts), stop.ordered_s),
    }


def _list_jitters_s(journal: Journal, from_s: float, to_s: float) -> Iterator[float]:
    """Yield each sample interval's deviation from 1 s."""
    arrivals_s = defaultdict(list)
    for record in journal.filter_records(("event.SampleTaken",)):
        sample = get_mapping(record.data, "sample")
        if sample["signal"] == "psi_io_full_ratio" and from_s < record.t < to_s:
            arrivals_s[sample["source"]].append(record.t)
    return (abs(b - a - 1.0) for times_s in arrivals_s.values() for a, b in pairwise(times_s))


def _compute_p99(times_s: Iterable[float | None], since_s: float = 0.0) -> float | None:
    """Return None if any value is missing."""
    every = list(times_s)
    present = [item for item in every if item is not None]
    if present != every:
        return None
    return round(quantiles(present, n=100, method="inclusive")[-1] - since_s, 3)
