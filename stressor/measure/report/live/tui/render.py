"""Render one frame of the live screen as text that fits any terminal. Only sparklines and names are not ASCII.

When space is short, the worst items stay and the rest are counted. Colour only repeats what the text says.
"""

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from rich.cells import cell_len, set_cell_size

from stressor.base.common.text import (
    escape_unprintable,
    format_compact,
    format_elapsed,
    format_signal_value,
    format_timestamp,
)
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.signals import Comparison, Gate, GateAction
from stressor.engine.controller.machine import SILENCE_LIMIT_S
from stressor.engine.controller.state import LOAD_STAGES, STOPPED_STAGES, Stage
from stressor.engine.controller.thresholds import GateMonitor, GateState, evaluate_gate
from stressor.engine.journal.reader import JournalHeader
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.live.duration import ENDING_S
from stressor.measure.report.live.tui.state import (
    SPARKLINE_WINDOW_S,
    DashboardEvent,
    DashboardState,
    format_step_params,
    is_near_limit,
)
from stressor.measure.report.results.search.progress import build_answer, describe_activity, describe_range
from stressor.measure.report.results.search.text import format_answer

# Gate rows, with the last minute as a sparkline.

SPARKLINE_LEVELS = "_.:-=+*"
"""From zero up to the limit."""
OVER_LIMIT_MARK = "#"
_BLOCKS = str.maketrans(SPARKLINE_LEVELS + OVER_LIMIT_MARK, "".join(map(chr, range(0x2581, 0x2589))))
"""The same levels as block elements, from one eighth to the full block."""


class GateDisplayState(StrEnum):
    """The worst first. OVER: past the limit, but not yet for the gate's hold time."""

    STOP = "STOP"
    STALE = "STALE"
    OVER = "OVER"
    WARN = "WARN"
    UNKNOWN = "?"
    NEAR = "near"
    OK = "ok"

    @property
    def rank(self) -> int:
        """0 is the worst."""
        return list(GateDisplayState).index(self)


@dataclass(frozen=True, slots=True)
class GateRow:
    """One gate at one source. `value` is None if it is stale or missing."""

    gate: Gate
    source: str
    value: float | None
    state: GateDisplayState

    @property
    def sort_key(self) -> tuple[int, float]:
        """Sorts the worst first: by state, then by the share of the limit used."""
        used = (self.value or 0.0) / (abs(self.gate.limit) or 1.0)
        return self.state.rank, -used if self.gate.comparison is Comparison.ABOVE else used


def build_gate_rows(dashboard: DashboardState, now_s: float) -> list[GateRow]:
    """Return a row for every gate at every source, in plan order."""
    return [_build_gate_row(dashboard, watch, now_s) for watches in dashboard.watched.values() for watch in watches]


def select_worst_rows(rows: Iterable[GateRow]) -> list[GateRow]:
    """Return each gate's worst row."""
    by_gate: dict[Gate, list[GateRow]] = {}
    for row in rows:
        by_gate.setdefault(row.gate, []).append(row)
    return [min(gate_rows, key=lambda row: row.sort_key) for gate_rows in by_gate.values()]


def render_gate_sparkline(dashboard: DashboardState, row: GateRow, now_s: float, width: int) -> str:
    """Draw the worst reading of each interval as a share of the limit; a blank if there is none (I4)."""
    marks = f" {SPARKLINE_LEVELS}{OVER_LIMIT_MARK}"
    levels = [0] * width
    for at_s, value in dashboard.recent_values.get((row.gate.signal, row.source), ()):
        if 0 <= now_s - at_s < SPARKLINE_WINDOW_S:
            column = width - 1 - int((now_s - at_s) / SPARKLINE_WINDOW_S * width)
            levels[column] = max(levels[column], marks.index(_get_level_mark(row.gate, value)))
    return "".join(marks[level] for level in levels)


def _get_level_mark(gate: Gate, value: float) -> str:
    if gate.comparison is Comparison.BELOW:
        return OVER_LIMIT_MARK if value < gate.limit else SPARKLINE_LEVELS[0]
    if value > gate.limit:
        return OVER_LIMIT_MARK
    return SPARKLINE_LEVELS[round(value / gate.limit * (len(SPARKLINE_LEVELS) - 1)) if value > 0 else 0]


