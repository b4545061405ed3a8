"""A failed login is not a lost member."""

from types import SimpleNamespace

import pytest

from stressor.access.ssh.base import Unreachable, UnreachableReason
from stressor.base.model.hosts import Host, Route
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from tests.support import etcd_clusters


def collect_unreachable(name, reason):
    remote = SimpleNamespace(run=lambda *_args, **_options: Unreachable(name, reason, "failed"), close=lambda: None)
    (facts,) = EtcdDiagnoser(lambda _host, _route: remote).collect_facts(
        [Host(name, (Route("127.0.0.1", user="ops"),))]
    )
    return facts


@pytest.mark.parametrize("reason", [UnreachableReason.AUTH, UnreachableReason.SUDO, UnreachableReason.SILENT])
@pytest.mark.parametrize(
    ("code", "advice"), [("member-unreachable", "--without"), ("majority-unreachable", "--majority-gone")]
)
def test_login_error_gets_login_advice_under_the_same_code(reason, code, advice):
    n2 = etcd_clusters.leaderless("n2") if code == "member-unreachable" else etcd_clusters.unreachable("n2")
    refusal = etcd_clusters.decide(etcd_clusters.stopped("n1"), n2, collect_unreachable("n3", reason))[-1]
    text = " ".join((*refusal.reasons, refusal.next_command))
    is_silent = reason is UnreachableReason.SILENT
    assert (refusal.code, advice in text, "Fix the login" in text) == (code, is_silent, not is_silent)
