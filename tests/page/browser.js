// What a page is in Chromium, as JSON: node browser.js file|live|picture URL [PICTURE-PREFIX]
"use strict";
const { chromium } = require("playwright-core");
const axe = require("axe-core");
const [mode, url, pictures] = process.argv.slice(2);

async function opened(browser, seen, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1100, height: 1360 }, ...options });
  page.on("request", (request) => request.url() === url || seen.requests.push(request.url()));
  page.on("console", (line) => line.type() === "error" && seen.errors.push(line.text()));
  page.on("pageerror", (error) => seen.errors.push(error.message));
  await page.goto(url);
  return page;
}

async function audit(page, seen) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate("axe.run()");
  seen.violations.push(...violations.map((one) => `${one.id}: ${one.nodes[0].html}`));
}

async function use(page, seen) {
  const plot = page.locator(".timeline .plot").first();
  const axis = () => plot.locator(".time").allTextContents();
  await plot.scrollIntoViewIfNeeded();
  const box = await plot.evaluate((one) => one.getBoundingClientRect().toJSON());
  const to = (share) => page.mouse.move(box.x + share * box.width, box.y + 40);
  await to(0.5);
  seen.tip = await page.textContent("#tip");
  seen.axes = [await axis()];
  await page.mouse.down();
  await to(1);
  await page.mouse.up();
  seen.axes.push(await axis());
  await to(0.8);
  if (pictures) await page.screenshot({ path: `${pictures}-zoomed.png` });
  await page.getByRole("button", { name: "Whole run" }).click();
  seen.axes.push(await axis());
  const steps = page.locator("details", { hasText: "Steps:" }).first();
  seen.rows = [await steps.getByRole("row").count()];
  await steps.locator("summary").click();
  seen.rows.push(await steps.getByRole("row").count());
  const [saved] = await Promise.all([page.waitForEvent("download"), page.click("#save")]);
  seen.saved = JSON.parse(require("fs").readFileSync(await saved.path())).verdict;
}

async function file(browser, seen) {
  const plain = await opened(browser, seen, { javaScriptEnabled: false });
  seen.without_script = await plain.innerText("#verdict h2");
  for (const colorScheme of ["light", "dark"]) {
    const page = await opened(browser, seen, { colorScheme });
    const paint = () => new Promise((done) => new PerformanceObserver((found) => done(found.getEntries().at(-1).startTime)).observe({ type: "paint", buffered: true }));
    seen.first_paint_s = Math.max(seen.first_paint_s ?? 0, (await page.evaluate(paint)) / 1000);
    if (pictures) await page.screenshot({ path: `${pictures}-${colorScheme}.png` });
    await use(page, seen);
    await page.mouse.move(0, 0);
    await page.evaluate("document.querySelectorAll('details').forEach((one) => (one.open = true))");
    await audit(page, seen);
    if (pictures) await page.pdf({ path: `${pictures}.pdf` });
    await page.setViewportSize({ width: 380, height: 800 });
    seen.phone_width = await page.evaluate("document.documentElement.scrollWidth");
    if (colorScheme === "dark") await audit(page, seen);
  }
}

async function live(browser, seen) {
  const page = await opened(browser, seen);
  await audit(page, seen);
  if (pictures) await page.screenshot({ path: `${pictures}.png` });
  console.log("open");
  await page.waitForSelector("main[data-live=''], #lost:not([hidden])");
  seen.title = await page.title();
}

async function picture(browser, seen) {
  const page = await opened(browser, seen);
  await page.locator("pre").screenshot({ path: `${pictures}.png` });
}

(async () => {
  const seen = { requests: [], errors: [], violations: [] };
  const args = ["--disable-gpu", "--disable-quic"];
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", chromiumSandbox: process.getuid() !== 0, args });
  try {
    await { file, live, picture }[mode](browser, seen);
  } finally {
    await browser.close();
  }
  console.log(JSON.stringify(seen));
})();
