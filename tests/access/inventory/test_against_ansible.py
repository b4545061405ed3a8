"""Compare stressor's reading of 36 generated inventories with that of `ansible-inventory`.

They cover INI and YAML, nested groups, ranges, every precedence level, group_vars and host_vars. The reference output
is obtained without any of stressor's code.
"""

import json
import os
import random
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml

from stressor.access.inventory.loader import read_groups_with_ansible, read_inventory
from stressor.access.inventory.schema import build_inventory
from stressor.access.playbooks import AnsibleInstallation, find_ansible
from stressor.access.ssh.command import ProcessResult
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role
from tests.support.inventories import load_inventory

pytestmark = pytest.mark.slow

FORMS = ("ini", "yaml", "plain")
SEEDS = range(12)
VALUES: Mapping[str, tuple[object, ...]] = {
    "ansible_user": ("ops", "core", "admin", "root"),
    "ansible_port": (22, 2222, 2200, 10022),
    "ansible_become": (True, False),
    "ansible_ssh_private_key_file": ("/keys/a", "keys/b", "~/c"),
    "etcd_data_dir": ("/var/lib/etcd", "/data/etcd"),
    "scratch_dir": ("/scratch", "/var/tmp/x"),
    "stressor_transport": ("paramiko", "openssh", "local"),
    "etcd_metrics_url": ("http://127.0.0.1:2381/metrics", "https://10.0.0.9:2379/metrics"),
    "other": (1, "two", "x y"),
}
ROLES = {"control_plane": Role.CONTROL_PLANE, "workers": Role.WORKER, "bystanders": Role.BYSTANDER}


@dataclass
class GeneratedInventory:
    """A generated inventory, with its group_vars and host_vars files by path."""

    vars: dict[str, dict[str, object]] = field(default_factory=dict)
    hosts: dict[str, dict[str, dict[str, object]]] = field(default_factory=dict)
    children: dict[str, list[str]] = field(default_factory=dict)
    vars_files: dict[str, dict[str, object]] = field(default_factory=dict)

    def list_groups(self) -> list[str]:
        return list(dict.fromkeys((*self.vars, *self.hosts, *self.children)))


def draw_variables(rng: random.Random, share: float = 0.3) -> dict[str, object]:
    return {name: rng.choice(values) for name, values in VALUES.items() if rng.random() < share}


def generate_inventory(rng: random.Random, *, ranges: bool, vars_files: bool) -> GeneratedInventory:
    tree = GeneratedInventory(vars={"all": {"stressor_cluster": "gen", **draw_variables(rng)}})
    cluster = _add_cluster_groups(rng, tree)
    for index in range(rng.randint(2, 5)):
        _add_host(rng, tree, rng.choice(cluster), f"10.0.{index}.", ranges=ranges)
    _add_host(rng, tree, "control_plane", "10.0.7.", ranges=ranges)
    _add_host(rng, tree, "bystanders", "192.0.2.", ranges=ranges)
    _add_host(rng, tree, "loose", "10.0.8.", ranges=False)
    named = {"ansible_host": f"10.0.9.{rng.randint(1, 200)}", **draw_variables(rng)}
    tree.hosts.setdefault("workers", {})["named-1"] = named
    _mention_again(rng, tree, cluster)
    if vars_files:
        _add_vars_files(rng, tree)
    return tree


def _add_cluster_groups(rng: random.Random, tree: GeneratedInventory) -> list[str]:
    """The role groups and some below and above them, each with variables or without."""
    racks = [f"rack{index}" for index in range(rng.randint(1, 4))]
    below = ["control_plane", "workers"]
    for rack in racks:
        for parent in rng.sample(below, rng.randint(1, 2)):
            tree.children.setdefault(parent, []).append(rack)
        if rng.random() < 0.5:
            below.append(rack)
    if rng.random() < 0.7:
        tree.children["kubernetes"] = ["control_plane", "workers"]
    for group in (*tree.children, *racks, "bystanders"):
        if rng.random() < 0.7:
            tree.vars[group] = draw_variables(rng)
    return ["control_plane", "workers", *racks]


def _add_host(rng: random.Random, tree: GeneratedInventory, group: str, prefix: str, *, ranges: bool) -> None:
    first = rng.randint(1, 9)
    name = f"{prefix}[{first}:{first + rng.randint(0, 3)}]" if ranges else f"{prefix}{first}"
    tree.hosts.setdefault(group, {})[name] = draw_variables(rng, 0.2)


def _mention_again(rng: random.Random, tree: GeneratedInventory, cluster: list[str]) -> None:
    """Add a host to a second group with more variables. The later definition wins."""
    mine = sorted({name for group in cluster for name in tree.hosts.get(group, {})} - {"named-1"})
    name = rng.choice(mine)
    tree.hosts.setdefault(rng.choice(cluster), {}).setdefault(name, draw_variables(rng, 0.2))


