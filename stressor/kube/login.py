from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True)
class KubeLogin:
    """A parsed kubeconfig with exactly one context and absolute paths.

    `headers` (impersonation) go with every request. `description` identifies the login in messages. The repr omits the
    document, which may contain a token.
    """

    document: Mapping[str, Any] = field(repr=False)
    description: str
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)

    @property
    def cluster(self) -> Mapping[str, Any]:
        """The cluster's fields. Raises KeyError or IndexError if there is no cluster."""
        return self.document["clusters"][0]["cluster"] or {}

    @property
    def user(self) -> Mapping[str, Any]:
        """The user's fields; empty for an anonymous user."""
        users = self.document.get("users") or [{}]
        return users[0].get("user") or {}
