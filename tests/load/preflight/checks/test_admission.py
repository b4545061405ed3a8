"""The admission check: Pod Security level and dry runs."""

from dataclasses import replace

import pytest

from stressor.access.kube.job import ENFORCE_LABEL
from stressor.access.kube.model import DryRunResult
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.load.preflight.checks.admission import check_admission

NAMESPACE = DryRunResult("Namespace", "", "stressor-r1", True, labels={ENFORCE_LABEL: "restricted"})
JOB = DryRunResult("Job", "stressor-r1", "stressor-r1-0-0a", True)
SUBSTITUTE = DryRunResult("Job", "default", "stressor-r1-0-0a", True)
KYVERNO = (
    'POST /api/v1/namespaces: 400 admission webhook "validate.kyverno.svc-fail" denied the request:'
    " \n\nresource Namespace/stressor-r1 was blocked\n"
)


def check_dry_runs(*dry_runs: DryRunResult, level: str = "restricted") -> tuple[CheckFinding, ...]:
    first, *rest = check_admission(level, dry_runs)
    assert f"enforces pod security level {level}" in first.text
    return tuple(rest)


def test_accepted_objects_pass_and_report_the_security_level() -> None:
    findings = check_admission("restricted", (NAMESPACE, JOB))
    assert [finding.level for finding in findings] == [CheckLevel.PASS] * 3
    assert findings[0].text == "the run's namespace enforces pod security level restricted"
    assert findings[2].text == "Job stressor-r1-0-0a in stressor-r1 is accepted"


def test_privileged_security_level_warns() -> None:
    findings = check_admission("privileged", (replace(NAMESPACE, labels={ENFORCE_LABEL: "privileged"}),))
    assert [finding.level for finding in findings] == [CheckLevel.WARN, CheckLevel.PASS]
    assert "storage_class" in findings[0].remedy


def test_rejection_fails_with_api_message_on_one_line() -> None:
    (finding,) = check_dry_runs(replace(NAMESPACE, accepted=False, message=KYVERNO))
    assert finding.level is CheckLevel.FAIL
    assert finding.code == "admission-rejected"
    assert "denied the request: resource Namespace/stressor-r1 was blocked" in finding.text
    assert "\n" not in finding.text


def test_long_rejection_message_is_truncated() -> None:
    (finding,) = check_dry_runs(replace(NAMESPACE, accepted=False, message="x" * 5000))
    assert len(finding.text) < 500


def test_i4_undecided_dry_run_is_unknown() -> None:
    message = 'namespaces "stressor-r1" not found'
    (finding,) = check_dry_runs(replace(JOB, accepted=None, message=message))
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)
    assert message in finding.text


def test_acceptance_in_substitute_namespace_is_labelled() -> None:
    (finding,) = check_dry_runs(SUBSTITUTE)
    assert finding.level is CheckLevel.PASS
    assert "a substitute for the run's namespace" in finding.text


def test_i4_rejection_in_substitute_namespace_is_unknown() -> None:
    message = "admission webhook denied the request: do not use the default namespace"
    (finding,) = check_dry_runs(replace(SUBSTITUTE, accepted=False, message=message))
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)
    assert message in finding.text


def test_jobs_rejected_for_one_reason_are_reported_once() -> None:
    reasons = {"job-0": "no owner", "job-1": "no owner", "job-2": "no hostPath"}
    rejections = [
        replace(SUBSTITUTE, name=name, accepted=False, message=f'jobs "{name}" is forbidden: {reason}')
        for name, reason in reasons.items()
    ]
    first, second = check_dry_runs(*rejections)
    assert '"job-0" is forbidden: no owner' in first.text
    assert '"job-2" is forbidden: no hostPath' in second.text


def test_duplicate_admission_warnings_are_reported_once() -> None:
    warning = 'would violate PodSecurity "restricted:latest": hostPath volumes'
    (finding,) = check_dry_runs(replace(JOB, warnings=(warning, warning)))
    assert (finding.level, warning in finding.text) == (CheckLevel.WARN, True)


@pytest.mark.parametrize(
    ("requested", "stored", "level"),
    [
        ("privileged", "restricted", CheckLevel.FAIL),
        ("privileged", "baseline", CheckLevel.FAIL),
        ("restricted", "baseline", CheckLevel.WARN),
        ("restricted", None, CheckLevel.WARN),
        ("restricted", "strict", CheckLevel.WARN),
        ("restricted", "restricted", CheckLevel.PASS),
    ],
)
def test_security_level_changed_by_admission_is_reported(requested: str, stored: str | None, level: CheckLevel) -> None:
    (finding,) = check_dry_runs(replace(NAMESPACE, labels={ENFORCE_LABEL: stored} if stored else {}), level=requested)
    assert finding.level is level


def test_i4_no_dry_run_fails() -> None:
    (finding,) = check_admission("restricted", ())
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)
