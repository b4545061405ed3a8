"""The parts of the access profiles that need no running lab."""

import base64
import json
import ssl
import threading
from contextlib import contextmanager
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import yaml
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from stressor.lab import paths as lab_paths
from stressor.lab.access import certificates, etcd_tls, rancher_proxy, token_plugin
from stressor.lab.errors import LabRefused
from stressor.lab.presets import PROFILES, Flavour, ProfileName, get_base_profile, get_layout
from stressor.lab.up import LabSpec, bring_up


def test_an_access_profile_has_the_hosts_of_its_base():
    based = [name for name in ProfileName if get_base_profile(name) != name]
    assert based == ["bastion", "rancher", "exec-plugin", "managed", "in-use", "etcd-tls"]
    assert {PROFILES[name].list_hosts(3) for name in based} == {PROFILES[ProfileName.STOCK].list_hosts(3)}


def test_a_flavour_that_the_profile_cannot_have_is_refused_before_anything_starts(tmp_path):
    paths = lab_paths.resolve_lab_paths({"STRESSOR_STATE": str(tmp_path), "STRESSOR_CACHE": str(tmp_path)})
    with pytest.raises(LabRefused, match="needs --flavour kubeadm"):
        bring_up(paths, LabSpec(flavour=Flavour.SYSTEMD, profile=ProfileName.ETCD_TLS), print)
    assert list(tmp_path.iterdir()) == []


def test_etcd_keeps_no_plain_metrics_url_and_gets_a_proxy():
    member = {"command": ["etcd", "--listen-metrics-urls=http://127.0.0.1:2381"], "livenessProbe": {}}
    pod = {"spec": {"containers": [{**member, "image": "i", "imagePullPolicy": "Never", "volumeMounts": []}]}}
    converted = etcd_tls.convert_manifest(yaml.safe_dump(pod), "10.0.0.1", get_layout("kubeadm"))
    etcd, proxy = yaml.safe_load(converted)["spec"]["containers"]
    assert etcd["command"] == ["etcd", "--listen-metrics-urls=https://10.0.0.1:9978"]
    assert "livenessProbe" not in etcd
    assert proxy["command"][:3] == ["etcd", "grpc-proxy", "start"]


def test_a_token_ends_when_the_api_servers_leeway_does():
    key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    payload, _, signature = token_plugin.sign_token(pem, "uid", 1000).encode().rpartition(b".")
    key.public_key().verify(base64.urlsafe_b64decode(signature + b"=="), payload, padding.PKCS1v15(), hashes.SHA256())
    claims = json.loads(base64.urlsafe_b64decode(payload.split(b".")[1] + b"=="))
    assert claims["exp"] + 60 == 1020


class EchoHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{self.path} {self.headers.get('Authorization')}".encode())


@contextmanager
def serve(server):
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield server.server_address
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@pytest.mark.parametrize(
    ("path", "token", "status"),
    [("/k8s/clusters/c-m-lab/api?x=1", "t", 200), ("/k8s/clusters/c-m-lab/api", "other", 401), ("/api", "t", 404)],
)
def test_the_proxy_needs_its_token_and_prefix_and_forwards_neither(tmp_path, path, token, status):
    authority = certificates.create_authority("test")
    issued = certificates.issue_certificate(authority, "127.0.0.1")
    for name in (rancher_proxy.SERVER_FILE, rancher_proxy.UPSTREAM_LOGIN_FILE):
        (tmp_path / name).write_text(issued.certificate + issued.key)
    (tmp_path / rancher_proxy.UPSTREAM_CA_FILE).write_text(authority.certificate)
    (tmp_path / rancher_proxy.TOKEN_FILE).write_text("t")
    upstream, tls = HTTPServer(("127.0.0.1", 0), EchoHandler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / rancher_proxy.SERVER_FILE)
    upstream.socket = tls.wrap_socket(upstream.socket, server_side=True)
    with serve(upstream) as target, serve(rancher_proxy.ProxyServer(tmp_path, ("127.0.0.1", 0), target)) as address:
        client = HTTPSConnection(*address, timeout=10, context=ssl.create_default_context(cadata=authority.certificate))
        client.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        response = client.getresponse()
        body = response.read()
        client.close()
    assert (response.status, body == b"/api?x=1 None") == (status, status == 200)
