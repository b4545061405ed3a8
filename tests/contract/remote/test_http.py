"""HTTP requests to a host's loopback, over a forwarded stream or the host's tools."""

import gzip
import io
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.access.kube.dialers import DeadlineStream, is_closed_by_peer
from stressor.access.net.http import HttpError, http_request, read_response
from stressor.access.net.tunnel import FetchedPage, FetchFailed, FetchMethod, Scraper
from stressor.access.ssh.base import Remote, Stream, TimedOut, Unreachable, UnreachableReason
from stressor.base.model.hosts import Host, Transport
from tests.contract.remote.conftest import CountingServer
from tests.measure.probe.api_server import wait_until
from tests.support.sshd import Sshd, free_port, running_sshd

DEADLINE_S = 15.0


def open_stream(remote: Remote, port: int) -> Stream:
    opened = remote.forward(port, deadline_s=DEADLINE_S)
    assert not isinstance(opened, Unreachable | TimedOut), opened
    return opened


def make_url(web: CountingServer, path: str = "/metrics?x=1") -> str:
    return f"http://127.0.0.1:{web.server_address[1]}{path}"


def expect_page(fetched: object) -> FetchedPage:
    assert isinstance(fetched, FetchedPage), fetched
    return fetched


def test_a_stream_carries_requests_one_after_the_other(remote: Remote, web: CountingServer) -> None:
    carrier = open_stream(remote, web.server_address[1])
    for path in ("/one", "/two"):
        answer = http_request(carrier, "GET", path, host="x", deadline_s=DEADLINE_S, limit_bytes=1000)
        assert (answer.status, answer.body) == (200, f"path {path}\n".encode() * 3)
        assert answer.reusable
    carrier.close()
    assert web.accepted == 1


def test_truncated_or_oversized_response_raises(remote: Remote, web: CountingServer) -> None:
    for path, limit in (("/cut", 2000), ("/long", 10)):
        carrier = open_stream(remote, web.server_address[1])
        with pytest.raises(HttpError):
            http_request(carrier, "GET", path, host="x", deadline_s=DEADLINE_S, limit_bytes=limit)
        carrier.close()


def test_a_closed_port_of_the_host_is_refused(remote: Remote) -> None:
    refused = remote.forward(free_port(), deadline_s=DEADLINE_S)
    assert isinstance(refused, Unreachable)
    assert refused.reason is UnreachableReason.REFUSED


def test_scraper_reuses_its_stream(remote: Remote, web: CountingServer) -> None:
    scraper = Scraper(remote, make_url(web))
    for _ in range(3):
        fetched = expect_page(scraper.fetch(deadline_s=DEADLINE_S))
        assert fetched.body == b"path /metrics?x=1\n" * 3
        assert (fetched.status, fetched.method) == (200, FetchMethod.FORWARD)
    scraper.close()
    assert web.accepted == 1


def test_scraper_asks_for_a_compressed_page(remote, web):
    scraper = Scraper(remote, make_url(web, "/compressed"))
    fetched = scraper.fetch(deadline_s=DEADLINE_S)
    scraper.close()
    assert expect_page(fetched).body == b"sent compressed\n"


BAD_COMPRESSED_BODIES = {
    "truncated": (gzip.compress(b"up 1\n")[:-4], "not one complete"),
    "two streams": (gzip.compress(b"up 1\n") * 2, "not one complete"),
    "not compressed": (b"up 1\n", "damaged"),
    "too long when unpacked": (gzip.compress(b"0" * 1001), "longer than 1000 bytes"),
}


@pytest.mark.parametrize(("body", "message"), BAD_COMPRESSED_BODIES.values(), ids=BAD_COMPRESSED_BODIES)
def test_bad_compressed_body_raises(body, message):
    head = f"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: {len(body)}\r\n\r\n"
    with pytest.raises(HttpError, match=message):
        read_response(io.BytesIO(head.encode() + body), limit_bytes=1000)


def test_scrape_of_closed_port_fails(remote: Remote) -> None:
    scraper = Scraper(remote, f"http://127.0.0.1:{free_port()}/metrics")
    assert isinstance(scraper.fetch(deadline_s=DEADLINE_S), FetchFailed)


