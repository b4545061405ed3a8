"""The generator's script, with dash and the load image's vegeta."""

import threading

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.api_distributed import spec
from tests.support.api_generator import RecordingServer, run_generator, serve_requests
from tests.support.http2_server import Http2Server
from tests.support.load_tools import find_vegeta

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster]
WRITING = {**spec.SCALE.build_params(40), "writes": "30%", "pods": 1}


def test_every_write_changes_one_of_a_bounded_number_of_objects(tmp_path):
    with serve_requests(tmp_path) as server:
        result, totals = run_generator(find_vegeta(), tmp_path, server.server_port, WRITING, 6.0)
    assert (result.verdict, result.problems, totals["requests_error_ratio"]) == (Verdict.PASS, (), 0)
    assert (len(server.writes), len(server.reads)) == pytest.approx((72, 168), abs=3)
    assert len({body["data"]["value"] for _, body in server.writes}) == len(server.writes)
    assert len({path for path, _ in server.writes}) == spec.count_objects(WRITING) == 60
    assert all(f"/configmaps/{body['metadata']['name']}?" in path for path, body in server.writes)
    assert {path.rpartition("/")[2] for path in server.reads} == {"kube-root-ca.crt", "resourcequotas"}
    assert totals["writes_p99_s"] < 1.0


@pytest.mark.parametrize("writes", ["0%", "30%"])
def test_the_generator_of_a_soak_reads_its_token_again(tmp_path, writes):
    """The server accepts only the first token, so each refusal shows a request with the second."""
    params = {**spec.SCALE.build_params(200), "writes": writes, "pods": 1, spec.RENEWS_TOKEN: True}
    params[spec.LOAD_BALANCER_REASON] = "the imitated server speaks only HTTP/1.1"
    (tmp_path / "next").write_text("u" * 1000)
    with serve_requests(tmp_path) as server:
        threading.Timer(2.0, (tmp_path / "next").replace, (tmp_path / "token",)).start()
        result, totals = run_generator(find_vegeta(), tmp_path, server.server_port, params, 8.0)
    assert totals["requests_offered_per_s"] == pytest.approx(200, rel=0.05)
    assert sum("got status 401" in problem for problem in result.problems) == (1 if writes == "0%" else 2)


def test_the_rate_of_a_need_rises_first_and_only_its_last_level_is_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(spec, "RISE_S", 2.0)
    params = {**spec.SCALE.build_params(120), "writes": "30%", "pods": 1, spec.RENEWS_TOKEN: True, spec.RISES: True}
    params[spec.LOAD_BALANCER_REASON] = "the imitated server speaks only HTTP/1.1"
    with serve_requests(tmp_path) as server:
        result, totals = run_generator(find_vegeta(), tmp_path, server.server_port, params, 8.0)
    assert (result.verdict, totals["requests_offered_per_s"]) == (Verdict.PASS, pytest.approx(120, rel=0.05))
    assert len(server.reads) + len(server.writes) == pytest.approx(2 * 50 + 2 * 100 + 4 * 120, rel=0.05)


def test_third_of_four_pods_sends_a_quarter_and_writes_its_own_objects(tmp_path):
    params = {**WRITING, **spec.SCALE.build_params(160), "pods": 4}
    with serve_requests(tmp_path) as server:
        _, totals = run_generator(find_vegeta(), tmp_path, server.server_port, params, 6.0, JOB_COMPLETION_INDEX="2")
    assert totals["requests_offered_per_s"] == pytest.approx(40, abs=2)
    names = {body["metadata"]["name"] for _, body in server.writes}
    assert names == {f"stressor-load-{number}" for number in range(120, 180)}


def test_slow_writes_keep_their_rate_and_never_overlap(tmp_path):
    # The imitated server speaks only HTTP/1.1. A search has enough connections for that only behind a load balancer.
    params = {**WRITING, spec.LOAD_BALANCER_REASON: "it has only this cluster's servers"}
    with serve_requests(tmp_path, write_s=1.3) as server:
        result, totals = run_generator(find_vegeta(), tmp_path, server.server_port, params, 6.0)
    assert (result.verdict, server.overlaps) == (Verdict.PASS, 0)
    assert totals["requests_offered_per_s"] == pytest.approx(40, abs=1)
    assert totals["reads_p99_s"] < 1.0 < totals["writes_p99_s"]


def test_slow_writes_keep_their_rate_over_a_few_http2_connections(tmp_path):
    """120 writes a second that take 1.3 s are more than one connection's streams."""
    params = {**WRITING, **spec.SCALE.build_params(400)}
    with serve_requests(tmp_path, write_s=1.3, server_type=Http2Server) as server:
        result, totals = run_generator(find_vegeta(), tmp_path, server.server_address[1], params, 6.0)
    assert (result.verdict, totals["requests_error_ratio"]) == (Verdict.PASS, 0)
    assert totals["requests_offered_per_s"] == pytest.approx(400, rel=0.025)
    assert totals["reads_p99_s"] < 1.0 < totals["writes_p99_s"] < 2.0
    assert len(server.connections) < 20, "HTTP/1.1 would need one for each of 156 writes in flight"


def test_default_load_only_reads(tmp_path):
    with serve_requests(tmp_path) as server:
        result, totals = run_generator(find_vegeta(), tmp_path, server.server_port, {}, 2.0)
    assert (result.verdict, server.writes, "writes_p99_s" in totals) == (Verdict.PASS, [], False)
    assert sum("configmaps?limit=500" in path for path in server.reads) == pytest.approx(100, abs=2)


@pytest.mark.parametrize(("name", "requests"), [(spec.SERVICE_NAME, 20), ("other.test", 0)])
def test_servers_that_are_verified_by_the_service_name_share_the_requests(tmp_path, name, requests):
    with serve_requests(tmp_path, name=name) as first, RecordingServer(tmp_path / "ca.crt", 0.0) as second:
        threading.Thread(target=second.serve_forever, args=(0.05,), daemon=True).start()
        urls = ",".join(f"https://127.0.0.1:{server.server_port}" for server in (first, second))
        params = {"requests_per_s": 40, "writes": "50%", "servers": urls, spec.SERVICE_NAME_SERVERS: urls}
        result, _ = run_generator(find_vegeta(), tmp_path, first.server_port, params, 2.0)
        second.shutdown()
    assert (result.verdict is Verdict.PASS) == (requests > 0), result.problems
    for server in (first, second):
        assert (len(server.reads), len(server.writes)) == pytest.approx((requests, requests), rel=0.1)
