"""Member facts from recorded playbook output."""

import http.server
import re
import shlex
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.core.diagnosis import diagnose
from stressor.core.member import MemberFacts, MemberState, Try
from stressor.probes.papers import parse_place
from stressor.probes.played import Question, command, member

RECORDED = Path(__file__).parent / "fixtures" / "member"
METRICS = (RECORDED / "metrics.txt").read_text()
LOOK = (RECORDED / "look-kubeadm.txt").read_text()
SITE = (RECORDED / "site-kubeadm.txt").read_text()
PLACE = (RECORDED / "place.txt").read_text()


def asked(**said: str) -> str:
    lines = [f"{name}={value}" for name, value in said.items()]
    for turn in (1, 2):
        lines += [f"at{turn}={turn}0.5", f"metrics{turn}=200 0.001 0.002 0"]
        lines += [f"metrics{turn}.body={line}" for line in METRICS.splitlines()]
    return "\n".join(["", "stressor-facts asks", *lines, "end asks", ""])


def seen(**said: str) -> MemberFacts:
    texts = {"look": LOOK + SITE, "member": PLACE + asked(**said), "look_again": LOOK}
    return member("n1", texts, ())


def test_a_healthy_member_is_healthy_by_its_health_page_alone() -> None:
    own = seen(health="200 0.001 0.004 0")
    assert own.health is not None
    assert own.health.ok
    assert own.health.took_s == pytest.approx(0.003)
    assert [one.at_s for one in own.counters] == [10.5, 20.5]
    assert diagnose([own], now_unix_s=0.0).members[0].state is MemberState.HEALTHY


@pytest.mark.parametrize(
    ("read", "tried"),
    [
        ("503 0.001 0.003 0", Try(False, 0.002)),
        ("404 0.001 0.003 0", None),
        ("000 0.001 17.0 28", Try(None, 17.0)),
        ("000 0.0 0.0 7", None),
        ("127", None),
        ("", None),
    ],
)
def test_i4_only_etcds_own_word_or_silence_counts(read: str, tried: Try | None) -> None:
    assert seen(linearizable=read).linearizable == (() if tried is None else (tried,))


def test_i4_no_answer_is_unknown() -> None:
    own = member("n1", {}, ("no route to host",))
    assert (own.processes, own.listeners, own.counters, own.health) == (None, None, (), None)
    assert diagnose([own], now_unix_s=0.0).members[0].state is MemberState.UNKNOWN


def test_a_key_is_named_to_curl_and_never_read() -> None:
    line = shlex.split(command(Question.MEMBER, {"look": LOOK + SITE}, None, ""))
    papers = next(at for at, word in enumerate(line) if "stressor-facts papers" in word)
    count = int(line[papers - 1])
    read = line[papers + 1 : papers + 1 + count]
    assert any(word.endswith(".crt") for word in read)
    assert not [word for word in read if word.endswith(".key")]
    assert any(word.endswith(".key") for word in line)


class Etcd(http.server.BaseHTTPRequestHandler):
    """A fake etcd that serves /metrics and /health."""

    def do_GET(self) -> None:
        found = {"/metrics": METRICS, "/health": "{}"}[self.path].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(found)))
        self.end_headers()
        self.wfile.write(found)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


@pytest.fixture
def url() -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Etcd) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/metrics"
        server.shutdown()


@pytest.mark.slow
def test_the_script_asks_twice_and_for_the_health(url: str) -> None:
    """Only the inventory's metrics URL is known."""
    line = command(Question.MEMBER, {}, None, url)
    said = subprocess.run(("sh", "-c", line), capture_output=True, text=True, check=True)
    assert said.stderr == ""
    own = member("n1", {"member": said.stdout}, ())
    first, second = own.counters
    assert 5.0 <= second.at_s - first.at_s < 20.0
    assert own.health is not None
    assert own.health.ok


@pytest.mark.parametrize("device", ["-1", "9" * 20])
def test_a_number_that_is_no_device_is_no_db(device: str) -> None:
    text, count = re.subn(r"(?m)^db=\d+", f"db={device}", PLACE)
    found = parse_place(text)
    assert (count, found is not None and found.db) == (1, None)
