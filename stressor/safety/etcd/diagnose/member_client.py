"""Query one etcd member's metrics, health endpoints and JSON gateway over its host's loopback.

The metrics port and the client port each use a separate SSH connection: a forward to a listener with a full queue
hangs, and the connection is then considered dead.
"""

import json
import ssl
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from threading import Event
from typing import Any
from urllib.parse import urlsplit

from stressor.access.net.tunnel import (
    FetchedPage,
    FetchFailed,
    FetchResult,
    HostEndpoint,
    TlsFilePaths,
    fetch_peer_certificate,
    request_endpoint,
)
from stressor.access.ssh.base import Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.dialer import try_start_thread
from stressor.base.common.concurrency import Deadline
from stressor.base.common.metrics_url import parse_port
from stressor.safety.etcd.diagnose.symptoms import (
    is_disk_state_unclear,
)
from stressor.safety.etcd.model.facts import MemberData
from stressor.safety.etcd.model.readings import TIMEOUT_MARGIN_S, Certificate, RequestResult
from stressor.safety.etcd.probes import api
from stressor.safety.etcd.probes.discovery import choose_url
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts

FAST_REQUEST_S = 3.0
"""Timeout for requests that a member serves from memory."""


SAMPLE_INTERVAL_S = 5.0
"""Interval between two samples of a counter. An fsync on a slow disk takes 1.5 s."""


RESERVE_S = 1.0
"""Reserved before the deadline, to check whether a timeout came from the host and to record the result."""


MIN_REQUEST_S = 0.5
"""No request is started with less time than this."""
_MAX_PREFIXES, _MAX_PREFIX_DEPTH = 16, 3
"""Limits of the search for a cluster in an external etcd."""
_AFTER_SLASH = "0"
"""The character after `/`. It ends the range of the keys below a prefix."""
_RANGE = {"key": api.PROBE_KEY}


class ResponseStore:
    """Thread-safe store for one host's responses, and runner of the tasks that collect them.

    It is read at the deadline. Responses that arrive later are ignored.
    """

    def __init__(self, responses: HostResponses, deadline: Deadline) -> None:
        self.deadline = deadline
        self._responses = responses
        self._lock = threading.Lock()

    @property
    def responses(self) -> HostResponses:
        """The responses received so far."""
        with self._lock:
            return self._responses

    def update(self, **values: Any) -> None:
        """Replace the given fields."""
        with self._lock:
            self._responses = replace(self._responses, **values)

    def append(self, name: str, *values: object) -> None:
        """Append to the tuple field `name`. None is skipped."""
        present = [value for value in values if value is not None]
        with self._lock:
            changes: dict[str, Any] = {name: (*getattr(self._responses, name), *present)}
            self._responses = replace(self._responses, **changes)

    def run_tasks(self, *tasks: Callable[[], object], timeout_s: float | None = None) -> None:
        """Run tasks in parallel and wait until they finish, `timeout_s` passes, or the deadline is reached.

        Unfinished tasks keep running.
        """
        limit = self.deadline if timeout_s is None else Deadline.after(timeout_s)
        events = [self.start_task(task) for task in tasks]
        for done in events:
            done.wait(min(limit.remaining_s(), self.deadline.remaining_s()))

    def start_task(self, task: Callable[[], object]) -> Event:
        """Start a task in a thread and return an event that is set when it ends. Exceptions are recorded as
        problems."""
        done = Event()

        def run_task() -> None:
            try:
                task()
            except Exception as error:  # noqa: BLE001  thread boundary: the other tasks continue
                self.append("problems", f"{type(error).__name__}: {error}".removesuffix(": "))
            finally:
                done.set()

        if not try_start_thread(run_task, "diagnose"):
            run_task()
        return done


