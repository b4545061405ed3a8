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

from bench.abort.hosts import Bed, up
from bench.abort.processes import cpu_s, down, on_its_own_machine
from bench.abort.trees import planted, population
from stressor.checks.journal_room import estimate_journal_bytes
from stressor.cli.planning import make_plan
from stressor.engine.lifeline_update import publish_lifeline
from stressor.journal import Journal, read_journal
from stressor.lifeline import get_journal_path
from stressor.model import Inventory, Phase, Plan, Role, StopReason, Suite, Transport
from stressor.report.fold import build_report
from stressor.report.read import get_mapping
from tests.lab.bed import wait_for
from tests.scale.plane import Plane, plane

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(3000)]
COUNTS = tuple(map(int, os.environ.get("STRESSOR_SCALE_HOSTS", "10,50,100,200").split(",")))
LOADED = 3
ASKERS = 2
"""Threads that share the API client during load: the pod poller and the Lease renewer."""
PROVABLE = 50
"""A host has 2 s for its scan. With more hosts on two cores, some may time out."""


def test_evidence_hosts(record: Callable[[object], None], tmp_path: Path) -> None:
    with plane(tmp_path / "plane") as api:
        # Largest first, as it is the most likely to overload the machine.
        seen = [trial(api, tmp_path / f"hosts{count}", count, 20) for count in reversed(COUNTS)]
    record(seen[::-1])


def test_evidence_soak(record: Callable[[object], None], tmp_path: Path) -> None:
    with plane(tmp_path / "plane") as api:
        seen = trial(api, tmp_path / "soak", LOADED, 1800)
    # The first sixth fills the gates' windows of five minutes.
    early, late = seen["sixths"][1], seen["sixths"][-1]
    assert late["memory_bytes"] < early["memory_bytes"] + 4 * 2**20
    # The client opens a second connection whenever two threads first overlap, which may be at any time.
    others = [one["descriptors"] - one["api_connections"] for one in (early, late)]
    assert others[1] <= others[0]
    assert late["api_connections"] <= early["api_connections"] + ASKERS - 1
    assert late["threads"] <= early["threads"]
    assert seen["journal_bytes"] < seen["foretold_bytes"]
    record(seen)


def trial(api: Plane, state: Path, count: int, length_s: int) -> dict[str, Any]:
    with ExitStack() as stack:
        down(folder := Path("/var/tmp") / f"stressor-{state.name}")
        stack.callback(down, folder)
        bed = stack.enter_context(up(folder, count))
        plan = _planned(api, bed, state, length_s)
        stack.enter_context(planted(bed, plan.run, 5, hosts=bed.hosts[:LOADED], life_s=2400))
        argv = (sys.executable, "-m", "tests.scale.orchestrator", state / "request")
        env, log = {**os.environ, "STRESSOR_STATE": str(state)}, state / "log"
        said = stack.enter_context(log.open("wb"))
        run = stack.enter_context(subprocess.Popen(argv, env=env, stderr=said, start_new_session=True))
        stack.callback(run.kill)
        on_its_own_machine(run.pid)
        wait_for(lambda: " LOAD " in log.read_text() or run.poll(), 200.0, log.read_text)
        before_s = cpu_s(run.pid)
        sixths = [_held(run, log, length_s / 6, api.api_url) for _ in range(6)]
        cores = (cpu_s(run.pid) - before_s) / length_s
        run.send_signal(signal.SIGINT)
        assert run.wait(120.0) in ((130,) if count <= PROVABLE else (130, 98)), log.read_text()[-2000:]
        assert not any(population(host.tree) for host in bed.hosts)
    path = get_journal_path(state, plan.run)
    sizes = {"journal_bytes": path.stat().st_size, "foretold_bytes": estimate_journal_bytes(plan)}
    seen = {
        "hosts": count,
        "exit_code": run.returncode,
        "cores": round(cores, 3),
        **sizes,
        **_times(read_journal(path)),
        "sixths": sixths,
    }
    print(seen)
    return seen


