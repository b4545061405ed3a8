"""Preflight reports each misconfiguration on the right host, with a remedy."""

import json
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.e2e import misconfigurations
from tests.e2e.harness import LabHarness
from tests.e2e.misconfigurations import FAULTY_HOST, LabSetup, Misconfiguration

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@dataclass(frozen=True, slots=True)
class ExpectedFinding:
    """The finding that a fault must cause. `code` is a prefix; `remedy` and `text` are substrings."""

    fault: Misconfiguration
    check: str
    host: str
    level: str
    code: str
    remedy: str
    text: str = ""


CASES = {
    "key refused": ExpectedFinding(
        misconfigurations.use_unauthorized_key, "login", FAULTY_HOST, "fail", "login-auth", "authorized_keys"
    ),
    "sudo asks for a password": ExpectedFinding(
        misconfigurations.require_sudo_password, "login", FAULTY_HOST, "fail", "login-sudo", "NOPASSWD"
    ),
    "a slow .bashrc": ExpectedFinding(
        misconfigurations.prepend_to_bashrc("sleep 5"), "login", FAULTY_HOST, "warn", "login-slow", ".bashrc"
    ),
    "a .bashrc that prints": ExpectedFinding(
        misconfigurations.prepend_to_bashrc("echo welcome"),
        "login",
        FAULTY_HOST,
        "warn",
        "login-prints-output",
        ".bashrc",
    ),
    "UseDNS and a dead resolver": ExpectedFinding(
        misconfigurations.use_dead_resolver, "sshd", FAULTY_HOST, "warn", "sshd-use-dns", "UseDNS no"
    ),
    "host key changed": ExpectedFinding(
        misconfigurations.pin_wrong_host_key, "login", FAULTY_HOST, "fail", "login-key-changed", "find out why"
    ),
    "port open, sshd silent": ExpectedFinding(
        misconfigurations.suspend_sshd, "login", FAULTY_HOST, "fail", "login-silent", "hangs"
    ),
    "a jump host is needed": ExpectedFinding(
        misconfigurations.use_unroutable_address, "login", FAULTY_HOST, "fail", "login-no-route", "stressor_jumps"
    ),
    "forwarding forbidden on the jump host": ExpectedFinding(
        misconfigurations.forbid_forwarding, "login", FAULTY_HOST, "fail", "login-forbidden", "AllowTcpForward"
    ),
    "clock off by 5.5 s": ExpectedFinding(
        misconfigurations.skew_clock, "clock", FAULTY_HOST, "fail", "clock-offset-too-large", "sync", "+5."
    ),
    "no systemd-run": ExpectedFinding(
        misconfigurations.remove_systemd_run,
        "host-timer",
        FAULTY_HOST,
        "warn",
        "host-timer-unavailable",
        "systemd",
        "systemd-run",
    ),
    "PSI off": ExpectedFinding(misconfigurations.disable_psi, "psi", FAULTY_HOST, "warn", "psi-unavailable", "psi=1"),
    "read-only /run": ExpectedFinding(
        misconfigurations.make_run_read_only, "run-folder", FAULTY_HOST, "fail", "run-dir-not-writable", "remount,rw"
    ),
    "disk 99 % full": ExpectedFinding(
        misconfigurations.fill_disk, "free-disk", FAULTY_HOST, "fail", "disk-space-low", "free up", "99 % used"
    ),
    "node missing from the inventory": ExpectedFinding(
        misconfigurations.omit_node, "nodes", "", "fail", "control-plane-node-not-listed", "control_plane", "node3"
    ),
    "a host that is not a node": ExpectedFinding(
        misconfigurations.list_bystander_as_node, "nodes", FAULTY_HOST, "fail", "host-not-a-node", "bystanders"
    ),
    "wrong cluster": ExpectedFinding(
        misconfigurations.pin_wrong_cluster, "pin", "", "fail", "cluster-uid-mismatch", "context"
    ),
    "RBAC one verb short": ExpectedFinding(
        misconfigurations.omit_rbac_verb, "rbac", "", "fail", "permission-denied", "--verb=delete --resource=jobs.batch"
    ),
    "API through a proxy path": ExpectedFinding(
        misconfigurations.use_proxy_path, "access-path", "", "warn", "api-behind-management-proxy", "stressor_context"
    ),
    "expired token": ExpectedFinding(
        misconfigurations.use_expired_token, "pin", "", "fail", "api-unauthorized", "log in again", "401"
    ),
    "image missing on one node": ExpectedFinding(
        misconfigurations.use_image_missing_on_node3,
        "images",
        "node3",
        "fail",
        "image-missing",
        "stressor image load",
    ),
    "namespace terminating": ExpectedFinding(
        misconfigurations.leave_terminating_namespace,
        "leftover-runs",
        "",
        "warn",
        "leftover-namespace",
        "cleanup --run",
        "Terminating",
    ),
    "quota": ExpectedFinding(
        misconfigurations.add_tenant_quotas, "quotas", "", "warn", "default-quota-", "exempt namespaces", "limits.cpu"
    ),
    "no StorageClass": ExpectedFinding(
        misconfigurations.request_missing_storage_class,
        "storage-class",
        "",
        "fail",
        "storage-class-missing",
        "available:",
        "fast",
    ),
    "leftovers of a killed run": ExpectedFinding(
        misconfigurations.leave_killed_run, "leftovers", FAULTY_HOST, "warn", "guard-lost", "stressor abort --run"
    ),
    "apiserver down on one of three": ExpectedFinding(
        misconfigurations.stop_apiserver, "api", "node2", "fail", "apiserver-", "kube-apiserver", "/readyz"
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_preflight_reports_the_misconfiguration(lab: LabHarness, tmp_path: Path, name: str) -> None:
    expected = CASES[name]
    lab_setup = LabSetup.from_bed(lab, tmp_path)
    with lab_setup.undo:
        expected.fault(lab_setup)
        result = lab.stressor(
            "preflight", "--inventory", str(lab_setup.write_inventory()), "-o", "json", *lab_setup.extra_args
        )
    document = json.loads(result.stdout)
    findings = [
        finding
        for finding in document["findings"]
        if (finding["check"], finding["host"]) == (expected.check, expected.host)
    ]
    matches = [
        finding
        for finding in findings
        if finding.get("code", "").startswith(expected.code) and expected.text in finding["text"]
    ]
    assert [finding["level"] for finding in matches if expected.remedy in finding["remedy"]] == [expected.level], (
        findings
    )
    assert (document["exit_code"] == 3) is (document["verdict"] == "fail")
    assert result.returncode == document["exit_code"]
