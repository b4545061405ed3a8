"""Render flame graphs as self-contained SVG files: no scripts, no network, light and dark themes.

Callers are above their callees, as in `go tool pprof -http`. Differential graphs use Brendan Gregg's colours: red grew,
blue shrank; purple is new. Callers of a grown function are red in proportion.
"""

import zlib
from collections.abc import Callable, Iterator, Sequence
from html import escape

from stressor.errors import ProfileError
from stressor.profiles.change import Pair, pair, part
from stressor.profiles.decode import Profile
from stressor.profiles.layout import Frame, elided, frames
from stressor.profiles.names import percent, printable, short

WIDTH, MARGIN, ROW = 1200, 10, 17
INNER = WIDTH - 2 * MARGIN
LETTER = 6.7
"""The width in px of one character of the monospaced font."""
MOST_MIB = 16
"""Size limit for the frames. Those of a profile with 60,000 stacks took 0.2 MiB."""
MOST_ELIDED = 40

PACKAGES = 6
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
_LEGEND = (
    ("up3", "grew"),
    ("down3", "shrank"),
    ("new", "new"),
    ("same", "unchanged, or explained by noise or load"),
)


def flame(profile: Profile, heading: Sequence[str]) -> str:
    """Render one profile, coloured by package, below the `heading` lines. Raises ProfileError above MAX_SVG_MIB."""
    scale = pair(profile, profile)
    drawn = list(frames({}, profile.stacks, 1 / INNER))

    def told(frame: Frame) -> str:
        return f"{percent(frame.after_ns / scale.after.room_ns)} % {scale.unit}"

    lines = [*_texts(heading, 0)]
    top = _below(len(heading))
    lines += _graph(drawn, profile.busy_ns, top, _package, told)
    return _page(heading[0], top + _height(drawn), lines)


def differential(before: Profile, after: Profile, scale: Pair, heading: Sequence[str]) -> str:
    """Render `after`, coloured by change, and list the frames that only `before` has.

    Raises ProfileError above MAX_SVG_MIB.
    """
    drawn = list(frames(before.stacks, after.stacks, 1 / INNER))

    def told(frame: Frame) -> str:
        was, now = scale.shares(frame.before_ns, frame.after_ns)
        return f"{percent(was)} -> {percent(now)} % {scale.unit}"

    lines = [*_texts(heading, 0), *_legend(len(heading))]
    top = _below(len(heading) + 1)
    lines += _graph(drawn, after.busy_ns, top, lambda frame: _changed(frame, scale), told)
    missing = elided(drawn)
    below = (top + _height(drawn)) // ROW + 1
    lines += _gone(missing, scale, below)
    return _page(heading[0], _below(below + min(len(missing), MOST_ELIDED) + 2), lines)


def _changed(frame: Frame, scale: Pair) -> str:
    """Choose the colour by the fraction of the frame that was added or removed."""
    change = scale.change(frame.before_ns, frame.after_ns)
    if change == 0:
        return "same"
    if frame.before_ns == 0:
        return "new"
    before, _ = scale.shares(frame.before_ns, frame.after_ns)
    changed = part(before, change)
    return f"{'up' if change > 0 else 'down'}{1 + (changed >= 0.2) + (changed >= 0.5)}"


def _package(frame: Frame) -> str:
    """A package gets the same colour in every graph."""
    path, slash, name = frame.name.partition("[")[0].rpartition("/")
    package = path + slash + name.partition(".")[0]
    return f"p{zlib.crc32(package.encode()) % PACKAGES}"


def _gone(missing: Sequence[Frame], scale: Pair, row: int) -> Iterator[str]:
    """Render the list of removed frames, each with the colour of its change."""
    title = f"Only in the earlier profile, so not drawn (% {scale.unit}): "
    more = f"the {MOST_ELIDED} largest of {len(missing)}" if len(missing) > MOST_ELIDED else ""
    yield from _texts([title + (more if missing else "nothing")], row)
    for at, frame in enumerate(missing[:MOST_ELIDED], row + 1):
        share, _ = scale.shares(frame.before_ns, 0)
        caller = f", called by {short(frame.caller)}" if frame.caller else ""
        yield _square(_changed(frame, scale), MARGIN, at)
        yield from _texts([f"   {percent(share):>6}  {frame.name}{caller}"], at)


def _graph(
    drawn: Sequence[Frame],
    total_ns: int,
    top: int,
    colour: Callable[[Frame], str],
    told: Callable[[Frame], str],
) -> Iterator[str]:
    letters = 0
    for frame in drawn:
        width = INNER * frame.after_ns / total_ns
        if width < 1:
            continue
        left, y = MARGIN + INNER * frame.left_ns / total_ns, top + ROW * frame.depth
        tip = escape(f"{printable(frame.name)}\n{told(frame)}")
        shown = (
            f'<g><title>{tip}</title><rect class="{colour(frame)}" x="{left:.1f}" y="{y}" '
            f'width="{max(width - 0.5, 0.5):.1f}" height="{ROW - 1}"/>'
            f"{_label(frame.name, left, y, width)}</g>"
        )
        letters += len(shown)
        if letters > MOST_MIB * 2**20:
            raise ProfileError(f"the flame graph exceeds {MOST_MIB} MiB: omit --svg")
        yield shown


def _label(name: str, left: float, y: int, width: float) -> str:
    """Render as much of the name as fits, or nothing if that is under three characters."""
    room = int((width - 6) / LETTER)
    if room < 3:
        return ""
    text = short(printable(name))
    cut = text if len(text) <= room else f"{text[: room - 2]}.."
    return f'<text x="{left + 3:.1f}" y="{y + 12}">{escape(cut)}</text>'


def _legend(row: int) -> Iterator[str]:
    left = MARGIN
    for colour, meaning in _LEGEND:
        yield _square(colour, left, row)
        yield f'<text x="{left + ROW}" y="{_below(row) + 12}">{meaning}</text>'
        left += ROW * 2 + int(LETTER * len(meaning))


def _square(colour: str, left: int, row: int) -> str:
    side, y = ROW - 4, _below(row) + 1
    return f'<rect class="{colour}" x="{left}" y="{y}" width="{side}" height="{side}"/>'


def _texts(lines: Sequence[str], row: int) -> Iterator[str]:
    room = int(INNER / LETTER)
    for at, line in enumerate(map(printable, lines), row):
        cut = line if len(line) <= room else f"{line[: room - 2]}.."
        tip = f"<title>{escape(line)}</title>" if cut != line else ""
        yield f'<text x="{MARGIN}" y="{_below(at) + 12}">{tip}{escape(cut)}</text>'


def _below(rows: int) -> int:
    return MARGIN + ROW * rows


def _height(drawn: Sequence[Frame]) -> int:
    deepest = max((frame.depth for frame in drawn if frame.after_ns), default=0)
    return ROW * (deepest + 2)


def _page(title: str, height: int, lines: Sequence[str]) -> str:
    size = f'viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}"'
    dark = f"@media (prefers-color-scheme: dark) {{{_fills(1)}}}"
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" {size}>',
            f"<title>{escape(printable(title))}</title>",
            f"<style>text{{font:11px monospace;white-space:pre}}{_fills(0)}{dark}</style>",
            f'<rect class="page" width="{WIDTH}" height="{height}"/>',
            *lines,
            "</svg>\n",
        )
    )


def _fills(theme: int) -> str:
    own = "".join(f".{name}{{fill:{fill[theme]}}}" for name, fill in _COLOURS.items())
    return f"{own}text{{fill:{_COLOURS['ink'][theme]}}}"
