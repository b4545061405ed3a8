"""Reading a kubelet's metrics. The kubelet is a TLS server on loopback, and the host's files are in a folder."""

import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from stressor.access.kube.connection import ApiServerCredentials
from stressor.access.kube.credentials import StaticSource
from stressor.access.kube.dialers import TcpStream
from stressor.access.kube.model import Credential
from stressor.access.ssh.base import Completed
from stressor.base.common.framing import parse_facts
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.safety.kubelet import metrics, parse
from stressor.safety.kubelet.metrics import KubeletMetrics, MetricsUnavailable, build_certificates_query
from tests.support.etcd_tls import write_pki
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.paths import FIXTURE_DIR

PAGE, TOKEN = b"go_memstats_alloc_bytes_total 7\n", "Bearer secret"


def read_node_config(name, *flags):
    text = (FIXTURE_DIR / "node_config" / f"{name}.txt").read_text()
    return text.replace("\nword:11=--", "".join(f"\nword:11={flag}" for flag in flags) + "\nword:11=--", 1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.tokens.append(self.headers["Authorization"])
        self.send_response(self.server.status)
        self.send_header("Content-Length", str(len(PAGE)))
        self.end_headers()
        self.wfile.write(PAGE)

    def log_message(self, *_):
        """Keep the test's output clean."""


class Kubelet(HTTPServer):
    """`clients` has the certificate, or None, of each client that completed the handshake."""

    def __init__(self, pki):
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_verify_locations(pki / "ca.crt")
        self.tls.verify_mode = ssl.CERT_OPTIONAL
        self.tls.load_cert_chain(pki / "server.crt", pki / "server.key")
        self.status, self.tokens, self.clients = 200, [], []
        super().__init__(("127.0.0.1", 0), Handler)

    def get_request(self):
        connection, peer = self.socket.accept()
        connection.settimeout(5)
        connection = self.tls.wrap_socket(connection, server_side=True)
        self.clients.append(connection.getpeercert())
        return connection, peer


class Node(FakeRemote):
    """Runs the script for the certificates on this machine, and forwards to the imitated kubelet only."""

    def __init__(self, pki, kubelet):
        self.pki, self.kubelet, self.api = pki, kubelet, MemoryApi()
        self.machine = FakeHost(Host("w1", ()), {("sh",): self.answer})
        super().__init__(self.machine)
        self.api.add_node("w1")
        self.api.denied.add(("get", "nodes/proxy"))
        client_pem = (pki / "client.crt").read_bytes() + (pki / "client.key").read_bytes()
        self.credentials = ApiServerCredentials(StaticSource(Credential(TOKEN, client_pem)), None, "")
        servers = SimpleNamespace(load_identity=lambda: (None, self.credentials), get_endpoint_target=lambda: None)
        self.reader = KubeletMetrics(self, servers, FakeKube(self.api), threading.Event())

    def answer(self, argv, _stdin):
        if argv == parse.build_node_config_command():
            return Completed(0, read_node_config("kubeadm", f"--cert-dir={self.pki}").encode(), b"", 0.0)
        return Completed(0, subprocess.run(argv, capture_output=True, check=True).stdout, b"", 0.0)

    def forward(self, port, *, deadline_s, address):
        if not self.machine.forwards:
            return super().forward(port, deadline_s=deadline_s)
        assert (address, port) == ("127.0.0.1", 10250)
        return TcpStream(socket.create_connection(self.kubelet.server_address, deadline_s))

    def write_file(self, name, *parts):
        (self.pki / name).write_text("".join((self.pki / part).read_text() for part in parts))


@pytest.fixture
def node(tmp_path):
    pki = write_pki(tmp_path)
    with Kubelet(pki) as kubelet:
        thread = threading.Thread(target=kubelet.serve_forever, args=(0.01,))
        thread.start()
        node = Node(pki, kubelet)
        node.write_file("kubelet.crt", "server.crt", "ca.crt")
        yield node
        kubelet.shutdown()
        thread.join()


def test_the_port_gets_the_identity_and_the_host_is_asked_only_once(node):
    assert [node.reader.fetch_page(), node.reader.fetch_page()] == [PAGE, PAGE]
    assert (node.kubelet.tokens, len(node.machine.calls)) == ([TOKEN, TOKEN], 2)
    assert node.kubelet.clients[0]["subject"] == ((("commonName", "client"),),)
    assert not any("secret" in word for argv in node.machine.calls for word in argv)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_i11_another_certificate_of_the_same_ca_gets_no_credential(node, version):
    node.kubelet.tls.maximum_version = version
    node.write_file("kubelet.crt", "client.crt", "ca.crt")
    with pytest.raises(MetricsUnavailable, match="does not show the kubelet's certificate"):
        node.reader.fetch_page()
    node.kubelet.shutdown()
    assert (node.kubelet.tokens, node.kubelet.clients) == ([], [])


@pytest.mark.parametrize("parts", [("server.crt", "server.key"), ("server.key", "server.crt"), ("cut", "server.key")])
def test_no_private_key_leaves_the_host(node, parts):
    certificate = (node.pki / "server.crt").read_text().splitlines()
    (node.pki / "cut").write_text("\n".join(certificate[:-1]) + "\n")
    node.write_file("both.pem", *parts)
    output = node.answer(build_certificates_query((str(node.pki / "both.pem"),)).argv, b"").stdout.decode()
    assert certificate[1] in output
    assert (node.pki / "server.key").read_text().splitlines()[1] not in output


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (lambda node: node.api.denied.add(("get", "nodes/metrics")), "not allowed to get nodes/metrics"),
        (lambda node: (node.pki / "kubelet.crt").unlink(), "certificate is in none of"),
        (lambda node: setattr(node.machine, "forwards", False), "forbids TCP forwarding"),
        (lambda node: setattr(node.credentials, "headers", (("Impersonate-User", "u"),)), "impersonates"),
    ],
)
def test_without_a_safe_route_nothing_is_sent(node, change, problem):
    change(node)
    with pytest.raises(MetricsUnavailable, match=problem):
        node.reader.fetch_page()
    assert not node.kubelet.clients


