"""The generated roles grant exactly the requests that stressor sends."""

from collections.abc import Iterator
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from stressor.cli.cluster_asks import OPENSHIFT_QUOTAS, ClusterChecker
from stressor.cli.isolation import locate_class_volumes
from stressor.cli.manifests import manifests
from stressor.cli.planning import make_plan
from stressor.kube.base import AccessQuery
from stressor.kube.transport import KubeRequest
from stressor.manifests.rbac import Extras, Profile
from stressor.model import Host, Inventory, Phase, Role, Route, Suite
from stressor.testing.access import question_of
from stressor.testing.kube import FakeKube, MemoryApi
from tests.checks.test_rbac import collect_all_requests
from tests.checks.test_rbac import make_namespace as namespace
from tests.manifests.access import EVERYTHING, Guarded, questions, wrong_answers
from tests.manifests.schema import understood

OPTIONS = {
    EVERYTHING: ("--api-load", "--ceph", "--openshift"),
    Extras(): (),
}
SITE = Inventory("c", (Host("w1", (Route("10.9.0.2"),), frozenset({Role.WORKER})),), load_image="image:1")


def printed(profile: Profile, extras: Extras = EVERYTHING) -> list[dict[str, Any]]:
    """Run `stressor manifests rbac` and parse its output."""
    done = CliRunner().invoke(manifests, ["rbac", "--profile", str(profile), *OPTIONS[extras]])
    assert done.exit_code == 0
    assert max(map(len, done.stdout.splitlines())) <= 100
    return list(yaml.safe_load_all(done.stdout))


@pytest.mark.parametrize("profile", Profile)
@pytest.mark.parametrize("extras", OPTIONS)
def test_a_login_may_do_what_it_needs_and_nothing_else(profile: Profile, extras: Extras) -> None:
    """tests/lab/test_manifests.py checks the same on a real API."""
    kube = FakeKube(Guarded(printed(profile, extras), f"stressor-{profile}"))
    asked = questions(profile, extras)
    assert set(asked.values()) == {True, False}
    assert wrong_answers(kube, asked) == []


def asked_in(requests: list[KubeRequest]) -> Iterator[AccessQuery]:
    """Yield the access reviews for `requests`, except dry runs, which need a run's permissions."""
    for request in requests:
        question = question_of(request)
        if question is not None and "dryRun" not in request.query:
            yield question


def test_every_request_of_a_run_is_granted() -> None:
    api = Guarded(printed(Profile.RUN), "stressor-run")
    for question in asked_in(collect_all_requests()):
        assert api._may(question), question


def preflight_requests() -> list[KubeRequest]:
    """Return the requests of all checks on a cluster with every optional feature."""
    api = MemoryApi()
    api.add_node("w1")
    FakeKube(api).apply_namespace(namespace(), deadline_s=1.0)
    api.requests.clear()
    api.groups.add(OPENSHIFT_QUOTAS)
    suite = Suite("s", 0.0, (Phase("warm", "cpu", ("w1",), 10.0, 60.0),))
    plan = make_plan(suite, SITE, run="planned", image=None, election_timeout_s=1.0)
    ClusterChecker(SITE, plan, lambda _: True).check_cluster(FakeKube(api))
    locate_class_volumes(("any",), FakeKube(api))
    return api.requests


def test_preflight_reads_what_readonly_grants_and_all_of_it() -> None:
    asked = set(asked_in(preflight_requests()))
    roles = printed(Profile.READONLY)
    api = Guarded(roles, "stressor-readonly")
    assert [question for question in asked if not api._may(question)] == []
    granted = {
        (verb, resource)
        for one in roles
        for rule in one.get("rules", ())
        for verb in rule["verbs"]
        for resource in rule["resources"]
    }
    assert granted == {(question.verb, question.resource) for question in asked}


@pytest.mark.slow
@pytest.mark.parametrize("profile", Profile)
def test_an_api_server_knows_every_field(profile: Profile) -> None:
    for manifest in printed(profile):
        assert understood(manifest) == manifest


def test_a_namespace_that_none_can_have_is_refused() -> None:
    done = CliRunner().invoke(manifests, ["rbac", "--namespace", "a: \x1b[2J"])
    assert str(done.exception).startswith(r"--namespace 'a: \x1b[2J'")
