"""network load: parameters, both command lines, and outputs recorded from iperf3 3.12."""

import pytest

from stressor.access.kube.job import PEER
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.network import spec as network_spec
from tests.support.param_errors import list_messages
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "iperf3"
TOOL = ("env", "TMPDIR=/stressor", "iperf3", "--json", "--interval", "0")


def read_fixture(name: str) -> str:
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
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(network_spec.validate_params(params)) == (text,)


def test_valid_parameters_have_no_errors() -> None:
    assert network_spec.validate_params({}) == ()
    assert network_spec.validate_params(network_spec.DEFAULTS) == ()
    assert network_spec.validate_params({"protocol": "udp", "datagram": "100B", "rate_pps": 5}) == ()


def test_tcp_sender_has_time_limit_and_omits_slow_start() -> None:
    assert network_spec.build_command({"streams": 8}, 6.0) == (
        *TOOL,
        *("--client", PEER, "--port", "5201", "--connect-timeout", "10000"),
        *("--time", "5", "--parallel", "8", "--omit", "1"),
    )
    assert "--time" in network_spec.build_command({}, 0.1)
    assert network_spec.build_command({}, 0.1)[network_spec.build_command({}, 0.1).index("--time") + 1] == "1"


def test_udp_bitrate_follows_packet_rate() -> None:
    line = network_spec.build_command({"protocol": "udp", "datagram": "64B", "rate_pps": 20_000}, 6.0)
    assert line[-5:] == ("--udp", "--length", "64", "--bitrate", "10240000")
    assert line[line.index("--time") + 1] == "6"
    # For iperf3, 0 means unlimited.
    assert network_spec.build_command({"protocol": "udp"}, 6.0)[-1] == "0"


def test_server_is_one_off_with_idle_timeout() -> None:
    needs = network_spec.get_requirements({"port": 6000, "streams": 8})
    assert needs.server == (*TOOL, *("--server", "--port", "6000", "--one-off", "--idle-timeout", "30"))
    assert (needs.cpu_limit_cores, needs.host_network) == (9.0, False)


def test_only_host_path_uses_host_network() -> None:
    assert network_spec.get_requirements({"path": "host"}).host_network
    assert not network_spec.get_requirements({"path": "pod"}).host_network


def test_sender_and_receiver_report_only_their_metrics() -> None:
    sender = network_spec.parse_result(read_fixture("tcp_client"), 0, 3.0, "n2")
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
    receiver = network_spec.parse_result(read_fixture("tcp_server"), 0, 3.0, "n1")
    assert (receiver.verdict, receiver.problems) == (Verdict.PASS, ())
    assert receiver.metrics["received_bps"] == pytest.approx(4998536692.249372)
    assert not {"sent_bps", "retransmits_count", "lost_ratio"} & receiver.metrics.keys()


def test_receiver_gives_no_thread_warning() -> None:
    text = read_fixture("tcp_server").replace('"num_streams":	1', '"num_streams":	8')
    result = network_spec.parse_result(text, 0, 3.0, "n1")
    assert (result.metrics["streams_count"], result.problems) == (8.0, ())


def test_datagram_loss_is_counted_by_receiver() -> None:
    receiver = network_spec.parse_result(read_fixture("udp_server"), 0, 2.0, "n1")
    assert receiver.verdict is Verdict.PASS
    assert receiver.metrics["lost_ratio"] == pytest.approx(2092 / 39780)
    assert receiver.metrics["packets_per_s"] == pytest.approx((39780 - 2092) / 2.011688)
    sender = network_spec.parse_result(read_fixture("udp_client"), 0, 2.0, "n2")
    assert sender.verdict is Verdict.PASS
    assert "lost_ratio" not in sender.metrics


def test_old_iperf3_with_many_streams_gets_thread_warning() -> None:
    result = network_spec.parse_result(read_fixture("tcp8_client"), 0, 3.0, "n2")
    assert result.verdict is Verdict.PASS
    assert (result.metrics["streams_count"], result.metrics["threads_count"]) == (8.0, 1.0)
    assert result.problems[0].startswith("one thread sent all 8 streams")
    newer = network_spec.parse_result(read_fixture("tcp8_client").replace("iperf 3.12", "iperf 3.16"), 0, 3.0, "n2")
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
def test_i4_error_in_json_is_unknown_despite_exit_zero(name: str, error: str) -> None:
    result = network_spec.parse_result(read_fixture(name), 0, 1.0, "n1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0] == f"iperf3: {error}"


def test_i4_server_without_client_is_unknown() -> None:
    result = network_spec.parse_result("", 0, 3.0, "n1")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {"idle_exits_count": 1.0})
    assert "no iperf3 metrics" in result.problems[0]


def test_i4_an_early_end_without_an_error_is_unknown() -> None:
    result = network_spec.parse_result(read_fixture("tcp_client"), 0, 10.0, "n2")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("ended early: ran 3.0 s of 10.0 s",)


def test_text_around_the_document_does_no_harm() -> None:
    text = f"warning: something\n{read_fixture('tcp_client')}iperf3: done {{\n"
    assert network_spec.parse_result(text, 0, 3.0, "n2").verdict is Verdict.PASS


@pytest.mark.parametrize("share", [0.1, 0.5, 0.99])
def test_i4_truncated_json_is_unknown(share: float) -> None:
    text = read_fixture("tcp_client")
    result = network_spec.parse_result(text[: int(len(text) * share)], 0, 3.0, "n2")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})


@pytest.mark.parametrize(("code", "expected_text"), [(None, "is not known"), (137, "SIGKILL"), (7, "not")])
def test_i4_an_exit_code_that_is_not_zero_is_no_pass(code: int | None, expected_text: str) -> None:
    result = network_spec.parse_result(read_fixture("tcp_client"), code, 3.0, "n2")
    assert result.verdict is Verdict.UNKNOWN
    assert expected_text in result.problems[0]
