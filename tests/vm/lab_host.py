"""Run inside a machine with only cgroup v2: start one lab host, use it, and take it down.

It has no cluster, so Kubernetes' programs and the slow disk are placeholders.
"""

import os
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.lab import cgroups, cpu_quota, host, network
from stressor.lab.build import LabArtifacts
from stressor.lab.down import take_down
from stressor.lab.paths import IMAGE_REPOSITORY, PAUSE_TAG, list_stock_hosts, resolve_lab_paths
from stressor.lab.state import LabRecord, LabState, read_boot_id
from stressor.lab.versions import DEFAULT_RELEASES

WORKER = list_stock_hosts(0)[0]


def start_host(paths):
    for folder in (paths.state / "seed", paths.slow_disk_mount / WORKER.name / "scratch"):
        folder.mkdir(parents=True)
    programs = dict.fromkeys(("etcd", "etcdctl", "etcdutl", "kubelet", "kubeadm", "kubectl"), Path("/bin/true"))
    artifacts = LabArtifacts(DEFAULT_RELEASES, programs, Path("/mnt"), paths.state / "seed", (), "")
    record = LabRecord(read_boot_id(), "starting", flavour="kubeadm", profile="stock", folders=(str(paths.nodes),))
    state = LabState(paths.state_file, record)
    host.ensure_ssh_keys(paths, (WORKER,))
    network.create_network(state, (WORKER,))
    host.prepare_host(state, paths, WORKER, (WORKER,), artifacts)
    host.boot_host(state, paths, WORKER, artifacts, 2**30)
    is_silent = poll_while(lambda: not is_answering(), 90.0, 1.0)
    assert not is_silent, (paths.logs / f"{WORKER.name}.log").read_text()
    return state


def is_answering():
    return host.has_ssh_banner(WORKER.address, 22, 5.0)


def use_host(state, paths):
    def run(*argv):
        return host.run_in_host(state, WORKER, argv, timeout_s=90)

    trees = host.list_host_cgroups(state, WORKER)
    cpu_quota.set_cpu_quota(trees, 1.0)
    cpu_quota.lower_worker_weight(trees)
    assert run("cat", "/sys/fs/cgroup/cpu.max").split() == ["20000", "20000"]
    run("systemctl", "start", "containerd")
    host.import_image(state, paths, WORKER, Path("/pause.tar"))
    image = f"{IMAGE_REPOSITORY}/pause:{PAUSE_TAG}"
    run("ctr", "-n", "k8s.io", "run", "--detach", "--null-io", "--memory-limit=67108864", image, "pause")
    cgroups.set_frozen(cgroups.find_freezer(trees), True)
    assert not is_answering()
    cgroups.set_frozen(cgroups.find_freezer(trees), False)
    assert is_answering()
    assert "RUNNING" in run("ctr", "-n", "k8s.io", "tasks", "list")


def main():
    assert not cgroups.is_cgroup_v1(cgroups.read_hierarchies())
    paths = resolve_lab_paths()
    state = start_host(paths)
    use_host(state, paths)
    pids = host.list_host_pids(state, WORKER)
    take_down(paths, print)
    assert [pid for pid in pids if Path(f"/proc/{pid}").exists()] == []
    assert not Path("/sys/fs/cgroup/stressor-lab").exists()
    assert os.listdir("/run/netns") == []
    assert "stressor" not in Path("/proc/self/mountinfo").read_text()
    print("nothing is left")


if __name__ == "__main__":
    main()
