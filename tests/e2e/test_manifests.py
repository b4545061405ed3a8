"""The generated RBAC roles on a real API allow what is needed and nothing else."""

import uuid
from collections.abc import Iterator
from dataclasses import dataclass, replace

import pytest

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.kubeconfig import build_login, load_kubeconfig
from stressor.access.kube.model import Kube
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile
from tests.e2e.harness import LabHarness, wait_for
from tests.load.preflight.checks.test_rbac import make_job, make_namespace
from tests.support.rbac_authorizer import build_expected_access, find_access_mismatches

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@dataclass(frozen=True)
class Account:
    """A service account with its roles applied. It uses a new namespace, because an old one may be terminating."""

    profile: RbacProfile
    namespace: str

    @property
    def name(self) -> str:
        return f"stressor-{self.profile}"

    def login(self, lab: LabHarness) -> Kube:
        """Connect to the lab with only this account's token."""
        token = lab.kubectl("create", "token", self.name, "--namespace", self.namespace).strip()
        kube_login = build_login(load_kubeconfig(lab.inventory.kubeconfig_path, {}))
        (user,) = kube_login.document["users"]
        users = [{"name": user["name"], "user": {"token": token}}]
        return connect_cluster(
            replace(kube_login, document={**kube_login.document, "users": users}, description=self.name)
        )


@pytest.fixture(params=RbacProfile)
def account(request: pytest.FixtureRequest, lab: LabHarness) -> Iterator[Account]:
    """An account for each profile, applied with kubectl."""
    created = Account(request.param, f"manifests-{uuid.uuid4().hex[:8]}")
    args = ("--profile", str(created.profile), "--namespace", created.namespace)
    printed = lab.stressor("manifests", "rbac", *args)
    assert printed.returncode == 0, printed.stderr
    lab.kubectl("create", "namespace", created.namespace)
    try:
        lab.kubectl("apply", "-f", "-", stdin=printed.stdout)
        yield created
    finally:
        lab.kubectl("delete", "--ignore-not-found", "--wait=false", "-f", "-", stdin=printed.stdout)
        lab.kubectl("delete", "namespace", created.namespace, "--wait=false")


def test_a_login_may_do_what_it_needs_and_nothing_else(lab: LabHarness, account: Account) -> None:
    kube, may_run = account.login(lab), account.profile is RbacProfile.RUN
    queries = build_expected_access(account.profile, ExtraPermissions())
    # The API server picks up new roles asynchronously.
    wait_for(
        lambda: None if find_access_mismatches(kube, queries) else True,
        60.0,
        lambda: "\n".join(find_access_mismatches(kube, queries)),
    )
    namespace, *inside = kube.dry_run((*make_namespace(), make_job()), deadline_s=30.0)
    assert namespace.accepted is may_run, namespace.message
    # Only a user who may create objects there learns that the namespace is missing.
    for result in inside:
        assert result.accepted is (None if may_run else False), result.message


def test_cronjob_passes_server_side_dry_run(lab: LabHarness) -> None:
    """A server-side dry run applies validation rules that the schema lacks."""
    args = ("--image", "i", "--schedule", "0 2 * * *", "--max-duration", "2h")
    reason_args = ("--why-in-pod", "nothing is run", "--namespace", "default")
    printed = lab.stressor("manifests", "cronjob", *args, *reason_args)
    assert printed.returncode == 0, printed.stderr
    output = lab.kubectl("apply", "--dry-run=server", "-f", "-", stdin=printed.stdout)
    assert "cronjob.batch/stressor created (server dry run)" in output
