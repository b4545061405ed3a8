"""The Prometheus client, over real loopback sockets."""

import contextlib
import socket
import ssl
import threading
import time
from pathlib import Path

import pytest

from stressor.access.net.client import MAX_RESPONSE_BYTES
from stressor.access.prometheus.client import create_prometheus_client
from stressor.base.errors import ConfigError, RemoteError
from tests.contract.kube.test_kube_client import ANSWER_S, SOON_S, repeat_send
from tests.contract.kube.test_readyz import GOOD, OTHER_NAME, respond_with, serve_tls
from tests.support.fake_prometheus import FakePrometheus, load_recorded_response, serve_prometheus

QUERY = {"query": 'up{a="ä & b"}'}
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def write_file(path: Path, text: bytes) -> Path:
    path.write_bytes(text)
    return path


def test_query_and_token_arrive_unchanged(tmp_path: Path) -> None:
    token = write_file(tmp_path / "token", b"s3cret\n")
    with serve_prometheus(FakePrometheus({QUERY["query"]: (200, load_recorded_response("scalar"))})) as fake:
        server = create_prometheus_client(f"{fake.url}/proxy/", token)
        answer = server.request("/api/v1/query", QUERY, ANSWER_S)
    assert (answer.status, answer.body) == (200, load_recorded_response("scalar"))
    assert fake.requests == [("/proxy/api/v1/query", QUERY)]
    assert fake.authorizations == ["Bearer s3cret"]
    assert "s3cret" not in repr(server)


def test_a_redirect_is_not_followed_with_the_token(tmp_path: Path) -> None:
    token = write_file(tmp_path / "token", b"s3cret")
    with serve_prometheus(FakePrometheus({QUERY["query"]: (302, b"")})) as fake:
        assert create_prometheus_client(fake.url, token).request("/x", QUERY, ANSWER_S).status == 302
    assert len(fake.requests) == 1


def test_oversized_response_raises() -> None:
    with (
        serve_prometheus(FakePrometheus({QUERY["query"]: (200, b" " * (MAX_RESPONSE_BYTES + 1))})) as fake,
        pytest.raises(RemoteError, match="longer than"),
    ):
        create_prometheus_client(fake.url).request("/x", QUERY, 5.0)


def test_trickling_server_times_out() -> None:
    """Each byte arrives in time, but the response never completes."""
    listener = socket.create_server(("127.0.0.1", 0))

    def trickle() -> None:
        peer, _ = listener.accept()
        with peer, contextlib.suppress(OSError):
            repeat_send(lambda: peer.sendall(b"H"))

    threading.Thread(target=trickle, daemon=True).start()
    began_s = time.monotonic()
    with pytest.raises(RemoteError, match=r"did not respond within 0\.05 s"):
        create_prometheus_client(f"http://127.0.0.1:{listener.getsockname()[1]}").request("/x", QUERY, 0.05)
    assert time.monotonic() - began_s < SOON_S
    listener.close()


def test_refused_connection_error_names_address() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    with pytest.raises(RemoteError, match=f"127.0.0.1:{port}: Connection refused"):
        create_prometheus_client(f"http://127.0.0.1:{port}").request("/x", QUERY, 1.0)


def test_token_is_sent_only_to_trusted_server(tmp_path: Path) -> None:
    token = write_file(tmp_path / "token", b"s3cret")
    authority = write_file(tmp_path / "ca.pem", GOOD.certificate)
    seen: list[bytes] = []

    def answer(stream: ssl.SSLSocket) -> None:
        seen.append(stream.recv(4096))
        stream.sendall(OK)

    with serve_tls(GOOD, tmp_path, answer) as url:
        assert create_prometheus_client(url, token, authority).request("/x", QUERY, ANSWER_S).body == b"ok"
        with pytest.raises(RemoteError, match=r"not trusted: self-signed certificate.*--ca-file"):
            create_prometheus_client(url, token).request("/x", QUERY, ANSWER_S)
    assert len(seen) == 1
    assert b"\r\nAuthorization: Bearer s3cret\r\n" in seen[0]


def test_certificate_for_other_name_is_rejected(tmp_path: Path) -> None:
    authority = write_file(tmp_path / "ca.pem", OTHER_NAME.certificate)
    with serve_tls(OTHER_NAME, tmp_path, respond_with(OK)) as url, pytest.raises(RemoteError, match="mismatch"):
        create_prometheus_client(url, None, authority).request("/x", QUERY, ANSWER_S)


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("prometheus:9090", "write it like https://"),
        ("ftp://a", "write it like https://"),
        ("http://a:99999", "not a valid URL"),
        ("http://[::1", "not a valid URL"),
        ("http://a/b c", "write it like"),
        ("https://me:s3cret@a", "must not contain credentials"),
        ("https://a/?x=1", "must not contain a query"),
        ("http://192.0.2.1:9090", "use https://"),
    ],
)
def test_invalid_url_is_refused(tmp_path: Path, url: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason) as caught:
        create_prometheus_client(url, write_file(tmp_path / "token", b"t"))
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize("text", [b"", b"two s3crets", b"s3cret\xff", b"a\r\nX: s3cret"])
def test_invalid_token_is_refused_and_not_printed(tmp_path: Path, text: bytes) -> None:
    with pytest.raises(ConfigError, match="is not a valid token") as caught:
        create_prometheus_client("http://127.0.0.1", write_file(tmp_path / "token", text))
    assert "s3cret" not in str(caught.value)


def test_missing_files_are_named_in_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="--token-file: No such file"):
        create_prometheus_client("http://127.0.0.1", tmp_path / "token")
    with pytest.raises(ConfigError, match=r"--ca-file .*ca.pem: cannot load PEM"):
        create_prometheus_client("https://127.0.0.1", None, tmp_path / "ca.pem")
