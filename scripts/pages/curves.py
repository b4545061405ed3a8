"""Cost curves as one SVG. Both axes are linear and start at zero, so that superlinear growth shows as a bend."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from html import escape

from stressor.measure.report.formats.html.charts import round_up_axis

PANEL, HEIGHT = 260, 200
LEFT, TOP, WIDE, HIGH = 48, 30, 190, 130
"""The position and size of a panel's plot area."""


@dataclass(frozen=True, slots=True)
class Curve:
    """`title` names what is measured, with its unit. A point without a value is left out."""

    title: str
    points: Sequence[tuple[float, float | None]]


def render_curves(x_label: str, curves: Sequence[Curve]) -> str:
    size = f'width="{PANEL * len(curves)}" height="{HEIGHT}"'
    panels = (
        f'<g transform="translate({PANEL * n + LEFT} {TOP})">{"".join(_render_panel(x_label, curve))}</g>'
        for n, curve in enumerate(curves)
    )
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join((head, f'<rect {size} fill="#fff"/>', *panels, "</svg>\n"))


def _render_panel(x_label: str, curve: Curve) -> Iterator[str]:
    points = [(x, y) for x, y in curve.points if y is not None]
    right, top = round_up_axis(max(x for x, _ in curve.points)), round_up_axis(max(y for _, y in points))
    yield _render_text(WIDE / 2, -14, "middle", curve.title)
    yield _render_text(WIDE / 2, HIGH + 32, "middle", x_label)
    for share in (0.0, 0.5, 1.0):
        yield f'<path d="M0 {HIGH * share:g}h{WIDE}" stroke="#ccc"/>'
        yield _render_text(-6, HIGH * (1 - share) + 4, "end", f"{top * share:,g}")
        yield _render_text(WIDE * share, HIGH + 16, "middle", f"{right * share:,g}")
    spots = [(round(WIDE * x / right, 1), round(HIGH * (1 - y / top), 1)) for x, y in points]
    line = " ".join(f"{x},{y}" for x, y in spots)
    yield f'<polyline points="{line}" fill="none" stroke="#0b62a4" stroke-width="2"/>'
    yield from (f'<circle cx="{x}" cy="{y}" r="3" fill="#0b62a4"/>' for x, y in spots)


def _render_text(x: float, y: float, anchor: str, label: str) -> str:
    return f'<text x="{x:g}" y="{y:g}" text-anchor="{anchor}">{escape(label)}</text>'