def _build_gate_row(dashboard: DashboardState, watch: GateMonitor, now_s: float) -> GateRow:
    """Keep showing STOP for the gate that stopped the run, with its current value."""
    state, cause, gate = _get_display_state(watch, now_s), dashboard.cause, watch.gate
    value = None if state is GateDisplayState.STALE else watch.value
    if cause and (cause.signal, cause.source, cause.limit) == (gate.signal, watch.source, gate.limit):
        state = GateDisplayState.STOP
    return GateRow(gate, watch.source, value, state)


def _get_display_state(watch: GateMonitor, now_s: float) -> GateDisplayState:
    gate = watch.gate
    match evaluate_gate(watch, now_s):
        case GateState.STALE:
            return GateDisplayState.STALE
        case GateState.FIRING:
            return GateDisplayState.STOP if gate.action is GateAction.STOP else GateDisplayState.WARN
        case GateState.PENDING:
            return GateDisplayState.OVER
        case GateState.INACTIVE:
            if watch.value is None:
                return GateDisplayState.UNKNOWN
            return GateDisplayState.NEAR if is_near_limit(gate, watch.value) else GateDisplayState.OK


SPARKLINE_WIDTH = 12
MIN_FULL_WIDTH = 74
"""Below this width, gate rows have no source, hold or sparkline."""
MAX_WIDTH = 120
MAX_NOTICE_LINES = 2
RECENT_MISS_S = 20.0
"""Longer than the probe takes to report a request that timed out."""
MAX_ABORT_LINES = 3
"""For the reason of an abort; other events get one line."""


class LineStyle(StrEnum):
    """The values are also CSS classes in the HTML report."""

    PLAIN = "plain"
    HEADING = "head"
    WARNING = "doubt"
    ERROR = "bad"


@dataclass(frozen=True, slots=True)
class ScreenLine:
    """One line of a frame. `sparkline_at` is the column at which its sparkline starts."""

    text: str
    style: LineStyle = LineStyle.PLAIN
    sparkline_at: int | None = None


@dataclass(frozen=True, slots=True)
class Viewport:
    """Terminal size and options. `keys` is the footer; `wide` shows each gate at every source; `blocks` draws
    sparklines with Unicode block elements."""

    columns: int = 80
    lines: int = 24
    keys: str = ""
    wide: bool = False
    blocks: bool = False


def render_frame(header: JournalHeader, dashboard: DashboardState, now_s: float, view: Viewport) -> list[ScreenLine]:
    """Return at most `view.lines` lines. Each is shorter than `view.columns`, because a full line may wrap."""
    width = max(1, min(view.columns, MAX_WIDTH) - 1)
    head, hosts = list(_render_header(header, dashboard, now_s, width)), list(_render_hosts(dashboard, now_s, width))
    foot = [ScreenLine(view.keys)] if view.keys else []
    available = view.lines - len(head) - len(hosts) - len(foot)
    gates = _render_gates(dashboard, now_s, width, max(1, available - 5), view.wide)
    events = _render_events(header, dashboard, width, available - len(gates))
    lines = [*head, *gates, *hosts, *events, *(ScreenLine("") for _ in foot)]
    visible = [*lines[: max(1, view.lines - len(foot))], *foot][: view.lines]
    escaped = (replace(line, text=_truncate_text(line.text, width)) for line in visible)
    return [_draw_blocks(line) if view.blocks else line for line in escaped]


def _draw_blocks(line: ScreenLine) -> ScreenLine:
    if line.sparkline_at is None:
        return line
    text, start, end = line.text, line.sparkline_at, line.sparkline_at + SPARKLINE_WIDTH
    return replace(line, text=text[:start] + text[start:end].translate(_BLOCKS) + text[end:])


