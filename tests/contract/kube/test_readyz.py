"""/readyz over real TLS on loopback: verified, and bounded by the wall clock."""

import base64
import datetime
import ipaddress
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from stressor.access.kube.apiserver import HealthProbe, ReadyzResponse
from stressor.access.kube.connection import ApiServerCredentials, ApiTarget, load_credentials
from stressor.access.kube.model import KubeLogin
from stressor.base.errors import KubeError
from tests.contract.kube.test_kube_client import ANSWER_S, LONG_S, SOON_S, read_request, repeat_send

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
BAD = b"HTTP/1.1 500 Oops\r\nContent-Length: 15\r\n\r\n[-]etcd failed\n"


@dataclass(frozen=True)
class KeyPair:
    """A self-signed certificate that is its own CA, and its key, as PEM."""

    certificate: bytes
    key: bytes


def make_key_pair(*names: x509.GeneralName) -> KeyPair:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test")])
    now = datetime.datetime.now(datetime.UTC)
    built = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    pkcs8, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return KeyPair(built.public_bytes(pem), key.private_bytes(pem, pkcs8, plain))


LOOPBACK = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
GOOD = make_key_pair(LOOPBACK, x509.DNSName("localhost"))
OTHER_NAME = make_key_pair(x509.DNSName("api.example"))


@contextmanager
def serve_tls(identity: KeyPair, tmp_path: Path, respond: Callable[[ssl.SSLSocket], None]) -> Iterator[str]:
    """A TLS server on loopback; its https URL."""
    both = tmp_path / "server.pem"
    both.write_bytes(identity.certificate + identity.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(both)
    listener = socket.create_server(("127.0.0.1", 0))

    def serve(plain: socket.socket) -> None:
        try:
            plain.settimeout(LONG_S)
            with context.wrap_socket(plain, server_side=True) as stream:
                respond(stream)
        except OSError:
            plain.close()

    def accept() -> None:
        while True:
            try:
                plain, _ = listener.accept()
            except OSError:
                return
            threading.Thread(target=serve, args=(plain,), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    try:
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"
    finally:
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()


def login(authority: KeyPair, *, server: str = "https://127.0.0.1:6443", **more: Any) -> KubeLogin:
    """Build a login that trusts `authority`. `more` adds `user` and `cluster` fields."""
    data = base64.b64encode(authority.certificate).decode()
    cluster = {"server": server, "certificate-authority-data": data, **more.get("cluster", {})}
    return KubeLogin(
        {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": more.get("user", {})}],
        },
        "context c of k",
    )


def fetch_readyz(url: str, credentials: ApiServerCredentials, deadline_s: float) -> ReadyzResponse:
    return HealthProbe(ApiTarget(url, credentials)).fetch_readyz(deadline_s)


def respond_with(text: bytes) -> Callable[[ssl.SSLSocket], None]:
    def answer(stream: ssl.SSLSocket) -> None:
        read_request(stream)
        stream.sendall(text)

    return answer


def test_status_body_and_duration_are_returned(tmp_path: Path) -> None:
    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, respond_with(OK)) as url:
        status, body, took_s = fetch_readyz(url, server_credentials, ANSWER_S)
    assert (status, body) == (200, b"ok")
    assert 0 < took_s < ANSWER_S


def test_unready_status_is_returned_not_raised(tmp_path: Path) -> None:
    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, respond_with(BAD)) as url:
        assert fetch_readyz(url, server_credentials, ANSWER_S)[:2] == (500, b"[-]etcd failed\n")


def test_a_body_that_comes_after_its_headers_is_read(tmp_path: Path) -> None:
    """The server sends `Connection: close`, as requested."""

    def answer(stream: ssl.SSLSocket) -> None:
        read_request(stream)
        stream.sendall(b"HTTP/1.1 500 Oops\r\nConnection: close\r\nContent-Length: 15\r\n\r\n")
        stream.sendall(b"[-]etcd failed\n")

    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, answer) as url:
        assert fetch_readyz(url, server_credentials, ANSWER_S)[:2] == (500, b"[-]etcd failed\n")


def test_a_certificate_of_another_ca_is_refused(tmp_path: Path) -> None:
    server_credentials = load_credentials(login(make_key_pair(LOOPBACK)))
    with serve_tls(GOOD, tmp_path, respond_with(OK)) as url, pytest.raises(KubeError, match="CERTIFICATE"):
        fetch_readyz(url, server_credentials, ANSWER_S)


def test_a_certificate_without_the_address_must_carry_the_clusters_name(tmp_path: Path) -> None:
    with serve_tls(OTHER_NAME, tmp_path, respond_with(OK)) as url:
        known = load_credentials(login(OTHER_NAME, server="https://api.example:6443"))
        assert fetch_readyz(url, known, ANSWER_S).status == 200
        unknown = load_credentials(login(OTHER_NAME, server="https://db.example:6443"))
        with pytest.raises(KubeError, match="CERTIFICATE"):
            fetch_readyz(url, unknown, ANSWER_S)


