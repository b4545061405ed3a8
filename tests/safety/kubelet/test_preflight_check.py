"""The node-config preflight check: at most warnings, and the live configuration takes precedence."""

import pytest

from stressor.base.common.checks import CheckLevel, HostReading
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet.audit import (
    UPSTREAM_EVICTION_HARD,
    KubeletConfig,
    KubeletConfigSource,
    NodeConfig,
    check_imported_image,
    check_node_config,
)
from stressor.safety.kubelet.collector import NodeConfigCheck
from stressor.safety.kubelet.parse import parse_configz

SYSCTLS = {"vm.overcommit_memory": 2, "vm.panic_on_oom": 0, "kernel.panic": 10}
BAD = NodeConfig(1, KubeletConfig({"nodefs.available": "5%"}), KubeletConfigSource(Distro.RKE2), 0, SYSCTLS)


def test_serious_finding_is_first_warning_and_has_fix() -> None:
    findings = check_node_config("n1", BAD)
    assert {finding.level for finding in findings} == {CheckLevel.PASS, CheckLevel.WARN}
    assert findings[0].code == "eviction-hard-unsafe"
    assert "memory.available<100Mi" in findings[0].remedy
    assert {(finding.check, finding.host) for finding in findings} == {("node-config", "n1")}


def test_i4_unreadable_setting_is_reported_as_unknown() -> None:
    (unknown_finding,) = (finding for finding in check_node_config("n1", BAD) if finding.unknown)
    assert (unknown_finding.level, unknown_finding.code) == (CheckLevel.WARN, "kernel-panic-on-oops-unknown")


def test_live_config_overrides_files(monkeypatch) -> None:
    monkeypatch.setattr("stressor.safety.kubelet.parse.parse_node_config", lambda _facts: BAD)
    check = NodeConfigCheck(lambda _host: KubeletConfig(UPSTREAM_EVICTION_HARD))
    findings = check.evaluate_reading(HostReading("n1", None, 0.0, 0.0))
    assert not any("no memory.available" in finding.text for finding in findings)
    assert any("evicts below memory.available" in finding.text for finding in findings)
    assert check.configs["n1"].kubelet.eviction_hard == UPSTREAM_EVICTION_HARD


def test_host_without_kubelet_is_skipped() -> None:
    none = NodeConfig(0, problem="found 0 kubelets")
    assert [finding.level for finding in check_node_config("db1", none)] == [CheckLevel.SKIP]
    unseen = NodeConfig(None, problem="found 0 kubelets")
    assert check_node_config("db1", unseen)[0].unknown


@pytest.mark.parametrize(
    ("policy", "allowlist", "is_usable"),
    [
        (None, None, True),
        ("NeverVerifyPreloadedImages", None, True),
        ("AlwaysVerify", None, False),
        ("NeverVerifyAllowlistedImages", ["registry.example/*", "localhost/other"], False),
        ("NeverVerifyAllowlistedImages", ["localhost/load"], True),
        ("NeverVerifyAllowlistedImages", ["localhost/*"], True),
    ],
)
def test_kubelet_that_distrusts_imported_images_is_named(policy, allowlist, is_usable):
    settings = {"imagePullCredentialsVerificationPolicy": policy, "preloadedImagesVerificationAllowlist": allowlist}
    findings = check_imported_image("n1", parse_configz({"kubeletconfig": settings}), "localhost/load:1")
    assert [finding.code for finding in findings] == ([] if is_usable else ["imported-image-untrusted"])
