"""Let a test run `stressor image build` with its default base, where no registry is reachable."""

import os

from stressor.access.config.load_image import read_default_base
from stressor.lab import load_image
from stressor.lab.paths import LabPaths
from stressor.lab.process import run_checked


def prepare_builder_environment(paths: LabPaths) -> dict[str, str]:
    """Return variables that give buildah the lab's image store. Raises LabError.

    The lab's base gets the Containerfile's default name there, which imitates a pull.
    """
    variables = load_image.prepare_image_store(paths, lambda _text: None)
    run_checked(["buildah", "tag", load_image.BASE_IMAGE, read_default_base()], env={**os.environ, **variables})
    return variables