def _planned(api: Plane, bed: Bed, state: Path, length_s: int) -> Plan:
    """Disable the guards' limits, because all guards would see this one machine's stalls."""
    first, *others = (one.host(Transport.PARAMIKO, bed.key_path) for one in bed.hosts)
    first = replace(first, etcd_metrics_url=f"{api.etcd_url}/metrics", apiserver_url=api.api_url)
    hosts = (
        replace(first, roles=frozenset({Role.CONTROL_PLANE})),
        *(replace(one, roles=frozenset({Role.BYSTANDER})) for one in others),
    )
    site = Inventory("c", hosts, kubeconfig_path=str(api.kubeconfig))
    phase = Phase("p", "cpu", tuple(one.name for one in hosts[:LOADED]), length_s, length_s + 120)
    plan = make_plan(Suite("s", 3.0, (phase,)), site, run=state.name, image="i", election_timeout_s=1.0)
    publish_lifeline(state, "c", hosts, time.time())
    (state / "request").write_bytes(pickle.dumps((replace(plan, limits=()), site)))
    return plan


def _held(run: subprocess.Popen[bytes], log: Path, span_s: float, api_url: str) -> dict[str, int]:
    """Return the medians of 15 samples of the process's resources."""
    own, looks = Path(f"/proc/{run.pid}"), defaultdict(list)
    for _ in range(15):
        time.sleep(span_s / 15)
        assert run.poll() is None, log.read_text()[-2000:]
        pages = int((own / "statm").read_text().split()[1])
        looks["memory_bytes"].append(pages * os.sysconf("SC_PAGE_SIZE"))
        looks["descriptors"].append(len(os.listdir(own / "fd")))
        looks["api_connections"].append(_connections(own, int(api_url.rpartition(":")[2])))
        looks["threads"].append(len(os.listdir(own / "task")))
    return {name: int(median(found)) for name, found in looks.items()}


def _connections(own: Path, port: int) -> int:
    """Count the process's sockets to `port`, from /proc."""
    rows = (line.split() for line in (own / "net/tcp").read_text().splitlines()[1:])
    sockets = {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{port:04X}")}
    held = set()
    for link in (own / "fd").iterdir():
        with suppress(FileNotFoundError):
            held.add(os.readlink(link))
    return len(held & sockets)


def _times(journal: Journal) -> dict[str, float | None]:
    stop, start = build_report(journal).stop, next(journal.filter_records(("effect.StartLoad",)))
    assert stop is not None
    assert stop.reason == StopReason.OPERATOR, stop.detail
    return {
        "arming_s": round(max(one.t for one in journal.filter_records(("event.GuardArmed",))), 1),
        "jitter_p99_s": _p99(_jitters_s(journal, start.t, stop.ordered_s)),
        "acknowledged_p99_s": _p99((one.acknowledged_s for one in stop.hosts), stop.ordered_s),
        "proven_p99_s": _p99((one.proven_s for one in stop.hosts), stop.ordered_s),
    }


def _jitters_s(journal: Journal, from_s: float, to_s: float) -> Iterator[float]:
    """Yield each sample interval's deviation from 1 s."""
    came_s = defaultdict(list)
    for record in journal.filter_records(("event.SampleTaken",)):
        sample = get_mapping(record.data, "sample")
        if sample["signal"] == "psi_io_full_ratio" and from_s < record.t < to_s:
            came_s[sample["source"]].append(record.t)
    return (abs(b - a - 1.0) for times_s in came_s.values() for a, b in pairwise(times_s))


def _p99(times_s: Iterable[float | None], since_s: float = 0.0) -> float | None:
    """Return None if any value is missing."""
    every = list(times_s)
    known = [one for one in every if one is not None]
    if known != every:
        return None
    return round(quantiles(known, n=100, method="inclusive")[-1] - since_s, 3)
