// Hover, zoom and live refresh. The page is complete without this script.
// An assessment has several runs, so no one time axis (data-end), and its charts have no hover or zoom.
"use strict";
const POLL_INTERVAL_MS = 2000;
const FETCH_TIMEOUT_MS = 10000;
const select = (selector, within = document) => within.querySelector(selector);
const selectAll = (selector, within = document) => [...within.querySelectorAll(selector)];
const getSetting = (name) => Number(select("main").dataset[name]);
let zoomed = null; // [from, to] in seconds; null: the whole run
let drag = null;
const getVisibleRange = () => zoomed ?? [0, getSetting("end")];

function formatClock(seconds) {
  const whole = Math.round(seconds);
  const two = (n) => String(Math.floor(n) % 60).padStart(2, "0");
  const head = whole < 3600 ? Math.floor(whole / 60) : `${Math.floor(whole / 3600)}:${two(whole / 60)}`;
  return `${head}:${two(whole)}`;
}

// Wall-clock time, for comparison with logs.
const formatUtc = (seconds) => (getSetting("began") ? `  ${new Date((getSetting("began") + seconds) * 1000).toISOString().slice(11, 19)}Z` : "");

function formatValue(signal, value) {
  const short = (n) => Number(n.toPrecision(2));
  if (signal.endsWith("_ratio")) return `${short(value * 100)} %`;
  if (signal.endsWith("_s")) return value < 1 ? `${short(value * 1000)} ms` : `${short(value)} s`;
  return `${short(value)}`;
}

function zoom(middle, length) {
  const wide = Math.max(length, 16 * getSetting("bucket"));
  const from = Math.max(0, Math.min(middle - wide / 2, getSetting("end") - wide));
  zoomed = wide < getSetting("end") ? [from, from + wide] : null;
  draw();
}

function draw() {
  const [from, to] = getVisibleRange();
  for (const chart of selectAll("[data-end] .timeline")) {
    select(".zoomed", chart).setAttribute("x", `${(-100 * from) / (to - from)}%`);
    select(".zoomed", chart).setAttribute("width", `${(100 * getSetting("end")) / (to - from)}%`);
    selectAll(".time", chart).forEach((label) => (label.textContent = formatClock(from + (parseFloat(label.getAttribute("x")) / 100) * (to - from))));
  }
  for (const control of selectAll("#zoom, #save")) control.hidden = false;
}

// The heights of the last bucket at or before `wanted`; none in a gap, and beyond the line's ends.
function getHeightsAt(path, wanted) {
  let [x, y, values] = [0, 0, []];
  for (const [, command, a, b] of path.getAttribute("d").matchAll(/([mlv])(-?\d+) ?(-?\d+)?/g)) {
    if (command === "v") values.push((y += Number(a)));
    else if (x + Number(a) > wanted) return command === "l" || x === wanted ? values : [];
    else [x, values] = [x + Number(a), [(y += Number(b))]];
  }
  return x === wanted ? values : [];
}

function describeReading(chart, path, seconds) {
  const step = chart.dataset.top / getSetting("steps");
  const values = getHeightsAt(path, Math.floor(seconds / getSetting("bucket")))
    .sort((a, b) => b - a)
    .map((height) => formatValue(chart.dataset.signal, (getSetting("steps") - height) * step));
  return `${path.dataset.source}: ${values.length ? `about ${[...new Set(values)].join(" to ")}` : "no value"}`;
}

function getPointerRatio(plot, event) {
  const box = plot.getBoundingClientRect();
  return Math.max(0, Math.min(1, (event.clientX - box.left) / box.width));
}
const toSeconds = (part) => getVisibleRange()[0] + part * (getVisibleRange()[1] - getVisibleRange()[0]);
const findPlot = (event) => event.target.closest?.("[data-end] .timeline .plot");

function showSelection(plot, a, b) {
  select(".chosen", plot).setAttribute("x", `${100 * Math.min(a, b)}%`);
  select(".chosen", plot).setAttribute("width", `${100 * Math.abs(a - b)}%`);
}

addEventListener("pointermove", (event) => {
  const [plot, tip] = [findPlot(event), select("#tip")];
  if (drag) showSelection(drag.plot, drag.from, getPointerRatio(drag.plot, event));
  tip.hidden = !plot;
  if (!plot) return;
  const seconds = toSeconds(getPointerRatio(plot, event));
  const lines = selectAll(".lines path", plot).map((path) => describeReading(plot.closest("figure"), path, seconds));
  tip.textContent = [formatClock(seconds) + formatUtc(seconds), ...lines].join("\n");
  tip.style.left = `${Math.min(event.clientX + 14, innerWidth - tip.offsetWidth - 20)}px`;
  tip.style.top = `${Math.min(event.clientY + 14, innerHeight - tip.offsetHeight)}px`;
});

addEventListener("pointerdown", (event) => {
  const plot = findPlot(event);
  drag = plot && event.button === 0 ? { plot, from: getPointerRatio(plot, event) } : null;
});

for (const kind of ["pointerup", "pointercancel"]) {
  addEventListener(kind, (event) => {
    if (!drag) return;
    const [a, b] = [drag.from, getPointerRatio(drag.plot, event)];
    showSelection(drag.plot, 0, 0);
    drag = null;
    if (kind === "pointerup" && Math.abs(a - b) > 0.01) zoom(toSeconds((a + b) / 2), Math.abs(toSeconds(a) - toSeconds(b)));
  });
}

addEventListener("click", ({ target }) => {
  if (target.matches("#zoom button")) {
    const { by = 1, shift = 0 } = target.dataset;
    zoom(toSeconds(0.5 + Number(shift)), (toSeconds(1) - toSeconds(0)) * by);
  } else if (target.matches("#save")) {
    const href = URL.createObjectURL(new Blob([select("#data").textContent], { type: "application/json" }));
    Object.assign(document.createElement("a"), { href, download: "report.json" }).click();
  }
});

async function refreshPage() {
  try {
    const response = await fetch(location.pathname, { signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) });
    if (!response.ok) throw new Error(response.statusText);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const focused = selectAll("button").indexOf(document.activeElement);
    const opened = selectAll("details").map((part) => part.open);
    selectAll("details", page).forEach((part, at) => (part.open ||= opened[at]));
    if (!drag) select("main").replaceWith(select("main", page));
    document.title = page.title;
    draw();
    selectAll("button")[focused]?.focus({ preventScroll: true });
  } catch {
    select("#lost").hidden = false;
    select("#verdict b").textContent = document.title = "NOT UP TO DATE";
  }
  if (select("main").dataset.live) setTimeout(refreshPage, POLL_INTERVAL_MS);
}

draw();
if (select("main").dataset.live) setTimeout(refreshPage, POLL_INTERVAL_MS);
