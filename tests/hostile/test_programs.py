"""Corrupted Ansible output, control socket messages and certificates are read or rejected."""

import base64
import random
import socket
import ssl
import threading
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

import pytest

from stressor.access.kube.kubeconfig import parse_certificate_expiry
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.safety.abort import control_client
from stressor.safety.abort.render import format_survivor
from stressor.safety.etcd.probes.host import parse_certificates
from tests.access.inventory.test_loader import RECORDED, load_with_results, make_result
from tests.hostile.damage import corrupt_text
from tests.hostile.test_parsers import SEEDS, run_each_seed
from tests.support.certificates import write_certificate

pytestmark = [pytest.mark.slow, pytest.mark.timeout(60 + len(SEEDS))]


@pytest.mark.parametrize("which", ["site.json", "site_values.txt"])
def test_corrupted_ansible_output_is_read_or_refused(tmp_path: Path, which: str) -> None:
    hosts, values = ((RECORDED / name).read_text() for name in ("site.json", "site_values.txt"))
    assert load_with_results(tmp_path, make_result(hosts), make_result(values)).hosts

    def run_trial(rng: random.Random) -> None:
        first = corrupt_text(hosts, rng) if which == "site.json" else hosts
        second = corrupt_text(values, rng) if which == "site_values.txt" else values
        with suppress(ConfigError):
            # If one variable fails, each is queried separately.
            load_with_results(tmp_path, make_result(first), *[make_result(second)] * 50)

    run_each_seed(run_trial)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_corrupted_certificate_raises_nothing(tmp_path: Path) -> None:
    """Corrupt the DER bytes, because damage to the PEM text is rejected immediately."""
    text = write_certificate(tmp_path / "own", "CN=ann,O=system:masters", 60).read_text()
    valid = base64.b64decode(text.split("-----")[2])
    assert parse_certificates("own", ssl.DER_cert_to_PEM_cert(valid))

    def run_trial(rng: random.Random) -> None:
        for _ in range(20):
            der = bytearray(valid)
            # The version, names and dates precede the key.
            der[rng.randrange(200)] = rng.randrange(256)
            pem = ssl.DER_cert_to_PEM_cert(bytes(der))
            parse_certificates("own", pem)
            parse_certificate_expiry(pem.encode())

    run_each_seed(run_trial)


@pytest.mark.ci
def test_i6_corrupted_control_message_does_not_break_an_abort(tmp_path: Path) -> None:
    proof = HostProof("n1", HostState.SURVIVORS, 1, (Survivor(7, "fio", "D", "-", 1.5),), 0.5)
    valid = control_client.encode_message({"proof": asdict(proof)}).decode()
    with socket.socket(socket.AF_UNIX) as server:
        with control_client.shorten_socket_path(path := tmp_path / control_client.SOCKET_NAME) as name:
            server.bind(name)
        server.listen()
        assert control_client.RelayedProof(proof) in _receive_messages(server, path, valid)

        def run_trial(rng: random.Random) -> None:
            *messages, last = _receive_messages(server, path, corrupt_text(valid, rng))
            assert isinstance(last, control_client.ControlClosed)
            for received in (item.proof for item in messages if isinstance(item, control_client.RelayedProof)):
                assert received.took_s is not None
                assert 0 <= received.took_s < float("inf")
                assert received.stopped >= 0
                for item in received.survivors:
                    assert format_survivor(item)
                    assert [type(v) for v in asdict(item).values()] == [int, str, str, str, float]

        run_each_seed(run_trial)


def _receive_messages(server: socket.socket, path: Path, line: str) -> list[control_client.ControlMessage]:
    """Return the messages that an abort parses from a run that accepts it, sends `line` and exits."""
    messages = list[control_client.ControlMessage]()
    request = control_client.AbortRequest("ann", "here", "why")
    client = threading.Thread(target=control_client.request_abort, args=(path, "r1", request, 30.0, messages.append))
    client.start()
    connection, _ = server.accept()
    with connection:
        next(control_client.read_lines(connection, 4096))
        connection.sendall(control_client.encode_message({"run": "r1"}) + line.encode() + b"\n")
    client.join(30.0)
    return messages
