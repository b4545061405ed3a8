"""Preflight reports each misconfiguration on the right host, with a remedy."""

import json
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.lab import broken
from tests.lab.bed import LabHarness
from tests.lab.broken import FAULTY, Fault, Site

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]


@dataclass(frozen=True, slots=True)
class Wanted:
    """The finding that a fault must cause. `code` is a prefix; `remedy` and `text` are substrings."""

    fault: Fault
    check: str
    host: str
    level: str
    code: str
    remedy: str
    text: str = ""


CASES = {
    "key refused": Wanted(broken.key_refused, "login", FAULTY, "fail", "login-auth", "authorized_keys"),
    "sudo asks for a password": Wanted(broken.sudo_asks, "login", FAULTY, "fail", "login-sudo", "NOPASSWD"),
    "a slow .bashrc": Wanted(broken.bashrc("sleep 5"), "login", FAULTY, "warn", "login-slow", ".bashrc"),
    "a .bashrc that prints": Wanted(
        broken.bashrc("echo welcome"), "login", FAULTY, "warn", "login-prints-output", ".bashrc"
    ),
    "UseDNS and a dead resolver": Wanted(broken.dead_resolver, "sshd", FAULTY, "warn", "sshd-use-dns", "UseDNS no"),
    "host key changed": Wanted(broken.host_key_changed, "login", FAULTY, "fail", "login-key-changed", "find out why"),
    "port open, sshd silent": Wanted(broken.sshd_silent, "login", FAULTY, "fail", "login-silent", "hangs"),
    "a jump host is needed": Wanted(broken.behind_a_jump, "login", FAULTY, "fail", "login-no-route", "stressor_jumps"),
    "forwarding forbidden on the jump host": Wanted(
        broken.forwarding_forbidden, "login", FAULTY, "fail", "login-forbidden", "AllowTcpForward"
    ),
    "clock off by 5.5 s": Wanted(broken.clock_off, "clock", FAULTY, "fail", "clock-offset-too-large", "sync", "+5."),
    "no systemd-run": Wanted(
        broken.no_systemd_run, "host-timer", FAULTY, "warn", "host-timer-unavailable", "systemd", "systemd-run"
    ),
    "PSI off": Wanted(broken.psi_off, "psi", FAULTY, "warn", "psi-unavailable", "psi=1"),
    "read-only /run": Wanted(broken.read_only_run, "run-folder", FAULTY, "fail", "run-dir-not-writable", "remount,rw"),
    "disk 99 % full": Wanted(broken.disk_full, "free-disk", FAULTY, "fail", "disk-space-low", "free up", "99 % used"),
    "node missing from the inventory": Wanted(
        broken.node_missing, "nodes", "", "fail", "control-plane-node-not-listed", "control_plane", "node3"
    ),
    "a host that is not a node": Wanted(broken.stranger, "nodes", FAULTY, "fail", "host-not-a-node", "bystanders"),
    "wrong cluster": Wanted(broken.wrong_cluster, "pin", "", "fail", "cluster-uid-mismatch", "context"),
    "RBAC one verb short": Wanted(
        broken.one_verb_short, "rbac", "", "fail", "permission-denied", "--verb=delete --resource=jobs.batch"
    ),
    "API through a proxy path": Wanted(
        broken.proxy_path, "access-path", "", "warn", "api-behind-management-proxy", "stressor_context"
    ),
    "expired token": Wanted(broken.token_expired, "pin", "", "fail", "api-unauthorized", "log in again", "401"),
    "image missing on one node": Wanted(
        broken.image_missing, "images", "node3", "fail", "image-missing", "import it on the node"
    ),
    "namespace terminating": Wanted(
        broken.namespace_terminating, "leftover-runs", "", "warn", "leftover-namespace", "cleanup --run", "Terminating"
    ),
    "quota": Wanted(broken.quota, "quotas", "", "warn", "default-quota-", "exempt namespaces", "limits.cpu"),
    "no StorageClass": Wanted(
        broken.no_storage_class, "storage-class", "", "fail", "storage-class-missing", "available:", "fast"
    ),
    "leftovers of a killed run": Wanted(
        broken.killed_run, "leftovers", FAULTY, "warn", "guard-lost", "stressor abort --run"
    ),
    "apiserver down on one of three": Wanted(
        broken.apiserver_down, "api", "node2", "fail", "apiserver-", "kube-apiserver", "/readyz"
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_what_is_broken_is_named(lab: LabHarness, tmp_path: Path, name: str) -> None:
    wanted = CASES[name]
    site = Site.of(lab, tmp_path)
    with site.undo:
        wanted.fault(site)
        done = lab.stressor("preflight", "--inventory", str(site.write()), "-o", "json", *site.words)
    document = json.loads(done.stdout)
    own = [one for one in document["findings"] if (one["check"], one["host"]) == (wanted.check, wanted.host)]
    matches = [one for one in own if one.get("code", "").startswith(wanted.code) and wanted.text in one["text"]]
    assert [one["level"] for one in matches if wanted.remedy in one["remedy"]] == [wanted.level], own
    assert (document["exit_code"] == 3) is (document["verdict"] == "fail")
    assert done.returncode == document["exit_code"]


def test_preflight_of_the_lab_takes_less_than_ten_seconds(bed: LabHarness) -> None:
    """The target is for three hosts; the lab has four."""
    began_s = time.monotonic()
    done = bed.stressor("preflight")
    assert done.returncode == 0, done.stdout
    assert time.monotonic() - began_s < 10
