"""Discovery on imitations of each distribution's etcd process, written after their sources."""

from dataclasses import replace

import pytest

from stressor.base.model.hosts import Role
from stressor.safety.discovery.analysis import list_metrics_urls
from stressor.safety.discovery.collector import discover_host
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.probes.flags import parse_etcd_args
from tests.safety.discovery.hosts import BYSTANDER, ImitatedHost, Process
from tests.support.etcd_tls import serve_metrics, write_pki
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

KUBEADM = ("manifest=/etc/kubernetes/manifests/etcd.yaml",)


def get_listen_url(server):
    return server.url.removesuffix("/metrics")


def test_kubeadm(tmp_path):
    with serve_metrics(None) as server:
        argv = ("etcd", f"--data-dir={tmp_path}", f"--listen-metrics-urls={get_listen_url(server)}")
        result = discover_host(ImitatedHost(Process(argv, (server.port,)), installation=KUBEADM))
    assert result == HostDiscovery(
        EtcdStatus.RUNNING, Distro.KUBEADM, server.url, None, None, None, str(tmp_path), 1.0, True
    )


def test_kubespray_serves_metrics_on_the_client_port(tmp_path):
    with serve_metrics(write_pki(tmp_path)) as server:
        env = {
            "DATA_DIR": tmp_path,
            "ELECTION_TIMEOUT": 5000,
            "LISTEN_CLIENT_URLS": f"https://127.0.0.2:{server.port},{get_listen_url(server)}",
            "TRUSTED_CA_FILE": tmp_path / "ca.crt",
            "CERT_FILE": tmp_path / "server.crt",
            "KEY_FILE": tmp_path / "server.key",
        }
        lines = [f"ETCD_{name}={value}" for name, value in env.items()]
        process = Process(("etcd",), (server.port,), lines, cgroup="/system.slice/etcd.service")
        result = discover_host(ImitatedHost(process))
    assert (result.distro, result.metrics_url, result.election_timeout_s) == (Distro.SYSTEMD, server.url, 5.0)
    assert (result.ca_file, result.key_file) == (f"{tmp_path}/ca.crt", f"{tmp_path}/client.key")


def test_openshift_uses_the_peer_certificate_and_ignores_the_proxy(tmp_path):
    with serve_metrics(write_pki(tmp_path)) as server:
        for suffix in ("crt", "key"):
            (tmp_path / f"client.{suffix}").rename(tmp_path / f"peer.{suffix}")
        # The server rejects `other` as a client.
        files = {"trusted-ca": "ca.crt", "cert": "other.crt", "key": "other.key"}
        files |= {"peer-cert": "peer.crt", "peer-key": "peer.key"}
        argv = ["etcd", f"--listen-metrics-urls=https://0.0.0.0:{server.port}"]
        argv += [f"--{flag}-file={tmp_path}/{name}" for flag, name in files.items()]
        env = (f"ETCD_DATA_DIR={tmp_path}", "ETCD_ELECTION_TIMEOUT=2500")
        processes = (Process(("etcd", "grpc-proxy", "start"), (9979,), env), Process(argv, (server.port,), env))
        result = discover_host(ImitatedHost(*processes, installation=("os=OPENSHIFT_VERSION=4.20",)))
    assert (result.distro, result.metrics_url, result.election_timeout_s) == (Distro.OPENSHIFT, server.url, 2.5)
    assert result.cert_file == f"{tmp_path}/peer.crt"


@pytest.mark.parametrize("distro", [Distro.RKE2, Distro.K3S])
def test_rke2_and_k3s_are_read_from_the_configuration_file(tmp_path, distro):
    data_dir = tmp_path / "server/db/etcd"
    data_dir.mkdir(parents=True)
    with serve_metrics(None, "::1") as server:
        config = f"data-dir: {data_dir}\nelection-timeout: 5000\nlisten-metrics-urls: {get_listen_url(server)}\n"
        (data_dir / "config").write_text(config)
        process = Process(("etcd", f"--config-file={data_dir}/config"), (server.port,))
        if distro is Distro.K3S:
            process = Process(("k3s server",), (server.port,), exe=f"{tmp_path}/data/0a1b/bin/k3s")
        manifest = "manifest=/var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml"
        result = discover_host(ImitatedHost(process, installation=(manifest,) if distro is Distro.RKE2 else ()))
    assert result == HostDiscovery(EtcdStatus.RUNNING, distro, server.url, None, None, None, str(data_dir), 5.0, True)


@pytest.mark.parametrize("fault", ["another process holds the port", "the response is not etcd's"])
def test_i11_a_url_that_does_not_serve_the_member_is_not_used(tmp_path, fault):
    with serve_metrics(None) as server:
        holds_port = "response" in fault
        server.body = b"up 1\n" if holds_port else server.body
        argv = ("etcd", f"--data-dir={tmp_path}", f"--listen-metrics-urls={get_listen_url(server)}")
        result = discover_host(ImitatedHost(Process(argv, (server.port,) if holds_port else ())))
    assert (result.etcd, result.metrics_url, result.data_dir) == (EtcdStatus.RUNNING, None, str(tmp_path))
    assert result.problem


def test_the_inventory_url_selects_one_of_two_members():
    with serve_metrics(None) as server:
        main = Process(("etcd", "--election-timeout=5000"), (2379,))
        events = Process(("etcd", "--election-timeout=700"), (server.port,))
        result = discover_host(ImitatedHost(main, events, host=replace(BYSTANDER, etcd_metrics_url=server.url)))
    assert (result.metrics_url, result.election_timeout_s) == (server.url, 0.7)


def test_no_etcd_differs_from_unknown(tmp_path):
    in_pod = Process(("etcd",), network="pod")
    node = replace(BYSTANDER, roles=frozenset({Role.WORKER}))
    for remote in (ImitatedHost(), ImitatedHost(in_pod, host=node)):
        assert discover_host(remote, previous_data_dir=str(tmp_path / "gone")).etcd is EtcdStatus.ABSENT
    faulty = (FakeRemote(FakeHost(BYSTANDER, fault=fault)) for fault in FakeFault)
    for remote in (ImitatedHost(user=""), ImitatedHost(in_pod), *faulty):
        result = discover_host(remote)
        assert (result.etcd, bool(result.problem)) == (EtcdStatus.UNKNOWN, True)


def test_a_member_with_a_manifest_or_a_database_is_stopped_and_not_absent(tmp_path):
    (tmp_path / "member/snap").mkdir(parents=True)
    (tmp_path / "member/snap/db").touch()
    assert discover_host(ImitatedHost(), previous_data_dir=str(tmp_path)).etcd is EtcdStatus.STOPPED
    assert discover_host(ImitatedHost(installation=KUBEADM)).etcd is EtcdStatus.STOPPED


def test_a_metrics_port_is_preferred_then_plain_http_then_loopback():
    metrics = "--listen-metrics-urls=https://192.0.2.1:9978,http://192.0.2.1:2381,http://[::1]:2381"
    flags = parse_etcd_args((metrics, "--listen-client-urls=http://127.0.0.1:2379,unixs://192.0.2.1:0"))
    assert [url.removesuffix("/metrics") for url in list_metrics_urls(flags, frozenset({2379, 2381, 9978}))] == [
        "http://[::1]:2381",
        "http://192.0.2.1:2381",
        "https://192.0.2.1:9978",
        "http://127.0.0.1:2379",
    ]
