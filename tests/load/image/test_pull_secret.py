"""Pull secrets: where they come from, what reaches the cluster, and what is never printed."""

import base64
import json

import pytest

from stressor.access.kube.job import LoadRequirements, build_job_manifest, build_namespace_manifests
from stressor.access.kube.pod_admission import PodAdmission
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory
from stressor.lab.simulation.scenarios import make_step
from stressor.safety.cluster.pull_secret import load_pull_secret
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, list_permissions
from tests.support.fake_kube import FakeKube

IMAGE = "registry.example:5000/load:1"
PASSWORD = "c2VjcmV0"
SECRET = {
    "kind": "Secret",
    "metadata": {"name": "login", "namespace": "ops"},
    "type": "kubernetes.io/dockerconfigjson",
    "data": {".dockerconfigjson": PASSWORD},
}


def load(source, kube=None, image=IMAGE):
    return load_pull_secret(Inventory("c", (), pull_secret=str(source)), image, kube or FakeKube())


def test_a_secret_is_copied_into_the_namespace_and_used_by_jobs():
    kube = FakeKube()
    kube.api.add_object("/api/v1/namespaces/ops/secrets", SECRET)
    admission = PodAdmission(kube, 1.0, pull_secret=load("ops/login", kube))
    manifests = build_namespace_manifests(run="r1", namespace="stressor-r1", jobs=1, host_path=False)
    kube.apply_namespace(manifests + admission.build_secrets("r1", "stressor-r1"), deadline_s=1.0)
    times = {"start_by_unix_s": 1, "end_by_unix_s": 2, "deadline_s": 1.0}
    load_args = {"step": make_step(), "node": "n", "argv": ("true",), "needs": LoadRequirements()}
    job = admission.adapt_job(build_job_manifest(run="r1", namespace="stressor-r1", image=IMAGE, **times, **load_args))
    (reference,) = job["spec"]["template"]["spec"]["imagePullSecrets"]
    assert kube.read_secret("stressor-r1", reference["name"], deadline_s=1.0)["data"] == SECRET["data"]
    assert PASSWORD not in repr(admission)


@pytest.mark.parametrize("key", ["registry.example:5000", "https://registry.example:5000/v1/", "*.example:5000"])
def test_only_the_login_for_the_images_registry_leaves_this_machine(tmp_path, key):
    auths = {key: {"auth": PASSWORD}, "production.example": {"auth": "other"}}
    (tmp_path / "config").write_text(json.dumps({"auths": auths}))
    assert json.loads(base64.b64decode(load(tmp_path / "config").encoded)) == {"auths": {key: {"auth": PASSWORD}}}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (PASSWORD, "invalid JSON"),
        ("[]", "not a docker config file"),
        ('{"auths": {"registry.example:5000": {}}, "credsStore": "pass"}', "cannot use its credential helper"),
        (f'{{"auths": {{"other.example": {{"auth": "{PASSWORD}"}}}}}}', "no password for registry.example:5000"),
    ],
)
def test_an_unusable_file_is_explained_without_its_contents(tmp_path, text, message):
    (tmp_path / "config").write_text(text)
    with pytest.raises(ConfigError, match=message) as error:
        load(tmp_path / "config")
    assert PASSWORD not in str(error.value)


@pytest.mark.parametrize(
    ("source", "message"),
    [("ops/gone", "no such Secret"), ("ops/login", "type is Opaque"), ("login", "NAMESPACE/NAME")],
)
def test_an_unusable_secret_is_explained(source, message):
    kube = FakeKube()
    kube.api.add_object("/api/v1/namespaces/ops/secrets", {**SECRET, "type": "Opaque"})
    with pytest.raises(ConfigError, match=message):
        load(source, kube)


def test_a_local_image_needs_no_secret():
    assert load("ops/gone", image="localhost/load:1") is None


@pytest.mark.parametrize(
    ("source", "expected"),
    [(None, []), ("./config.json", [("create", "")]), ("ops/login", [("create", ""), ("get", "login")])],
)
def test_the_role_covers_secrets_only_on_request(source, expected):
    permissions = list_permissions(RbacProfile.RUN, ExtraPermissions(pull_secret=source))
    assert [(query.verb, query.name) for query in permissions if query.resource == "secrets"] == expected
