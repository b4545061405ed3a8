"""The lab as an ordinary Ansible inventory: the same file serves stressor and ansible-playbook."""

from __future__ import annotations

from typing import Any

import yaml

from stressor.lab import keys
from stressor.lab import places as p
from stressor.lab.flavours import Layout

CLUSTER = "lab"


def _variables(places: p.Places, host: p.Host, layout: Layout) -> dict[str, Any]:
    found = {
        "ansible_host": host.address,
        "ansible_port": 22,
        "stressor_host_key": keys.public(keys.host_key(places, host)),
        "etcd_metrics_url": p.METRICS_URL,
        "etcd_data_dir": layout.etcd_data if host.kubernetes else p.ETCD_DATA,
        "scratch_dir": p.SCRATCH,
    }
    return {**found, "apiserver_url": host.api_url} if host.kubernetes else found


def document(
    places: p.Places,
    hosts: tuple[p.Host, ...],
    load_image: str,
    layout: Layout,
    hypervisor: str = "",
) -> dict[str, Any]:
    """The inventory as plain data. `hypervisor`: what all hosts stand on; empty: not said."""
    said = {host: _variables(places, host, layout) for host in hosts}
    nodes = {host.name: found for host, found in said.items() if host.kubernetes}
    neighbours = {host.name: found for host, found in said.items() if not host.kubernetes}
    return {
        "all": {
            "vars": {
                "ansible_user": "root",
                "ansible_ssh_private_key_file": str(places.client_key),
                "ansible_python_interpreter": "/usr/bin/python3",
                "stressor_cluster": CLUSTER,
                "stressor_kubeconfig": str(places.kubeconfig),
                "stressor_load_image": load_image,
                # The owner's word that this cluster may be broken for a test.
                "disposable": True,
                **({"stressor_hypervisor": hypervisor} if hypervisor else {}),
            },
            "children": {
                "control_plane": {"hosts": nodes},
                "workers": {"hosts": {name: {} for name in nodes}},
                "bystanders": {"hosts": neighbours},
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
    """The same as a file."""
    found = document(places, hosts, load_image, layout, hypervisor)
    return yaml.safe_dump(found, sort_keys=False)
