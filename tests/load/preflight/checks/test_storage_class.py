"""The StorageClass check."""

from dataclasses import replace

import pytest

from stressor.access.kube.model import StorageClassFacts
from stressor.base.common.checks import CheckLevel
from stressor.load.preflight.checks.storage import check_storage_classes

FAST = StorageClassFacts("fast", "csi.example", "WaitForFirstConsumer", "Delete", default=False)
DEFAULT_CLASS = replace(FAST, name="usual", default=True)


def test_plan_without_volumes_is_skipped() -> None:
    (finding,) = check_storage_classes((), None, "no answer")
    assert finding.level is CheckLevel.SKIP


def test_cluster_without_classes_warns_even_if_none_is_needed() -> None:
    (finding,) = check_storage_classes((), ())
    assert finding.level is CheckLevel.WARN
    assert "a PersistentVolumeClaim would stay Pending" in finding.text
    (finding,) = check_storage_classes((), (FAST, DEFAULT_CLASS))
    assert (finding.level, "fast, usual" in finding.text) == (CheckLevel.SKIP, True)


def test_a_class_that_binds_with_its_pod_passes_once() -> None:
    (finding,) = check_storage_classes(("fast", "fast"), (FAST, DEFAULT_CLASS))
    assert (finding.level, "csi.example" in finding.text) == (CheckLevel.PASS, True)


def test_missing_class_fails_and_lists_available_classes() -> None:
    (finding,) = check_storage_classes(("fats",), (FAST, DEFAULT_CLASS))
    assert (finding.level, finding.text) == (CheckLevel.FAIL, "no StorageClass fats")
    assert "fast, usual" in finding.remedy


def test_no_class_at_all_is_a_failure() -> None:
    (finding,) = check_storage_classes(("fast",), ())
    assert (finding.level, "available: none" in finding.remedy) == (CheckLevel.FAIL, True)


def test_default_class_must_exist_and_be_unique() -> None:
    assert "usual" in check_storage_classes((None,), (FAST, DEFAULT_CLASS))[0].text
    (finding,) = check_storage_classes((None,), (FAST,))
    assert (finding.level, finding.text) == (CheckLevel.FAIL, "no StorageClass is the default")
    (finding,) = check_storage_classes((None,), (DEFAULT_CLASS, replace(DEFAULT_CLASS, name="other")))
    assert (finding.level, "usual, other" in finding.text) == (CheckLevel.WARN, True)


@pytest.mark.parametrize(
    ("changed", "text", "unknown"),
    [
        (replace(FAST, binding="Immediate"), "binds immediately", False),
        (replace(FAST, binding=""), "unknown: the volumeBindingMode of fast", True),
        (replace(FAST, reclaim="Retain"), "keeps its volumes", False),
        (replace(FAST, provisioner="kubernetes.io/no-provisioner"), "has no provisioner", False),
        (replace(FAST, provisioner="rancher.io/local-path"), "the node's local disk", False),
    ],
)
def test_problematic_class_setting_warns(changed: StorageClassFacts, text: str, unknown: bool) -> None:
    (finding,) = check_storage_classes(("fast",), (changed,))
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, unknown)
    assert text in finding.text


def test_i4_classes_that_could_not_be_read_are_unknown() -> None:
    (finding,) = check_storage_classes(("fast",), None, "403 forbidden")
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)
    assert "403 forbidden" in finding.text
