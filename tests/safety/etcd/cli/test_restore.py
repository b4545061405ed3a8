"""The options of `stressor etcd restore`, on a cluster whose hosts are unreachable."""

import json
import sys

import pytest
from click.testing import CliRunner

from stressor.base.errors import ConfigError
from stressor.safety.etcd.cli.restore import restore
from tests.support.child_process import run_isolated


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--snapshot a.db --from-member n1", "cannot be used together"),
        ("--rehearse --confirm c", "--confirm cannot be used with --rehearse"),
        ("--rehearse --verify", "--verify cannot be used with --rehearse"),
        ("--work-dir .", "--work-dir cannot be used with a restore"),
        ("--abandon", "needs --confirm"),
        ("--verify --set-aside n1", "--set-aside cannot be used with --verify"),
        ("--copy-dir copies", "is a relative path"),
        ("--accept origin=known --accept hash=none", "--accept hash=none is invalid"),
        ("--accept checksum=", "Give a reason"),
    ],
)
def test_contradicting_options_are_rejected(options, text):
    error = CliRunner().invoke(restore, options.split()).exception
    assert isinstance(error, ConfigError)
    assert text in str(error)


@pytest.mark.slow
def test_wrong_cluster_name_and_unreachable_hosts_change_nothing(state):
    command = (sys.executable, "-m", "stressor", "etcd", "restore", "--from-member", "n1", "--confirm")
    assert run_isolated(*command, "other", state=state).returncode == 2
    done = run_isolated(*command, "c", "-o", "json", state=state)
    assert (done.returncode, json.loads(done.stdout)["verdict"]) == (3, "refused; nothing was stopped")
    assert not (state / "restore").exists()
