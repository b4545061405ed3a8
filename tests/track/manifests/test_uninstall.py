"""The uninstall script, on a directory that imitates a host. `ctr` and `id` are imitations too."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.track.manifests.cli import manifests

IMAGES = """\
REF TYPE DIGEST SIZE
localhost/stressor-load:1 manifest sha256:a 1
sha256:id-of-a manifest sha256:a 1
localhost/stressor-load:2 manifest sha256:b 1
localhost/stressor-loader:1 manifest sha256:c 1
sha256:id-of-c manifest sha256:c 1
"""
CTR = """#!/bin/sh
shift 5
if [ "$1" = ls ]; then exec cat "$0.images"; fi
echo "$3" >>"$0.removed"
"""


def write_file(path: Path, text: str = "") -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
    return path


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Its PATH has only these tools, so that the script cannot find a real container runtime."""
    write_file(tmp_path / "bin/ctr", CTR)
    write_file(tmp_path / "bin/ctr.images", IMAGES)
    write_file(tmp_path / "bin/id", "#!/bin/sh\necho 0\n")
    for tool in ("awk", "basename", "cat", "head", "rm", "rmdir", "sed"):
        (tmp_path / "bin" / tool).symlink_to(str(shutil.which(tool, path=os.defpath)))
    write_file(tmp_path / "run/stressor/all/proof")
    (tmp_path / "var/lib/stressor-scratch").mkdir(parents=True)
    (tmp_path / "run/containerd").mkdir()
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("run/containerd/containerd.sock")
    return tmp_path


def run_uninstall(host: Path) -> subprocess.CompletedProcess[str]:
    first_line, script = CliRunner().invoke(manifests, "uninstall").stdout.split("\n", 1)
    assert first_line == "root="
    env = {"PATH": str(host / "bin"), "root": str(host)}
    return subprocess.run("/bin/sh", input=script, env=env, capture_output=True, text=True, check=False)


def test_load_images_and_empty_directories_are_removed(host: Path) -> None:
    done = run_uninstall(host)
    assert (done.returncode, done.stderr) == (0, "")
    removed = sorted((host / "bin/ctr.removed").read_text().split())
    assert removed == ["localhost/stressor-load:1", "localhost/stressor-load:2", "sha256:id-of-a"]
    assert list(host.rglob("stressor*")) == []


@pytest.mark.parametrize("path", ["run/stressor/r4f09c2/guard.pid", "run/stressor-image.x/log"])
def test_host_with_a_run_or_an_import_is_left_alone(host: Path, path: str) -> None:
    write_file(host / path)
    files = set(host.rglob("*"))
    done = run_uninstall(host)
    assert (done.returncode, done.stdout, set(host.rglob("*"))) == (3, "", files)


@pytest.mark.parametrize(
    "directory",
    [
        "var/lib/etcd/stressor-r1",
        "var/lib/etcd/member.stressor-20270101",
        "var/lib/etcd.stressor-r1",
        "var/lib/rancher/rke2/server/db/etcd/stressor-r1",
        "var/lib/stressor/restore",
        "var/lib/stressor-scratch",
    ],
)
def test_data_is_kept_and_listed(host: Path, directory: str) -> None:
    data = write_file(host / directory / "db")
    assert f"KEPT      {host / directory}: " in run_uninstall(host).stdout
    assert data.exists()


def test_runtime_that_cannot_list_its_images_is_a_failure(host: Path) -> None:
    (host / "bin/ctr.images").unlink()
    done = run_uninstall(host)
    assert done.returncode == 1
    assert "load images may remain in containerd" in done.stderr
