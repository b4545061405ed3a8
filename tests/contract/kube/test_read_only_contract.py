"""The contract of the read-only `Kube` methods: the fake, the real client over HTTP, and the lab."""

from stressor.access.kube.job import build_namespace_manifests
from stressor.access.kube.model import AccessQuery
from tests.contract.kube.conftest import Cluster
from tests.contract.kube.test_kube_contract import BUDGET_S, create_namespace, get_namespace, make_job


def test_each_access_query_gets_a_result_in_order(cluster: Cluster) -> None:
    queries = tuple(
        AccessQuery(verb, "jobs", "batch", namespace="default") for verb in ("list", "create", "patch", "delete", "get")
    )
    results = cluster.kube.review_access(queries, deadline_s=BUDGET_S)
    assert [result.query for result in results] == list(queries)
    assert {result.allowed for result in results} == {True}


def test_a_dry_run_is_accepted_and_leaves_nothing(cluster: Cluster) -> None:
    namespace, _ = build_namespace_manifests(run=cluster.run, namespace=get_namespace(cluster), jobs=1, host_path=False)
    (result,) = cluster.kube.dry_run((namespace,), deadline_s=BUDGET_S)
    assert (result.kind, result.name, result.accepted) == ("Namespace", get_namespace(cluster), True)
    assert result.labels["pod-security.kubernetes.io/enforce"] == "restricted"
    assert cluster.kube.list_leftovers(cluster.run, deadline_s=BUDGET_S) == ()


def test_a_dry_run_without_its_namespace_is_undecided(cluster: Cluster) -> None:
    (result,) = cluster.kube.dry_run((make_job(cluster),), deadline_s=BUDGET_S)
    assert (result.accepted, result.namespace) == (None, get_namespace(cluster))
    assert "not found" in result.message


def test_a_dry_run_of_a_job_is_decided_where_its_namespace_exists(cluster: Cluster) -> None:
    create_namespace(cluster)
    (result,) = cluster.kube.dry_run((make_job(cluster),), deadline_s=BUDGET_S)
    assert (result.accepted, result.message) == (True, "")
    assert cluster.kube.list_jobs(cluster.run, "default", deadline_s=BUDGET_S) == ()


def test_a_dry_run_of_what_exists_is_refused(cluster: Cluster) -> None:
    create_namespace(cluster)
    namespace, _ = build_namespace_manifests(run=cluster.run, namespace=get_namespace(cluster), jobs=1, host_path=False)
    (result,) = cluster.kube.dry_run((namespace,), deadline_s=BUDGET_S)
    assert (result.accepted, "already exists" in result.message) == (False, True)


def test_run_namespace_is_listed_with_its_live_jobs(cluster: Cluster) -> None:
    create_namespace(cluster)
    cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S)
    cluster.kube.create_job(make_job(cluster, 1), deadline_s=BUDGET_S)
    (matching,) = (o for o in cluster.kube.list_run_namespaces(deadline_s=BUDGET_S) if o.run == cluster.run)
    assert (matching.name, matching.live_jobs) == (get_namespace(cluster), 2)
    assert matching.terminating_since == ""


def test_the_quota_of_a_run_counts_in_base_units(cluster: Cluster) -> None:
    create_namespace(cluster)
    quotas = cluster.kube.list_quotas(deadline_s=BUDGET_S)
    (matching,) = (quota for quota in quotas if quota.namespace == get_namespace(cluster))
    assert (matching.hard["pods"], matching.hard["services"], matching.scopes) == (5.0, 0.0, ())


def test_version_is_a_release_of_kubernetes(cluster: Cluster) -> None:
    assert cluster.kube.read_version(deadline_s=BUDGET_S).startswith("v1.")


def test_absent_resources_give_empty_lists(cluster: Cluster) -> None:
    assert "batch" in cluster.kube.list_api_groups(deadline_s=BUDGET_S)
    assert cluster.kube.list_cluster_quotas({}, deadline_s=BUDGET_S) == ()
    ranges = cluster.kube.list_limit_ranges(deadline_s=BUDGET_S)
    assert [item for item in ranges if item.namespace == get_namespace(cluster)] == []
    cluster.kube.list_storage_classes(deadline_s=BUDGET_S)


def test_configz_returns_the_kubelet_config(cluster: Cluster) -> None:
    assert "kubeletconfig" in cluster.kube.read_configz(cluster.node, deadline_s=BUDGET_S)


def test_cadvisor_metrics_include_the_root_cgroup(cluster: Cluster) -> None:
    metrics = cluster.kube.read_cadvisor(cluster.node, deadline_s=BUDGET_S)
    assert any(b'id="/"' in line for line in metrics.splitlines() if line.startswith(b"container_"))


def test_images_and_requests_are_listed_by_node(cluster: Cluster) -> None:
    nodes = {node.name for node in cluster.kube.list_nodes(deadline_s=BUDGET_S)}
    assert {item.node for item in cluster.kube.list_node_images(deadline_s=BUDGET_S)} == nodes
    assert {item.node for item in cluster.kube.list_node_requests(deadline_s=BUDGET_S)} <= nodes


def test_only_node_events_and_evictions_are_listed(cluster: Cluster) -> None:
    events = cluster.kube.list_node_events(deadline_s=BUDGET_S)
    assert {item.kind for item in events if item.reason != "Evicted"} <= {"Node"}


def test_system_pods_and_webhooks_can_be_listed(cluster: Cluster) -> None:
    assert all(pod.name for pod in cluster.kube.list_system_pods(deadline_s=BUDGET_S))
    assert all(webhook.service_namespace for webhook in cluster.kube.list_pod_webhooks(deadline_s=BUDGET_S))
