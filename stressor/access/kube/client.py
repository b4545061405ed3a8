"""Connect to a real API server through the Kubernetes client's connection pool.

The client sets up the pool and proxies. Its generated calls are not used: they differ between versions,
37 rejects bodies that 36 sends, both reject objects that servers return, and hidden retries stretch a 2 s timeout to
8 s. Nor does it get the credentials: it runs a plugin without a deadline, and continues anonymously if that fails.
"""

import json
import queue
import re
import ssl
import threading
import time
from collections.abc import Callable, Generator, Iterable, Sequence
from email.utils import parsedate_to_datetime
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode
from urllib.request import getproxies

import urllib3
from urllib3.exceptions import HTTPError

from stressor import USER_AGENT
from stressor.access.kube.api import ApiKube
from stressor.access.kube.credentials import FIRST_FETCH_S, CredentialSource, open_credential_source
from stressor.access.kube.kubeconfig import read_pem
from stressor.access.kube.model import Credential, Kube, KubeLogin, UntrustedServerError
from stressor.access.kube.transport import KubeRequest, KubeResponse, raise_for_status
from stressor.access.net.http import parse_retry_after
from stressor.access.net.tls import create_verifying_context
from stressor.base.common.concurrency import Deadline
from stressor.base.common.installation import format_install_command
from stressor.base.common.units import format_number
from stressor.base.errors import KubeError
from stressor.base.model.hosts import MetadataEntry

_WARNING = re.compile(r'299 \S+ "((?:[^"\\]|\\.)*)"')
_CLIENT_LOCK = threading.Lock()
"""Serializes client creation. The client shares certificate files across the process and returns a file's name before
writing it (`kube_config._create_temp_file_with_content`)."""
CLIENT_LOCK_TIMEOUT_S = 5.0
"""Maximum wait for that lock, so that a hung disk does not block other threads."""
_CHUNK_BYTES = 256 * 1024
_Sender = Callable[[KubeRequest, Credential, float], urllib3.BaseHTTPResponse]


def connect_cluster(login: KubeLogin, object_metadata: Sequence[MetadataEntry] = ()) -> Kube:
    """Create a client for `login`, which adds `object_metadata` to the objects that it creates.

    Runs any credential plugin but sends no request. Raises KubeError.
    """
    try:
        source = open_credential_source(login)
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise KubeError(f"connect: {login.description} cannot be used: {error}") from error
    return ApiKube(PoolTransport(login, source), object_metadata)


def find_proxy_url(login: KubeLogin) -> str | None:
    """Return the proxy that the client uses, given proxy-url, $HTTPS_PROXY and $NO_PROXY. Raises KubeError."""
    if not login.cluster.get("proxy-url") and not getproxies().keys() & {"http", "https", "all"}:
        return None
    client = _create_client(login)
    is_direct = type(client.rest_client.pool_manager) is urllib3.PoolManager
    return None if is_direct else str(client.configuration.proxy)


def _create_client(login: KubeLogin) -> Any:
    """Create a client without credentials."""
    # The import takes about 1 s and 100 MiB, so do it only when needed.
    from kubernetes import config

    # Typed in some versions of the client and not in others.
    open_client: Any = config.new_client_from_config_dict
    locked = _CLIENT_LOCK.acquire(timeout=CLIENT_LOCK_TIMEOUT_S)
    try:
        users = [{**entry, "user": {}} for entry in login.document.get("users") or ()]
        return open_client(config_dict={**login.document, "users": users}, persist_config=False)
    except (config.ConfigException, OSError, ValueError, TypeError, AssertionError) as error:
        raise KubeError(f"connect: {login.description} cannot be used: {error}") from error
    except ImportError as error:
        remedy = f"a SOCKS proxy in proxy-url or $HTTPS_PROXY needs PySocks: {format_install_command('PySocks')}"
        raise KubeError(f"connect: {login.description} cannot be used: {error}; {remedy}") from error
    finally:
        if locked:
            _CLIENT_LOCK.release()


def _create_tls_client(login: KubeLogin, client_pem: bytes) -> Any:
    """Create a client that trusts what kubectl trusts, and presents the certificate and key in `client_pem`."""
    client = _create_client(login)
    try:
        context = create_verifying_context(read_pem(login.cluster, "certificate-authority"), client_pem)
    except (OSError, ValueError) as error:
        raise KubeError(f"connect: {login.description} cannot be used: {error}") from error
    if not client.configuration.verify_ssl:
        # With insecure-skip-tls-verify, the pool turns verification off. ssl allows that only without a name check.
        context.check_hostname = False
    client.rest_client.pool_manager.connection_pool_kw["ssl_context"] = context
    return client


