"""Virtual machines as lab workers, which can really be rebooted."""

import base64
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml

from stressor.lab import host_files, paths, vm
from stressor.lab.presets import get_layout, get_profile
from tests.e2e.harness import LabHarness
from tests.support import qemu
from tests.support.inventories import load_inventory

KUBELET_PORT, METRICS_PORT, EXPORTER_PORT = 20250, 20255, 29100
LIFE_S = 3000
MARKS = [
    pytest.mark.vm,
    pytest.mark.evidence,
    pytest.mark.timeout(LIFE_S),
    # A machine is one of the lab's processes, which outlive what starts them.
    pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"),
]
_UNIT = "[Service]\n{}\nRestart=always\nRestartSec=2\n"
# The API servers reach a kubelet at its node's address, which in the lab belongs to this machine. The kubelet needs
# that address on a device, but replies to it must still go out through qemu's gateway.
_PREPARE = f"""\
#!/bin/sh -e
ip address replace {paths.CONTROL_ADDRESS}/32 dev eth0
ip route flush table local {paths.CONTROL_ADDRESS}
sysctl -qw net.ipv4.conf.all.accept_local=1
ip route replace {paths.SUBNET}.0/{paths.PREFIX_LENGTH} via 10.0.2.2 src {vm.GUEST_ADDRESS}
for image in /images/*; do
    [ ! -e "$image" ] || ctr -n k8s.io images import "$image"
done
rm -rf /images
"""
_UNITS = {
    "runtime": "ExecStartPre=modprobe overlay\nExecStart=containerd\nDelegate=yes\nType=notify",
    "kubelet": "TimeoutStartSec=0\nExecStartPre=/prepare\nExecStart=kubelet --config=/kubelet.yaml "
    f"--kubeconfig=/kubeconfig --node-ip={paths.CONTROL_ADDRESS}",
    "exporter": "ExecStart=prometheus-node-exporter --collector.disable-defaults --collector.cpu "
    f"--collector.pressure --web.listen-address=:{EXPORTER_PORT}",
}
_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "port": KUBELET_PORT,
    "readOnlyPort": METRICS_PORT,
    "resolvConf": "",
    "makeIPTablesUtilChains": False,
    "authentication": {"x509": {"clientCAFile": "/ca.crt"}},
}


def find_lab_program(name: str) -> Path:
    """Return the path of a program that the lab was built with."""
    return Path(json.loads((paths.resolve_lab_paths().state / "lab.json").read_text())["facts"]["programs"][name])


def define_node_machine(lab: LabHarness, name: str) -> qemu.VmSpec:
    """Define a machine without PSI whose kubelet joins the lab, and that runs node_exporter."""
    return qemu.VmSpec(
        name,
        psi=False,
        life_s=LIFE_S,
        files=(*_list_program_files(), *_list_config_files(name)),
        exposed_ports=(KUBELET_PORT, METRICS_PORT, EXPORTER_PORT),
        allowed_targets=((lab.inventory.get_host("node1").routes[0].address, paths.API_PORT),),
    )


def _list_program_files() -> Iterator[vm.CpioEntry]:
    for path in (find_lab_program("kubelet"), Path(shutil.which("prometheus-node-exporter") or "")):
        yield vm.make_executable_entry(f"usr/bin/{path.name}", path.read_bytes())
    for image in (paths.resolve_lab_paths().cache / "lab" / "images").iterdir():
        if "pause" in image.name:
            yield vm.CpioEntry(f"images/{image.name}", image.read_bytes())
    yield vm.make_executable_entry("prepare", _PREPARE.encode())
    for name, text in _UNITS.items():
        unit = f"{name}.service"
        yield vm.CpioEntry(f"etc/systemd/system/{unit}", _UNIT.format(text).encode())
        yield vm.make_symlink_entry(f"etc/systemd/system/multi-user.target.wants/{unit}", f"../{unit}")


def _list_config_files(name: str) -> Iterator[vm.CpioEntry]:
    kubeconfig = yaml.safe_load(paths.resolve_lab_paths().kubeconfig.read_text())
    for entry in kubeconfig["clusters"]:
        entry["cluster"]["server"] = f"https://{qemu.GUEST_FORWARD_ADDRESS}:{paths.API_PORT}"
        entry["cluster"]["tls-server-name"] = "kubernetes"
    authority = kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"]
    yield vm.CpioEntry("ca.crt", base64.b64decode(authority))
    yield qemu.make_private_entry("kubeconfig", json.dumps(kubeconfig).encode())
    yield vm.CpioEntry("kubelet.yaml", json.dumps(_KUBELET).encode())
    host, keys = paths.LabHost(name, 9, is_node=True), host_files.SshIdentity("", "")
    for file in host_files.list_host_files(host, (host,), keys, get_layout("kubeadm"), get_profile("plain")):
        if file.path.startswith(("etc/containerd/", "etc/cni/")):
            yield vm.CpioEntry(file.path, file.text.encode())


@contextmanager
def add_vm_workers(lab: LabHarness, folder: Path, *machines: qemu.VmSpec) -> Iterator[LabHarness]:
    """Yield the lab with these machines as workers in its inventory, and a separate state directory."""
    inventory = yaml.safe_load(lab.inventory_path.read_text())
    with ExitStack() as stack:
        for machine in machines:
            stack.callback(lab.kubectl, "delete", "node", machine.name, "--ignore-not-found")
            (route,) = stack.enter_context(qemu.run_vm(paths.resolve_lab_paths(), print, machine)).routes
            inventory["all"]["children"]["workers"]["hosts"][machine.name] = {
                "ansible_host": route.address,
                "ansible_port": route.port,
                "ansible_ssh_private_key_file": route.key_path,
                "stressor_host_key": route.host_key,
            }
            with (folder / "known_hosts").open("a") as known_hosts:
                known_hosts.write(f"[{route.address}]:{route.port} {route.host_key}\n")
        path = folder / "inventory.yaml"
        path.write_text(yaml.safe_dump(inventory))
        yield LabHarness(path, load_inventory(path), folder / "state")


def build_env(bed: LabHarness) -> dict[str, str]:
    """Put kubectl on PATH, and make the machines' host keys known to Ansible."""
    known_hosts = bed.inventory_path.with_name("known_hosts")
    return bed.make_env(
        PATH=f"{find_lab_program('kubectl').parent}:{os.environ['PATH']}",
        ANSIBLE_SSH_ARGS=f"-o ControlMaster=no -o UserKnownHostsFile={known_hosts}",
    )


def start_psi(bed: LabHarness, *args: str) -> subprocess.Popen[str]:
    """Start `stressor psi`. Its progress goes to stderr."""
    argv = (sys.executable, "-m", "stressor", "psi", *args)
    return subprocess.Popen(argv, env=build_env(bed), stdout=subprocess.PIPE, text=True)


def wait_for_exit(child: subprocess.Popen[str]) -> tuple[int, str]:
    """Wait for the process and return its exit code and output."""
    with child:
        try:
            output = child.communicate(timeout=LIFE_S)[0]
        finally:
            child.terminate()
    print(output, flush=True)
    return child.returncode, output


def run_drill(bed: LabHarness) -> None:
    """Retry this setup step: the first scan of an emulated host may time out."""
    for _ in range(3):
        result = bed.stressor("drill", timeout_s=600)
        if result.returncode == 0:
            return
    raise AssertionError(result.stdout + result.stderr)
