"""Render flame graphs as self-contained SVG files: no scripts, no network, light and dark themes.

Callers are above their callees, as in `go tool pprof -http`. Differential graphs use Brendan Gregg's colours: red grew,
blue shrank; purple is new. Callers of a grown function are red in proportion.
"""

import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from html import escape

from stressor.base.errors import ProfileError
from stressor.measure.profiling.diff import ProfileScale, build_scale, compute_changed_fraction
from stressor.measure.profiling.pprof import CpuProfile, Stack, escape_unprintable, format_share, shorten_function_name

MAX_LEVELS = 256
"""Deeper calls are omitted. Only malicious or endlessly recursive stacks have them."""
_ORIGIN = (0, 0)


@dataclass(frozen=True, slots=True)
class FlameFrame:
    """A function at one call path, `depth` calls deep and called by `caller`.

    `left_ns` and `after_ns` are its offset and width, in CPU time of the drawn profile. `before_ns` is its width in the
    other profile.
    """

    name: str
    caller: str
    depth: int
    left_ns: int
    before_ns: int
    after_ns: int


def lay_out_frames(
    before: Mapping[Stack, int], after: Mapping[Stack, int], min_fraction: float
) -> Iterator[FlameFrame]:
    """Yield the frames that make up at least `min_fraction` of either profile, callees first.

    A frame that only `before` has is 0 wide.
    """
    limits = sum(before.values()) * min_fraction, sum(after.values()) * min_fraction
    # The current offset in both profiles, and the offsets at which the open frames began.
    offset = _ORIGIN
    starts: list[tuple[int, int]] = []
    open_stack: Stack = ()
    for stack in (*sorted(before.keys() | after.keys()), ()):
        shared = _count_common_prefix(open_stack, stack)
        while len(starts) > shared:
            was, left = starts.pop()
            before_ns, after_ns = offset[0] - was, offset[1] - left
            depth = len(starts)
            if depth < MAX_LEVELS and (before_ns > limits[0] or after_ns > limits[1]):
                caller = open_stack[depth - 1] if depth else ""
                yield FlameFrame(open_stack[depth], caller, depth, left, before_ns, after_ns)
        starts += [offset] * (len(stack) - shared)
        open_stack = stack
        offset = offset[0] + before.get(stack, 0), offset[1] + after.get(stack, 0)


def find_removed_frames(visible_frames: Sequence[FlameFrame]) -> list[FlameFrame]:
    """Return the outermost frames that only the earlier profile has, largest first.

    `visible_frames` must be in the order of `lay_out_frames`.
    """
    removed: list[FlameFrame] = []
    within: int | None = None
    for frame in reversed(visible_frames):
        if within is not None and frame.depth > within:
            continue
        within = frame.depth if frame.after_ns == 0 else None
        if within is not None:
            removed.append(frame)
    return sorted(removed, key=lambda entry: -entry.before_ns)


def _count_common_prefix(first: Stack, second: Stack) -> int:
    count = 0
    for first_name, second_name in zip(first, second, strict=False):
        if first_name != second_name:
            break
        count += 1
    return count


SVG_WIDTH, MARGIN, ROW_HEIGHT = 1200, 10, 17
GRAPH_WIDTH = SVG_WIDTH - 2 * MARGIN
CHAR_WIDTH = 6.7
"""The width in px of one character of the monospaced font."""
MAX_SVG_MIB = 16
"""Size limit for the frames. Those of a profile with 60,000 stacks took 0.2 MiB."""
MAX_REMOVED_FRAMES = 40

PACKAGE_COLOURS = 6
_COLOURS = {
    "page": ("#ffffff", "#17181a"),
    "ink": ("#1a1a1a", "#eceae6"),
    "same": ("#e8e5dc", "#3b3c40"),
    "new": ("#cfa6ee", "#6b3d91"),
    "up1": ("#f9d3c8", "#5a3830"),
    "up2": ("#f4a58f", "#833d2d"),
    "up3": ("#ec7355", "#a83e25"),
    "down1": ("#cfdff5", "#2f415a"),
    "down2": ("#9dc0ec", "#2d5282"),
    "down3": ("#6c9fe0", "#2860a8"),
    "p0": ("#f6d1a8", "#6b4a22"),
    "p1": ("#f3e0a0", "#61531d"),
    "p2": ("#f0c2ae", "#6d4030"),
    "p3": ("#e3dcb4", "#55502f"),
    "p4": ("#f2cf8d", "#735119"),
    "p5": ("#e8cfc0", "#5e4a3f"),
}
"""Fills for the light and dark theme. The `p` classes are for packages."""
_LEGEND = (("up3", "grew"), ("down3", "shrank"), ("new", "new"), ("same", "unchanged, or explained by noise or load"))