def render_progress_line(header: JournalHeader, dashboard: DashboardState, now_s: float) -> str:
    """Summarise the frame as one `key=value` line for logs."""
    stage = "SILENT" if dashboard.is_silent(now_s) else dashboard.stage
    fields = [format_time_of_day(header, now_s), f"stage={stage}"]
    if (search := dashboard.searches.current) is not None:
        fields += [f"phase={search.step.phase}", f"trial={search.purpose}"]
        bounds = {"level": search.get_size(search.level), "good": search.good, "bad": search.bad}
        fields += [f"{name}={format_compact(size)}" for name, size in bounds.items() if size is not None]
    elif dashboard.step is not None:
        fields += [f"phase={dashboard.step.phase}", f"step={_format_step_position(dashboard)}"]
    if not dashboard.is_silent(now_s) and (remaining := dashboard.estimate_remaining(now_s)) is not None:
        fields.append(f"left={remaining.run_s:.0f}s")
    for row in sorted(build_gate_rows(dashboard, now_s), key=lambda row: row.sort_key)[:1]:
        value, limit = (format_signal_value(row.gate.signal, number) for number in (row.value, row.gate.limit))
        worst = f"worst={row.gate.signal}@{row.source}:{value}/{limit}".replace(" ", "")
        fields += [worst, f"state={row.state}"]
    if dashboard.requests.totals:
        fields.append(f"missed={dashboard.requests.missed}")
    if dashboard.plan.workers_only:
        fields.append("etcd=not-watched")
    return escape_unprintable(" ".join(fields))


def format_time_of_day(header: JournalHeader, at_s: float) -> str:
    """Format a time since the run's anchor like `03:07:41Z`."""
    return format_timestamp(header.anchor_unix_s + at_s).rpartition("T")[2]


def _truncate_text(text: str, width: int) -> str:
    plain = escape_unprintable(text).rstrip()
    return plain if cell_len(plain) <= width else f"{set_cell_size(plain, width - 1)}~"


def _justify_pair(left: str, right: str, width: int) -> str:
    """Left- and right-align two texts, truncating only the left one."""
    available = max(1, width - len(right) - 1)
    return f"{_truncate_text(left, available):<{available}} {right}"


def _render_header(header: JournalHeader, dashboard: DashboardState, now_s: float, width: int) -> Iterator[ScreenLine]:
    name = f"run {header.run}  cluster {header.cluster}  suite {header.suite}"
    yield ScreenLine(_justify_pair(name, format_time_of_day(header, now_s), width), LineStyle.HEADING)
    if header.is_simulated:
        notice = textwrap.wrap(escape_unprintable(header.reason), width)[:MAX_NOTICE_LINES]
        yield from (ScreenLine(line, LineStyle.WARNING) for line in notice)
    safety = _render_safety_state(dashboard, now_s)
    yield ScreenLine(_justify_pair(_format_phase(dashboard), safety.text, width), safety.style)
    yield _render_progress(header, dashboard, now_s, width)
    if dashboard.plan.workers_only:
        yield ScreenLine(ETCD_NOT_WATCHED, LineStyle.WARNING)
    current = dashboard.step.phase if dashboard.step else None
    if (search := dashboard.searches.current) is not None:
        current = search.step.phase
        yield ScreenLine(f"range {describe_range(search)}")
    yield from _render_soak(dashboard, now_s, width)
    yield from _render_requests(header, dashboard, now_s, width)
    if done := _describe_done_phases(dashboard, current):
        yield ScreenLine(f"done  {_join_latest(done, width - 6)}")
    upcoming = list(dict.fromkeys(step.phase for step in dashboard.upcoming if step.phase != current))
    if dashboard.plan.follow_up_s:
        upcoming.append("the follow-up run")
    if upcoming and dashboard.stage not in STOPPED_STAGES:
        yield ScreenLine(f"next  {', '.join(upcoming)}")


def _render_soak(dashboard: DashboardState, now_s: float, width: int) -> Iterator[ScreenLine]:
    if stages := dashboard.soak.describe_stages(dashboard.plan):
        for line in textwrap.wrap(f"stage {escape_unprintable(stages)}", width)[:MAX_NOTICE_LINES]:
            yield ScreenLine(line)
    # The probe ends with the load.
    if dashboard.stage not in STOPPED_STAGES and (latency := dashboard.soak.describe_latency(dashboard.plan, now_s)):
        yield ScreenLine(f"probe {latency}")