def _add_vars_files(rng: random.Random, tree: GeneratedInventory) -> None:
    for group in tree.list_groups():
        if rng.random() < 0.5:
            form = rng.choice(("{}.yml", "{}", "{}/a.yaml", "{}.json"))
            tree.vars_files["group_vars/" + form.format(group)] = draw_variables(rng)
    tree.vars_files["host_vars/named-1.yml"] = draw_variables(rng)
    tree.vars_files["host_vars/10.0.0.1.yml"] = draw_variables(rng)
    if rng.random() < 0.5:
        priority_group = rng.choice([group for group in tree.vars if group != "all"])
        tree.vars[priority_group]["ansible_group_priority"] = 10


def render_yaml(tree: GeneratedInventory) -> str:
    data: dict[str, Any] = {}
    for group in tree.list_groups():
        parts = {
            "vars": tree.vars.get(group),
            "hosts": tree.hosts.get(group),
            "children": dict.fromkeys(tree.children.get(group, ())),
        }
        data[group] = {key: part for key, part in parts.items() if part}
    return yaml.safe_dump(data, sort_keys=False)


def render_ini(tree: GeneratedInventory) -> str:
    lines: list[str] = []
    # Ansible refuses sections about a group that no section of hosts made.
    below = (child for children in tree.children.values() for child in children)
    for group in dict.fromkeys((*tree.list_groups(), *below)):
        lines.append(f"[{group}]")
        for host, host_vars in tree.hosts.get(group, {}).items():
            lines.append(" ".join((host, *(f"{k}={_quote_value(v)}" for k, v in host_vars.items()))))
        if group in tree.vars:
            lines.append(f"[{group}:vars]")
            lines += (f"{name}={value}" for name, value in tree.vars[group].items())
        if group in tree.children:
            lines += (f"[{group}:children]", *tree.children[group])
    return "\n".join(lines) + "\n"


def _quote_value(value: object) -> str:
    return f"'{value}'" if " " in str(value) else str(value)


def write_inventory(folder: Path, form: str, seed: int) -> Path:
    rng = random.Random(f"{form} {seed}")
    tree = generate_inventory(rng, ranges=form != "plain", vars_files=form != "plain")
    path = folder / ("site.ini" if form == "ini" else "site.yaml")
    path.write_text(render_ini(tree) if form == "ini" else render_yaml(tree))
    for name, variables in tree.vars_files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(variables))
    return path


def require_ansible() -> AnsibleInstallation:
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    assert ansible is not None, "ansible-core is part of the set-up"
    return ansible


def run_ansible_inventory(path: Path) -> dict[str, Any]:
    argv = (str(require_ansible().folder / "ansible-inventory"), "-i", str(path), "--list")
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=50)
    assert result.returncode == 0, result.stderr
    answer: dict[str, Any] = json.loads(result.stdout)
    return answer


def list_members(answer: Mapping[str, Any], group: str) -> set[str]:
    body = answer.get(group, {})
    below = (list_members(answer, child) for child in body.get("children", ()))
    return set(body.get("hosts", ())).union(*below)


def summarize_listing(answer: Mapping[str, Any], folder: Path) -> dict[str, dict[str, object]]:
    hostvars = answer["_meta"]["hostvars"]
    summary = {}
    for name in list_members(answer, "all") | set(hostvars):
        host_vars = hostvars.get(name, {})
        key = host_vars.get("ansible_ssh_private_key_file")
        summary[name] = {
            "address": host_vars.get("ansible_host", name),
            "port": int(host_vars.get("ansible_port", 22)),
            "user": host_vars.get("ansible_user", "root"),
            "key": key and os.path.normpath(folder / os.path.expanduser(key)),
            "become": str(host_vars.get("ansible_become", False)) == "True",
            "etcd_data_dir": host_vars.get("etcd_data_dir"),
            "scratch_dir": host_vars.get("scratch_dir"),
            "metrics": host_vars.get("etcd_metrics_url"),
            "transport": host_vars.get("stressor_transport", "paramiko"),
            "roles": {role for group, role in ROLES.items() if name in list_members(answer, group)},
        }
    return summary


def summarize_host(host: Host) -> dict[str, object]:
    (route,) = host.routes
    return {
        "address": route.address,
        "port": route.port,
        "user": route.user,
        "key": route.key_path,
        "become": host.become,
        "etcd_data_dir": host.etcd_data_dir,
        "scratch_dir": host.scratch_dir,
        "metrics": host.etcd_metrics_url,
        "transport": str(host.transport),
        "roles": set(host.roles),
    }


def summarize_inventory(inventory: Inventory) -> dict[str, dict[str, object]]:
    return {host.name: summarize_host(host) for host in inventory.hosts}


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("form", FORMS)
def test_loaded_inventory_matches_ansible_inventory(tmp_path: Path, form: str, seed: int) -> None:
    path = write_inventory(tmp_path, form, seed)
    ask = require_ansible().run_program
    inventory = read_inventory(path, ask, tmp_path)
    answer = run_ansible_inventory(path)
    assert summarize_inventory(inventory) == summarize_listing(answer, tmp_path), path.read_text()
    if form == "plain":
        assert inventory == load_inventory(path)
        recorded = ProcessResult(0, json.dumps(answer).encode(), b"")
        via_ansible = build_inventory(path, read_groups_with_ansible(path, lambda *_: recorded))
        assert sorted(via_ansible.hosts, key=str) == sorted(inventory.hosts, key=str)


