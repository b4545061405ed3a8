"""Query Prometheus over its HTTP API, and run the queries of a metrics profile."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from stressor.errors import ConfigError, RemoteError
from stressor.remote.http import HttpAnswer
from stressor.remote.web import NotTrusted, Web, address, read_word, trust

_LOGIN = "pass a token with --token-file"


@dataclass(frozen=True, slots=True)
class Prometheus:
    """A client for the Prometheus HTTP API."""

    web: Web

    def ask(self, path: str, asked: Mapping[str, str], deadline_s: float) -> HttpAnswer:
        """GET `path` with `params`, and return the response whatever its status.

        Raises RemoteError if no complete response arrives within `deadline_s`, including DNS and the handshake.
        """
        try:
            return self.web.get(f"{path}?{urlencode(asked)}", deadline_s)
        except NotTrusted as error:
            raise RemoteError(f"{error}; pass its CA with --ca-file") from error


def prometheus(url: str, token_file: Path | None = None, ca_file: Path | None = None) -> Prometheus:
    """Raises ConfigError for an invalid URL, unreadable files, or a token that would be sent unencrypted."""
    about = "--prometheus"
    try:
        at = address(url.rstrip("/"), _LOGIN)
        if "?" in at.path:
            raise ValueError(f"the URL must not contain a query; {_LOGIN}")
        about = f"--ca-file {ca_file}"
        tls = trust(ca_file) if at.scheme == "https" else None
        about = f"--token-file {token_file}"
        token = "" if token_file is None else read_word(token_file, "token")
    except ValueError as error:
        raise ConfigError((f"{about}: {error}",)) from error
    if token and not at.is_private:
        raise ConfigError(("--token-file: the token would be sent unencrypted: use https://",))
    return Prometheus(Web(at.place, at, tls, token))
