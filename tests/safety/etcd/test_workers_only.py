"""The etcd commands on a cluster in workers-only mode."""

import pytest

from stressor.access.ssh.options import SshOptions
from stressor.base.errors import ConfigError
from stressor.safety.cluster.lifeline_update import publish_lifeline
from stressor.safety.etcd.cli.target import resolve_diagnosis_target, resolve_etcd_target
from tests.support.workers_only import WITH_BYSTANDER


@pytest.fixture(autouse=True)
def _lifeline(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    publish_lifeline(tmp_path, WITH_BYSTANDER.cluster, WITH_BYSTANDER.hosts, 0.0)


def test_commands_name_the_provider_and_never_choose_a_bystander():
    with pytest.raises(ConfigError, match="the provider runs the etcd of managed"):
        resolve_etcd_target(None, SshOptions(()))
    with pytest.raises(ConfigError, match="the provider runs the etcd of managed"):
        resolve_diagnosis_target(None, SshOptions(()), None)


def test_bystander_can_still_be_diagnosed_by_name():
    _, hosts = resolve_diagnosis_target(None, SshOptions(("b1",)), None)
    assert [host.name for host in hosts] == ["b1"]
