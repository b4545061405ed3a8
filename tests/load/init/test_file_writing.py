"""`stressor init` writes both files or neither, and never overwrites one."""

import os
import sys
from pathlib import Path
from typing import Any

import pytest

from stressor.access.config.yaml_loader import parse_yaml
from stressor.access.playbooks import find_ansible
from stressor.base.errors import ConfigError
from stressor.load.init.discovery import InitOptions
from stressor.load.init.service import generate_files, require_no_existing_files, write_new_files
from tests.contract.kube.conftest import serve
from tests.load.init.test_cli import UID, InitWorkspace, summarize_hosts, write_kubeconfig
from tests.load.plan.test_cli_subprocess import AUDIT_SCRIPT
from tests.support.child_process import run_isolated
from tests.support.inventories import load_inventory

FILES = {"inventory.yaml": "a: 1\n", "stressor.yaml": "b: 2\n"}


@pytest.fixture
def workspace(tmp_path: Path) -> InitWorkspace:
    return InitWorkspace(tmp_path)


def test_both_files_are_written_privately(tmp_path: Path) -> None:
    written = write_new_files(tmp_path / "new" / "folder", FILES)
    assert [(path.name, path.read_text()) for path in written] == list(FILES.items())
    assert {path.stat().st_mode & 0o777 for path in written} == {0o600}
    assert sorted(os.listdir(tmp_path / "new" / "folder")) == sorted(FILES)


@pytest.mark.parametrize("there", [["inventory.yaml"], ["stressor.yaml"], list(FILES)])
def test_existing_file_is_kept_and_no_temp_file_remains(tmp_path: Path, there: list[str]) -> None:
    for name in there:
        (tmp_path / name).write_text("mine")
    with pytest.raises(ConfigError, match=f"{there[0]}: already exists and is not overwritten"):
        write_new_files(tmp_path, FILES)
    assert sorted(os.listdir(tmp_path)) == sorted(there)
    assert {(tmp_path / name).read_text() for name in there} == {"mine"}
    with pytest.raises(ConfigError) as error:
        require_no_existing_files(tmp_path)
    assert len(error.value.problems) == len(there)


def test_dangling_symlink_counts_as_an_existing_file(tmp_path: Path) -> None:
    (tmp_path / "stressor.yaml").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(ConfigError, match="already exists"):
        require_no_existing_files(tmp_path)
    with pytest.raises(ConfigError, match="already exists"):
        write_new_files(tmp_path, FILES)
    assert os.listdir(tmp_path) == ["stressor.yaml"]


def test_output_path_that_is_a_file_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(ConfigError, match="cannot be written"):
        write_new_files(tmp_path / "file", FILES)


def run_init(desk: InitWorkspace, *args: str, start: tuple[str, ...] = ("-m", "stressor")) -> Any:
    source_args = ("--kubeconfig", str(desk.kubeconfig), "--hosts", str(desk.hosts))
    return run_isolated(sys.executable, *start, "init", *source_args, *args, state=desk.path / "state")


@pytest.mark.slow
def test_offline_opens_no_socket_and_starts_no_child(workspace: InitWorkspace) -> None:
    workspace.hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    out = str(workspace.path / "out put")
    result = run_init(workspace, "--offline", "--out", out, start=("-c", AUDIT_SCRIPT))
    assert result.returncode == 0, result.stderr
    assert "TOUCHED" not in result.stderr
    assert result.stdout.splitlines()[-1] == (
        f"NEXT      stressor preflight --prepare --inventory '{out}/inventory.yaml'"
    )
    assert load_inventory(Path(out) / "inventory.yaml").cluster == "staging"
    settings = (Path(out) / "stressor.yaml").read_text()
    assert parse_yaml("t", settings).data == {"inventory": "inventory.yaml"}
    again = run_init(workspace, "--offline", "--out", out)
    assert again.returncode == 2
    assert again.stderr.count("already exists and is not overwritten") == 2


@pytest.mark.slow
def test_a_dry_run_prints_both_files_and_writes_nothing(workspace: InitWorkspace) -> None:
    workspace.hosts.write_text("cp1 192.0.2.1 group=control_plane\n")
    out = workspace.path / "out"
    out.mkdir()
    (out / "inventory.yaml").write_text("mine")
    result = run_init(workspace, "--offline", "--dry-run", "--out", str(out))
    assert result.returncode == 0, result.stderr
    assert os.listdir(out) == ["inventory.yaml"]
    first, _, second = result.stdout.partition("# stressor.yaml\n")
    assert "control_plane" in str(parse_yaml("t", first).data)
    assert parse_yaml("t", second).data == {"inventory": "inventory.yaml"}


@pytest.mark.slow
def test_uid_is_read_from_the_api_over_http(workspace: InitWorkspace) -> None:
    """No host key is trusted, so no host is contacted."""
    server = serve(workspace.kube.api)
    write_kubeconfig(workspace.kubeconfig, f"http://127.0.0.1:{server.server_port}")
    try:
        result = run_init(workspace, "--out", str(workspace.path / "out"))
    finally:
        server.shutdown()
        server.server_close()
    assert result.returncode == 4, result.stderr
    assert load_inventory(workspace.path / "out" / "inventory.yaml").cluster_uid == UID


@pytest.mark.slow
def test_ini_inventory_with_templates_is_read_through_ansible(workspace: InitWorkspace) -> None:
    ansible = find_ansible(sys.executable, None)
    assert ansible is not None, "ansible-core is part of the set-up"
    site = workspace.path / "site"
    (site / "group_vars").mkdir(parents=True)
    (site / "group_vars" / "all.yml").write_text("ansible_user: core\nansible_become_pass: sesame\n")
    (site / "hosts.ini").write_text(
        "[masters]\ncp[1:2] ansible_host='192.0.2.{{ inventory_hostname[-1] }}'\n[workers]\n192.0.2.9\n"
    )
    options = InitOptions(from_ansible=site / "hosts.ini", offline=True, out=workspace.path / "out")
    generated = generate_files(options, workspace.env, workspace.open_api, ansible.run_program)
    path = workspace.path / "read.yaml"
    path.write_text(generated.inventory)
    assert summarize_hosts(load_inventory(path)) == {
        "cp1": ("192.0.2.1", 22, "core", {"control_plane"}),
        "cp2": ("192.0.2.2", 22, "core", {"control_plane"}),
        "192.0.2.9": ("192.0.2.9", 22, "core", {"worker"}),
    }
    assert "sesame" not in repr(generated)
