"""The lab's Ansible inventory, for both stressor and ansible-playbook."""

from __future__ import annotations

from typing import Any

import yaml

from stressor.lab import keys
from stressor.lab import places as p
from stressor.lab.flavours import Layout

CLUSTER = "lab"
_NO_BYSTANDERS = "this lab profile has no other cluster"


def _variables(places: p.Places, host: p.Host, layout: Layout) -> dict[str, Any]:
    variables = {
        "ansible_host": host.address,
        "ansible_port": 22,
        "stressor_host_key": keys.public(keys.host_key(places, host)),
        "scratch_dir": p.SCRATCH,
    }
    if not host.worker_only:
        variables["etcd_metrics_url"] = p.METRICS_URL
        variables["etcd_data_dir"] = layout.etcd_data if host.kubernetes else p.ETCD_DATA
    if host.is_control_plane:
        variables["apiserver_url"] = host.api_url
    return variables


def document(
    places: p.Places,
    hosts: tuple[p.Host, ...],
    load_image: str,
    layout: Layout,
    hypervisor: str = "",
) -> dict[str, Any]:
    """Return the inventory as plain data. `hypervisor`, if set, applies to all hosts."""
    variables = {host: _variables(places, host, layout) for host in hosts}
    control_plane = {host.name: variables[host] for host in hosts if host.is_control_plane}
    workers = {host.name: variables[host] for host in hosts if host.worker_only}
    bystanders = {host.name: variables[host] for host in hosts if not host.kubernetes}
    return {
        "all": {
            "vars": {
                "ansible_user": "root",
                "ansible_ssh_private_key_file": str(places.client_key),
                "ansible_python_interpreter": "/usr/bin/python3",
                "stressor_cluster": CLUSTER,
                "stressor_kubeconfig": str(places.kubeconfig),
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


def text(
    places: p.Places,
    hosts: tuple[p.Host, ...],
    load_image: str,
    layout: Layout,
    hypervisor: str = "",
) -> str:
    found = document(places, hosts, load_image, layout, hypervisor)
    return yaml.safe_dump(found, sort_keys=False)
