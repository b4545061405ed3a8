"""The lab's Ansible inventory, for both stressor and ansible-playbook."""

from typing import Any

import yaml

from stressor.lab import host as lab_host
from stressor.lab.paths import ETCD_DATA, METRICS_URL, SCRATCH_DIR, LabHost, LabPaths
from stressor.lab.presets import FlavourLayout

LAB_CLUSTER_NAME = "lab"
_NO_BYSTANDERS = "this lab profile has no other cluster"


def _build_host_variables(paths: LabPaths, host: LabHost, layout: FlavourLayout) -> dict[str, Any]:
    variables = {
        "ansible_host": host.address,
        "ansible_port": 22,
        "stressor_host_key": lab_host.read_public_key(lab_host.get_host_key_path(paths, host)),
        "scratch_dir": SCRATCH_DIR,
    }
    if not host.worker_only:
        variables["etcd_metrics_url"] = METRICS_URL
        variables["etcd_data_dir"] = layout.etcd_data if host.is_node else ETCD_DATA
    if host.is_control_plane:
        variables["apiserver_url"] = host.api_url
    return variables


def build_lab_inventory(
    paths: LabPaths,
    hosts: tuple[LabHost, ...],
    load_image: str,
    layout: FlavourLayout,
    hypervisor: str = "",
) -> dict[str, Any]:
    """Return the inventory as plain data. `hypervisor`, if set, applies to all hosts."""
    variables = {host: _build_host_variables(paths, host, layout) for host in hosts}
    control_plane = {host.name: variables[host] for host in hosts if host.is_control_plane}
    workers = {host.name: variables[host] for host in hosts if host.worker_only}
    bystanders = {host.name: variables[host] for host in hosts if not host.is_node}
    return {
        "all": {
            "vars": {
                "ansible_user": "root",
                "ansible_ssh_private_key_file": str(paths.client_key),
                "ansible_python_interpreter": "/usr/bin/python3",
                "stressor_cluster": LAB_CLUSTER_NAME,
                "stressor_kubeconfig": str(paths.kubeconfig),
                "stressor_load_image": load_image,
                # Tests may break this cluster.
                "disposable": True,
                **({"stressor_hypervisor": hypervisor} if hypervisor else {}),
                **({} if bystanders else {"stressor_bystanders_none": _NO_BYSTANDERS}),
            },
            "children": {
                "control_plane": {"hosts": control_plane},
                # Without dedicated workers the control plane is untainted and carries the pods.
                "workers": {"hosts": workers or {name: {} for name in control_plane}},
                "bystanders": {"hosts": bystanders},
            },
        }
    }


def render_lab_inventory(
    paths: LabPaths,
    hosts: tuple[LabHost, ...],
    load_image: str,
    layout: FlavourLayout,
    hypervisor: str = "",
) -> str:
    inventory = build_lab_inventory(paths, hosts, load_image, layout, hypervisor)
    return yaml.safe_dump(inventory, sort_keys=False)
