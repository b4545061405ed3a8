"""A memory search on a worker where the kernel kills another process during its first trial."""

import json

import pytest

from tests.e2e.access import start_stock_lab
from tests.e2e.harness import wait_for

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
    ramp: {to: 128MiB}
"""
# This imitates a node without memory: the limit belongs to no pod or service. A real shortage would be a race between
# the kernel and the kubelet's eviction.
KILL_NEIGHBOUR = """
cd /sys/fs/cgroup/memory
mkdir neighbour
echo 16M >neighbour/memory.limit_in_bytes
sh -c 'echo $$ >neighbour/cgroup.procs; exec dd if=/dev/zero of=/dev/null bs=64M count=1' || echo killed
rmdir neighbour
"""


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


def test_first_oom_kill_ends_the_ramp_and_names_the_victim(stock, tmp_path):
    (tmp_path / "ramp.yaml").write_text(PHASES)
    run = stock.start(tmp_path / "ramp.yaml", log=tmp_path / "run.log", nodes=(WORKER,))
    try:
        wait_for(lambda: run.list_kinds().count("effect.StartLoad") == 1 or None, 120.0, run.read_output)
        run.wait_load((WORKER,))
        assert "killed" in stock.ssh(WORKER, "sh", "-ec", KILL_NEIGHBOUR)
        assert run.wait_for_exit(120.0) == 7, run.read_output()
    finally:
        run.clean_up()
    print(run.read_output())
    records = list(run.read_records())
    starts = [record for record in records if record["kind"] == "effect.StartLoad"]
    assert [start["data"]["step"]["params"]["bytes"] for start in starts] == ["128MiB"]
    end = next(record for record in records if record["kind"] == "effect.EndStep")
    assert "the kernel killed dd[" in end["data"]["reason"]
    proofs = [record for record in records if record["kind"] == "event.HostProven" and record["t"] > end["t"]]
    stopped = next(record for record in proofs if record["data"]["proof"]["state"].upper() == "STOPPED")
    print(f"ended {end['t'] - starts[-1]['t']:.1f} s after the start, proven {stopped['t'] - end['t']:.1f} s later")
    assert stopped["t"] - end["t"] < 4.0
    assert "effect.StopLoad" not in run.list_kinds()
    (phase,) = json.loads(stock.stressor("report", run.name, "-o", "json").stdout)["phases"]
    assert (phase["verdict"], phase["capacity"]["carried"]) == ("fail", None)
    assert "dd[" in stock.stressor("report", run.name).stdout
