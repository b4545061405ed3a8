"""Where the lab's Kubernetes programs come from. Shell scripts stand in for them and for micromamba."""

import shutil
from dataclasses import replace

import pytest

from stressor.lab import binaries, golang, images
from stressor.lab.errors import LabRefused
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.versions import COMPILED_KUBERNETES_RELEASES, CONDA_PINS

COPY = shutil.which("cp")
MAKE_DIRECTORY = shutil.which("mkdir")
MICROMAMBA = f"""\
echo "$@" >"$0.argv"
while [ "$1" != --prefix ]; do shift; done
{MAKE_DIRECTORY} -p "$2" && {COPY} -r "$0.packages" "$2/bin"
"""


def write_script(path, body):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)


def write_release(directory, release):
    for program in golang.KUBERNETES_PROGRAMS:
        write_script(directory / program.name, f"echo {release}")
    return directory


def list_cached_files(paths):
    return [path for path in paths.cache.rglob("*") if path.is_file()]


@pytest.fixture
def paths(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    return resolve_lab_paths({"STRESSOR_CACHE": str(tmp_path / "cache"), "STRESSOR_STATE": str(tmp_path / "state")})


@pytest.fixture
def scripts_as_binaries(monkeypatch):
    monkeypatch.setattr(images, "is_elf_binary", lambda _: True)


@pytest.mark.usefixtures("scripts_as_binaries")
def test_named_directory_is_copied_and_then_found_in_the_cache(paths, tmp_path):
    directory = write_release(tmp_path / "mine", "v1.31.9")
    named = resolve_lab_paths({"STRESSOR_CACHE": str(paths.cache), "STRESSOR_LAB_BINARIES": str(directory)})
    assert binaries.obtain_kubernetes(named, "1.31", print) == "v1.31.9"
    assert binaries.obtain_kubernetes(paths, "1.31", print) == "v1.31.9"
    assert binaries.find_cached_release(paths, "1.34") is None


@pytest.mark.usefixtures("scripts_as_binaries")
@pytest.mark.parametrize(
    ("name", "body", "message"),
    [
        ("kubelet", None, "kubelet is missing"),
        ("kubeadm", None, "kubeadm` cannot be started"),
        ("kubectl", "echo v1.34.10", "kubectl .* does not report v1.34.1"),
        ("kubeadm", "echo v1.33.1", "has Kubernetes v1.33.1, not 1.34"),
        ("kubeadm", "echo v1.34.1+vendor", "use an upstream release"),
    ],
)
def test_bad_directory_is_refused_and_leaves_nothing_in_the_cache(paths, tmp_path, name, body, message):
    directory = write_release(tmp_path / "mine", "v1.34.1")
    (directory / name).unlink()
    if body:
        write_script(directory / name, body)
    with pytest.raises(LabRefused, match=message):
        binaries.obtain_kubernetes(replace(paths, binaries=directory), "1.34", print)
    assert list_cached_files(paths) == []


def test_wrapper_scripts_are_refused(paths, tmp_path):
    directory = write_release(tmp_path / "mine", "v1.34.1")
    with pytest.raises(LabRefused, match="no executable Linux binary"):
        binaries.obtain_kubernetes(replace(paths, binaries=directory), "1.34", print)


@pytest.mark.usefixtures("scripts_as_binaries")
def test_pinned_packages_come_from_conda_forge_alone(paths, tmp_path):
    write_script(tmp_path / "path/micromamba", MICROMAMBA)
    write_release(tmp_path / "path/micromamba.packages", "v1.29.4")
    assert binaries.obtain_kubernetes(paths, "1.29", print) == "v1.29.4"
    argv = (tmp_path / "path/micromamba.argv").read_text()
    assert "--override-channels --channel conda-forge kubernetes-server=1.29.4=hca7a7c1_0" in argv
    assert {path.parent.name for path in list_cached_files(paths)} == {"kubernetes-v1.29.4-prebuilt"}


@pytest.mark.usefixtures("scripts_as_binaries")
@pytest.mark.parametrize(
    ("client", "reason"),
    [(None, "not on PATH"), ("echo no such package; exit 1", "no such package"), (MICROMAMBA, "does not report")],
    ids=["no client", "failed download", "wrong version"],
)
def test_without_conda_forge_only_the_pinned_release_is_compiled(paths, tmp_path, client, reason):
    if client:
        write_script(tmp_path / "path/micromamba", client)
        write_release(tmp_path / "path/micromamba.packages", "v0.0.0")
    messages = []
    assert binaries.obtain_kubernetes(paths, "1.34", messages.append) == COMPILED_KUBERNETES_RELEASES["1.34"]
    assert reason in messages[-1]
    assert "will be compiled" in messages[-1]
    with pytest.raises(LabRefused, match=reason):
        binaries.obtain_kubernetes(paths, "1.29", print)
    assert list_cached_files(paths) == []


def test_compiled_cache_is_preferred_and_an_incomplete_one_is_passed_over(paths):
    for release in (COMPILED_KUBERNETES_RELEASES["1.34"], CONDA_PINS["1.34"].release, "v1.34.10"):
        for program in golang.list_kubernetes_programs(release):
            write_script(golang.get_binary_path(paths, program), "")
    messages = []
    assert binaries.obtain_kubernetes(paths, "1.34", messages.append) == COMPILED_KUBERNETES_RELEASES["1.34"]
    assert messages == []
    (paths.cache / "lab" / golang.compute_cache_key("kubernetes") / "kubelet").unlink()
    assert binaries.find_cached_release(paths, "1.34") == "v1.34.10"
