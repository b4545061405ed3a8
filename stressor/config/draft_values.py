"""Option values and the cluster name."""

import os
import re
from collections.abc import Iterable, Mapping

from stressor.config.values import CLUSTER_VARIABLES
from stressor.errors import ConfigError
from stressor.inventory.routes import ALL_HOST_VARIABLES

_GENERIC_CLUSTER_NAMES = frozenset({"kubernetes", "default", "local", "cluster", "k3s", "rke2"})
"""Default names of kubeadm, k3s and RKE2. Two clusters with one name would share a lifeline file."""
_MAX_CLUSTER_NAME_LENGTH = 63
_UID_PREFIX_LENGTH = 8
"""Long enough to distinguish one operator's clusters."""


def parse_as_variables(candidates: Iterable[tuple[str, str, object]]) -> Mapping[str, object]:
    """Parse (origin, variable, value) triples as inventory variables, skipping None. Raises ConfigError."""
    errors: list[str] = []
    variables: dict[str, object] = {}
    for origin, variable, value in candidates:
        if value is None:
            continue
        parse = ALL_HOST_VARIABLES.get(variable) or CLUSTER_VARIABLES[variable]
        try:
            variables[variable] = parse(value)
        except ValueError as error:
            errors.append(f"{origin}: {error}")
        else:
            # Parsers strip whitespace, so a context with such a name would not be found again.
            if isinstance(value, str) and variables[variable] != value:
                errors.append(f"{origin}: `{value}` begins or ends with a space")
    if errors:
        raise ConfigError(tuple(errors))
    return variables


def derive_cluster_name(kubeconfig_name: str | None, uid: str | None) -> tuple[str, str]:
    """Derive the cluster name from its kubeconfig name, and return it with a note.

    A generic name gets a UID prefix appended. Raises ConfigError if no unique name can be derived.
    """
    base = re.sub(r"[^a-z0-9.-]+", "-", (kubeconfig_name or "").lower()).strip("-.")
    if not base or (base in _GENERIC_CLUSTER_NAMES and uid is None):
        problem = f"has the generic name `{kubeconfig_name}`" if kubeconfig_name else "has no usable name"
        raise ConfigError((f"the cluster {problem} in the kubeconfig: name it with --cluster NAME",))
    if base not in _GENERIC_CLUSTER_NAMES:
        return base[:_MAX_CLUSTER_NAME_LENGTH].strip("-."), ""
    assert uid is not None
    note = f"The kubeconfig uses the generic name `{kubeconfig_name}`: consider a more descriptive name."
    return f"{base}-{uid[:_UID_PREFIX_LENGTH]}", note


def make_path_absolute(path: str) -> str:
    """Make `path` absolute. A leading `~` is expanded later, for the user who reads the file."""
    return path if path.startswith("~") else os.path.abspath(path)
