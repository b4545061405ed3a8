"""Queries to etcd over its host's loopback. The metrics port and the client port each use a separate SSH connection: a
forward to a listener with a full queue hangs, and the connection is then considered dead."""

import json
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from stressor.core.member import Certificate, Try
from stressor.core.symptoms import SILENCE_MARGIN_S, disk_in_doubt
from stressor.engine.sheet import Sheet
from stressor.metrics_url import parse_port
from stressor.probes import counters, etcd_api
from stressor.probes.identity import best_url
from stressor.probes.member_facts import facts
from stressor.remote.base import Completed, Remote, TimedOut, Unreachable
from stressor.remote.endpoint import Endpoint, Files, ask, shown
from stressor.remote.scrape import Fetched, NoPage, Page

QUICK_S = 3.0
"""Timeout for requests that a member serves from memory (docs/diagnosis.md)."""
WINDOW_S = 5.0
"""Interval between two samples of a counter. An fsync on a slow disk takes 1.5 s."""
RESERVE_S = 1.0
"""Reserved before the deadline, to check whether a timeout came from the host and to record the result."""
LEAST_S = 0.5
"""No request is started with less time than this."""
_RANGE = {"key": etcd_api.KEY}
HASH_MOST_BYTES = 256 * 2**20
"""A hash reads every key. A database of this size takes about a second and is usually in the page cache. Larger ones
are hashed only with `--prove`."""


