"""Choosing a builder, and deciding whether to build. podman and docker are imitated."""

import json
import re

import pytest

from stressor.access.config.load_image import compute_default_image, get_containerfile_path, select_load_image
from stressor.access.kube.images import select_pull_policy
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Inventory
from stressor.load.image.build import build_if_needed, get_local_architecture
from stressor.load.image.builder import BASE_LABEL, RECIPE_LABEL, Builder, StoredImage, find_local_base, select_builder
from stressor.load.image.model import ImageError
from tests.load.image.archives import build_elf_header, pack_tar

IMAGE = compute_default_image()
RECIPE = IMAGE.rpartition(":")[2]


class RecordingBuilder:
    program = "podman"

    def __init__(self, stored):
        self.images, self.bases = {IMAGE: stored}, []

    def inspect_image(self, image):
        return self.images.get(image)

    def import_base(self, root, _name, _architecture):
        self.bases.append(root)

    def build_image(self, image, base, architecture, recipe, *, use_cache):
        self.images[image] = StoredImage(architecture, base, recipe)


def install_program(folder, name, script):
    (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / name).chmod(0o755)


def test_the_default_image_is_local_and_never_pulled():
    inventory = Inventory("c", (), load_image="registry.example/load:1")
    assert select_pull_policy(select_load_image(None, Inventory("c", ()))) == "Never"
    assert select_pull_policy(select_load_image(None, inventory)) == "IfNotPresent"
    assert select_pull_policy(select_load_image("localhost:5000/load:1", inventory)) == "IfNotPresent"


@pytest.mark.parametrize(
    ("stored", "base", "is_built"),
    [
        (None, None, True),
        (StoredImage("amd64", "mirror.example/debian:13", RECIPE), None, False),
        (StoredImage("amd64", "mirror.example/debian:13", RECIPE), "mirror.example/debian:13", False),
        (StoredImage("amd64", "mirror.example/debian:13", RECIPE), "other.example/debian:13", True),
        (StoredImage("arm64", "", RECIPE), None, True),
        (StoredImage("amd64", "", "older"), None, True),
    ],
)
def test_a_current_image_is_not_built_again(stored, base, is_built):
    assert build_if_needed(RecordingBuilder(stored), IMAGE, "amd64", lambda _: None, base=base) is is_built


def test_a_directory_is_imported_as_the_base_once(tmp_path):
    (tmp_path / "usr/bin").mkdir(parents=True)
    (tmp_path / "usr/bin/apt-get").touch()
    builder = RecordingBuilder(None)
    built = [build_if_needed(builder, IMAGE, "amd64", lambda _: None, base=str(tmp_path)) for _ in range(2)]
    assert (built, builder.bases) == ([True, False], [tmp_path])


@pytest.mark.parametrize(
    ("base", "message"),
    [(".", "not a Debian root"), ("notes.txt", "not a readable tar"), ("gone.tar", "no such"), ("./gone", "no such")],
)
def test_an_unusable_base_is_named(tmp_path, monkeypatch, base, message):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "notes.txt").write_text("text")
    with pytest.raises(ConfigError, match=message):
        find_local_base(base)


@pytest.mark.slow
def test_a_docker_client_without_a_daemon_is_not_chosen(isolated_path):
    install_program(isolated_path, "docker", "echo 'Cannot connect to the Docker daemon' >&2; exit 1")
    with pytest.raises(Refused, match=r"podman: not installed\.\n  docker: Cannot connect"):
        select_builder(None, IMAGE)
    install_program(isolated_path, "buildah", '[ "$1" = images ]')
    assert select_builder(None, IMAGE) == Builder("buildah")


def test_the_inspect_output_of_podman_and_docker_is_read(isolated_path):
    document = [{"Architecture": "arm64", "Config": {"Labels": {BASE_LABEL: "b", RECIPE_LABEL: "r"}}}]
    install_program(isolated_path, "podman", f"echo '{json.dumps(document)}'")
    assert Builder("podman").inspect_image(IMAGE) == StoredImage("arm64", "b", "r")


class BuilderWithoutGoProxy(RecordingBuilder):
    def build_image(self, image, base, architecture, recipe, *, use_cache):
        if recipe.endswith("-vegeta"):
            raise ImageError("go: no proxy")
        super().build_image(image, base, architecture, recipe, use_cache=use_cache)


@pytest.mark.parametrize(("builder_class", "has_vegeta"), [(RecordingBuilder, True), (BuilderWithoutGoProxy, False)])
def test_default_image_gets_vegeta_or_says_that_it_has_none(builder_class, has_vegeta):
    builder = builder_class(None)
    for is_first in (True, False):
        lines = []
        assert build_if_needed(builder, IMAGE, "amd64", lines.append) is is_first
        assert builder.images[IMAGE].recipe.endswith("-vegeta") is has_vegeta
        assert any("pods cannot send API load" in line for line in lines) is not has_vegeta


def test_build_with_vegeta_fails_if_vegeta_cannot_be_built():
    builder = BuilderWithoutGoProxy(StoredImage("amd64", "", RECIPE))
    with pytest.raises(ImageError, match="no proxy"):
        build_if_needed(builder, IMAGE, "amd64", lambda _: None, with_vegeta=True)


class FailingBuilder(RecordingBuilder):
    def build_image(self, image, base, architecture, recipe, *, use_cache):
        raise ImageError("no space left on device")


@pytest.mark.parametrize("has_base", [True, False])
@pytest.mark.parametrize("is_foreign", [True, False])
def test_failed_build_gets_advice_only_on_possible_causes(has_base, is_foreign):
    builder, base = FailingBuilder(None), "mirror.example/debian:13"
    architecture = "riscv64" if is_foreign else get_local_architecture()
    if has_base:
        builder.images[base] = StoredImage(architecture, "", "")
    with pytest.raises(ImageError, match="no space left") as error:
        build_if_needed(builder, IMAGE, architecture, lambda _: None, base=base)
    assert ("--base" in str(error.value), "qemu" in str(error.value)) == (not has_base, is_foreign)


def test_containerfile_has_no_option_that_dockers_classic_builder_rejects():
    options = re.findall(r"(?m)^(?:ADD|COPY|RUN) +--([a-z-]+)", get_containerfile_path().read_text())
    assert set(options) == {"from"}


def test_base_of_another_architecture_is_refused_before_the_build(tmp_path):
    (tmp_path / "usr/bin").mkdir(parents=True)
    (tmp_path / "usr/bin/apt-get").write_bytes(build_elf_header("amd64"))
    (tmp_path / "base.tar").write_bytes(pack_tar({"./usr/bin/apt-get": build_elf_header("amd64")}))
    for base in (tmp_path, tmp_path / "base.tar"):
        with pytest.raises(ConfigError, match="programs for amd64, but the image is for arm64"):
            build_if_needed(RecordingBuilder(None), IMAGE, "arm64", lambda _: None, base=str(base))
        assert build_if_needed(RecordingBuilder(None), IMAGE, "amd64", lambda _: None, base=str(base))


def test_proxy_variables_reach_the_builder_by_name_alone(isolated_path, monkeypatch):
    install_program(isolated_path, "docker", 'echo "$*" >"$0.args"')
    monkeypatch.setenv("HTTPS_PROXY", "http://ops:hunter2@proxy.example:3128")
    Builder("docker").build_image(IMAGE, "debian", "amd64", RECIPE, use_cache=True)
    arguments = (isolated_path / "docker.args").read_text()
    assert "--build-arg=HTTPS_PROXY " in arguments
    assert "hunter2" not in arguments