def _describe_done_phases(dashboard: DashboardState, current: str | None) -> list[str]:
    """Give a search's answer, and the duration of any other phase."""
    texts = []
    for phase in dict.fromkeys(step.phase for step in dashboard.plan.steps):
        search = dashboard.searches.searches.get(phase)
        if search is not None and search.is_over:
            answer = build_answer(search)
            texts.append(f"{phase} {'no answer' if answer is None else format_answer(answer)}")
        elif phase != current and phase in dashboard.timings.took_s:
            texts.append(f"{phase} {format_elapsed(dashboard.timings.took_s[phase])}")
    return texts


def _render_requests(
    header: JournalHeader, dashboard: DashboardState, now_s: float, width: int
) -> Iterator[ScreenLine]:
    """Show the totals, with the current misses or else the worst so far. Nothing is shown before the first miss."""
    requests = dashboard.requests
    if not requests.missed:
        return
    recent = requests.describe_worst_period(header.anchor_unix_s, now_s - RECENT_MISS_S)
    style = LineStyle.ERROR if recent else LineStyle.WARNING
    yield ScreenLine(f"MISSED {requests.describe_totals()}", style)
    text = f"now    {recent}" if recent else f"worst  {requests.describe_worst_period(header.anchor_unix_s)}"
    for line in textwrap.wrap(escape_unprintable(text), width)[:MAX_NOTICE_LINES]:
        yield ScreenLine(line, style)


def _join_latest(items: Sequence[str], width: int) -> str:
    for omitted in range(len(items)):
        text = ", ".join([*([f"{omitted} more"] if omitted else []), *items[omitted:]])
        if len(text) <= width:
            break
    return text


def _format_phase(dashboard: DashboardState) -> str:
    phases = list(dict.fromkeys(step.phase for step in dashboard.plan.steps))
    if (search := dashboard.searches.current) is not None and search.step.phase in phases:
        phase = search.step.phase
        return f"PHASE {phases.index(phase) + 1}/{len(phases)} {phase}  {describe_activity(search)}"
    if dashboard.step is None or dashboard.step.phase not in phases:
        return str(dashboard.stage).upper()
    position = f"{phases.index(dashboard.step.phase) + 1}/{len(phases)} {dashboard.step.phase}"
    params = format_step_params(dashboard.plan, dashboard.step)
    return f"PHASE {position}  step {_format_step_position(dashboard)}  {dashboard.stage}  {params}"


def _format_step_position(dashboard: DashboardState) -> str:
    assert dashboard.step is not None
    same = [step.index for step in dashboard.plan.steps if step.phase == dashboard.step.phase]
    may_end_early = any(step.is_spare and step.phase == dashboard.step.phase for step in dashboard.upcoming)
    return (
        f"{sum(index <= dashboard.step.index for index in same)}{' of at most ' if may_end_early else '/'}{len(same)}"
    )


def _render_safety_state(dashboard: DashboardState, now_s: float) -> ScreenLine:
    """Show GUARDS READY only while every guard responds."""
    # An abort that has used up its time goes on to the cleanup without its proofs.
    is_unproven = dashboard.stage is Stage.CLEANING and not all(proof.proven for proof in dashboard.list_proofs())
    if dashboard.ended_unproven or is_unproven:
        return ScreenLine("NOT PROVEN DEAD", LineStyle.ERROR)
    if dashboard.finish is not None:
        return ScreenLine("STOPPED by the operator" if dashboard.finish.by_operator else "ENDED", LineStyle.HEADING)
    if dashboard.is_silent(now_s):
        return ScreenLine("SILENT", LineStyle.ERROR)
    if dashboard.stage is Stage.ABORTING:
        return ScreenLine("ABORTING (operator)" if dashboard.is_operator_stop else "ABORTING", LineStyle.ERROR)
    if dashboard.stage in (Stage.ARMING, Stage.CLEANING):
        return ScreenLine("NO LOAD", LineStyle.HEADING)
    if any(_get_guard_problem(dashboard, host, now_s) for host in dashboard.plan.guarded):
        return ScreenLine("GUARD MISSING", LineStyle.ERROR)
    count = len(dashboard.plan.guarded)
    return ScreenLine(f"{count}/{count} GUARDS READY", LineStyle.HEADING)


