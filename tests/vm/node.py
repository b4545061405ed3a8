"""A worker as current distributions have it: its own kernel, cgroup v2 only, the systemd driver and CPU limits."""

import json
import socket
import stat
import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import yaml

from stressor.lab import host, host_files, kubeadm, paths, vm
from stressor.lab.access import home
from tests.e2e.harness import SCAN, LabHarness, wait_for
from tests.support import qemu
from tests.vm.workers import LIFE_S, find_lab_program

NODE = paths.LabHost("vm", 33, is_node=True, worker_only=True)
CPUS, MEMORY_MIB, RESERVED_MIB, EVICTION_MIB = 2, 2560, 700, 200
TRANSLATED_MIB = 2048
"""The kubelet, containerd and runc overflow a small translation cache, and qemu then translates everything again."""
_KUBELET_PATCH = {
    "cpuCFSQuota": True,
    "systemReserved": {"memory": f"{RESERVED_MIB}Mi"},
    "evictionHard": {"memory.available": f"{EVICTION_MIB}Mi"},
}
_CONSOLE_UNIT = f"""\
[Unit]
Before=kubelet.service ssh.service
[Service]
OOMScoreAdjust=-1000
ExecStartPre=ip address replace {NODE.address}/{paths.PREFIX_LENGTH} dev eth1
ExecStartPre=ip link set eth1 up
ExecStartPre=ip route replace default via {paths.CONTROL_ADDRESS}
ExecStart=python3 /console.py
"""
# Runs each argument list that arrives on the second serial port, so that checks need neither SSH nor the network.
_CONSOLE_SERVER = """\
import json, os, subprocess, tty
port = os.open("/dev/ttyS1", os.O_RDWR | os.O_NOCTTY)
tty.setraw(port)
answers = open(port, "w")
for line in open(port):
    if not line.startswith("["):
        continue  # A request from before the port was open has lost its start.
    done = subprocess.run(json.loads(line), capture_output=True, text=True)
    print(json.dumps([line.strip(), done.returncode, done.stdout, done.stderr]), file=answers, flush=True)
"""