def render_flame_graph(profile: CpuProfile, heading: Sequence[str]) -> str:
    """Render one profile, coloured by package, below the `heading` lines. Raises ProfileError above MAX_SVG_MIB."""
    scale = build_scale(profile, profile)
    visible_frames = list(lay_out_frames({}, profile.stacks, 1 / GRAPH_WIDTH))

    def describe_frame(frame: FlameFrame) -> str:
        return f"{format_share(frame.after_ns / scale.after.available_ns)} % {scale.unit}"

    lines = [*_render_text_lines(heading, 0)]
    top = _get_row_y(len(heading))
    lines += _render_frames(visible_frames, profile.busy_ns, top, _pick_package_colour, describe_frame)
    return _render_svg(heading[0], top + _measure_graph_height(visible_frames), lines)


def render_differential_graph(
    before: CpuProfile, after: CpuProfile, scale: ProfileScale, heading: Sequence[str]
) -> str:
    """Render `after`, coloured by change, and list the frames that only `before` has.

    Raises ProfileError above MAX_SVG_MIB.
    """
    visible_frames = list(lay_out_frames(before.stacks, after.stacks, 1 / GRAPH_WIDTH))

    def describe_frame(frame: FlameFrame) -> str:
        was, now = scale.compute_shares(frame.before_ns, frame.after_ns)
        return f"{format_share(was)} -> {format_share(now)} % {scale.unit}"

    lines = [*_render_text_lines(heading, 0), *_render_legend(len(heading))]
    top = _get_row_y(len(heading) + 1)
    lines += _render_frames(
        visible_frames, after.busy_ns, top, lambda frame: _pick_change_colour(frame, scale), describe_frame
    )
    removed = find_removed_frames(visible_frames)
    below = (top + _measure_graph_height(visible_frames)) // ROW_HEIGHT + 1
    lines += _render_removed_frames(removed, scale, below)
    return _render_svg(heading[0], _get_row_y(below + min(len(removed), MAX_REMOVED_FRAMES) + 2), lines)


def _pick_change_colour(frame: FlameFrame, scale: ProfileScale) -> str:
    """Choose the colour by the fraction of the frame that was added or removed."""
    change = scale.compute_change(frame.before_ns, frame.after_ns)
    if change == 0:
        return "same"
    if frame.before_ns == 0:
        return "new"
    before, _ = scale.compute_shares(frame.before_ns, frame.after_ns)
    changed = compute_changed_fraction(before, change)
    return f"{'up' if change > 0 else 'down'}{1 + (changed >= 0.2) + (changed >= 0.5)}"


def _pick_package_colour(frame: FlameFrame) -> str:
    """A package gets the same colour in every graph."""
    path, slash, name = frame.name.partition("[")[0].rpartition("/")
    package = path + slash + name.partition(".")[0]
    return f"p{zlib.crc32(package.encode()) % PACKAGE_COLOURS}"


def _render_removed_frames(removed: Sequence[FlameFrame], scale: ProfileScale, row: int) -> Iterator[str]:
    """Render the list of removed frames, each with the colour of its change."""
    title = f"Only in the earlier profile, so not drawn (% {scale.unit}): "
    more = f"the {MAX_REMOVED_FRAMES} largest of {len(removed)}" if len(removed) > MAX_REMOVED_FRAMES else ""
    yield from _render_text_lines([title + (more if removed else "nothing")], row)
    for index, frame in enumerate(removed[:MAX_REMOVED_FRAMES], row + 1):
        share, _ = scale.compute_shares(frame.before_ns, 0)
        caller = f", called by {shorten_function_name(frame.caller)}" if frame.caller else ""
        yield _render_swatch(_pick_change_colour(frame, scale), MARGIN, index)
        yield from _render_text_lines([f"   {format_share(share):>6}  {frame.name}{caller}"], index)