def _render_progress(header: JournalHeader, dashboard: DashboardState, now_s: float, width: int) -> ScreenLine:
    if dashboard.is_silent(now_s):
        last = format_time_of_day(header, dashboard.last_s or 0.0)
        return ScreenLine(f"no record since {last}: load may be alive: run stressor abort", LineStyle.ERROR)
    elapsed, remaining = f"elapsed {format_elapsed(max(0.0, now_s))}", dashboard.estimate_remaining(now_s)
    if remaining is None:
        return ScreenLine(elapsed)
    is_last_phase = round(remaining.run_s - remaining.phase_s) <= ENDING_S
    phase_note = "" if is_last_phase else f" (phase {format_elapsed(remaining.phase_s)})"
    deadline = format_time_of_day(header, dashboard.plan.deadline_s)
    times = f"{elapsed}  left about {format_elapsed(remaining.run_s)}{phase_note}  deadline {deadline}"
    length = width - len(times) - 3
    done = round(length * max(0.0, now_s) / max(1.0, abs(now_s) + remaining.run_s))
    return ScreenLine(times if length < 10 else f"[{'#' * done:-<{length}}] {times}")


def _render_gates(dashboard: DashboardState, now_s: float, width: int, available: int, wide: bool) -> list[ScreenLine]:
    all_rows = build_gate_rows(dashboard, now_s) if wide else select_worst_rows(build_gate_rows(dashboard, now_s))
    if not all_rows:
        return []
    worst = sorted(all_rows, key=lambda row: (row.state.rank, row.gate.action is GateAction.WARN))[:available]
    if len(worst) == available and len({row.gate.action for row in worst}) > 1:
        worst.pop()  # Makes room for the second heading.
    hidden, visible, lines = len(all_rows) - len(worst), set(worst), [ScreenLine("")]
    for action, name in ((GateAction.STOP, "GATE"), (GateAction.WARN, "WARNING GATE")):
        if rows := [row for row in all_rows if row in visible and row.gate.action is action]:
            title = f"{name} ({hidden} more)" if hidden and len(lines) == 1 else name
            history = f"last {SPARKLINE_WINDOW_S:.0f} s".rjust(SPARKLINE_WIDTH)
            head = (title, "at" if wide else "worst at", "now", f"{action}s if", "for", history, "state")
            lines.append(ScreenLine(_format_columns(head, width), LineStyle.HEADING))
            lines += (_render_gate(dashboard, row, now_s, width) for row in rows)
    return lines


def _render_gate(dashboard: DashboardState, row: GateRow, now_s: float, width: int) -> ScreenLine:
    gate = row.gate
    limit = f"{'>' if gate.comparison is Comparison.ABOVE else '<'}{format_signal_value(gate.signal, gate.limit)}"
    history = render_gate_sparkline(dashboard, row, now_s, SPARKLINE_WIDTH)
    hold = f"{gate.hold_s:g}s" if gate.hold_s else "-"
    cells = (gate.signal, row.source, _format_current_value(row), limit, hold, history, row.state)
    style = LineStyle.ERROR if row.state.rank <= GateDisplayState.STALE.rank else LineStyle.WARNING
    text = _format_columns(cells, width)
    sparkline_at = None if width < MIN_FULL_WIDTH else len(text) - len(row.state) - 1 - SPARKLINE_WIDTH
    return ScreenLine(text, LineStyle.PLAIN if row.state is GateDisplayState.OK else style, sparkline_at)


def _format_current_value(row: GateRow) -> str:
    """A tiny ratio would overflow its column."""
    tiny = row.gate.signal.endswith("_ratio") and 0 < (row.value or 0.0) < 0.001
    return "<0.1 %" if tiny else format_signal_value(row.gate.signal, row.value)


