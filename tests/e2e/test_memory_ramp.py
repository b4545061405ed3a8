"""A memory ramp on a worker whose pods have less memory than the plan assumes, and the kernel kills a neighbour."""

import json
from contextlib import contextmanager

import pytest

from tests.e2e.access import start_stock_lab

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(300, func_only=True)]

WORKER = "worker-a"
PHASES = """\
suite: memory-ramp
baseline: 10s
phases:
  - name: memory
    kind: memory
    placement: {nodes: [worker-a]}
    warm_up: 1s
    hold: 20s
    cool_down: 2s
    deadline: 90s
    params: {compare_latency: false}
    ramp: {from: 256MiB, to: 1GiB, step: 256MiB, resolution: 256MiB}
"""
# Of 1,100 MiB for all pods, the neighbour holds 700. So 256 MiB fit, and 512 MiB do not.
PLANT = """
cd /sys/fs/cgroup/memory/kubepods*/
cat memory.limit_in_bytes >/run/pod-memory-limit
echo 1100M >memory.limit_in_bytes
mkdir neighbour
hold='echo $$ >neighbour/cgroup.procs; echo 1000 >/proc/self/oom_score_adj; dd if=/dev/zero bs=700M count=1 | sleep 200'
setsid sh -c "$hold" </dev/null >/dev/null 2>&1 &
"""
REMOVE = """
cd /sys/fs/cgroup/memory/kubepods*/
cat /run/pod-memory-limit >memory.limit_in_bytes
kill -9 $(cat neighbour/cgroup.procs)
for attempt in 1 2 3 4 5; do rmdir neighbour && break; sleep 1; done
"""


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


@contextmanager
def crowd_worker(lab):
    lab.ssh(WORKER, "sh", "-ec", PLANT)
    try:
        yield
    finally:
        lab.ssh(WORKER, "sh", "-c", REMOVE)


def test_first_oom_kill_ends_the_ramp_and_names_the_victim(stock, tmp_path):
    (tmp_path / "ramp.yaml").write_text(PHASES)
    with crowd_worker(stock):
        run = stock.start(tmp_path / "ramp.yaml", log=tmp_path / "run.log", nodes=(WORKER,))
        try:
            assert run.wait_for_exit(240.0) == 7, run.read_output()
        finally:
            run.clean_up()
    print(run.read_output())
    records = list(run.read_records())
    starts = [record for record in records if record["kind"] == "effect.StartLoad"]
    assert [start["data"]["step"]["params"]["bytes"] for start in starts] == ["256MiB", "512MiB"]
    end = next(record for record in records if record["kind"] == "effect.EndStep")
    assert "the kernel killed dd[" in end["data"]["reason"]
    proofs = [record for record in records if record["kind"] == "event.HostProven" and record["t"] > end["t"]]
    stopped = next(record for record in proofs if record["data"]["proof"]["state"].upper() == "STOPPED")
    print(f"ended {end['t'] - starts[-1]['t']:.1f} s after the start, proven {stopped['t'] - end['t']:.1f} s later")
    assert stopped["t"] - end["t"] < 4.0
    assert "effect.StopLoad" not in run.list_kinds()
    (phase,) = json.loads(stock.stressor("report", run.name, "-o", "json").stdout)["phases"]
    assert phase["capacity"]["exceeded"] == 512 * 2**20
    assert "dd[" in stock.stressor("report", run.name).stdout