def test_generated_inventories_cover_the_intended_features(tmp_path: Path) -> None:
    texts = {}
    for form in FORMS:
        for seed in SEEDS:
            folder = tmp_path / f"{form}{seed}"
            folder.mkdir()
            texts[form, seed] = write_inventory(folder, form, seed).read_text()
    assert len(set(texts.values())) >= 30
    ranges = [form for (form, _), text in texts.items() if ":" in text and ".[" in text]
    assert {form: ranges.count(form) for form in FORMS} == {"ini": 12, "yaml": 12, "plain": 0}
    assert sum("ansible_group_priority" in text for text in texts.values()) >= 5
    assert sum("rack" in text for text in texts.values()) == len(texts)


SECRETS = """\
[control_plane]
cp[1:2] ansible_host="{{ net }}.{{ inventory_hostname[-1] }}"
[workers]
w1
[all:vars]
stressor_cluster={{ site }}
site=real
net=10.3.0
ansible_port={{ 2200 + 22 }}
"""


def _write_vault_inventory(folder: Path) -> Path:
    """Write an inventory with templates and a vault value, and the vault's password file."""
    (folder / "password").write_text("a word\n")
    program = str(require_ansible().folder / "ansible-vault")
    argv = (program, "encrypt_string", "--vault-password-file", "password", "--name")
    result = subprocess.run(
        (*argv, "ansible_host", "10.3.0.9"),
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=50,
        check=True,
    )
    (folder / "host_vars").mkdir()
    (folder / "host_vars" / "w1.yml").write_bytes(result.stdout)
    path = folder / "site.ini"
    path.write_text(SECRETS)
    return path


def with_setting(folder: Path, setting: str) -> AnsibleInstallation:
    """Return wrappers that run Ansible with `setting` in its environment."""
    folder.mkdir()
    for name in ("ansible", "ansible-inventory"):
        program = folder / name
        program.write_text(f'#!/bin/sh\n{setting} exec {require_ansible().folder / name} "$@"\n')
        program.chmod(0o755)
    return AnsibleInstallation(folder)


def test_templates_and_vault_values_use_the_operators_settings(tmp_path: Path) -> None:
    path = _write_vault_inventory(tmp_path)
    with pytest.raises(ConfigError) as error:
        read_inventory(path, require_ansible().run_program, tmp_path)
    assert all(" host `w1`: Ansible cannot resolve " in message for message in error.value.problems)
    assert "`ansible_host`" in error.value.problems[0]
    setting = f"ANSIBLE_VAULT_PASSWORD_FILE='{tmp_path / 'password'}'"
    operators = with_setting(tmp_path / "programs", setting)
    inventory = read_inventory(path, operators.run_program, tmp_path)
    assert inventory.cluster == "real"
    assert {host.name: host.routes[0].address for host in inventory.hosts} == {
        "cp1": "10.3.0.1",
        "cp2": "10.3.0.2",
        "w1": "10.3.0.9",
    }
    assert {host.routes[0].port for host in inventory.hosts} == {2222}


def test_vault_password_prompt_fails_instead_of_blocking(tmp_path: Path) -> None:
    path = _write_vault_inventory(tmp_path)
    operators = with_setting(tmp_path / "programs", "ANSIBLE_ASK_VAULT_PASS=True")
    with pytest.raises(ConfigError, match=r"ansible-inventory failed: .*prompt"):
        read_inventory(path, operators.run_program, tmp_path)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.ini", "[control_plane\nn1\n"),
        ("a.ini", "[control_plane]\nn1\n[workers:children]\nnobody\n"),
        ("a.yaml", "all: {host: {n2: }}\ncontrol_plane: {hosts: {'n[1:2]': }}\n"),
        ("a.yaml", "control_plane: {hosts: {'n[1:2]': }}\nworkers: 7\n"),
    ],
)
def test_what_ansible_would_skip_is_an_error(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / name).write_text(text)
    with pytest.raises(ConfigError, match=r"Ansible warns|ansible-inventory failed"):
        read_inventory(tmp_path / name, require_ansible().run_program, tmp_path)


def test_values_of_an_encrypted_file_are_not_masked(tmp_path: Path) -> None:
    path, password = tmp_path / "site.ini", tmp_path / "password"
    path.write_text("[control_plane]\ncp1\n[all:vars]\nstressor_cluster=real\n")
    password.write_text("sesame")
    variables = tmp_path / "host_vars" / "cp1.yml"
    variables.parent.mkdir()
    variables.write_text("ansible_host: 10.3.0.7\nansible_user: operator\n")
    encrypt = (require_ansible().folder / "ansible-vault", "encrypt", "--vault-password-file", password, variables)
    subprocess.run(encrypt, input=b"", capture_output=True, check=True)
    operators = with_setting(tmp_path / "programs", f"ANSIBLE_VAULT_PASSWORD_FILE='{password}'")
    (host,) = read_inventory(path, operators.run_program, tmp_path).hosts
    assert (host.routes[0].address, host.routes[0].user) == ("10.3.0.7", "operator")
