"""Parsing of guard lines. Garbage never raises and never counts as proof."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.model.outcomes import PROVEN, HostState, Survivor
from stressor.safety.guard.protocol import (
    Ack,
    EarlierKill,
    GuardMessage,
    GuardRefusal,
    GuardSample,
    LateKillerActive,
    LateLoadKilled,
    Noise,
    ProofLine,
    SurvivorLine,
    Tripped,
    WatchReport,
    build_host_proof,
    parse_guard_line,
    parse_kill_output,
)

PROOF = "! proof 7 state=STOPPED stopped=3 scans=2 took_ms=510 detail=grep"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("3 ok beat", Ack(3, "beat")),
        ("1 ok arm cgroup=v1 kill=freezer", Ack(1, "arm", ("cgroup=v1", "kill=freezer"))),
        ("1 err arm held other-run", GuardRefusal(1, "arm", "held other-run")),
        ("4 err beat tripped deadline", GuardRefusal(4, "beat", "tripped deadline")),
        ("! watch 4 processes=3 cgroups=1 comms=fio,stress-ng", WatchReport(4, 3, 1, ("fio", "stress-ng"))),
        ("! watch 4 processes=- cgroups=- comms=-", WatchReport(4, None, None, ())),
        (
            "! survivor 6 pid=41 comm=fio state=D wchan=wait_on_page age_s=12",
            SurvivorLine(6, Survivor(41, "fio", "D", "wait_on_page", 12.0)),
        ),
        (PROOF, ProofLine(7, HostState.STOPPED, 3, 0.51, "grep")),
        ("! tripped eof", Tripped("eof")),
        ("! late n=2", LateLoadKilled(2)),
        ("! late left_s=598", LateKillerActive(598.0)),
        ("! late left_s=none", LateKillerActive(0.0)),
        ("! late left_s=", Noise("")),
        ("! before eof", EarlierKill("eof")),
        ("! before eof ", Noise("")),
        (
            "5 ok sample boot=9.5 psi_cpu_some_us=7 psi_cpu_full_us=0 psi_memory_some_us=-"
            " psi_memory_full_us=- psi_io_some_us=1 psi_io_full_us=2 load1=0.4",
            GuardSample(5, 9.5, 7, 1, 2, None, None),
        ),
        ("! proof 7 state=GONE stopped=0 scans=2 took_ms=1 detail=-", Noise("")),
        ("! proof 7 state=CLEAN stopped=0 scans=2 took_ms=- detail=-", Noise("")),
        ("Last login: never ! proof 0 state=CLEAN", Noise("")),
        ("! hello kill abc boot=12.1", Noise("")),
    ],
)
def test_every_line_type_is_parsed(line: str, message: GuardMessage) -> None:
    assert parse_guard_line(line) == (Noise(line) if message == Noise("") else message)


@given(st.text())
def test_garbage_is_noise_or_no_proof(text: str) -> None:
    message = parse_guard_line(text)
    assert not isinstance(message, ProofLine | SurvivorLine | WatchReport)


@given(st.integers(0, len(PROOF) - 1), st.characters())
def test_i5_a_damaged_proof_line_is_never_better_than_the_whole_one(index: int, wrong: str) -> None:
    message = parse_guard_line(PROOF[:index] + wrong + PROOF[index + 1 :])
    if isinstance(message, ProofLine):
        assert message.state in PROVEN
        assert "state=STOPPED" in PROOF[:index] + wrong + PROOF[index + 1 :]


@given(st.integers(0, PROOF.index("took_ms") + 7))
def test_i5_a_proof_line_that_was_cut_is_no_proof(length: int) -> None:
    assert parse_guard_line(PROOF[:length]) == Noise(PROOF[:length])


def test_i5_clean_line_with_survivors_is_unverified() -> None:
    line = ProofLine(7, HostState.CLEAN, 0, 0.5, "")
    proof = build_host_proof("a", line, (Survivor(4, "fio", "D", "x", 1.0),))
    assert proof.state is HostState.UNVERIFIED


def test_i4_a_kill_that_printed_nothing_proves_nothing() -> None:
    assert parse_kill_output("a", ["! hello kill abc boot=3.1", "Killed"]) is None


def test_last_report_wins_with_its_survivors() -> None:
    first = "! survivor 0 pid=41 comm=fio state=D wchan=x age_s=1"
    bad = "! proof 0 state=SURVIVORS stopped=0 scans=2 took_ms=400 detail=-"
    good = "! proof 0 state=STOPPED stopped=1 scans=2 took_ms=1400 detail=-"
    proof = parse_kill_output("a", [first, bad, good])
    assert proof is not None
    assert (proof.state, proof.survivors) == (HostState.STOPPED, ())


@given(
    st.sampled_from(
        [
            (PROOF, ("state", "stopped", "took_ms")),
            ("! survivor 6 pid=41 comm=fio state=D wchan=x age_s=12", ("pid",)),
            ("9 ok sample boot=9.5 psi_cpu_some_us=7", ("boot",)),
        ]
    ),
    st.data(),
)
def test_i4_line_without_required_field_is_noise(form: tuple[str, tuple[str, ...]], data: st.DataObject) -> None:
    line, needed = form
    missing_key = data.draw(st.sampled_from(needed))
    tokens = [token for token in line.split(" ") if not token.startswith(f"{missing_key}=")]
    assert parse_guard_line(" ".join(tokens)) == Noise(" ".join(tokens))
    empty = [f"{missing_key}=" if token.startswith(f"{missing_key}=") else token for token in line.split(" ")]
    assert parse_guard_line(" ".join(empty)) == Noise(" ".join(empty))


@given(st.sampled_from(sorted(PROVEN)), st.integers(1, 40))
def test_i5_any_survivor_makes_clean_proof_unverified(state: HostState, count: int) -> None:
    lines = [f"! survivor 0 pid={n + 2} comm=x state=D wchan=y age_s=1" for n in range(count)]
    proof = parse_kill_output("a", [*lines, f"! proof 0 state={state} stopped=1 scans=2 took_ms=9 detail=-"])
    assert proof is not None
    assert proof.state is HostState.UNVERIFIED
