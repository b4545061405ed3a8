"""The operator's home directory in an access profile: ssh_config, keys, known hosts and a kubeconfig."""

import shutil
from collections.abc import Mapping, Sequence
from typing import Any

import yaml

from stressor.lab import host as lab_host
from stressor.lab.faults import RunningLab
from stressor.lab.paths import OPERATOR_USER, LabHost
from stressor.lab.state import write_atomic

KEY_NAME = "lab_ed25519"
"""Not one of OpenSSH's default names, so a login works only if ssh_config is read."""


def write_ssh_files(lab: RunningLab, config: str, host_keys: Mapping[str, str]) -> None:
    """Write ssh_config, known_hosts with `host_keys` by name, and a copy of the lab's key."""
    folder = lab.paths.operator_home / ".ssh"
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomic(folder / "config", config, 0o600)
    write_atomic(folder / "known_hosts", "".join(f"{name} {key}\n" for name, key in host_keys.items()))
    shutil.copy(lab.paths.client_key, folder / KEY_NAME)
    shutil.copy(f"{lab.paths.client_key}.pub", folder / f"{KEY_NAME}.pub")


def write_direct_ssh_files(lab: RunningLab, extra_options: str = "", *, former_hosts: Sequence[LabHost] = ()) -> None:
    """Give each host a name in ssh_config, for a direct login as the sudo user.

    `former_hosts` no longer exist, but the operator still has their names and keys.
    """
    host_keys = read_host_keys(lab)
    for host in former_hosts:
        key_path = lab_host.get_host_key_path(lab.paths, host)
        lab_host.ensure_key_pair(key_path, host.name)
        host_keys[host.name] = lab_host.read_public_key(key_path)
    hosts = (*lab.state.record.hosts, *former_hosts)
    entries = "".join(f"Host {host.name}\n  HostName {host.address}\n  HostKeyAlias {host.name}\n" for host in hosts)
    defaults = f"Host *\n  User {OPERATOR_USER}\n  IdentityFile ~/.ssh/{KEY_NAME}\n{extra_options}"
    write_ssh_files(lab, entries + defaults, host_keys)


def read_host_keys(lab: RunningLab) -> dict[str, str]:
    hosts = lab.state.record.hosts
    return {host.name: lab_host.read_public_key(lab_host.get_host_key_path(lab.paths, host)) for host in hosts}


def read_admin_login(lab: RunningLab) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the `cluster` and `user` entries of the lab's own kubeconfig."""
    config = yaml.safe_load(lab.paths.kubeconfig.read_text())
    return config["clusters"][0]["cluster"], config["users"][0]["user"]


def write_kubeconfig(
    lab: RunningLab, cluster: Mapping[str, Any] | None = None, user: Mapping[str, Any] | None = None
) -> None:
    """Write ~/.kube/config. `cluster` overrides fields of the lab's own entry, and `user` replaces its user."""
    admin_cluster, admin_user = read_admin_login(lab)
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "staging",
        "contexts": [{"name": "staging", "context": {"cluster": "staging", "user": "operator"}}],
        "clusters": [{"name": "staging", "cluster": {**admin_cluster, **(cluster or {})}}],
        "users": [{"name": "operator", "user": dict(user or admin_user)}],
    }
    write_atomic(lab.paths.operator_home / ".kube" / "config", yaml.safe_dump(config), 0o600)
