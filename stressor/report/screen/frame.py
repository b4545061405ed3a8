"""Render one frame of the live screen as printable ASCII that fits any terminal.

When space is short, the worst items stay and the rest are counted. Colour only repeats what the text says.
"""

import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.run import SILENCE_LIMIT_S
from stressor.core.state import STOPPED_STAGES, Stage
from stressor.journal import JournalHeader
from stressor.model import Comparison
from stressor.report.lines import ascii_only, moment
from stressor.report.screen.board import PAST_S, Board
from stressor.report.screen.gates import Row, State, rows, sparkline, worst_of_each
from stressor.report.screen.pace import setting
from stressor.report.units import clock, shown

SPARK = 12
NARROW = 74
"""Below this width, gate rows have no source, hold or sparkline."""
WIDEST = 120
WHY_LINES = 3
"""For the reason of an abort; other events get one line."""


class Tone(StrEnum):
    """The values are also CSS classes in the HTML report."""

    PLAIN = "plain"
    HEAD = "head"
    DOUBT = "doubt"
    BAD = "bad"


@dataclass(frozen=True, slots=True)
class Line:
    """One line of a frame."""

    text: str
    tone: Tone = Tone.PLAIN


@dataclass(frozen=True, slots=True)
class View:
    """Terminal size and options. `keys` is the footer; `wide` shows each gate at every source."""

    columns: int = 80
    lines: int = 24
    keys: str = ""
    wide: bool = False


def frame(header: JournalHeader, board: Board, now_s: float, view: View) -> list[Line]:
    """Return at most `view.lines` lines. Each is shorter than `view.columns`, because a full line may wrap."""
    width = max(1, min(view.columns, WIDEST) - 1)
    head, hosts = list(_head(header, board, now_s, width)), list(_hosts(board, now_s, width))
    foot = [Line(view.keys)] if view.keys else []
    room = view.lines - len(head) - len(hosts) - len(foot)
    gates = _gates(board, now_s, width, max(1, room - 5), view.wide)
    events = _events(header, board, width, room - len(gates))
    lines = [*head, *gates, *hosts, *events, *(Line("") for _ in foot)]
    kept = [*lines[: max(1, view.lines - len(foot))], *foot][: view.lines]
    return [Line(_cut(line.text, width), line.tone) for line in kept]


def heartbeat(header: JournalHeader, board: Board, now_s: float) -> str:
    """Summarise the frame as one `key=value` line for logs."""
    stage = "SILENT" if board.silent(now_s) else board.stage
    words = [stamp(header, now_s), f"stage={stage}"]
    if board.step is not None:
        words += [f"phase={board.step.phase}", f"step={_step_of_phase(board)}"]
    if not board.silent(now_s) and (left := board.left(now_s)) is not None:
        words.append(f"left={left.run_s:.0f}s")
    for row in sorted(rows(board, now_s), key=lambda row: row.badness)[:1]:
        value, limit = (shown(row.gate.signal, one) for one in (row.value, row.gate.limit))
        worst = f"worst={row.gate.signal}@{row.source}:{value}/{limit}".replace(" ", "")
        words += [worst, f"state={row.state}"]
    return ascii_only(" ".join(words))


def stamp(header: JournalHeader, at_s: float) -> str:
    """Format a time since the run's anchor like `03:07:41Z`."""
    return moment(header.anchor_unix_s + at_s).rpartition("T")[2]


def _cut(text: str, width: int) -> str:
    plain = ascii_only(text).rstrip()
    return plain if len(plain) <= width else f"{plain[: width - 1]}~"


def _apart(left: str, right: str, width: int) -> str:
    """Left- and right-align two texts, truncating only the left one."""
    room = max(1, width - len(right) - 1)
    return f"{_cut(left, room):<{room}} {right}"


