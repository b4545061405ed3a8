"""Read the pull secret that the inventory or --pull-secret names."""

import os
from dataclasses import replace
from http import HTTPStatus

from stressor.access.config.load_image import split_secret_reference
from stressor.access.kube.images import is_local_image
from stressor.access.kube.model import Kube, KubeRefused
from stressor.access.kube.pull_secret import PullSecret, parse_docker_config, parse_secret
from stressor.base.common import userfile
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory
from stressor.safety.cluster.connect import API_DEADLINE_S


def override_pull_secret(inventory: Inventory, option: str | None) -> Inventory:
    """Apply --pull-secret, if it was given."""
    return inventory if option is None else replace(inventory, pull_secret=option)


def load_pull_secret(inventory: Inventory, image: str, kube: Kube) -> PullSecret | None:
    """Return None if none is set, or if the image is never pulled. Raises ConfigError or KubeError."""
    source = inventory.pull_secret
    if source is None or is_local_image(image):
        return None
    reference = split_secret_reference(source)
    try:
        if reference is None:
            return parse_docker_config(_read_file(source), image)
        return parse_secret(kube.read_secret(*reference, deadline_s=API_DEADLINE_S))
    except ValueError as error:
        raise ConfigError((f"pull secret {source}: {error}",)) from None
    except KubeRefused as error:
        remedies = {
            HTTPStatus.NOT_FOUND.value: "no such Secret; for a file, start the path with ./",
            HTTPStatus.FORBIDDEN.value: "reading it is forbidden: see `stressor manifests rbac --pull-secret`",
        }
        if error.status not in remedies:
            raise
        raise ConfigError((f"pull secret {source}: {remedies[error.status]}",)) from error


def _read_file(source: str) -> str:
    path = os.path.expanduser(source)
    try:
        return userfile.load_text(path)
    except ConfigError as error:
        remedy = "name a docker config file, or a Secret as NAMESPACE/NAME"
        raise ConfigError((f"pull secret {error}; {remedy}",)) from None