class PoolTransport:
    """Requests over a kubernetes ApiClient's connection pool. Thread-safe, as the pool is."""

    def __init__(self, login: KubeLogin, source: CredentialSource) -> None:
        self._login, self._source = login, source
        client_pem = source.get_credential(FIRST_FETCH_S).client_pem
        self._pool = client_pem, _create_tls_client(login, client_pem)

    def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
        """Send a request with a wall-clock deadline.

        A worker thread makes the request, because socket timeouts do not bound a slow peer or a silent DNS server.
        After the deadline the thread is abandoned. A request that gets 401 had no effect, so it is sent once more if a
        refresh gives another credential.
        """
        return _convert_response(self._send_authenticated(request, deadline_s, self._send_request))

    def open_stream(self, request: KubeRequest, *, deadline_s: float, idle_s: float) -> Generator[bytes]:
        """Send a request as `send` does, but return the body of a successful response in chunks as they arrive."""
        response = self._send_authenticated(request, deadline_s, partial(self._send_request, idle_s=idle_s))
        if response.status != HTTPStatus.OK:
            raise_for_status(request, _convert_response(response), deadline_s=deadline_s)
        return _read_chunks(request, response)

    def _send_authenticated(self, request: KubeRequest, deadline_s: float, send: _Sender) -> urllib3.BaseHTTPResponse:
        deadline = Deadline.after(deadline_s)
        credential = self._source.get_credential(deadline_s)
        response = self._send_in_thread(request, credential, deadline, send)
        if response.status != HTTPStatus.UNAUTHORIZED:
            return response
        refreshed = self._source.replace_rejected(credential, deadline.remaining_s())
        return response if refreshed is None else self._send_in_thread(request, refreshed, deadline, send)

    def _send_in_thread(
        self, request: KubeRequest, credential: Credential, deadline: Deadline, send: _Sender
    ) -> urllib3.BaseHTTPResponse:
        limit = f"{format_number(deadline.at_s - deadline.started_s, 3)} s"
        remaining_s = deadline.remaining_s()
        if remaining_s <= 0:
            raise KubeError(f"{request}: no response within {limit}")
        results: queue.SimpleQueue[urllib3.BaseHTTPResponse | Exception] = queue.SimpleQueue()

        def send_in_thread() -> None:
            try:
                results.put(send(request, credential, remaining_s))
            except Exception as error:  # noqa: BLE001 - raised again by the thread that waits
                results.put(error)

        threading.Thread(target=send_in_thread, name=f"kube {request.method}", daemon=True).start()
        try:
            result = results.get(timeout=remaining_s)
        except queue.Empty as error:
            raise KubeError(f"{request}: no response within {limit}") from error
        if not isinstance(result, Exception):
            return result
        if any(isinstance(cause, ssl.SSLCertVerificationError) for cause in result.args):
            raise UntrustedServerError(f"{request}: {result}") from result
        if isinstance(result, HTTPError | OSError):
            raise KubeError(f"{request}: {result} (deadline {limit})") from result
        raise result

    def _get_client(self, credential: Credential) -> Any:
        """A new client certificate needs a new pool, because open connections keep the old one."""
        pool = self._pool
        if pool[0] != credential.client_pem:
            pool = self._pool = credential.client_pem, _create_tls_client(self._login, credential.client_pem)
        return pool[1]

    def _send_request(
        self, request: KubeRequest, credential: Credential, deadline_s: float, idle_s: float | None = None
    ) -> urllib3.BaseHTTPResponse:
        """Read the whole response, unless it is successful and `idle_s` is given."""
        client = self._get_client(credential)
        response: urllib3.BaseHTTPResponse = client.rest_client.pool_manager.request(
            request.method,
            client.configuration.host.rstrip("/") + request.path + _encode_query(request),
            body=None if request.body is None else json.dumps(request.body).encode(),
            headers=self._build_headers(request, credential),
            timeout=urllib3.Timeout(connect=deadline_s, read=idle_s or deadline_s),
            retries=False,
            redirect=False,
            preload_content=idle_s is None,
        )
        if idle_s is not None and response.status != HTTPStatus.OK:
            response.read(cache_content=True)
        return response

    def _build_headers(self, request: KubeRequest, credential: Credential) -> urllib3.HTTPHeaderDict:
        """Build the request headers. A name can repeat, as Impersonate-Group does."""
        headers = urllib3.HTTPHeaderDict({"Accept": "application/json", "User-Agent": USER_AGENT})
        if request.body is not None:
            headers["Content-Type"] = request.content_type
        for name, value in (*credential.headers, *self._login.headers):
            headers.add(name, value)
        return headers


def _convert_response(response: urllib3.BaseHTTPResponse) -> KubeResponse:
    headers = response.headers
    server_unix_s, retry_after_s = _parse_date(headers.get("Date")), None
    if "Retry-After" in headers:
        retry_after_s = parse_retry_after(headers["Retry-After"], server_unix_s or time.time())
    warnings = _parse_warnings(headers.getlist("Warning"))
    return KubeResponse(response.status, response.data, server_unix_s, warnings, retry_after_s)


def _read_chunks(request: KubeRequest, response: urllib3.BaseHTTPResponse) -> Generator[bytes]:
    """`read1` returns what has arrived, even if a proxy has removed the chunked encoding."""
    try:
        while chunk := response.read1(_CHUNK_BYTES):
            yield chunk
    except (HTTPError, OSError) as error:
        raise KubeError(f"{request}: the watch broke: {error}") from error
    finally:
        response.close()
        response.release_conn()


def _encode_query(request: KubeRequest) -> str:
    return "?" + urlencode(request.query) if request.query else ""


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