def _head(header: JournalHeader, board: Board, now_s: float, width: int) -> Iterator[Line]:
    name = f"run {header.run}  cluster {header.cluster}  suite {header.suite}"
    yield Line(_apart(name, stamp(header, now_s), width), Tone.HEAD)
    safety = _safety(board, now_s)
    yield Line(_apart(_phase(board), safety.text, width), safety.tone)
    yield _progress(header, board, now_s, width)
    on = board.step.phase if board.step else None
    done = [f"{name} {clock(span_s)}" for name, span_s in board.pace.took_s.items() if name != on]
    if done:
        yield Line(f"done  {_latest(done, width - 6)}")
    following = dict.fromkeys(step.phase for step in board.upcoming if step.phase != on)
    if following and board.stage not in STOPPED_STAGES:
        yield Line(f"next  {', '.join(following)}")


def _latest(words: Sequence[str], width: int) -> str:
    for left_out in range(len(words)):
        text = ", ".join([*([f"{left_out} more"] if left_out else []), *words[left_out:]])
        if len(text) <= width:
            break
    return text


def _phase(board: Board) -> str:
    phases = list(dict.fromkeys(step.phase for step in board.plan.steps))
    if board.step is None or board.step.phase not in phases:
        return str(board.stage).upper()
    place = f"{phases.index(board.step.phase) + 1}/{len(phases)} {board.step.phase}"
    params = setting(board.plan, board.step)
    return f"PHASE {place}  step {_step_of_phase(board)}  {board.stage}  {params}"


def _step_of_phase(board: Board) -> str:
    assert board.step is not None
    same = [step.index for step in board.plan.steps if step.phase == board.step.phase]
    return f"{sum(index <= board.step.index for index in same)}/{len(same)}"


def _safety(board: Board, now_s: float) -> Line:
    """Show GUARDS READY only while every guard responds."""
    survived = board.stage is Stage.CLEANING and any(one.survivors for one in board.words())
    if board.unproven_end or survived:
        return Line("NOT PROVEN DEAD", Tone.BAD)
    if board.finish is not None:
        return Line("ENDED", Tone.HEAD)
    if board.silent(now_s):
        return Line("SILENT", Tone.BAD)
    if board.stage is Stage.ABORTING:
        return Line("ABORTING", Tone.BAD)
    if board.stage in (Stage.ARMING, Stage.CLEANING):
        return Line("NO LOAD", Tone.HEAD)
    if any(_trouble(board, host, now_s) for host in board.plan.guarded):
        return Line("GUARD MISSING", Tone.BAD)
    return Line("GUARDS READY", Tone.HEAD)


def _progress(header: JournalHeader, board: Board, now_s: float, width: int) -> Line:
    if board.silent(now_s):
        last = stamp(header, board.last_s or 0.0)
        return Line(f"no record since {last}: load may be alive: run stressor abort", Tone.BAD)
    elapsed, left = f"elapsed {clock(max(0.0, now_s))}", board.left(now_s)
    if left is None:
        return Line(elapsed)
    own = f" (phase {clock(left.phase_s)})" if left.phase_s < left.run_s else ""
    deadline = stamp(header, board.plan.deadline_s)
    times = f"{elapsed}  left {clock(left.run_s)}{own}  deadline {deadline}"
    length = width - len(times) - 3
    done = round(length * max(0.0, now_s) / max(1.0, abs(now_s) + left.run_s))
    return Line(times if length < 10 else f"[{'#' * done:-<{length}}] {times}")


def _gates(board: Board, now_s: float, width: int, room: int, wide: bool) -> list[Line]:
    every = rows(board, now_s) if wide else worst_of_each(rows(board, now_s))
    if not every:
        return []
    kept = set(sorted(every, key=lambda row: row.state.rank)[:room])
    name = "GATE" if len(kept) == len(every) else f"GATE ({len(every) - len(kept)} more)"
    where = "at" if wide else "worst at"
    head = (name, where, "now", "limit", "hold", f"last {PAST_S:.0f} s", "state")
    lines = (_gate(board, row, now_s, width) for row in every if row in kept)
    return [Line(""), Line(_columns(head, width), Tone.HEAD), *lines]


def _gate(board: Board, row: Row, now_s: float, width: int) -> Line:
    gate = row.gate
    limit = f"{'>' if gate.comparison is Comparison.ABOVE else '<'}{shown(gate.signal, gate.limit)}"
    past = sparkline(board, row, now_s, SPARK)
    hold = f"{gate.hold_s:g}s" if gate.hold_s else "-"
    cells = (gate.signal, row.source, _now(row), limit, hold, past, row.state)
    tone = Tone.BAD if row.state.rank <= State.STALE.rank else Tone.DOUBT
    return Line(_columns(cells, width), Tone.PLAIN if row.state is State.OK else tone)


