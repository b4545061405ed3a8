"""Preflight compares the expiry of the kubeconfig's credentials with the run's worst-case end."""

import base64
import json
import time
from types import SimpleNamespace

import pytest
import yaml

from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.model.hosts import Inventory
from stressor.load.preflight.checks import credentials
from stressor.load.preflight.service import PreflightRequest, run_preflight
from stressor.safety.cluster.api_checks import CREDENTIAL_REMEDY

HOUR_S = 3600.0


def make_token(remaining_s):
    claims = json.dumps({"exp": time.time() + remaining_s}).encode()
    return f"header.{base64.urlsafe_b64encode(claims).decode()}.signature"


def check_user(tmp_path, user):
    """The finding for this kubeconfig user before a run of one hour."""
    document = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": user}],
    }
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(document))
    inventory = Inventory("c", (), str(tmp_path / "kubeconfig"))
    plan = SimpleNamespace(deadline_s=HOUR_S, steps=(), limits=(), guarded=(), image="load:1")
    only = frozenset({credentials.NAME})
    inspection = PreflightRequest(inventory, Lifeline("c", 0.0, ()), 0.5, only, plan=plan)
    (finding,) = (finding for _, findings in run_preflight(inspection) for finding in findings)
    return finding


@pytest.mark.parametrize(
    ("remaining_s", "level", "text"),
    [
        (-60, CheckLevel.FAIL, "expired at"),
        (1200, CheckLevel.FAIL, "expires in 20 min"),
        (HOUR_S + 120, CheckLevel.WARN, "before clean-up"),
        (2 * HOUR_S, CheckLevel.PASS, "valid until"),
    ],
)
def test_a_token_must_outlast_the_run(tmp_path, remaining_s, level, text):
    finding = check_user(tmp_path, {"token": make_token(remaining_s)})
    assert (finding.level, text in finding.text) == (level, True)


def test_a_token_file_may_be_renewed_and_only_warns(tmp_path):
    (tmp_path / "token").write_text(make_token(1200))
    assert check_user(tmp_path, {"tokenFile": str(tmp_path / "token")}).level is CheckLevel.WARN


def test_a_token_without_an_expiry_does_not_pass(tmp_path):
    assert check_user(tmp_path, {"token": "opaque"}).level is CheckLevel.SKIP


@pytest.mark.slow
@pytest.mark.parametrize(("command", "level"), [("sh", CheckLevel.PASS), ("./missing", CheckLevel.FAIL)])
def test_a_plugin_is_run_and_its_token_need_not_outlast_the_run(tmp_path, command, level):
    """The plugin renews its token on the second call."""
    outputs = [json.dumps({"apiVersion": "v1", "status": {"token": make_token(left_s)}}) for left_s in (1200, 1300)]
    script = 'if [ -e "$1" ]; then echo "$3"; else touch "$1"; echo "$2"; fi'
    args = ["-c", script, "plugin", str(tmp_path / "called"), *outputs]
    plugin = {"apiVersion": "v1", "command": command, "args": args, "interactiveMode": "Never"}
    finding = check_user(tmp_path, {"exec": {**plugin, "installHint": "install it"}})
    assert (finding.level, command.lstrip(".") in finding.text) == (level, True)
    assert finding.remedy == ("" if level is CheckLevel.PASS else "install it")


@pytest.mark.slow
def test_a_plugin_that_started_gets_no_install_hint_whatever_it_prints(tmp_path):
    args = ["-c", "echo the browser cannot be started >&2; exit 1"]
    plugin = {
        "apiVersion": "v1",
        "command": "sh",
        "args": args,
        "interactiveMode": "Never",
        "installHint": "install it",
    }
    finding = check_user(tmp_path, {"exec": plugin})
    assert (finding.level, finding.remedy) == (CheckLevel.FAIL, CREDENTIAL_REMEDY)