def _render_frames(
    visible_frames: Sequence[FlameFrame],
    total_ns: int,
    top: int,
    colour: Callable[[FlameFrame], str],
    describe_frame: Callable[[FlameFrame], str],
) -> Iterator[str]:
    size = 0
    for frame in visible_frames:
        width = GRAPH_WIDTH * frame.after_ns / total_ns
        if width < 1:
            continue
        left, y = MARGIN + GRAPH_WIDTH * frame.left_ns / total_ns, top + ROW_HEIGHT * frame.depth
        tip = escape(f"{escape_unprintable(frame.name)}\n{describe_frame(frame)}")
        element = (
            f'<g><title>{tip}</title><rect class="{colour(frame)}" x="{left:.1f}" y="{y}" '
            f'width="{max(width - 0.5, 0.5):.1f}" height="{ROW_HEIGHT - 1}"/>'
            f"{_render_label(frame.name, left, y, width)}</g>"
        )
        size += len(element)
        if size > MAX_SVG_MIB * 2**20:
            raise ProfileError(f"the flame graph exceeds {MAX_SVG_MIB} MiB: omit --svg")
        yield element


def _render_label(name: str, left: float, y: int, width: float) -> str:
    """Render as much of the name as fits, or nothing if that is under three characters."""
    max_chars = int((width - 6) / CHAR_WIDTH)
    if max_chars < 3:
        return ""
    text = shorten_function_name(escape_unprintable(name))
    cut = text if len(text) <= max_chars else f"{text[: max_chars - 2]}.."
    return f'<text x="{left + 3:.1f}" y="{y + 12}">{escape(cut)}</text>'


def _render_legend(row: int) -> Iterator[str]:
    left = MARGIN
    for colour, meaning in _LEGEND:
        yield _render_swatch(colour, left, row)
        yield f'<text x="{left + ROW_HEIGHT}" y="{_get_row_y(row) + 12}">{meaning}</text>'
        left += ROW_HEIGHT * 2 + int(CHAR_WIDTH * len(meaning))


def _render_swatch(colour: str, left: int, row: int) -> str:
    side, y = ROW_HEIGHT - 4, _get_row_y(row) + 1
    return f'<rect class="{colour}" x="{left}" y="{y}" width="{side}" height="{side}"/>'


def _render_text_lines(lines: Sequence[str], row: int) -> Iterator[str]:
    max_chars = int(GRAPH_WIDTH / CHAR_WIDTH)
    for index, line in enumerate(map(escape_unprintable, lines), row):
        cut = line if len(line) <= max_chars else f"{line[: max_chars - 2]}.."
        tip = f"<title>{escape(line)}</title>" if cut != line else ""
        yield f'<text x="{MARGIN}" y="{_get_row_y(index) + 12}">{tip}{escape(cut)}</text>'


def _get_row_y(rows: int) -> int:
    return MARGIN + ROW_HEIGHT * rows


def _measure_graph_height(visible_frames: Sequence[FlameFrame]) -> int:
    deepest = max((frame.depth for frame in visible_frames if frame.after_ns), default=0)
    return ROW_HEIGHT * (deepest + 2)


def _render_svg(title: str, height: int, lines: Sequence[str]) -> str:
    size = f'viewBox="0 0 {SVG_WIDTH} {height}" width="{SVG_WIDTH}" height="{height}"'
    dark = f"@media (prefers-color-scheme: dark) {{{_render_fill_styles(1)}}}"
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" {size}>',
            f"<title>{escape(escape_unprintable(title))}</title>",
            f"<style>text{{font:11px monospace;white-space:pre}}{_render_fill_styles(0)}{dark}</style>",
            f'<rect class="page" width="{SVG_WIDTH}" height="{height}"/>',
            *lines,
            "</svg>\n",
        )
    )


def _render_fill_styles(theme: int) -> str:
    rules = "".join(f".{name}{{fill:{fill[theme]}}}" for name, fill in _COLOURS.items())
    return f"{rules}text{{fill:{_COLOURS['ink'][theme]}}}"
