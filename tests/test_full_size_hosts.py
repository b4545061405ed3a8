"""Host scripts need CPU time in proportion to the size of the host. The guard has its own tests."""

import pytest

from stressor.access.ssh.command import OUTPUT_LIMIT_BYTES
from stressor.base.common.framing import build_script_argv
from stressor.base.model.hosts import Host, Route
from stressor.lab.crowd import CrowdSize
from stressor.load.preflight.checks.registry import HOST_CHECKS
from stressor.safety.drill import backstops
from stressor.safety.etcd.probes import scripts
from stressor.safety.etcd.probes.host import parse_process_scan
from stressor.safety.etcd.recover.step_runner import load_recovery_script
from stressor.safety.kubelet.limits import build_limits_command
from stressor.safety.kubelet.parse import build_node_config_command
from stressor.safety.storage.mounts import build_mounts_query
from stressor.track.psi.reboot.policy import build_boot_query
from tests.support.crowded_host import SHELLS, start_crowded_host

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

GROWTH = 10
NOISE_S = 0.3
HOST = Host("n1", (Route("127.0.0.1"),))
IMITATE_GUARD = """\
sh -c 'sleep 60 & wait' >/dev/null 2>&1 &
sleep 0.1
mkdir -p /run/stressor/r1
echo "$! $(cut -d' ' -f22 /proc/$!/stat)" >/run/stressor/r1/guard.pid
"""


def build_recovery_call(call):
    functions = load_recovery_script().decode().partition("\nverb=$1")[0]
    return ("sh", "-c", f"{functions}\n{call}")


COMMANDS = {
    **{check.NAME: check.build_command(HOST) for check in HOST_CHECKS},
    "etcd-scan": scripts.build_scan_command(),
    "etcd-discovery": scripts.build_discovery_command("etcd"),
    "etcd-flags": scripts.build_reset_flag_command("etcd"),
    "etcd-installation": scripts.build_installation_command(),
    "etcd-data-dir": scripts.build_data_dir_command("/var/lib", ""),
    "etcd-mounts": build_mounts_query("etcd", "/var/lib").argv,
    "load-mounts": build_mounts_query("load", "/var/lib/none").argv,
    "kubelet-config": build_node_config_command(),
    "kubelet-limits": build_limits_command(),
    "psi-boot": build_boot_query().argv,
    "drill-kill-guard": build_script_argv("drill", IMITATE_GUARD + backstops._KILL_GUARD_SCRIPT, "r1"),
    "recover-threads": build_recovery_call('! is_still_wedged stopped "$(pidof etcd)"'),
    "recover-listeners": build_recovery_call('list_owned_listeners "$(pidof etcd)" 10000 10001'),
}


def start_host(tmp_path_factory, scale):
    size = CrowdSize(processes=200 * scale, mounts=1000 * scale)
    return start_crowded_host(tmp_path_factory.mktemp("host"), size, etcd_threads=50 * scale, etcd_files=100 * scale)


@pytest.fixture(scope="module")
def small_host(tmp_path_factory):
    with start_host(tmp_path_factory, 1) as host:
        yield host


@pytest.fixture(scope="module")
def large_host(tmp_path_factory):
    with start_host(tmp_path_factory, GROWTH) as host:
        yield host


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("name", COMMANDS)
def test_cpu_time_grows_linearly(small_host, large_host, name, shell):
    small_s, _ = small_host.measure_cpu_s(COMMANDS[name], shell)
    large_s, output = large_host.measure_cpu_s(COMMANDS[name], shell)
    assert large_s < 2 * GROWTH * small_s + NOISE_S
    assert len(output) < OUTPUT_LIMIT_BYTES / GROWTH


@pytest.mark.parametrize("shell", SHELLS)
def test_scan_finds_all_threads_listeners_and_locks_of_a_large_etcd(large_host, shell):
    scan = parse_process_scan(large_host.run(COMMANDS["etcd-scan"], shell))
    (etcd,) = scan.etcds
    assert scan.sees_all
    assert (len(etcd.threads), len(etcd.inodes)) == (501, 1000)
    # The kernel may skip or repeat a row when a lock elsewhere changes during the read.
    assert len(scan.locks) == pytest.approx(1000, abs=10)


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("exit_code", [0, 124, 137])
def test_i11_process_list_that_timed_out_does_not_show_that_etcd_is_absent(small_host, shell, exit_code):
    def run_with_failing_ls(name):
        argv = [word.replace("$limit ls -ln /proc/[0-9]*/exe", f"(exit {exit_code})") for word in COMMANDS[name]]
        return small_host.run(argv, shell)

    is_complete = exit_code == 0
    assert parse_process_scan(run_with_failing_ls("etcd-scan")).sees_all is is_complete
    assert ("complete=yes" in run_with_failing_ls("etcd-discovery")) is is_complete


def test_crowd_has_the_requested_size_and_small_namespaces(large_host):
    assert large_host.run(("grep", "-c", " /run/lab-crowd", "/proc/self/mounts")) == "10000\n"
    pids = large_host.run(("pgrep", "-xf", "sleep 3600")).split()
    namespaces = large_host.run(("readlink", *(f"/proc/{pid}/ns/mnt" for pid in pids))).split()
    assert (len(pids), len(set(namespaces))) == (2000, 143)
    assert len(large_host.run(("cat", f"/proc/{pids[0]}/mounts")).splitlines()) <= 20
