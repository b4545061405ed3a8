"""Member facts from recorded playbook output."""

import http.server
import re
import shlex
import subprocess
import threading
from collections.abc import Iterator

import pytest

from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import RequestResult
from stressor.safety.etcd.probes.ansible import PlaybookQuery, build_query_command, parse_playbook_member
from stressor.safety.etcd.probes.host import parse_data_dir_info
from tests.support.paths import FIXTURE_DIR

RECORDED = FIXTURE_DIR / "member"
METRICS = (RECORDED / "metrics.txt").read_text()
SCAN = (RECORDED / "scan-kubeadm.txt").read_text()
SITE = (RECORDED / "installation-kubeadm.txt").read_text()
PLACE = (RECORDED / "data-dir.txt").read_text()


def build_curl_output(**results: str) -> str:
    lines = [f"{name}={value}" for name, value in results.items()]
    for turn in (1, 2):
        lines += [f"at{turn}={turn}0.5", f"metrics{turn}=200 0.001 0.002 0"]
        lines += [f"metrics{turn}.body={line}" for line in METRICS.splitlines()]
    return "\n".join(["", "stressor-facts curl", *lines, "end curl", ""])


def parse_member(**results: str) -> MemberFacts:
    texts = {"look": SCAN + SITE, "member": PLACE + build_curl_output(**results), "look_again": SCAN}
    return parse_playbook_member("n1", texts, ())


def test_passing_health_endpoint_alone_makes_a_member_healthy() -> None:
    facts = parse_member(health="200 0.001 0.004 0")
    assert facts.health is not None
    assert facts.health.ok
    assert facts.health.took_s == pytest.approx(0.003)
    assert [sample.at_s for sample in facts.counters] == [10.5, 20.5]
    assert diagnose_cluster([facts], now_unix_s=0.0).members[0].state is MemberState.HEALTHY


@pytest.mark.parametrize(
    ("read", "tried"),
    [
        ("503 0.001 0.003 0", RequestResult(False, 0.002)),
        ("404 0.001 0.003 0", None),
        ("000 0.001 17.0 28", RequestResult(None, 17.0)),
        ("000 0.0 0.0 7", None),
        ("127", None),
        ("", None),
    ],
)
def test_i4_only_an_etcd_response_or_a_timeout_counts_as_a_read(read: str, tried: RequestResult | None) -> None:
    assert parse_member(linearizable=read).linearizable == (() if tried is None else (tried,))


def test_i4_no_answer_is_unknown() -> None:
    facts = parse_playbook_member("n1", {}, ("no route to host",))
    assert (facts.processes, facts.listeners, facts.counters, facts.health) == (None, None, (), None)
    assert diagnose_cluster([facts], now_unix_s=0.0).members[0].state is MemberState.UNKNOWN


def test_private_key_is_passed_to_curl_and_never_printed() -> None:
    line = shlex.split(build_query_command(PlaybookQuery.MEMBER, {"look": SCAN + SITE}, None, ""))
    frame_index = next(at for at, word in enumerate(line) if "stressor-facts read_files" in word)
    count = int(line[frame_index - 1])
    read = line[frame_index + 1 : frame_index + 1 + count]
    assert any(word.endswith(".crt") for word in read)
    assert not [word for word in read if word.endswith(".key")]
    assert any(word.endswith(".key") for word in line)


class Etcd(http.server.BaseHTTPRequestHandler):
    """A fake etcd that serves /metrics and /health."""

    def do_GET(self) -> None:
        parsed = {"/metrics": METRICS, "/health": "{}"}[self.path].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(parsed)))
        self.end_headers()
        self.wfile.write(parsed)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


@pytest.fixture
def url() -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Etcd) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/metrics"
        server.shutdown()


@pytest.mark.slow
def test_script_scrapes_twice_and_requests_health(url: str) -> None:
    """Only the inventory's metrics URL is known."""
    line = build_query_command(PlaybookQuery.MEMBER, {}, None, url)
    process = subprocess.run(("sh", "-c", line), capture_output=True, text=True, check=True)
    assert process.stderr == ""
    facts = parse_playbook_member("n1", {"member": process.stdout}, ())
    first, second = facts.counters
    assert 5.0 <= second.at_s - first.at_s < 20.0
    assert facts.health is not None
    assert facts.health.ok


@pytest.mark.parametrize("device", ["-1", "9" * 20])
def test_invalid_device_number_gives_no_db(device: str) -> None:
    text, count = re.subn(r"(?m)^db=\d+", f"db={device}", PLACE)
    parsed = parse_data_dir_info(text)
    assert (count, parsed is not None and parsed.db) == (1, None)
