"""Query Prometheus over its HTTP API, and run the queries of a metrics profile."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from stressor.errors import ConfigError, RemoteError
from stressor.net.client import UntrustedServerError, WebClient, create_trust_context, parse_server_url, read_secret
from stressor.net.http import HttpResponse

_CREDENTIALS_HINT = "pass a token with --token-file"


@dataclass(frozen=True, slots=True)
class PrometheusClient:
    """A client for the Prometheus HTTP API."""

    web: WebClient

    def request(self, path: str, params: Mapping[str, str], deadline_s: float) -> HttpResponse:
        """GET `path` with `params`, and return the response whatever its status.

        Raises RemoteError if no complete response arrives within `deadline_s`, including DNS and the handshake.
        """
        try:
            return self.web.get(f"{path}?{urlencode(params)}", deadline_s)
        except UntrustedServerError as error:
            raise RemoteError(f"{error}; pass its CA with --ca-file") from error


def create_prometheus_client(url: str, token_file: Path | None = None, ca_file: Path | None = None) -> PrometheusClient:
    """Raises ConfigError for an invalid URL, unreadable files, or a token that would be sent unencrypted."""
    option = "--prometheus"
    try:
        server_url = parse_server_url(url.rstrip("/"), _CREDENTIALS_HINT)
        if "?" in server_url.path:
            raise ValueError(f"the URL must not contain a query; {_CREDENTIALS_HINT}")
        option = f"--ca-file {ca_file}"
        tls = create_trust_context(ca_file) if server_url.scheme == "https" else None
        option = f"--token-file {token_file}"
        token = "" if token_file is None else read_secret(token_file, "token")
    except ValueError as error:
        raise ConfigError((f"{option}: {error}",)) from error
    if token and not server_url.is_private:
        raise ConfigError(("--token-file: the token would be sent unencrypted: use https://",))
    return PrometheusClient(WebClient(server_url.netloc, server_url, tls, token))
