// Hover, zoom, and keeping a live page up to date. The page says everything without this.
"use strict";
const ASK_MS = 2000;
const PATIENCE_MS = 10000;
const one = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];
const fact = (name) => Number(one("main").dataset[name]);
let zoomed = null; // [from, to] in seconds; null: the whole run
let drag = null;
const span = () => zoomed ?? [0, fact("end")];

function clock(seconds) {
  const whole = Math.round(seconds);
  const two = (n) => String(Math.floor(n) % 60).padStart(2, "0");
  const head = whole < 3600 ? Math.floor(whole / 60) : `${Math.floor(whole / 3600)}:${two(whole / 60)}`;
  return `${head}:${two(whole)}`;
}

// As logs and other tools have it.
const utc = (seconds) => (fact("began") ? `  ${new Date((fact("began") + seconds) * 1000).toISOString().slice(11, 19)}Z` : "");

function shown(signal, value) {
  const short = (n) => Number(n.toPrecision(2));
  if (signal.endsWith("_ratio")) return `${short(value * 100)} %`;
  if (signal.endsWith("_s")) return value < 1 ? `${short(value * 1000)} ms` : `${short(value)} s`;
  return `${short(value)}`;
}

function zoom(middle, length) {
  const wide = Math.max(length, 16 * fact("bucket"));
  const from = Math.max(0, Math.min(middle - wide / 2, fact("end") - wide));
  zoomed = wide < fact("end") ? [from, from + wide] : null;
  draw();
}

function draw() {
  const [from, to] = span();
  for (const chart of all(".timeline")) {
    one(".zoomed", chart).setAttribute("x", `${(-100 * from) / (to - from)}%`);
    one(".zoomed", chart).setAttribute("width", `${(100 * fact("end")) / (to - from)}%`);
    all(".time", chart).forEach((label, at) => (label.textContent = clock(from + (at * (to - from)) / 4)));
  }
  for (const control of all("#zoom, #save")) control.hidden = false;
}

// The heights of the last bucket at or before `wanted`; none in a gap, and beyond the line's ends.
function heights(path, wanted) {
  let [x, y, found] = [0, 0, []];
  for (const [, verb, a, b] of path.getAttribute("d").matchAll(/([mlv])(-?\d+) ?(-?\d+)?/g)) {
    if (verb === "v") found.push((y += Number(a)));
    else if (x + Number(a) > wanted) return verb === "l" || x === wanted ? found : [];
    else [x, found] = [x + Number(a), [(y += Number(b))]];
  }
  return x === wanted ? found : [];
}

function reading(chart, path, seconds) {
  const step = chart.dataset.top / fact("steps");
  const values = heights(path, Math.floor(seconds / fact("bucket")))
    .sort((a, b) => b - a)
    .map((height) => shown(chart.dataset.signal, (fact("steps") - height) * step));
  return `${path.dataset.source}: ${values.length ? `about ${[...new Set(values)].join(" to ")}` : "no value"}`;
}

function share(plot, event) {
  const box = plot.getBoundingClientRect();
  return Math.max(0, Math.min(1, (event.clientX - box.left) / box.width));
}
const time = (part) => span()[0] + part * (span()[1] - span()[0]);
const plotOf = (event) => event.target.closest?.(".timeline .plot");

function choose(plot, a, b) {
  one(".chosen", plot).setAttribute("x", `${100 * Math.min(a, b)}%`);
  one(".chosen", plot).setAttribute("width", `${100 * Math.abs(a - b)}%`);
}

addEventListener("pointermove", (event) => {
  const [plot, tip] = [plotOf(event), one("#tip")];
  if (drag) choose(drag.plot, drag.from, share(drag.plot, event));
  tip.hidden = !plot;
  if (!plot) return;
  const seconds = time(share(plot, event));
  const lines = all("path", plot).map((path) => reading(plot.closest("figure"), path, seconds));
  tip.textContent = [clock(seconds) + utc(seconds), ...lines].join("\n");
  tip.style.left = `${Math.min(event.clientX + 14, innerWidth - tip.offsetWidth - 20)}px`;
  tip.style.top = `${Math.min(event.clientY + 14, innerHeight - tip.offsetHeight)}px`;
});

addEventListener("pointerdown", (event) => {
  const plot = plotOf(event);
  drag = plot && event.button === 0 ? { plot, from: share(plot, event) } : null;
});

for (const kind of ["pointerup", "pointercancel"]) {
  addEventListener(kind, (event) => {
    if (!drag) return;
    const [a, b] = [drag.from, share(drag.plot, event)];
    choose(drag.plot, 0, 0);
    drag = null;
    if (kind === "pointerup" && Math.abs(a - b) > 0.01) zoom(time((a + b) / 2), Math.abs(time(a) - time(b)));
  });
}

addEventListener("click", ({ target }) => {
  if (target.matches("#zoom button")) {
    const { by = 1, shift = 0 } = target.dataset;
    zoom(time(0.5 + Number(shift)), (time(1) - time(0)) * by);
  } else if (target.matches("#save")) {
    const href = URL.createObjectURL(new Blob([one("#data").textContent], { type: "application/json" }));
    Object.assign(document.createElement("a"), { href, download: "report.json" }).click();
  }
});

async function keepUp() {
  try {
    const answer = await fetch(location.pathname, { signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!answer.ok) throw new Error(answer.statusText);
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const focused = all("button").indexOf(document.activeElement);
    const opened = all("details").map((part) => part.open);
    all("details", page).forEach((part, at) => (part.open ||= opened[at]));
    if (!drag) one("main").replaceWith(one("main", page));
    document.title = page.title;
    draw();
    all("button")[focused]?.focus({ preventScroll: true });
  } catch {
    one("#lost").hidden = false;
    one("#verdict b").textContent = document.title = "NOT UP TO DATE";
  }
  if (one("main").dataset.live) setTimeout(keepUp, ASK_MS);
}

draw();
if (one("main").dataset.live) setTimeout(keepUp, ASK_MS);