def test_tls_server_name_is_the_only_accepted_name(tmp_path: Path) -> None:
    fixed: Any = {"cluster": {"tls-server-name": "api.example"}}
    server_credentials = load_credentials(login(OTHER_NAME, **fixed))
    with serve_tls(OTHER_NAME, tmp_path, respond_with(OK)) as url:
        assert fetch_readyz(url, server_credentials, ANSWER_S).status == 200
    wrong = load_credentials(login(GOOD, **fixed))
    with serve_tls(GOOD, tmp_path, respond_with(OK)) as url, pytest.raises(KubeError, match="CERTIFICATE"):
        fetch_readyz(url, wrong, ANSWER_S)


def test_token_and_client_certificate_are_used(tmp_path: Path) -> None:
    requests: list[bytes] = []

    def listen(stream: ssl.SSLSocket) -> None:
        requests.append(read_request(stream))
        stream.sendall(OK)

    encoded = {
        "client-certificate-data": base64.b64encode(GOOD.certificate).decode(),
        "client-key-data": base64.b64encode(GOOD.key).decode(),
        "token": "open",
    }
    server_credentials = load_credentials(login(GOOD, user=encoded))
    with serve_tls(GOOD, tmp_path, listen) as url:
        fetch_readyz(url, server_credentials, ANSWER_S)
    assert requests[0].startswith(b"GET /readyz HTTP/1.1\r\n")
    assert b"\r\nAuthorization: Bearer open\r\n" in requests[0]


def trickle_headers(stream: ssl.SSLSocket) -> None:
    read_request(stream)
    repeat_send(lambda: stream.sendall(b"H"))


def trickle_body(stream: ssl.SSLSocket) -> None:
    read_request(stream)
    stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n")
    repeat_send(lambda: stream.sendall(b"H"))


def keep_silent(stream: ssl.SSLSocket) -> None:
    read_request(stream)
    stream.recv(1)


@pytest.mark.parametrize("answer", [trickle_headers, trickle_body, keep_silent])
def test_no_complete_answer_within_the_deadline_is_an_error(
    tmp_path: Path, answer: Callable[[ssl.SSLSocket], None]
) -> None:
    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, answer) as url:
        started_s = time.monotonic()
        with pytest.raises(KubeError, match=r"/readyz: .*deadline 0\.2 s"):
            fetch_readyz(url, server_credentials, 0.2)
        assert time.monotonic() - started_s < SOON_S


def test_missing_tls_handshake_times_out(tmp_path: Path) -> None:
    server_credentials = load_credentials(login(GOOD))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        started_s = time.monotonic()
        with pytest.raises(KubeError, match="timed out"):
            fetch_readyz(f"https://127.0.0.1:{listener.getsockname()[1]}", server_credentials, 0.2)
        assert time.monotonic() - started_s < SOON_S


@pytest.mark.parametrize("text", [b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok", b"SSH-2.0-x\r\n", b""])
def test_malformed_response_is_an_error(tmp_path: Path, text: bytes) -> None:
    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, respond_with(text)) as url, pytest.raises(KubeError):
        fetch_readyz(url, server_credentials, 1.0)


@pytest.mark.parametrize("url", ["http://127.0.0.1:1", "127.0.0.1:6443", "https://"])
def test_non_https_url_is_rejected(tmp_path: Path, url: str) -> None:
    with pytest.raises(KubeError, match="not an https"):
        fetch_readyz(url, load_credentials(login(GOOD)), 1.0)


def test_insecure_skip_tls_verify_is_refused(tmp_path: Path) -> None:
    kube_login = login(GOOD, cluster={"insecure-skip-tls-verify": True})
    with pytest.raises(KubeError, match="set certificate-authority instead"):
        load_credentials(kube_login)


@pytest.mark.parametrize("document", [{}, {"clusters": []}, {"clusters": [{"cluster": {}}]}])
def test_unusable_login_is_named_in_the_error(document: dict[str, object]) -> None:
    with pytest.raises(KubeError, match="context c of k cannot be used"):
        load_credentials(KubeLogin(document, "context c of k"))


def test_authority_and_token_are_read_from_their_files(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_bytes(GOOD.certificate)
    (tmp_path / "token").write_text("open\n")
    by_file = {"certificate-authority-data": None, "certificate-authority": str(tmp_path / "ca.pem")}
    server_credentials = load_credentials(login(GOOD, cluster=by_file, user={"tokenFile": str(tmp_path / "token")}))
    assert server_credentials.source.get_credential(0.0).authorization == "Bearer open"
    with serve_tls(GOOD, tmp_path, respond_with(OK)) as url:
        assert fetch_readyz(url, server_credentials, ANSWER_S).status == 200


def test_the_probe_names_stressor_as_its_user_agent(tmp_path):
    requests = []

    def answer(stream):
        requests.append(read_request(stream))
        stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    with serve_tls(GOOD, tmp_path, answer) as url:
        fetch_readyz(url, load_credentials(login(GOOD)), ANSWER_S)
    assert b"\r\nUser-Agent: stressor/" in requests[0]