def _format_columns(cells: Sequence[str], width: int) -> str:
    signal, source, value, limit, hold, history, state = cells
    if width < MIN_FULL_WIDTH:
        return _justify_pair(signal, f"{value:>8} {limit:>8} {state:<5}", width)
    available = width - 68
    # Keep the end of the host name, where names differ.
    host = escape_unprintable(source) if len(source) <= available else f"~{escape_unprintable(source)[1 - available :]}"
    numbers = f"{value:>7} {limit:>8} {hold:>4}"
    return f"{_truncate_text(signal, 26):<26} {host:<{available}} {numbers} {history:<{SPARKLINE_WIDTH}} {state}"


def _render_hosts(dashboard: DashboardState, now_s: float, width: int) -> Iterator[ScreenLine]:
    yield ScreenLine("")
    guarded = dashboard.plan.guarded
    if dashboard.step is not None and dashboard.stage not in LOAD_STAGES:
        entries = [
            (proof.proven, f"{proof.host} {'not yet' if proof.at_s is None else proof.state}")
            for proof in dashboard.list_proofs()
        ]
        yield _render_host_list("PROOF", entries, width)
    elif dashboard.step is not None:
        load = dashboard.load
        entries = [(n in load, f"{n} {load.get(n, 'not seen yet')}") for n in dashboard.step.nodes]
        yield _render_host_list("LOAD", entries, width)
    # Heartbeats end when the run stops.
    if dashboard.stage not in STOPPED_STAGES:
        yield _render_host_list("LIFELINE", [_format_guard_state(dashboard, host, now_s) for host in guarded], width)


def _get_guard_problem(dashboard: DashboardState, host: str, now_s: float) -> str:
    if host in dashboard.guard_problems or host not in dashboard.guard_responses:
        return dashboard.guard_problems.get(host, "not armed")
    return "SILENT" if abs(now_s - dashboard.guard_responses[host][0]) > SILENCE_LIMIT_S else ""


def _format_guard_state(dashboard: DashboardState, host: str, now_s: float) -> tuple[bool, str]:
    if problem := _get_guard_problem(dashboard, host, now_s):
        return False, f"{host} {problem}"
    took_s = dashboard.guard_responses[host][1]
    return True, f"{host} {'armed' if took_s is None else f'{took_s * 1000:.0f}ms'}"


def _render_host_list(label: str, hosts: Sequence[tuple[bool, str]], width: int) -> ScreenLine:
    """List (is healthy, text) pairs, unhealthy hosts first."""
    labels = [text for _, text in sorted(hosts, key=lambda host: host[0])]
    for count in range(min(len(labels), MAX_WIDTH), -1, -1):
        more = [f"+{len(labels) - count} more"] if count < len(labels) else []
        text = f"{label:<9} {'  '.join([*labels[:count], *more])}"
        if len(text) <= width or count == 1:
            break
    return ScreenLine(text, LineStyle.PLAIN if all(is_healthy for is_healthy, _ in hosts) else LineStyle.WARNING)


def _render_events(header: JournalHeader, dashboard: DashboardState, width: int, available: int) -> list[ScreenLine]:
    """Render the latest events. The abort reason stays visible, however many follow it."""
    max_lines = max(1, min(MAX_ABORT_LINES, available - 1))
    rendered = (
        _render_event(f"{format_time_of_day(header, event.at_s)} ", event, width, max_lines)
        for event in dashboard.events
    )
    lines = list(enumerate(line for event_lines in rendered for line in event_lines))
    lines.sort(key=lambda entry: entry[1].style is LineStyle.ERROR)
    visible = sorted(lines[-(available - 1) :], key=lambda entry: entry[0]) if available > 1 else []
    return [ScreenLine(""), *(line for _, line in visible)] if visible else []


def _render_event(when: str, event: DashboardEvent, width: int, max_lines: int) -> list[ScreenLine]:
    if event.kind != RecordKind.STOP_LOAD:
        style = LineStyle.WARNING if event.kind == RecordKind.WARN_OPERATOR else LineStyle.PLAIN
        return [ScreenLine(when + event.text, style)]
    first, *rest = textwrap.wrap(escape_unprintable(event.text), max(1, width - len(when)))
    lines = [when + first, *(" " * len(when) + line for line in rest)]
    if len(lines) > max_lines:
        lines[max_lines - 1 :] = [f"{lines[max_lines - 1]} ~"]
    return [ScreenLine(line, LineStyle.ERROR) for line in lines]
