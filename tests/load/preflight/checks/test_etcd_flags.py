"""Preflight fails if a restart of etcd would remove the other members."""

import re
import subprocess
from dataclasses import replace

import pytest

from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import CheckLevel, ScriptOutput, evaluate_check
from stressor.base.errors import Refused
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from stressor.load.preflight.checks import etcd_flags
from stressor.load.preflight.service import ACCEPTABLE_CHECKS, CHECKED_BY_RUN, PreflightRequest, require_preflight

MEMBER = Host("cp1", (Route("127.0.0.1"),), frozenset({Role.CONTROL_PLANE}), transport=Transport.LOCAL)
COMPLETE = ("net=host", "complete=yes", "searched=yes")


def evaluate(output):
    (finding,) = evaluate_check(etcd_flags, ScriptOutput("cp1", output, 0.0, 0.0))
    return finding


def run_check(argv):
    return evaluate(subprocess.run(argv, capture_output=True, text=True, timeout=30).stdout)


@pytest.mark.parametrize(
    ("lines", "level", "code"),
    [
        (COMPLETE, CheckLevel.PASS, ""),
        ((*COMPLETE, "cluster-reset=/etc/rancher/k3s/config.yaml"), CheckLevel.FAIL, "etcd-force-new-cluster"),
        ((*COMPLETE, "pid=9", "net:9=pod", "flag:9=--force-new-cluster"), CheckLevel.PASS, ""),
        ((*COMPLETE, "unread=/etc/etcd.env"), CheckLevel.FAIL, "etcd-flags-unknown"),
        (("pid=9", "searched=yes"), CheckLevel.FAIL, "etcd-flags-unknown"),
        (("complete=yes",), CheckLevel.FAIL, "etcd-flags-unknown"),
    ],
)
def test_i11_only_a_complete_search_without_a_flag_passes(lines, level, code):
    finding = evaluate("\n".join(("stressor-facts etcd-flags", *lines, "end etcd-flags")))
    assert (finding.level, finding.code) == (level, code)


def test_timeout_has_its_own_remedy():
    lines = (*COMPLETE, "unread=etcd.service", "timed-out=systemctl")
    finding = evaluate("\n".join(("stressor-facts etcd-flags", *lines, "end etcd-flags")))
    assert finding.level is CheckLevel.FAIL
    assert finding.remedy.startswith("check the host's load")


def test_worker_is_skipped():
    worker = replace(MEMBER, roles=frozenset({Role.WORKER}))
    assert run_check(etcd_flags.build_command(worker)).level is CheckLevel.SKIP


def test_i11_run_makes_the_check_and_it_cannot_be_accepted():
    assert etcd_flags.NAME not in {*ACCEPTABLE_CHECKS, *CHECKED_BY_RUN}


@pytest.mark.slow
def test_flag_in_the_arguments_environment_or_configuration_file_is_found(start_imitation, tmp_path):
    config = tmp_path / "etcd.yml"
    config.write_text("force-new-cluster: true\n")
    # With another name, a preflight of this machine in a parallel test does not see these processes.
    flagged = {
        start_imitation("a/imitation", "x", "--force-new-cluster", "--name=a"),
        start_imitation("b/imitation", "x", ETCD_FORCE_NEW_CLUSTER="true"),
        start_imitation("c/imitation", "x", f"--config-file={config}"),
    }
    start_imitation("d/imitation", "x", "--force-new-cluster=false")
    argv = [arg.replace("ETCD='(etcd|", "ETCD='(imitation|") for arg in etcd_flags.build_command(MEMBER)]
    assert set(map(int, re.findall(r"process (\d+)", run_check(argv).text))) == flagged


@pytest.mark.slow
def test_flag_refuses_the_run(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    (tmp_path / "etcd.yaml").write_text("    - --force-new-cluster\n")
    argv = tuple(arg.replace("/etc/kubernetes/manifests", str(tmp_path)) for arg in etcd_flags.build_command(MEMBER))
    monkeypatch.setattr(etcd_flags, "build_command", lambda host: argv)
    only = frozenset({etcd_flags.NAME})
    request = PreflightRequest(Inventory("c", (MEMBER,)), Lifeline("c", 1.0, (MEMBER,)), 0.5, only)
    with pytest.raises(Refused, match="--force-new-cluster"):
        require_preflight(request, {}, lambda text: None)