@pytest.mark.parametrize(("status", "is_unavailable"), [(401, True), (403, True), (500, False)])
def test_i11_only_a_denial_makes_the_metrics_unavailable(node, status, is_unavailable):
    node.kubelet.status = status
    with pytest.raises(RemoteError, match=f"HTTP {status}") as raised:
        node.reader.fetch_page()
    assert isinstance(raised.value, MetricsUnavailable) is is_unavailable


@pytest.mark.parametrize(("status", "page", "tokens"), [(200, b"proxied", []), (503, PAGE, [TOKEN])])
def test_the_proxy_is_used_where_it_is_allowed_and_works(node, monkeypatch, status, page, tokens):
    node.api.denied.clear()
    answers = {"/api/v1/nodes/w1/proxy/metrics": (status, b"proxied")}
    monkeypatch.setattr(metrics, "fetch_path", lambda _target, path, **_: answers[path])
    assert (node.reader.fetch_page(), node.kubelet.tokens) == (page, tokens)


def test_i3_no_command_starts_after_a_stop(node):
    node.reader.halted.set()
    with pytest.raises(RemoteError, match="stopped"):
        node.reader.fetch_page()
    assert not node.machine.calls


@pytest.mark.parametrize(
    ("name", "flags", "path"),
    [
        ("kubeadm", (), "/var/lib/kubelet/pki/kubelet.crt"),
        ("kubeadm", (), "/var/lib/kubelet/pki/kubelet-server-current.pem"),
        ("kubeadm", ("--tls-cert-file=/etc/own.crt",), "/etc/own.crt"),
        ("rke2", (), "/var/lib/rancher/rke2/agent/serving-kubelet.crt"),
        ("k3s", (), "/var/lib/rancher/k3s/agent/serving-kubelet.crt"),
    ],
)
def test_the_certificate_is_looked_for_where_each_distribution_has_it(name, flags, path):
    server = parse.parse_kubelet_server(parse_facts(parse.SCRIPT_NAME, read_node_config(name, *flags)))
    assert path in server.certificate_paths


def test_the_configuration_file_may_move_the_port_and_the_certificate():
    settings = "\ntext=/var/lib/kubelet/config.yaml:".join(
        ("", "port: 10260", "address: 10.0.0.7", "tlsCertFile: a.crt")
    )
    text = read_node_config("kubeadm").replace("rotateCertificates: true", f"rotateCertificates: true{settings}")
    server = parse.parse_kubelet_server(parse_facts(parse.SCRIPT_NAME, text))
    assert server == parse.KubeletServer("10.0.0.7", 10260, ("/var/lib/kubelet/a.crt",))