@dataclass(slots=True)
class MemberClient:
    """Queries one member's metrics, health endpoints and JSON gateway.

    `host` runs commands. `attempts` is the number of linearizable reads that may time out. `metrics_url` comes from the
    inventory and is used if the member's flags could not be read.
    """

    store: ResponseStore
    host: Remote
    metrics_remote: Remote
    client_remote: Remote
    now_s: Callable[[], float]
    sleep: Callable[[float], None]
    attempts: int = 1
    metrics_url: str | None = None
    tls: ssl.SSLContext | None = None
    _is_read_finished: bool = field(default=False, init=False)

    def query_all(self) -> None:
        """Run all queries in parallel. If no etcd process runs, only /health is requested."""
        if self.store.responses.identity.etcds == ():
            self.query_health()
            return
        tasks: list[Callable[[], object]] = [self.scrape_metrics]
        tasks += [partial(self.query_check, "livez"), partial(self.query_check, "readyz"), self.query_health]
        if (endpoint := self._get_client_endpoint()) is not None:
            queries = (self.query_state, self.read_linearizable, self.query_certificate)
            tasks += [partial(query, endpoint) for query in queries]
        self.store.run_tasks(*tasks)

    def scrape_metrics(self) -> None:
        """Scrape /metrics at least twice, and keep scraping while a read is pending or the disk state is unclear."""
        endpoint, count = self._get_metrics_endpoint(), 0
        while endpoint is not None and self._get_remaining_s() > MIN_REQUEST_S:
            response = request_endpoint(
                self.metrics_remote, endpoint, "/metrics", deadline_s=min(FAST_REQUEST_S, self._get_remaining_s())
            )
            sample = None
            if isinstance(response, FetchedPage) and response.status == 200:
                sample = api.parse_counters(response.body, at_s=self.now_s())
            self.store.append("counters", sample)
            count += 1
            is_disk_unclear = is_disk_state_unclear(build_member_facts("", self.store.responses))
            if count > 1 and (sample is None or (self._is_read_finished and not is_disk_unclear)):
                return
            self._sleep_within_deadline(SAMPLE_INTERVAL_S)

    def query_check(self, name: str) -> RequestResult | None:
        """Request and record the health endpoint `name`, with etcd's full request timeout."""
        endpoint = self._get_metrics_endpoint()
        if endpoint is None:
            return None
        result = self.probe_endpoint(endpoint, f"/{name}", None, self._get_read_timeout_s(), self.metrics_remote)
        self.store.update(**{name: result})
        return result

    def query_health(self) -> None:
        """Request /health. It makes a linearizable read, so it stands in for one if the gateway is unusable."""
        result = self.query_check("health")
        if self._get_client_endpoint() is None and result is not None:
            self.store.append("linearizable", result)
            self._is_read_finished = True

    def query_state(self, endpoint: HostEndpoint) -> None:
        """Request the status, a serializable read and the member list, then the status again."""
        self._query_status(endpoint)
        result = self.probe_endpoint(endpoint, api.RANGE_PATH, _RANGE | {"serializable": True}, FAST_REQUEST_S)
        self.store.append("serializable", result)
        response = self._send_request(endpoint, api.MEMBER_LIST_PATH, {}, FAST_REQUEST_S)
        if isinstance(response, FetchedPage) and response.status == 200:
            self.store.update(members=api.parse_member_list(response.body))
        self._sleep_within_deadline(SAMPLE_INTERVAL_S)
        self._query_status(endpoint)

    def read_linearizable(self, endpoint: HostEndpoint) -> None:
        """Make linearizable reads, each with etcd's request timeout plus a margin, until one succeeds.

        A fast error is retried once, because the leader may be changing.
        """
        for count in range(1, max(2, self.attempts) + 1):
            if self._get_remaining_s() < MIN_REQUEST_S:
                break
            result = self.probe_endpoint(endpoint, api.RANGE_PATH, _RANGE, self._get_read_timeout_s())
            self.store.append("linearizable", result)
            timed_out = result is None or result.ok is None or result.took_s > FAST_REQUEST_S
            if (result is not None and result.ok) or (timed_out and count >= self.attempts):
                break
        self._is_read_finished = True

    def query_certificate(self, endpoint: HostEndpoint) -> None:
        """Record the certificate that etcd serves. The file on disk may be newer."""
        certificate = fetch_peer_certificate(self.client_remote, endpoint, deadline_s=FAST_REQUEST_S)
        if certificate is not None:
            dates = (certificate.not_before_unix_s, certificate.not_after_unix_s)
            self.store.append("certificates", Certificate(f"served:{endpoint.port}", *dates, certificate.subject))

    def query_hash(self, revision: int) -> None:
        """Request the hash of all keys at `revision`."""
        if (endpoint := self._get_client_endpoint()) is not None:
            response = self._send_request(endpoint, api.HASH_PATH, {"revision": revision}, FAST_REQUEST_S)
            if isinstance(response, FetchedPage):
                self.store.append("hashes", api.parse_hash(response.body, revision))

    def _query_status(self, endpoint: HostEndpoint) -> None:
        response = self._send_request(endpoint, api.STATUS_PATH, {}, FAST_REQUEST_S)
        result = api.parse_status(response.body) if isinstance(response, FetchedPage) else None
        self.store.append("status", result)
        # With each status, because a member may start or be refilled between the two.
        if result is not None:
            self._query_data(endpoint)

    def _query_data(self, endpoint: HostEndpoint) -> None:
        """Record the member's revision, and the UID of its namespace kube-system."""
        responses = self.store.responses
        prefix, uid = responses.identity.api_datastore.prefix, responses.uid_to_search
        data = self._query_namespace(endpoint, prefix)
        if data is None:
            return
        if uid and data.revision and data.cluster_uid != uid:
            data = self._search_prefixes(endpoint, uid, data)
        self.store.update(served_data=data)
        if data.lacks_namespace and data.revision and not responses.has_prefix_keys:
            first_key = self._query_first_key(endpoint, f"{prefix}/", prefix + _AFTER_SLASH)
            self.store.update(has_prefix_keys=bool(first_key))

    def _search_prefixes(self, endpoint: HostEndpoint, uid: str, default: MemberData) -> MemberData:
        """Return the data of the cluster `uid`, or `default` if no prefix has it."""
        # An unfinished search, or an encrypted namespace, does not show that the cluster is absent (I11).
        unknown, start = MemberData(revision=default.revision), "/"
        for _ in range(_MAX_PREFIXES):
            key = self._query_first_key(endpoint, start, _AFTER_SLASH)
            if not key:
                return unknown if key is None else default
            names = key.split("/")[1 : _MAX_PREFIX_DEPTH + 1]
            prefix, start = "", f"/{names[0]}{_AFTER_SLASH}"
            for name in names:
                prefix += f"/{name}"
                data = self._query_namespace(endpoint, prefix)
                if data is None:
                    return unknown
                if data.lacks_namespace:
                    continue
                if data.cluster_uid in (uid, None):
                    return data
                start = prefix + _AFTER_SLASH
                break
        return unknown

    def _query_namespace(self, endpoint: HostEndpoint, prefix: str) -> MemberData | None:
        response = self._send_request(endpoint, api.RANGE_PATH, api.build_namespace_request(prefix), FAST_REQUEST_S)
        return api.parse_member_data(response.body) if isinstance(response, FetchedPage) else None

    def _query_first_key(self, endpoint: HostEndpoint, start: str, end: str) -> str | None:
        response = self._send_request(endpoint, api.RANGE_PATH, api.build_first_key_request(start, end), FAST_REQUEST_S)
        return api.parse_first_key(response.body) if isinstance(response, FetchedPage) else None

    def probe_endpoint(
        self, endpoint: HostEndpoint, path: str, body: object, timeout_s: float, remote: Remote | None = None
    ) -> RequestResult | None:
        """Make one request. Return None if the endpoint does not exist, or if the host itself is unresponsive."""
        response = self._send_request(endpoint, path, body, timeout_s, remote)
        match response:
            case FetchedPage(status=200):
                return RequestResult(True, response.took_s)
            case FetchedPage(status=404):
                return None
            case FetchedPage():
                return RequestResult(False, response.took_s, api.parse_error_message(response.body))
            case FetchFailed():
                return RequestResult(False, 0.0, response.detail[:120])
            case TimedOut():
                alive = self.host.run(("true",), deadline_s=RESERVE_S)
                return RequestResult(None, response.after_s) if isinstance(alive, Completed) else None
            case Unreachable():
                return None

    def _send_request(
        self, endpoint: HostEndpoint, path: str, body: object, timeout_s: float, remote: Remote | None = None
    ) -> FetchResult:
        data = None if body is None else json.dumps(body).encode()
        deadline_s = max(0.1, min(timeout_s, self._get_remaining_s()))
        return request_endpoint(remote or self.client_remote, endpoint, path, data, deadline_s=deadline_s)

    def _get_metrics_endpoint(self) -> HostEndpoint | None:
        """Return the endpoint of /metrics and the health checks, usually a separate port without TLS."""
        flags = self.store.responses.identity.flags
        url = urlsplit(self.metrics_url or "")
        if not flags and url.scheme == "http" and (port := parse_port(self.metrics_url)):
            return HostEndpoint(url.hostname or "", port)
        if flags.get_urls("listen-metrics-urls"):
            return self._resolve_endpoint("listen-metrics-urls")
        return self._get_client_endpoint()

    def _get_client_endpoint(self) -> HostEndpoint | None:
        """Return the endpoint of the JSON gateway, or None if it needs a certificate and none is available."""
        return self._resolve_endpoint("listen-client-http-urls", "listen-client-urls")

    def _resolve_endpoint(self, *names: str) -> HostEndpoint | None:
        responses = self.store.responses
        url = choose_url(responses.identity.flags, *names)
        if url is None or url.port is None or (url.scheme == "https" and self.tls is None):
            return None
        cert_files = responses.client_files
        files = None if cert_files is None else TlsFilePaths(cert_files.ca, cert_files.cert, cert_files.key)
        tls = self.tls if url.scheme == "https" else None
        return HostEndpoint(url.hostname or "", url.port, tls, files if tls else None)

    def _get_read_timeout_s(self) -> float:
        return build_member_facts("", self.store.responses).req_timeout_s + TIMEOUT_MARGIN_S

    def _get_remaining_s(self) -> float:
        return self.store.deadline.remaining_s() - RESERVE_S

    def _sleep_within_deadline(self, span_s: float) -> None:
        self.sleep(min(span_s, max(0.0, self._get_remaining_s())))
