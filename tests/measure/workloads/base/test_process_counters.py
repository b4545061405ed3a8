"""The counters script on real processes that imitate a kubelet by name, and its parser."""

import shutil
import subprocess
import sys

import pytest

from stressor.measure.workloads.base.process_counters import COUNTERS_QUERY, Program
from tests.support.crowded_host import SHELLS
from tests.support.host_tree import HostTree

BURN = """
import ctypes, sys, time
ctypes.CDLL(None).prctl(15, b"kubelet")
memory = b"x" * 50 * 2**20
while time.process_time() < 0.2:
    pass
print(flush=True)
sys.stdin.read()
"""


def build_output(*lines):
    return "\n".join(("stressor-facts process-counters", "uptime=12.5", *lines, "end process-counters"))


def build_line(name, depth=1, state="S", memory="2048"):
    return f"process={memory} {depth} 42 ({name}) {state} 1 42 42 0 -1 0 0 0 0 0 150 50 7 7 20 0 9 0 3000 0 0"


@pytest.mark.slow
@pytest.mark.parametrize("shell", SHELLS)
def test_the_script_reads_the_cpu_time_and_memory_of_a_process(shell):
    prefix = (shutil.which(shell), "sh") if shell == "busybox" else (shutil.which(shell),)
    with subprocess.Popen((sys.executable, "-c", BURN), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        done = subprocess.run((*prefix, *COUNTERS_QUERY.argv[1:]), capture_output=True, text=True, check=True)
    (process,) = [p for p in COUNTERS_QUERY.parse(done.stdout).list_processes(Program.KUBELET) if p.pid == child.pid]
    assert process.cpu_s == pytest.approx(0.2, abs=0.05)
    assert 50 <= process.memory_bytes / 2**20 < 70


def test_only_the_process_s_own_time_counts():
    (process,) = COUNTERS_QUERY.parse(build_output(build_line("containerd"))).processes
    assert (process.cpu_s, process.memory_bytes, process.identity) == (2.0, 2 * 2**20, (42, 3000))


def test_a_runtime_in_a_pod_and_a_zombie_are_left_out_but_a_static_pod_counts():
    lines = build_line("dockerd", depth=2), build_line("kubelet", state="Z"), build_line("etcd", depth=2)
    assert [process.name for process in COUNTERS_QUERY.parse(build_output(*lines)).processes] == ["etcd"]


def test_a_child_that_still_has_its_parent_s_name_is_left_out():
    child = build_line("containerd").replace(" 42 (containerd) S 1 ", " 43 (containerd) R 42 ")
    assert [
        process.pid for process in COUNTERS_QUERY.parse(build_output(build_line("containerd"), child)).processes
    ] == [42]


def list_pids(host, program):
    return [process.pid for process in COUNTERS_QUERY.parse(host.run(COUNTERS_QUERY.argv)).list_processes(program)]


@pytest.mark.parametrize("shell", SHELLS)
def test_etcd_proxy_is_not_measured_as_etcd(tmp_path, shell):
    host = HostTree(tmp_path, shell)
    host.add_process(10, ["etcd", "--name", "gateway"])
    host.add_process(11, ["etcd", "grpc-proxy", "start"])
    assert list_pids(host, Program.ETCD) == [10]


@pytest.mark.parametrize("shell", SHELLS)
def test_k3s_is_measured_and_not_its_log_copier(tmp_path, shell):
    host = HostTree(tmp_path, shell)
    host.add_process(10, ["/usr/local/bin/k3s", "agent"], name="k3s-agent")
    host.add_process(11, ["/proc/self/exe", "init"])
    assert list_pids(host, Program.KUBELET) == [10]
    host.add_process(12, ["k3s", "agent"], name="exe", parent=10)
    assert list_pids(host, Program.KUBELET) == [12]


def test_i4_missing_memory_is_unknown():
    (process,) = COUNTERS_QUERY.parse(build_output(build_line("kubelet", memory="-"))).processes
    assert process.memory_bytes is None


@pytest.mark.parametrize(
    "output",
    [
        build_output(build_line("kubelet")).removesuffix("end process-counters"),
        build_output(build_line("kubelet")[:50]),
        build_output(build_line("kubelet").replace("150", "x")),
        build_output().replace("12.5", ""),
    ],
)
def test_i4_damaged_output_is_no_reading(output):
    assert COUNTERS_QUERY.parse(output) is None


@pytest.mark.parametrize(
    ("valid", "invalid"), [("12.5", "NaN"), ("12.5", "inf"), ("12.5", "-1"), ("150", "-150"), ("150", "9" * 400)]
)
def test_impossible_uptime_or_ticks_are_unknown(valid, invalid):
    output = build_output(build_line("kubelet"))
    assert COUNTERS_QUERY.parse(output) is not None
    assert COUNTERS_QUERY.parse(output.replace(valid, invalid)) is None
