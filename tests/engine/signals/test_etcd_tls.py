"""Scrapes of etcd over TLS, on another address and on IPv6 loopback."""

from contextlib import closing

import pytest

from stressor.access.net.tunnel import FetchedPage, FetchFailed, FetchMethod, Scraper, TlsFilePaths, load_tls_context
from stressor.access.ssh.base import TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Route, Transport
from tests.support.etcd_tls import METRICS, serve_metrics, write_pki

HOST = Host("cp1", (Route("127.0.0.1"),), transport=Transport.LOCAL)


class RemoteWithoutForwarding(LocalRemote):
    def forward(self, port, *, deadline_s, address=""):
        return Unreachable("cp1", UnreachableReason.FORBIDDEN, "administratively prohibited")


def list_files(pki, ca="ca", client="client"):
    return TlsFilePaths(f"{pki}/{ca}.crt", f"{pki}/{client}.crt", f"{pki}/{client}.key")


@pytest.mark.parametrize("address", ["127.0.0.2", "::1"])
@pytest.mark.parametrize("has_tls", [True, False])
def test_i10_scrapes_share_one_connection(tmp_path, address, has_tls):
    with (
        serve_metrics(write_pki(tmp_path) if has_tls else None, address) as server,
        closing(Scraper(LocalRemote(HOST), server.url, list_files(tmp_path))) as scraper,
    ):
        assert [scraper.fetch(deadline_s=5).body for _ in range(3)] == [METRICS] * 3
        assert server.connections == 1


@pytest.mark.parametrize("names", [{"ca": "other"}, {"client": "other"}, {"client": "missing"}])
@pytest.mark.parametrize("remote", [LocalRemote(HOST), RemoteWithoutForwarding(HOST)], ids=["tunnel", "curl"])
def test_a_wrong_ca_or_client_certificate_fails(tmp_path, names, remote):
    with serve_metrics(write_pki(tmp_path)) as server:
        result = Scraper(remote, server.url, list_files(tmp_path, **names)).fetch(deadline_s=5)
    assert isinstance(result, FetchFailed)


def test_curl_reads_tls_metrics_if_forwarding_is_forbidden(tmp_path):
    with serve_metrics(write_pki(tmp_path), "::1") as server:
        page = Scraper(RemoteWithoutForwarding(HOST), server.url, list_files(tmp_path)).fetch(deadline_s=5)
    assert isinstance(page, FetchedPage)
    assert (page.body, page.method) == (METRICS, FetchMethod.CURL)


def test_a_partly_read_key_is_in_no_result(tmp_path):
    class SlowRemote(LocalRemote):
        def run(self, argv, *, deadline_s, stdin=b""):
            return TimedOut("cp1", 1.0, super().run(argv, deadline_s=deadline_s).stdout)

    assert load_tls_context(SlowRemote(HOST), list_files(write_pki(tmp_path)), deadline_s=5) == TimedOut("cp1", 1.0)