def _now(row: Row) -> str:
    """A tiny ratio would overflow its column."""
    tiny = row.gate.signal.endswith("_ratio") and 0 < (row.value or 0.0) < 0.001
    return "<0.1 %" if tiny else shown(row.gate.signal, row.value)


def _columns(cells: Sequence[str], width: int) -> str:
    signal, source, value, limit, hold, past, state = cells
    if width < NARROW:
        return _apart(signal, f"{value:>8} {limit:>8} {state:<5}", width)
    room = width - 67
    # Keep the end of the host name, where names differ.
    host = ascii_only(source) if len(source) <= room else f"~{ascii_only(source)[1 - room :]}"
    figures = f"{value:>7} {limit:>7} {hold:>4}"
    return f"{_cut(signal, 26):<26} {host:<{room}} {figures} {past:<{SPARK}} {state}"


def _hosts(board: Board, now_s: float, width: int) -> Iterator[Line]:
    yield Line("")
    guarded = board.plan.guarded
    if board.step is not None and board.stage not in (Stage.STARTING, Stage.LOADING):
        words = [(one.proven, f"{one.host} {'not yet' if one.at_s is None else one.state}") for one in board.words()]
        yield _listed("PROOF", words, width)
    elif board.step is not None:
        load = board.load
        words = [(n in load, f"{n} {load.get(n, 'not seen yet')}") for n in board.step.nodes]
        yield _listed("LOAD", words, width)
    # Heartbeats end when the run stops.
    if board.stage not in STOPPED_STAGES:
        yield _listed("LIFELINE", [_lifeline(board, host, now_s) for host in guarded], width)


def _trouble(board: Board, host: str, now_s: float) -> str:
    if host in board.troubles or host not in board.answers:
        return board.troubles.get(host, "not armed")
    return "SILENT" if abs(now_s - board.answers[host][0]) > SILENCE_LIMIT_S else ""


def _lifeline(board: Board, host: str, now_s: float) -> tuple[bool, str]:
    if trouble := _trouble(board, host, now_s):
        return False, f"{host} {trouble}"
    took_s = board.answers[host][1]
    return True, f"{host} {'armed' if took_s is None else f'{took_s * 1000:.0f}ms'}"


def _listed(label: str, hosts: Sequence[tuple[bool, str]], width: int) -> Line:
    """List (is healthy, text) pairs, unhealthy hosts first."""
    words = [word for _, word in sorted(hosts, key=lambda host: host[0])]
    for count in range(min(len(words), WIDEST), -1, -1):
        more = [f"+{len(words) - count} more"] if count < len(words) else []
        text = f"{label:<9} {'  '.join([*words[:count], *more])}"
        if len(text) <= width or count == 1:
            break
    return Line(text, Tone.PLAIN if all(well for well, _ in hosts) else Tone.DOUBT)


def _events(header: JournalHeader, board: Board, width: int, room: int) -> list[Line]:
    """Render the latest events. The abort reason stays visible, however many follow it."""
    most = max(1, min(WHY_LINES, room - 1))
    told = (_event(f"{stamp(header, at_s)} ", text, width, most) for at_s, text in board.events)
    lines = list(enumerate(line for some in told for line in some))
    lines.sort(key=lambda one: one[1].tone is Tone.BAD)
    kept = sorted(lines[-(room - 1) :], key=lambda one: one[0]) if room > 1 else []
    return [Line(""), *(line for _, line in kept)] if kept else []


def _event(when: str, text: str, width: int, most: int) -> list[Line]:
    if not text.startswith("ABORT"):
        return [Line(when + text, Tone.DOUBT if text.startswith("WARN") else Tone.PLAIN)]
    first, *rest = textwrap.wrap(ascii_only(text), max(1, width - len(when)))
    lines = [when + first, *(" " * len(when) + line for line in rest)]
    if len(lines) > most:
        lines[most - 1 :] = [f"{lines[most - 1]} ~"]
    return [Line(line, Tone.BAD) for line in lines]