@dataclass
class VmNode:
    """`folder` has the sockets of the machine's console and of qemu's monitor."""

    folder: Path

    def run(self, *argv, limit_s=120.0):
        with socket.socket(socket.AF_UNIX) as console:
            console.settimeout(limit_s)
            console.connect(str(self.folder / "console"))
            console.sendall(json.dumps(argv).encode() + b"\n")
            with console.makefile() as answers:
                request = None
                # A late answer to an earlier request must not pass for an empty scan.
                while request != json.dumps(argv):
                    request, exit_code, output, errors = json.loads(answers.readline())
        assert exit_code == 0, output + errors
        return output

    def list_load(self, run):
        return self.run("python3", "-c", SCAN, run).split()

    def read_boot_id(self):
        return self.run("cat", "/proc/sys/kernel/random/boot_id").strip()

    def wait_for_console(self):
        def try_console():
            try:
                return self.run("true", limit_s=5.0)
            except TimeoutError, ValueError:  # A port that is not raw yet echoes the request.
                return None

        wait_for(try_console, 120.0, lambda: "the console does not answer")

    def reset(self):
        """Reset the machine without a shutdown, and wait until it has booted."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(10.0)
            monitor.connect(str(self.folder / "monitor"))
            monitor.sendall(b'{"execute": "qmp_capabilities"}{"execute": "system_reset"}')
            with monitor.makefile() as answers:
                assert any(json.loads(line).get("event") == "RESET" for line in answers)
        wait_for(lambda: host.has_ssh_banner(NODE.address, 22, 1.0) or None, 180.0, lambda: "sshd does not answer")
        self.wait_for_console()

    def wait_until_ready(self):
        """The Node stays Ready through a quick reboot, so its boot ID must be the current one too."""
        expected = f"{self.read_boot_id()} True"
        fields = '{.status.nodeInfo.bootID} {.status.conditions[?(@.type=="Ready")].status}'

        def read_status():
            return LabHarness.from_lab().kubectl(
                "get", "node", NODE.name, "--ignore-not-found", "-o", f"jsonpath={fields}"
            )

        wait_for(lambda: read_status() == expected or None, 180.0, read_status)


def _list_files(lab):
    state = lab.state
    host_key = host.get_host_key_path(lab.paths, NODE).read_text()
    identity = host_files.SshIdentity(host_key, host.read_public_key(lab.paths.client_key))
    hosts = (*state.record.hosts, NODE)
    for file in host_files.list_host_files(NODE, hosts, identity, state.layout, state.profile):
        text = file.text
        if file.path == "etc/containerd/config.toml":
            text = text.replace("  restrict_oom_score_adj = true\n", "")
        yield vm.CpioEntry(file.path, text.encode(), stat.S_IFREG | file.mode)
    join = yaml.safe_load(kubeadm.render_join_config(NODE, state.layout, state.profile, state.record.releases))
    texts = {
        "join.yaml": yaml.safe_dump({**join, "patches": {"directory": "/patches"}}),
        "patches/kubeletconfiguration+merge.json": json.dumps(_KUBELET_PATCH),
        kubeadm.DISCOVERY_FILE: lab.paths.kubeconfig.read_text(),
        f"{kubeadm.KUBEADM_MANIFESTS_DIR}/.keep": "",
        "console.py": _CONSOLE_SERVER,
        "etc/systemd/system/console.service": _CONSOLE_UNIT,
    }
    for path, text in texts.items():
        yield vm.CpioEntry(path, text.encode())
    for unit in ("console.service", "kubelet.service"):
        yield vm.make_symlink_entry(f"etc/systemd/system/multi-user.target.wants/{unit}", f"../{unit}")
    for name in ("kubelet", "kubeadm"):
        yield vm.make_executable_entry(f"usr/bin/{name}", find_lab_program(name).read_bytes())
    yield vm.CpioEntry("pause.tar", next((lab.paths.cache / "lab/images").glob("*_pause_*.tar")).read_bytes())


@contextmanager
def join_vm_node(lab, folder):
    """Boot the machine, join it with kubeadm, and give the operator's home directory a login for it."""
    lab.state.append("folders", str(lab.paths.access))
    # Like a former host, the machine is not in the lab's record.
    home.write_direct_ssh_files(lab, former_hosts=(NODE,))
    home.write_kubeconfig(lab)
    options = (
        *("-netdev", f"tap,id=lab,ifname={NODE.port_name},script=no,downscript=no"),
        *("-device", "virtio-net-pci,netdev=lab,romfile="),
        *("-serial", f"unix:{folder}/console,server=on,wait=off", "-qmp", f"unix:{folder}/monitor,server=on,wait=off"),
    )
    files = tuple(_list_files(lab))
    sizes = {"cpus": CPUS, "memory_mib": MEMORY_MIB, "translated_mib": TRANSLATED_MIB}
    machine = qemu.VmSpec(NODE.name, life_s=LIFE_S, files=files, qemu_options=options, **sizes)
    with qemu.run_vm(lab.paths, print, machine):
        # The tap device stays attached to qemu when it moves, and goes when qemu exits.
        switch = paths.SWITCH_NAMESPACE
        subprocess.run(("ip", "link", "set", NODE.port_name, "netns", switch), check=True)
        subprocess.run(("ip", "-n", switch, "link", "set", NODE.port_name, "master", "br0", "up"), check=True)
        node = VmNode(folder)
        node.wait_for_console()
        node.run("systemctl", "unmask", "containerd")
        node.run("systemctl", "start", "containerd")
        node.run("date", "--set", f"@{time.time()}")
        node.run("ctr", "-n", "k8s.io", "images", "import", "/pause.tar")
        node.run("kubeadm", "join", "--config=/join.yaml", limit_s=300.0)
        node.wait_until_ready()
        yield node
