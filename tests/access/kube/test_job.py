"""Job, namespace and Lease manifests: deadlines, run markers, and no restarts."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.access.kube.job import (
    LoadRequirements,
    Manifest,
    build_job_manifest,
    build_job_name,
    build_lease_manifest,
    build_namespace_manifests,
    get_ephemeral_limit_bytes,
)
from stressor.base.model.plans import Step
from stressor.measure.registry import WORKLOADS, get_workload
from tests.support.param_errors import list_messages

IN_PODS = [module.kind for module in WORKLOADS if not module.get_requirements(module.defaults).on_host]
STEP = Step(3, "disk ramp", "disk", ("w-1",), {}, 0.0, 10.0, 0.0, 60.0, ())


def build_test_job(**changes: Any) -> Any:
    """Build a valid Job, with `changes` applied to the arguments."""
    arguments: dict[str, Any] = {
        "run": "r1",
        "namespace": "stressor-r1",
        "image": "stressor-load:1",
        "step": STEP,
        "node": "w-1",
        "argv": ("fio", "--version"),
        "start_by_unix_s": 1000,
        "end_by_unix_s": 1060,
        "deadline_s": 59.2,
        "needs": LoadRequirements(),
    }
    return build_job_manifest(**(arguments | changes))


def get_pod_spec(manifest: Any) -> Any:
    return manifest["spec"]["template"]["spec"]


def get_container(manifest: Any) -> Any:
    (only,) = get_pod_spec(manifest)["containers"]
    return only


def test_i2_job_has_deadlines_and_never_restarts() -> None:
    job = build_test_job()
    spec = job["spec"]
    assert job["kind"] == "Job"
    assert (spec["activeDeadlineSeconds"], get_pod_spec(job)["activeDeadlineSeconds"]) == (60, 60)
    assert (spec["backoffLimit"], spec["completions"], spec["parallelism"]) == (0, 1, 1)
    assert get_pod_spec(job)["restartPolicy"] == "Never"
    assert get_pod_spec(job)["terminationGracePeriodSeconds"] <= 5
    assert "ttlSecondsAfterFinished" not in spec
    assert {"name": "STRESSOR_END_BY", "value": "1060"} in get_container(job)["env"]
    assert {"name": "STRESSOR_START_BY", "value": "1000"} in get_container(job)["env"]


def test_pod_has_env_and_volume_markers() -> None:
    job = build_test_job()
    assert {"name": "STRESSOR_RUN", "value": "r1"} in get_container(job)["env"]
    assert get_pod_spec(job)["volumes"] == [{"name": "stressor-r1", "emptyDir": {"sizeLimit": str(16 * 1024 * 1024)}}]
    assert get_container(job)["volumeMounts"] == [{"name": "stressor-r1", "mountPath": "/stressor"}]


def test_i2_of_several_pods_each_starts_once_and_one_that_fails_ends_all() -> None:
    job = build_test_job(needs=LoadRequirements(pods=8))
    spec = job["spec"]
    assert (spec["completions"], spec["parallelism"], spec["completionMode"]) == (8, 8, "Indexed")
    assert spec["backoffLimit"] == 0
    same = build_test_job()
    assert get_pod_spec(job) == get_pod_spec(same)
    assert "completionMode" not in same["spec"]


def test_the_entry_point_runs_the_tool() -> None:
    assert get_container(build_test_job())["command"] == ["/usr/local/bin/stressor-entry", "fio", "--version"]


def test_job_and_pod_carry_run_and_step() -> None:
    job = build_test_job()
    for metadata in (job["metadata"], job["spec"]["template"]["metadata"]):
        assert metadata["labels"] == {
            "app.kubernetes.io/name": "stressor",
            "stressor.dev/run": "r1",
            "stressor.dev/step": "3",
        }
        assert metadata["annotations"]["stressor.dev/node"] == "w-1"


def test_the_pod_is_restricted() -> None:
    job = build_test_job()
    assert get_pod_spec(job)["enableServiceLinks"] is False
    assert get_pod_spec(job)["automountServiceAccountToken"] is False
    assert get_pod_spec(job)["nodeSelector"] == {"kubernetes.io/hostname": "w-1"}
    assert "tolerations" not in get_pod_spec(job)
    assert get_pod_spec(job)["securityContext"]["runAsNonRoot"] is True
    assert get_pod_spec(job)["securityContext"]["runAsUser"] == 65534
    assert get_pod_spec(job)["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert get_container(job)["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": True,
    }
    assert get_container(job)["imagePullPolicy"] == "IfNotPresent"


def test_requests_and_limits_are_set() -> None:
    needs = LoadRequirements(cpu_limit_cores=2.5, memory_limit_bytes=1000)
    resources = get_container(build_test_job(needs=needs))["resources"]
    assert resources["limits"]["cpu"] == "2500m"
    assert resources["limits"]["memory"] == "1000"
    assert set(resources["requests"]) == {"cpu", "memory"}


def test_ephemeral_storage_limit_exceeds_scratch_size() -> None:
    needs = LoadRequirements(scratch_bytes=1 << 30)
    bound = get_ephemeral_limit_bytes(needs)
    assert get_container(build_test_job(needs=needs))["resources"]["limits"]["ephemeral-storage"] == str(bound)
    assert needs.scratch_bytes < bound < 2 * needs.scratch_bytes


def test_a_host_path_must_exist() -> None:
    job = build_test_job(needs=LoadRequirements(host_path="/var/scratch"))
    assert get_pod_spec(job)["volumes"][1] == {
        "name": "scratch",
        "hostPath": {"path": "/var/scratch", "type": "Directory"},
    }
    assert get_container(job)["volumeMounts"][1] == {"name": "scratch", "mountPath": "/scratch"}


def test_storage_class_gives_each_pod_an_ephemeral_volume() -> None:
    job = build_test_job(needs=LoadRequirements(storage_class="fast", claim_bytes=3 << 30))
    assert get_pod_spec(job)["volumes"][1] == {
        "name": "scratch",
        "ephemeral": {
            "volumeClaimTemplate": {
                "metadata": {"labels": {"app.kubernetes.io/name": "stressor", "stressor.dev/run": "r1"}},
                "spec": {
                    "accessModes": ["ReadWriteOnce"],
                    "storageClassName": "fast",
                    "resources": {"requests": {"storage": str(3 << 30)}},
                },
            }
        },
    }
    assert get_container(job)["volumeMounts"][1] == {"name": "scratch", "mountPath": "/scratch"}
    # The marker volume stays, because guards identify load by it.
    assert get_pod_spec(job)["volumes"][0]["name"] == "stressor-r1"


def test_host_path_with_storage_class_is_rejected() -> None:
    with pytest.raises(ValueError, match="not both"):
        build_test_job(needs=LoadRequirements(host_path="/var/scratch", storage_class="fast"))


@pytest.mark.parametrize(
    "changes",
    [
        {"deadline_s": 0.0},
        {"deadline_s": float("inf")},
        {"deadline_s": float("nan")},
        {"end_by_unix_s": 1000},
        {"start_by_unix_s": 0},
        {"argv": ()},
        {"run": ""},
        {"run": "a=b"},
        {"run": "x" * 41},
    ],
)
def test_complaint_46_load_without_a_bound_or_a_name_is_refused(changes: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=r"no command|needs a deadline|invalid run ID"):
        build_test_job(**changes)


@pytest.mark.slow
@given(st.text(min_size=1, max_size=253), st.integers(0, 9999))
def test_names_are_short_and_distinct_for_any_node(node: str, step: int) -> None:
    name = build_job_name("r" * 40, step, node)
    assert len(name) <= 63
    assert name != build_job_name("r" * 40, step, node + "x")
    assert name != build_job_name("r" * 40, step + 1, node)


def index_by_kind(manifests: tuple[Manifest, ...]) -> Any:
    return {m["kind"]: m for m in manifests}


def test_the_namespace_is_restricted_and_allows_jobs_only() -> None:
    by_kind = index_by_kind(build_namespace_manifests(run="r1", namespace="n", jobs=4, host_path=False))
    assert by_kind["Namespace"]["metadata"]["labels"] == {
        "app.kubernetes.io/name": "stressor",
        "stressor.dev/run": "r1",
        "pod-security.kubernetes.io/enforce": "restricted",
        "pod-security.kubernetes.io/warn": "restricted",
    }
    hard = by_kind["ResourceQuota"]["spec"]["hard"]
    assert (hard["count/jobs.batch"], hard["pods"]) == ("4", "4")
    assert hard["count/deployments.apps"] == hard["count/cronjobs.batch"] == "0"
    assert by_kind["ResourceQuota"]["metadata"]["namespace"] == "n"


def test_namespace_quota_covers_all_pods() -> None:
    by_kind = index_by_kind(build_namespace_manifests(run="r1", namespace="n", jobs=3, host_path=False, pods=24))
    hard = by_kind["ResourceQuota"]["spec"]["hard"]
    assert (hard["count/jobs.batch"], hard["pods"]) == ("3", "24")


def test_host_path_makes_namespace_privileged() -> None:
    by_kind = index_by_kind(build_namespace_manifests(run="r1", namespace="n", jobs=1, host_path=True))
    labels = by_kind["Namespace"]["metadata"]["labels"]
    assert labels["pod-security.kubernetes.io/enforce"] == "privileged"


def test_host_network_makes_namespace_privileged_and_is_per_pod() -> None:
    arguments: Any = {"run": "r1", "namespace": "n", "jobs": 1, "host_path": False}
    labels = index_by_kind(build_namespace_manifests(**arguments, host_network=True))["Namespace"]["metadata"]
    assert labels["labels"]["pod-security.kubernetes.io/enforce"] == "privileged"
    assert get_pod_spec(build_test_job(needs=LoadRequirements(host_network=True)))["hostNetwork"] is True
    assert "hostNetwork" not in get_pod_spec(build_test_job())


def test_lease_has_holder_and_abort_command() -> None:
    lease: Any = build_lease_manifest(
        namespace="kube-system",
        holder="ann@desk",
        run="r1",
        abort_command="stressor abort --run r1",
        duration_s=60,
        acquired="2026-12-01T00:00:00.000000Z",
        renewed="2026-12-01T00:00:09.000000Z",
    )
    assert lease["spec"] == {
        "holderIdentity": "ann@desk",
        "leaseDurationSeconds": 60,
        "acquireTime": "2026-12-01T00:00:00.000000Z",
        "renewTime": "2026-12-01T00:00:09.000000Z",
    }
    assert lease["metadata"]["annotations"] == {
        "stressor.dev/run": "r1",
        "stressor.dev/abort-command": "stressor abort --run r1",
    }


@pytest.mark.parametrize("kind", IN_PODS)
def test_every_workload_makes_a_job_from_its_defaults(kind: str) -> None:
    module = get_workload(kind)
    job = build_test_job(
        argv=module.build_command(module.defaults, 10.0), needs=module.get_requirements(module.defaults)
    )
    assert json.loads(json.dumps(job)) == job
    args = " ".join(get_container(job)["command"][1:]).split()
    assert {"stress-ng", "fio", "iperf3", "vegeta", "sleep", "busybox"} & set(args)


@pytest.mark.parametrize("kind", IN_PODS)
def test_complaint_14_deleted_pod_is_not_replaced(kind: str) -> None:
    """The Job controller counts a deleted pod as failed, which ends a Job with backoffLimit 0, unless one of three
    fields exempts deletions (isPodFailed and onlyReplaceFailedPods in job_controller.go)."""
    module = get_workload(kind)
    job = build_test_job(
        argv=module.build_command(module.defaults, 10.0), needs=module.get_requirements(module.defaults)
    )
    spec = job["spec"]
    assert (job["kind"], spec["backoffLimit"], get_pod_spec(job)["restartPolicy"]) == ("Job", 0, "Never")
    assert not {"podFailurePolicy", "podReplacementPolicy", "backoffLimitPerIndex"} & spec.keys()


@pytest.mark.parametrize("kind", IN_PODS)
def test_complaint_18_a_phase_chooses_no_stressor_and_no_option(kind: str) -> None:
    module = get_workload(kind)
    for name in ("io-uring", "io_uring", "ioengine", "stressor", "options", "args"):
        (error,) = list_messages(module.validate_params({name: "4"}))
        assert error.startswith(f"unknown parameter `{name}`")
    assert not any("uring" in arg for arg in module.build_command(module.defaults, 10.0))


def test_an_unknown_kind_is_refused() -> None:
    with pytest.raises(KeyError):
        get_workload("cpuu")
