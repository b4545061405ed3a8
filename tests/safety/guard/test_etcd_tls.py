"""The guard's fsync limit when etcd serves metrics over TLS or on IPv6."""

import shutil

import pytest

from stressor.load.preflight.checks.guard import check_guard_start
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import start_guard
from tests.safety.guard.test_reading import SHELLS, run_guard_functions
from tests.safety.guard.trees import new_run_id
from tests.support.etcd_tls import METRICS, serve_metrics, write_pki

pytestmark = pytest.mark.slow

SCRIPT = 'PATH=$2 NOW=0 LIMIT=yes; enable_limits "$1"; echo "${LIMIT_FACTS#*=} $ETCD_SLOW"'


def enable_limit(folder, source, tool, shell=("dash",)):
    """Enable the limit on a host whose only HTTP client is `tool`. Return its fact and the count of slow fsyncs."""
    tools = folder / f"only-{tool}"
    if not tools.exists():
        tools.mkdir()
        for name in ("timeout", "grep", tool):
            (tools / name).symlink_to(shutil.which(name) or pytest.skip(f"{name} is not installed"))
    return run_guard_functions(SCRIPT, shell, f"etcd_fsync=0.512:30:{source}", str(tools)).split()


@pytest.mark.parametrize("tool", ["curl", "wget", "openssl"])
def test_each_tls_client_verifies_the_server_and_counts_slow_fsyncs(tmp_path, tool):
    client = f"{tmp_path}/client.crt,{tmp_path}/client.key"
    with serve_metrics(write_pki(tmp_path), "::1") as server:
        for shell in SHELLS:
            trusted = f"{server.url},{tmp_path}/ca.crt,{client}"
            fact, slow = enable_limit(tmp_path, trusted, tool, shell)
            assert (fact, slow) == (f"0.512:30:{tool}", "2")
        assert enable_limit(tmp_path, f"{server.url},{tmp_path}/other.crt,{client}", tool) == ["refused:no-answer"]


def test_plain_http_on_ipv6_loopback(tmp_path):
    with serve_metrics(None, "::1") as server:
        assert enable_limit(tmp_path, server.url, "bash") == ["0.512:30:bash", "2"]


def test_a_host_without_a_tls_client_refuses_the_limit_and_preflight_says_so(tmp_path):
    (fact,) = enable_limit(tmp_path, "https://127.0.0.1:1/metrics,/ca.crt", "bash")
    _, finding = check_guard_start("cp1", True, 0.1, limits=(f"limit_etcd_fsync={fact}",))
    assert (fact, finding.code, finding.remedy) == ("refused:no-tls-tool", "guard-limit-unavailable", "install curl")


def test_a_slow_fsync_behind_tls_trips_the_guard(state, tmp_path):
    pki = tmp_path / ("long-name-" * 20)
    pki.mkdir()
    with serve_metrics(write_pki(pki)) as server, start_guard(state, GuardShell.AUTO) as client:
        source = f"{server.url},{pki}/ca.crt,{pki}/client.crt,{pki}/client.key"
        answer = client.request(f"1 arm {new_run_id()} 40 30 me etcd_fsync=0.512:30:{source}", within_s=15)
        assert answer.endswith(" limit_etcd_fsync=0.512:30:curl"), answer
        server.body = METRICS.replace(b" 9\n", b" 10\n")
        assert client.wait_for("! tripped ", within_s=12) == "! tripped etcd_fsync:1"
