"""network load: parameters, both command lines, and outputs recorded from iperf3 3.12."""

from pathlib import Path

import pytest

from stressor.model import ParamValue, Verdict
from stressor.workloads import network
from stressor.workloads.needs import PEER

FIXTURES = Path(__file__).parent / "fixtures" / "iperf3"
TOOL = ("env", "TMPDIR=/stressor", "iperf3", "--json", "--interval", "0")


def recorded(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"path": "node"}, "`path` must be one of pod, host: 'node'"),
        ({"protocol": "sctp"}, "`protocol` must be one of tcp, udp: 'sctp'"),
        ({"streams": 0}, "`streams` must be 1 to 16: 0"),
        ({"streams": 17}, "`streams` must be 1 to 16: 17"),
        ({"port": 80}, "`port` must be 1024 to 65535: 80"),
        ({"protocol": "udp", "datagram": "15B"}, "`datagram` must be 16B to 1400B: '15B'"),
        ({"protocol": "udp", "rate_pps": 0}, "`rate_pps` must be 1 to 10000000: 0"),
        ({"rate_pps": 5}, "`rate_pps` requires protocol: udp"),
        ({"datagram": "100B"}, "`datagram` requires protocol: udp"),
        ({"stream": 8}, "unknown parameter `stream` (did you mean `streams`?)"),
    ],
)
def test_mistakes_are_named(params: dict[str, ParamValue], text: str) -> None:
    assert network.validate_params(params) == (text,)


def test_good_parameters_have_no_mistakes() -> None:
    assert network.validate_params({}) == ()
    assert network.validate_params(network.DEFAULTS) == ()
    assert network.validate_params({"protocol": "udp", "datagram": "100B", "rate_pps": 5}) == ()


def test_the_sender_is_bounded_and_its_beginning_does_not_count() -> None:
    assert network.argv({"streams": 8}, 6.0) == (
        *TOOL,
        *("--client", PEER, "--port", "5201", "--connect-timeout", "10000"),
        *("--time", "5", "--parallel", "8", "--omit", "1"),
    )
    assert "--time" in network.argv({}, 0.1)
    assert network.argv({}, 0.1)[network.argv({}, 0.1).index("--time") + 1] == "1"


def test_datagrams_go_out_at_the_rate_that_was_asked_for() -> None:
    line = network.argv({"protocol": "udp", "datagram": "64B", "rate_pps": 20_000}, 6.0)
    assert line[-5:] == ("--udp", "--length", "64", "--bitrate", "10240000")
    assert line[line.index("--time") + 1] == "6"
    # For iperf3, 0 means unlimited.
    assert network.argv({"protocol": "udp"}, 6.0)[-1] == "0"


def test_the_server_takes_one_client_and_waits_for_nobody_else() -> None:
    needs = network.needs({"port": 6000, "streams": 8})
    assert needs.server == (
        *TOOL,
        *("--server", "--port", "6000", "--one-off", "--idle-timeout", "30"),
    )
    assert (needs.cpu_limit_cores, needs.host_network) == (9.0, False)


def test_only_the_path_of_hosts_takes_their_network() -> None:
    assert network.needs({"path": "host"}).host_network
    assert not network.needs({"path": "pod"}).host_network


def test_each_side_tells_its_own_part() -> None:
    sender = network.parse(recorded("tcp_client"), 0, 3.0, "n2")
    assert (sender.verdict, sender.problems) == (Verdict.PASS, ())
    assert sender.metrics == {
        "ran_s": pytest.approx(2.991527),
        "cpu_ratio": pytest.approx(0.12995833),
        "streams_count": 1.0,
        "sent_bps": pytest.approx(5038782964.0271),
        "retransmits_count": 6.0,
        "packets_per_s": pytest.approx(5038782964.0271 / 8 / 32768),
        "threads_count": 1.0,
    }
    receiver = network.parse(recorded("tcp_server"), 0, 3.0, "n1")
    assert (receiver.verdict, receiver.problems) == (Verdict.PASS, ())
    assert receiver.metrics["received_bps"] == pytest.approx(4998536692.249372)
    assert not {"sent_bps", "retransmits_count", "lost_ratio"} & receiver.metrics.keys()


def test_a_receiver_says_nothing_of_the_senders_threads() -> None:
    text = recorded("tcp_server").replace('"num_streams":	1', '"num_streams":	8')
    result = network.parse(text, 0, 3.0, "n1")
    assert (result.metrics["streams_count"], result.problems) == (8.0, ())


def test_lost_datagrams_are_counted_where_they_should_have_arrived() -> None:
    receiver = network.parse(recorded("udp_server"), 0, 2.0, "n1")
    assert receiver.verdict is Verdict.PASS
    assert receiver.metrics["lost_ratio"] == pytest.approx(2092 / 39780)
    assert receiver.metrics["packets_per_s"] == pytest.approx((39780 - 2092) / 2.011688)
    sender = network.parse(recorded("udp_client"), 0, 2.0, "n2")
    assert sender.verdict is Verdict.PASS
    assert "lost_ratio" not in sender.metrics


def test_streams_without_threads_of_their_own_are_the_tools_limit() -> None:
    result = network.parse(recorded("tcp8_client"), 0, 3.0, "n2")
    assert result.verdict is Verdict.PASS
    assert (result.metrics["streams_count"], result.metrics["threads_count"]) == (8.0, 1.0)
    assert result.problems[0].startswith("one thread sent all 8 streams")
    newer = network.parse(recorded("tcp8_client").replace("iperf 3.12", "iperf 3.16"), 0, 3.0, "n2")
    assert (newer.metrics["threads_count"], newer.problems) == (8.0, ())


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("refused", "unable to connect to server: Connection refused"),
        ("busy", "the server is busy running a test. try again later"),
        ("no_folder", "unable to create a new stream: No such file or directory"),
        ("sigterm_client", "interrupt - the client has terminated"),
        ("sigterm_server", "the client has terminated"),
        ("sigkill_server", "the client has unexpectedly closed the connection"),
    ],
)
def test_i4_an_error_inside_beats_exit_zero(name: str, error: str) -> None:
    result = network.parse(recorded(name), 0, 1.0, "n1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0] == f"iperf3: {error}"


def test_i4_a_server_to_which_nobody_came_says_nothing() -> None:
    result = network.parse("", 0, 3.0, "n1")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})
    assert "no iperf3 metrics" in result.problems[0]


def test_i4_an_early_end_without_an_error_is_unknown() -> None:
    result = network.parse(recorded("tcp_client"), 0, 10.0, "n2")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("ended early: ran 3.0 s of 10.0 s",)


def test_text_around_the_document_does_no_harm() -> None:
    text = f"warning: something\n{recorded('tcp_client')}iperf3: done {{\n"
    assert network.parse(text, 0, 3.0, "n2").verdict is Verdict.PASS


@pytest.mark.parametrize("share", [0.1, 0.5, 0.99])
def test_i4_a_cut_document_is_unknown(share: float) -> None:
    text = recorded("tcp_client")
    result = network.parse(text[: int(len(text) * share)], 0, 3.0, "n2")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})


@pytest.mark.parametrize(("code", "expected_text"), [(None, "is not known"), (137, "SIGKILL"), (7, "not")])
def test_i4_an_exit_code_that_is_not_zero_is_no_pass(code: int | None, words: str) -> None:
    result = network.parse(recorded("tcp_client"), code, 3.0, "n2")
    assert result.verdict is Verdict.UNKNOWN
    assert words in result.problems[0]
