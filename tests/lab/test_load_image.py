"""The lab's load image is the one that users build."""

import subprocess

import pytest

from stressor.access.config.load_image import read_default_base
from stressor.lab import load_image
from stressor.load.image.model import OPTIONAL_TOOL, TOOLS
from tests.support.load_tools import build_image_command, unpack_load_image


@pytest.mark.lab
@pytest.mark.no_cluster
def test_image_has_the_debian_release_of_the_default_base_and_its_tools_start():
    release = (unpack_load_image() / "etc/debian_version").read_text().partition(".")[0]
    assert read_default_base().endswith(f"/debian:{release}-slim")
    for tool in (*TOOLS, OPTIONAL_TOOL):
        assert subprocess.run(build_image_command((tool, "--version")), capture_output=True).returncode == 0, tool


def test_other_build_files_give_another_name(monkeypatch):
    name = load_image.compute_image_name()
    monkeypatch.setattr(load_image, "compute_default_image", lambda: "localhost/stressor-load:other")
    assert load_image.compute_image_name() != name
