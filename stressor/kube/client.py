"""Connect to a real API server through the Kubernetes client's connection pool.

The client (36 and 37) runs credential plugins, renews tokens and sets up TLS and proxies. Its generated calls are not
used: they differ between versions, 37 rejects bodies that 36 sends, both reject objects that servers return, and hidden
retries stretch a 2 s timeout to 8 s.
"""

import json
import queue
import re
import sys
import threading
from collections.abc import Iterable
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import urlencode

import urllib3
from urllib3.exceptions import HTTPError

from stressor import USER_AGENT
from stressor.common.supervisor import build_prefix
from stressor.common.units import format_number
from stressor.errors import KubeError
from stressor.kube.api import ApiKube
from stressor.kube.model import Kube, KubeLogin
from stressor.kube.transport import KubeRequest, KubeResponse

_WARNING = re.compile(r'299 \S+ "((?:[^"\\]|\\.)*)"')
_CLIENT_LOCK = threading.Lock()
"""Serializes client creation. The client shares certificate files across the process and returns a file's name before
writing it (`kube_config._create_temp_file_with_content`)."""
CLIENT_LOCK_TIMEOUT_S = 5.0
"""Maximum wait for that lock, so that a slow credential plugin does not block other threads."""


def connect_cluster(login: KubeLogin) -> Kube:
    """Create a client for `login`. Runs any credential plugin but sends no request. Raises KubeError."""
    return ApiKube(PoolTransport(_create_client(login), login.headers))


def get_auth_headers(login: KubeLogin) -> tuple[tuple[str, str], ...]:
    """Return the current token and impersonation headers, for requests that bypass the client. Raises KubeError."""
    return (*_get_authorization_header(_create_client(login).configuration).items(), *login.headers)


def _create_client(login: KubeLogin) -> Any:
    # The import takes about 1 s and 100 MiB, so do it only when needed.
    from kubernetes import config

    # Typed in some versions of the client and not in others.
    open_client: Any = config.new_client_from_config_dict
    locked = _CLIENT_LOCK.acquire(timeout=CLIENT_LOCK_TIMEOUT_S)
    try:
        return open_client(config_dict=_supervise_plugin(login), persist_config=False)
    except (config.ConfigException, OSError, ValueError, TypeError, AssertionError) as error:
        raise KubeError(f"connect: {login.description} cannot be used: {error}") from error
    except ImportError as error:
        remedy = "a SOCKS proxy in proxy-url or $HTTPS_PROXY needs: pip install PySocks"
        raise KubeError(f"connect: {login.description} cannot be used: {error}; {remedy}") from error
    finally:
        if locked:
            _CLIENT_LOCK.release()


def _supervise_plugin(login: KubeLogin) -> dict[str, Any]:
    """The kubeconfig, with a credential plugin that cannot outlive this process."""
    document, plugin = dict(login.document), login.user.get("exec")
    if plugin:
        # At a terminal the plugin may have opened the user's browser, which must stay open.
        interactive = sys.stdout is not None and sys.stdout.isatty()
        command, *prefix = build_prefix(keep_on_success=interactive)
        args = [*prefix, plugin["command"], *(plugin.get("args") or ())]
        user = {**login.user, "exec": {**plugin, "command": command, "args": args}}
        document["users"] = [{**document["users"][0], "user": user}]
    return document


class PoolTransport:
    """Requests over a kubernetes ApiClient's connection pool. Thread-safe, as the pool is."""

    def __init__(self, client: Any, headers: Iterable[tuple[str, str]] = ()) -> None:
        self._client = client
        self._headers = tuple(headers)

    def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
        """Send a request with a wall-clock deadline.

        A worker thread makes the request, because socket timeouts do not bound a slow peer, a silent DNS server or a
        hung credential plugin. After the deadline the thread is abandoned.
        """
        results: queue.SimpleQueue[KubeResponse | Exception] = queue.SimpleQueue()

        def send_in_thread() -> None:
            try:
                results.put(self._send_request(request, deadline_s))
            except Exception as error:  # noqa: BLE001 - raised again by the thread that waits
                results.put(error)

        threading.Thread(target=send_in_thread, name=f"kube {request.method}", daemon=True).start()
        try:
            result = results.get(timeout=deadline_s)
        except queue.Empty as error:
            raise KubeError(f"{request}: no response within {format_number(deadline_s, 3)} s") from error
        if isinstance(result, KubeResponse):
            return result
        if isinstance(result, HTTPError | OSError):
            raise KubeError(f"{request}: {result} (deadline {format_number(deadline_s, 3)} s)") from result
        raise result

    def _send_request(self, request: KubeRequest, deadline_s: float) -> KubeResponse:
        settings = self._client.configuration
        response = self._client.rest_client.pool_manager.request(
            request.method,
            settings.host.rstrip("/") + request.path + _encode_query(request),
            body=None if request.body is None else json.dumps(request.body).encode(),
            headers=self._build_headers(request),
            timeout=urllib3.Timeout(connect=deadline_s, read=deadline_s),
            retries=False,
            redirect=False,
        )
        headers = response.headers
        warnings = _parse_warnings(headers.getlist("Warning"))
        return KubeResponse(response.status, response.data, _parse_date(headers.get("Date")), warnings)

    def _build_headers(self, request: KubeRequest) -> urllib3.HTTPHeaderDict:
        """Build the request headers. A name can repeat, as Impersonate-Group does."""
        headers = urllib3.HTTPHeaderDict({"Accept": "application/json", "User-Agent": USER_AGENT})
        if request.body is not None:
            headers["Content-Type"] = request.content_type
        headers.update(_get_authorization_header(self._client.configuration))
        for name, value in self._headers:
            headers.add(name, value)
        return headers


def _encode_query(request: KubeRequest) -> str:
    return "?" + urlencode(request.query) if request.query else ""


def _get_authorization_header(settings: Any) -> dict[str, str]:
    """Return the bearer token header, renewing an expired token. Empty with client certificates."""
    entries = settings.auth_settings().values()
    return {entry["key"]: entry["value"] for entry in entries if entry["in"] == "header" and entry["value"]}


def _parse_warnings(headers: Iterable[str]) -> tuple[str, ...]:
    """Extract and unescape the quoted text of headers such as `299 - "would violate PodSecurity"`."""
    texts = (text for header in headers for text in _WARNING.findall(header))
    return tuple(re.sub(r"\\(.)", r"\1", text) for text in texts)


def _parse_date(text: str | None) -> float | None:
    if text is None:
        return None
    try:
        return parsedate_to_datetime(text).timestamp()
    except ValueError:
        return None
