"""What admission may add to a load Job and to its pods."""

import copy

import pytest

from stressor.access.kube.job import LoadRequirements, build_job_manifest, describe_admission_changes
from stressor.access.kube.parse import parse_pod
from stressor.access.kube.pod_admission import build_pod_manifest
from stressor.base.model.plans import Step

JOB = build_job_manifest(
    run="r1",
    namespace="stressor-r1",
    image="localhost/load:1",
    step=Step(0, "cpu", "cpu", ("n1",), {}, 5.0, 60.0, 5.0, 130.0, ()),
    node="n1",
    argv=("stress-ng",),
    start_by_unix_s=1000,
    end_by_unix_s=1130,
    deadline_s=130,
    needs=LoadRequirements(),
)
SLEEP = {"sleep": {"seconds": 600}}


def describe(place, name, value):
    """Return the problems of the Job and of its pod, after admission has set one field."""
    stored = copy.deepcopy(JOB)
    pod, sidecar = stored["spec"]["template"]["spec"], {"name": "proxy", "restartPolicy": "Always"}
    pod["initContainers"] = [sidecar]
    {"job": stored["spec"], "pod": pod, "load": pod["containers"][0], "sidecar": sidecar}[place][name] = value
    problems = [describe_admission_changes(JOB, stored)]
    if place != "job":
        problems.append(describe_admission_changes(build_pod_manifest(JOB), build_pod_manifest(stored)))
    return problems


@pytest.mark.parametrize(
    ("place", "name", "value"),
    [
        ("load", "restartPolicy", "Always"),
        ("load", "restartPolicy", "OnFailure"),
        ("load", "restartPolicy", "AValueOfALaterRelease"),
        ("load", "restartPolicyRules", [{"action": "Restart"}]),
        ("load", "resizePolicy", [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]),
        ("load", "lifecycle", {"postStart": SLEEP}),
        ("sidecar", "restartPolicyRules", [{"action": "RestartAllContainers"}]),
        ("sidecar", "restartPolicyRules", "malformed"),
        ("pod", "terminationGracePeriodSeconds", 600),
        ("pod", "podRestartRules", [{}]),
        ("job", "podFailurePolicy", {"rules": [{"action": "Ignore"}]}),
        ("job", "backoffLimitPerIndex", 3),
        ("job", "managedBy", "example.test/other"),
        ("job", "suspend", True),
        ("job", "retryStrategy", "Forever"),
        ("job", "maxRetries", 3),
        ("pod", "rerunPolicy", "Always"),
        ("load", "respawn", True),
        ("pod", "nodeName", "n1"),
        ("pod", "hostPID", True),
        ("pod", "hostIPC", True),
        ("pod", "hostNetwork", True),
    ],
)
def test_i3_admission_cannot_restart_or_prolong_the_load(place, name, value):
    assert all(f"'s {name}: " in problem for problem in describe(place, name, value))


@pytest.mark.parametrize(
    ("place", "name", "value"),
    [
        ("load", "restartPolicy", "Never"),
        ("load", "resizePolicy", [{"resourceName": "cpu", "restartPolicy": "NotRequired"}]),
        ("load", "lifecycle", {"preStop": SLEEP}),
        ("load", "terminationMessagePolicy", "File"),
        ("sidecar", "restartPolicyRules", [{"action": "Restart"}]),
        ("pod", "terminationGracePeriodSeconds", 0),
        ("pod", "dnsPolicy", "ClusterFirst"),
        ("pod", "hostPID", False),
        ("job", "podReplacementPolicy", "TerminatingOrFailed"),
        ("job", "podFailurePolicy", {"rules": [{"action": "FailJob"}]}),
        ("job", "suspend", False),
        ("job", "ttlSecondsAfterFinished", 3600),
    ],
)
def test_defaults_and_harmless_changes_pass(place, name, value):
    assert not any(describe(place, name, value))


@pytest.mark.parametrize("added", [{}, {"restartPolicy": "OnFailure"}, {"hostPID": True}, {"rerunPolicy": "Always"}])
def test_i3_running_pod_is_checked_too(added):
    spec = JOB["spec"]["template"]["spec"] | {"nodeName": "n1", "hostNetwork": True} | added
    assert parse_pod({"metadata": {"name": "p"}, "spec": spec}).restart_fields == tuple(added)