@dataclass(slots=True)
class EtcdAsks:
    """Queries one member's metrics, health endpoints and JSON gateway.

    `host` runs commands. `attempts` is the number of linearizable reads that may time out. `metrics_url` comes from the
    inventory and is used if the member's flags could not be read.
    """

    sheet: Sheet
    host: Remote
    pages: Remote
    clients: Remote
    now_s: Callable[[], float]
    pause: Callable[[float], None]
    tries: int = 1
    metrics_url: str | None = None
    tls: ssl.SSLContext | None = None
    _read: bool = field(default=False, init=False)

    def all(self) -> None:
        """Run all queries in parallel. If no etcd process runs, only /health is requested."""
        if self.sheet.told.identity.etcds == ():
            self.health()
            return
        chores = [self.scrapes, self.page_of("livez"), self.page_of("readyz"), self.health]
        if self._client() is not None:
            chores += [self.states, self.reads, self.served]
        self.sheet.all(*chores)

    def scrapes(self) -> None:
        """Scrape /metrics at least twice, and keep scraping while a read is pending or the disk state is unclear."""
        at, count = self._pages(), 0
        while at is not None and self._left_s() > LEAST_S:
            page = ask(self.pages, at, "/metrics", deadline_s=min(QUICK_S, self._left_s()))
            found = None
            if isinstance(page, Page) and page.status == 200:
                found = counters.parse(page.body, at_s=self.now_s())
            self.sheet.add("counters", *([] if found is None else [found]))
            count += 1
            doubt = disk_in_doubt(facts("", self.sheet.told))
            if count > 1 and (found is None or (self._read and not doubt)):
                return
            self._wait(WINDOW_S)

    def page_of(self, name: str) -> Callable[[], None]:
        """Return a task that requests the health endpoint `name` with etcd's full request timeout."""

        def look() -> None:
            at = self._pages()
            if at is not None:
                self.sheet.note(**{name: self.tried(at, f"/{name}", None, self._full_s(), self.pages)})

        return look

    def health(self) -> None:
        """Request /health. It makes a linearizable read, so it stands in for one if the gateway is unusable."""
        at = self._pages()
        if at is None:
            return
        found = self.tried(at, "/health", None, self._full_s(), self.pages)
        self.sheet.note(health=found)
        if self._client() is None and found is not None:
            self.sheet.add("linearizable", found)
            self._read = True

    def states(self) -> None:
        """Request the status, a serializable read and the member list, then the status again."""
        at = self._client()
        assert at is not None
        self._status(at)
        found = self.tried(at, etcd_api.RANGE, _RANGE | {"serializable": True}, QUICK_S)
        self.sheet.add("serializable", *([] if found is None else [found]))
        page = self._post(at, etcd_api.MEMBERS, {}, QUICK_S)
        if isinstance(page, Page) and page.status == 200:
            self.sheet.note(members=etcd_api.members(page.body))
        self._wait(WINDOW_S)
        self._status(at)

    def reads(self) -> None:
        """Make linearizable reads, each with etcd's request timeout plus a margin, until one succeeds.

        A fast error is retried once, because the leader may be changing.
        """
        at, most = self._client(), max(2, self.tries)
        assert at is not None
        for count in range(1, most + 1):
            if self._left_s() < LEAST_S:
                break
            found = self.tried(at, etcd_api.RANGE, _RANGE, self._full_s())
            self.sheet.add("linearizable", *([] if found is None else [found]))
            silent = found is None or found.ok is None or found.took_s > QUICK_S
            if (found is not None and found.ok) or (silent and count >= self.tries):
                break
        self._read = True

    def served(self) -> None:
        """Record the certificate that etcd serves. The file on disk may be newer."""
        at = self._client()
        found = None if at is None else shown(self.clients, at, deadline_s=QUICK_S)
        if at is not None and found is not None:
            dates = (found.begins_unix_s, found.ends_unix_s)
            self.sheet.add("certificates", Certificate(f"served:{at.port}", *dates, found.subject))

    def hash_at(self, revision: int) -> None:
        """Request the hash of all keys at `revision`."""
        at = self._client()
        page = None if at is None else self._post(at, etcd_api.HASH, {"revision": revision}, QUICK_S)
        found = etcd_api.hash_of(page.body, revision) if isinstance(page, Page) else None
        self.sheet.add("hashes", *([] if found is None else [found]))

    def _status(self, at: Endpoint) -> None:
        page = self._post(at, etcd_api.STATUS, {}, QUICK_S)
        found = etcd_api.status(page.body) if isinstance(page, Page) else None
        self.sheet.add("status", *([] if found is None else [found]))

    def tried(self, at: Endpoint, path: str, body: object, most_s: float, remote: Remote | None = None) -> Try | None:
        """Make one request. Return None if the endpoint does not exist, or if the host itself is unresponsive."""
        page = self._post(at, path, body, most_s, remote)
        match page:
            case Page(status=200):
                return Try(True, page.took_s)
            case Page(status=404):
                return None
            case Page():
                return Try(False, page.took_s, etcd_api.message(page.body))
            case NoPage():
                return Try(False, 0.0, page.detail[:120])
            case TimedOut():
                alive = self.host.run(("true",), deadline_s=RESERVE_S)
                return Try(None, page.after_s) if isinstance(alive, Completed) else None
            case Unreachable():
                return None

    def _post(self, at: Endpoint, path: str, body: object, most_s: float, remote: Remote | None = None) -> Fetched:
        data = None if body is None else json.dumps(body).encode()
        deadline_s = max(0.1, min(most_s, self._left_s()))
        return ask(remote or self.clients, at, path, data, deadline_s=deadline_s)

    def _pages(self) -> Endpoint | None:
        """Return the endpoint of /metrics and the health checks, usually a separate port without TLS."""
        flags = self.sheet.told.identity.flags
        url = urlsplit(self.metrics_url or "")
        if not flags and url.scheme == "http" and (port := parse_port(self.metrics_url)):
            return Endpoint(url.hostname or "", port)
        return self._endpoint("listen-metrics-urls") if flags.urls("listen-metrics-urls") else (self._client())

    def _client(self) -> Endpoint | None:
        """Return the endpoint of the JSON gateway, or None if it needs a certificate and none is available."""
        return self._endpoint("listen-client-http-urls", "listen-client-urls")

    def _endpoint(self, *names: str) -> Endpoint | None:
        told = self.sheet.told
        url = best_url(told.identity.flags, *names)
        if url is None or url.port is None or (url.scheme == "https" and self.tls is None):
            return None
        own = told.client_files
        files = None if own is None else Files(own.ca, own.cert, own.key)
        tls = self.tls if url.scheme == "https" else None
        return Endpoint(url.hostname or "", url.port, tls, files if tls else None)

    def _full_s(self) -> float:
        return facts("", self.sheet.told).req_timeout_s + SILENCE_MARGIN_S

    def _left_s(self) -> float:
        return self.sheet.deadline.remaining_s() - RESERVE_S

    def _wait(self, span_s: float) -> None:
        self.pause(min(span_s, max(0.0, self._left_s())))
