"""Option values and the cluster name."""

import os
import re
from collections.abc import Iterable, Mapping

from stressor.config.routes import HOST_VARIABLES
from stressor.config.values import CLUSTER_VARIABLES
from stressor.errors import ConfigError

_GENERIC = frozenset({"kubernetes", "default", "local", "cluster", "k3s", "rke2"})
"""Default names of kubeadm, k3s and RKE2. Two clusters with one name would share a lifeline file."""
_NAME_LENGTH = 63
_UID_LENGTH = 8
"""Long enough to distinguish one operator's clusters."""


def readable(given: Iterable[tuple[str, str, object]]) -> Mapping[str, object]:
    """Parse (origin, variable, value) triples as inventory variables, skipping None. Raises ConfigError."""
    mistakes: list[str] = []
    found: dict[str, object] = {}
    for origin, variable, value in given:
        if value is None:
            continue
        read = HOST_VARIABLES.get(variable) or CLUSTER_VARIABLES[variable]
        try:
            found[variable] = read(value)
        except ValueError as error:
            mistakes.append(f"{origin}: {error}")
        else:
            # Parsers strip whitespace, so a context with such a name would not be found again.
            if isinstance(value, str) and found[variable] != value:
                mistakes.append(f"{origin}: `{value}` begins or ends with a space")
    if mistakes:
        raise ConfigError(tuple(mistakes))
    return found


def cluster_name(told: str | None, uid: str | None) -> tuple[str, str]:
    """Derive the cluster name from its kubeconfig name, and return it with a note.

    A generic name gets a UID prefix appended. Raises ConfigError if no unique name can be derived.
    """
    base = re.sub(r"[^a-z0-9.-]+", "-", (told or "").lower()).strip("-.")
    if not base or (base in _GENERIC and uid is None):
        shown = f"has the generic name `{told}`" if told else "has no usable name"
        raise ConfigError((f"the cluster {shown} in the kubeconfig: name it with --cluster NAME",))
    if base not in _GENERIC:
        return base[:_NAME_LENGTH].strip("-."), ""
    assert uid is not None
    note = f"The kubeconfig uses the generic name `{told}`: consider a more descriptive name."
    return f"{base}-{uid[:_UID_LENGTH]}", note


def absolute(path: str) -> str:
    """Make `path` absolute. A leading `~` is expanded later, for the user who reads the file."""
    return path if path.startswith("~") else os.path.abspath(path)
