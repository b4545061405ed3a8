"""HTTP requests to a server on a remote host, through an SSH tunnel, with or without TLS.

Each request gets a separate forwarded stream, so a hung request blocks no other. If sshd forbids forwarding, curl runs
on the host. It is given the paths of the host's certificates, never a key.
"""

import ssl
from collections.abc import Generator
from dataclasses import dataclass
from typing import assert_never

from stressor import USER_AGENT
from stressor.errors import RemoteError
from stressor.framing import host_port
from stressor.remote.base import (
    LOOPBACK,
    Completed,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.deadline import Deadline
from stressor.remote.http import get, post, post_for_lines
from stressor.remote.scrape import Fetched, NoPage, Page, Scraper, Way
from stressor.remote.tls import Shown, TlsStream

_LIMIT_BYTES = 8 * 1024 * 1024
_ALL = frozenset({"localhost", "0.0.0.0", "::", ""})
"""A server that listens on all addresses is reached on loopback."""
_CURL = f"""\
max_time=$1 url=$2 body=$3 trailer='\\n%{{http_code}} %{{time_pretransfer}} %{{time_total}}'
shift 3
[ -z "$body" ] || set -- "$@" -d "$body"
exec env -u http_proxy -u https_proxy -u HTTPS_PROXY -u ALL_PROXY \\
    curl -q -g -sS --http1.1 -A {USER_AGENT} --max-time "$max_time" -w "$trailer" "$@" "$url"
"""


@dataclass(frozen=True, slots=True)
class Files:
    """Paths of the CA certificate, client certificate and client key on the host."""

    ca: str
    cert: str
    key: str


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A server's listen address on a remote host. If `tls` is None it uses plain HTTP."""

    address: str
    port: int
    tls: ssl.SSLContext | None = None
    files: Files | None = None

    @property
    def here(self) -> str:
        """The address at which the server is reached from its host."""
        return LOOPBACK if self.address in _ALL else self.address

    def opened_by(self, remote: Remote, deadline_s: float) -> Stream | Unreachable | TimedOut:
        """Open a forwarded stream to the server."""
        return remote.forward(self.port, deadline_s=deadline_s, address=self.here)


def ask(remote: Remote, at: Endpoint, path: str, body: bytes | None = None, *, deadline_s: float) -> Fetched:
    """GET `path`, or POST `body` to it. The reported latency excludes connection setup."""
    deadline = Deadline.after(deadline_s)
    if at.here == LOOPBACK and at.tls is None and body is None:
        return _scraped(remote, at, path, deadline)
    fetched = _forwarded(remote, at, path, body, deadline)
    return _by_curl(remote, at, path, body, deadline) if fetched is None else fetched


def ask_for_lines(
    remote: Remote, at: Endpoint, path: str, body: bytes, *, deadline_s: float, silence_s: float
) -> Generator[bytes, None, None]:
    """POST `body` and yield the response's lines. Needs forwarding: there is no curl fallback.

    `silence_s` is the longest allowed pause between chunks. Raises RemoteError or TimeoutError.
    """
    deadline = Deadline.after(deadline_s)
    stream = at.opened_by(remote, min(deadline_s, silence_s))
    if isinstance(stream, Unreachable):
        raise RemoteError(f"port {at.port} of {stream.host}: {stream.reason}: {stream.detail}")
    if isinstance(stream, TimedOut):
        raise TimeoutError(f"port {at.port} of {stream.host} did not respond")
    try:
        spoken = stream
        if at.tls is not None:
            stream.settimeout(min(deadline_s, silence_s))
            spoken = inner = TlsStream(stream, at.tls)
            inner.shake_hands()
        limits = {"deadline_s": deadline.remaining_s(), "silence_s": silence_s}
        yield from post_for_lines(spoken, path, body, host=host_port(at.here, at.port), **limits)
    finally:
        stream.close()


def shown(remote: Remote, at: Endpoint, *, deadline_s: float) -> Shown | None:
    """Return the server's certificate, or None if it could not be read."""
    if at.tls is None:
        return None
    deadline = Deadline.after(deadline_s)
    stream = at.opened_by(remote, deadline_s)
    if isinstance(stream, Unreachable | TimedOut):
        return None
    stream.settimeout(deadline.remaining_s())
    try:
        return TlsStream(stream, at.tls).shake_hands()
    except (RemoteError, TimeoutError):
        return None
    finally:
        stream.close()


def _scraped(remote: Remote, at: Endpoint, path: str, deadline: Deadline) -> Fetched:
    scraper = Scraper(remote, f"http://127.0.0.1:{at.port}{path}")
    try:
        return scraper.fetch(deadline_s=deadline.remaining_s())
    finally:
        scraper.close()


def _forwarded(remote: Remote, at: Endpoint, path: str, body: bytes | None, deadline: Deadline) -> Fetched | None:
    """Returns None if sshd forbids forwarding."""
    stream = at.opened_by(remote, deadline.remaining_s())
    if isinstance(stream, Unreachable):
        if stream.reason is UnreachableReason.FORBIDDEN:
            return None
        return NoPage(stream.detail) if stream.reason is UnreachableReason.REFUSED else stream
    if isinstance(stream, TimedOut):
        return stream
    try:
        return _spoken(stream, at, path, body, deadline)
    except TimeoutError:
        return TimedOut(remote.host.name, deadline.took_s())
    except RemoteError as error:
        return NoPage(str(error))
    finally:
        stream.close()


def _spoken(stream: Stream, at: Endpoint, path: str, body: bytes | None, deadline: Deadline) -> Page:
    stream.settimeout(deadline.remaining_s())
    if at.tls is not None:
        inner = TlsStream(stream, at.tls)
        inner.shake_hands()
        stream = inner
    host, asked = host_port(at.here, at.port), Deadline.after(deadline.remaining_s())
    limits = (asked.remaining_s(), _LIMIT_BYTES)
    if body is None:
        answer = get(stream, path, host=host, deadline_s=limits[0], limit_bytes=limits[1])
    else:
        answer = post(stream, path, body, host=host, deadline_s=limits[0], limit_bytes=limits[1])
    return Page(answer.status, answer.body, Way.FORWARD, asked.took_s())


def _by_curl(remote: Remote, at: Endpoint, path: str, body: bytes | None, deadline: Deadline) -> Fetched:
    outcome = remote.run(_curl_argv(at, path, body, deadline), deadline_s=deadline.remaining_s())
    match outcome:
        case Completed(returncode=126 | 127):
            return NoPage("forwarding is forbidden, and curl is missing")
        case Completed(returncode=28):
            return TimedOut(remote.host.name, deadline.took_s())
        case Completed(returncode=0):
            page, _, told = outcome.stdout.rpartition(b"\n")
            status, before_s, total_s = told.split()
            return Page(int(status), page, Way.CURL, float(total_s) - float(before_s))
        case Completed():
            said = outcome.stderr.decode("utf-8", "replace").strip()
            return NoPage(f"curl exited with {outcome.returncode}: {said[:200]}")
        case Unreachable() | TimedOut():
            return outcome
        case _:
            assert_never(outcome)


def _curl_argv(at: Endpoint, path: str, body: bytes | None, deadline: Deadline) -> tuple[str, ...]:
    """curl times out just before the SSH deadline, so exit code 28 shows that the server is the silent one."""
    most_s = f"{max(0.5, deadline.remaining_s() - 0.3):.1f}"
    scheme = "http" if at.tls is None else "https"
    url = f"{scheme}://{host_port(at.here, at.port)}{path}"
    files = at.files
    options = () if files is None else ("--cacert", files.ca, "--cert", files.cert, "--key", files.key)
    return ("sh", "-c", _CURL, "sh", most_s, url, (body or b"").decode(), *options)
