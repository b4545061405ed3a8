"""Corrupted state and configuration files are either read or rejected with a ConfigError."""

import random
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.access.config.settings import ConfigFile, ConfigLayer, read_config_file
from stressor.access.config.yaml_loader import read_yaml
from stressor.access.kube import kubeconfig_parse
from stressor.access.prometheus.profile import load_metrics_profile
from stressor.access.ssh.host_keys import parse_known_hosts
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.errors import ConfigError
from stressor.load.plan import plan_file
from stressor.measure.notify.config import load_notify_config
from stressor.safety.abort import manual_commands, shell_script
from stressor.safety.etcd.maintenance import snapshot
from stressor.track.regression.acks import parse_acks
from tests.hostile.damage import corrupt_text
from tests.hostile.test_parsers import SEEDS, read_fixtures, run_each_seed
from tests.load.plan.test_plan_file import PLAN
from tests.support.inventories import load_inventory
from tests.support.paths import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(60 + len(SEEDS))]
KUBECONFIG = """\
current-context: c
contexts: [{name: c, context: {cluster: c, user: u, namespace: s}}]
clusters: [{name: c, cluster: {server: "https://10.0.0.1:6443", certificate-authority-data: AAAA}}]
users: [{name: u, user: {token: t, exec: {command: x, args: [z], env: [{name: A, value: b}]}}}]
"""
KNOWN_HOSTS = """\
10.0.0.1,[10.0.0.?]:2222,!x ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA==
@revoked * ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB==
|1|F1E1KeoE/eEWhi10WpGv4OdiO6Y=|3988QV0VE8wmZL7suNrYQLITLCg= ssh-rsa AAAAB3NzaC1yc2E=
"""


def build_lifeline_text(folder: Path) -> str:
    hosts = load_inventory(ROOT / "inventories" / "example.yaml").hosts[:2]
    entry = RunEntry("r1", 1.0, 2.0, "journal.jsonl", "stressor-r1", "k", hosts=(hosts[0].name,))
    return lifeline.write_lifeline(folder, Lifeline("c", 1.0, hosts, (entry,))).read_text()


def build_plan_text(folder: Path) -> str:
    plan_file.write_plan(folder / "plan.json", PLAN)
    return (folder / "plan.json").read_text()


def build_snapshot_note(folder: Path) -> str:
    (folder / "db").write_text("x")
    return f'{{"path": "{folder}/db", "size_bytes": 1, "at_unix_s": 1.5}}'


def render_abort_commands(path: Path) -> object:
    """A lifeline file that can be read must also be usable for an abort."""
    stored = lifeline.read_lifeline(path)
    return [
        [*manual_commands.list_manual_abort_commands(host)] for host in stored.hosts
    ], shell_script.build_abort_script(stored)


def make_fixture_reader(pattern: str) -> Callable[[Path], str]:
    return lambda _: read_fixtures(pattern)[0]


FILES: Mapping[str, tuple[Callable[[Path], str], Callable[[Path], object]]] = {
    "lifeline": (build_lifeline_text, render_abort_commands),
    "plan": (build_plan_text, lambda path: plan_file.is_plan_file(path) and plan_file.read_plan(path)),
    "snapshot-note": (build_snapshot_note, lambda path: snapshot.find_latest_snapshot_time(path.parent)),
    "kubeconfig": (lambda _: KUBECONFIG, lambda path: kubeconfig_parse.read_kubeconfig_file(str(path))),
    "known-hosts": (lambda _: KNOWN_HOSTS, lambda path: parse_known_hosts(path.read_text(), "10.0.0.1", 22)),
    "settings": (
        lambda _: "inventory: a.yaml\nelection_timeout: 2s\nlog_level: info\n",
        lambda path: read_config_file(ConfigFile(ConfigLayer.USER, path, True, True), {}),
    ),
    "metrics": (make_fixture_reader("phases/metrics/psi-cost.yaml"), lambda path: load_metrics_profile(path, {})),
    "notify": (make_fixture_reader("tests/docs/desk/notify.yaml"), lambda path: load_notify_config(path, {})),
    "acks": (make_fixture_reader("tests/docs/desk/known.yaml"), lambda path: parse_acks(read_yaml(path))),
}


@pytest.mark.parametrize("name", FILES)
def test_a_damaged_file_is_read_or_refused(tmp_path: Path, name: str) -> None:
    make, load = FILES[name]
    valid, path = make(tmp_path), tmp_path / "file.json"
    (tmp_path / "tickets-url").write_text("https://tickets.example/hook")
    path.touch(0o600)
    path.write_text(valid)
    assert load(path)

    def run_trial(rng: random.Random) -> None:
        path.write_text(corrupt_text(valid, rng))
        with suppress(ConfigError):
            load(path)

    run_each_seed(run_trial)