def test_scraper_rejects_other_schemes_and_https_without_a_ca(remote: Remote) -> None:
    for bad in ("https://127.0.0.1:1/", "file:///etc/passwd"):
        with pytest.raises(ValueError, match=r"not an http|no CA"):
            Scraper(remote, bad)


@pytest.mark.ssh
def test_disabled_forwarding_gives_forbidden(
    transport: Transport, no_forwarding_sshd: Sshd, open_remote: Callable[[Host], Remote], web: CountingServer
) -> None:
    refused = open_remote(no_forwarding_sshd.host(transport)).forward(web.server_address[1], deadline_s=DEADLINE_S)
    assert isinstance(refused, Unreachable)
    assert refused.reason is UnreachableReason.FORBIDDEN


@pytest.mark.ssh
@pytest.mark.parametrize("transport", [Transport.PARAMIKO, Transport.OPENSSH])
def test_idle_tunnel_is_reported_closed_only_after_the_server_closes_it(
    transport: Transport, sshd: Sshd, open_remote: Callable[[Host], Remote]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(DEADLINE_S)
        tunnel = open_remote(sshd.host(transport)).forward(listener.getsockname()[1], deadline_s=DEADLINE_S)
        assert not isinstance(tunnel, Unreachable | TimedOut)
        stream = DeadlineStream(tunnel, DEADLINE_S)
        with listener.accept()[0]:
            assert not is_closed_by_peer(stream)
        wait_until(lambda: is_closed_by_peer(stream))
        stream.close()


@pytest.mark.ssh
@pytest.mark.parametrize(
    ("method", "tools"),
    [
        (FetchMethod.CURL, ("curl", "wget", "bash", "timeout")),
        (FetchMethod.WGET, ("wget", "bash", "timeout")),
        (FetchMethod.BASH, ("bash", "timeout")),
    ],
)
def test_host_tools_are_used_without_forwarding(
    transport: Transport,
    open_remote: Callable[[Host], Remote],
    web: CountingServer,
    tmp_path: Path,
    method: FetchMethod,
    tools: tuple[str, ...],
) -> None:
    tool_path = _make_path_dir(tmp_path / "bin", (*tools, "sh", "env", "cat", "printf"))
    options = ("AllowTcpForwarding no", f"SetEnv PATH={tool_path}")
    with running_sshd(tmp_path / "sshd", *options) as server:
        scraper = Scraper(open_remote(server.host(transport)), make_url(web))
        for _ in range(2):
            fetched = expect_page(scraper.fetch(deadline_s=DEADLINE_S))
            assert (fetched.method, fetched.status) == (method, 200)
            assert fetched.body == b"path /metrics?x=1\n" * 3
        missing = Scraper(open_remote(server.host(transport)), make_url(web, "/missing"))
        answer = missing.fetch(deadline_s=DEADLINE_S)
        assert isinstance(answer, FetchFailed) or expect_page(answer).status == 404
        closed = Scraper(open_remote(server.host(transport)), f"http://127.0.0.1:{free_port()}/")
        assert isinstance(closed.fetch(deadline_s=DEADLINE_S), FetchFailed)


def _make_path_dir(folder: Path, tools: tuple[str, ...]) -> Path:
    folder.mkdir()
    for tool in tools:
        result = next(p for p in (Path("/usr/bin") / tool, Path("/bin") / tool) if p.exists())
        (folder / tool).symlink_to(result)
    return folder


@pytest.mark.ssh
def test_scrape_fails_without_forwarding_or_tools(
    transport: Transport, open_remote: Callable[[Host], Remote], web: CountingServer, tmp_path: Path
) -> None:
    path = _make_path_dir(tmp_path / "bin", ("sh", "env"))
    options = ("AllowTcpForwarding no", f"SetEnv PATH={path}")
    with running_sshd(tmp_path / "sshd", *options) as server:
        fetched = Scraper(open_remote(server.host(transport)), make_url(web)).fetch(deadline_s=DEADLINE_S)
    assert isinstance(fetched, FetchFailed)
