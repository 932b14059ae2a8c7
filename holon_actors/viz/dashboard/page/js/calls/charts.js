// The charts of rate, errors and latency, and what else the pages of flows share.

import { fill, h, svg } from "../dom.js";
import { go, href } from "../router.js";
import { clock, count, duration, rate } from "../format.js";

const WIDTH = 600;
const HEIGHT = 100;
const WINDOWS = { 60: "Last minute", 300: "Last 5 minutes", 600: "Last 10 minutes" };

export function percent(share) {
  if (share > 0 && share < 0.001) return "<0.1%";
  return `${(100 * (share || 0)).toFixed(share > 0 && share < 0.1 ? 1 : 0)}%`;
}

export function latency(seconds) {
  return seconds === null ? "–" : duration(seconds);
}

export function raisedAt({ file, line }) {
  return `${file.split(/[/\\]/).pop()}:${line}`;
}

export function windowChoice(segments, params) {
  const options = Object.entries(WINDOWS).map(([value, text]) =>
    h("option", { value, selected: value === (params.window ?? "300") }, text),
  );
  const onchange = ({ target }) => go(href(segments, { q: params.q, window: target.value }));
  return h("select", { "aria-label": "Time window", onchange }, options);
}

export function olderNote(older) {
  const text =
    "A process runs an older version of Holon. Its calls are counted only while a page is open, " +
    "and it reports no percentiles, tracebacks or traces.";
  return older ? h("p", { class: "quiet" }, text) : null;
}

// A place for the error of the last request. What was shown before stays.
export function errorLine() {
  const element = h("p", { class: "panel bad", role: "alert", hidden: true });
  const show = (error) => {
    element.hidden = !error;
    element.textContent = error?.message ?? "";
  };
  return { element, show };
}

export function showCharts(container, figures, course) {
  const of = (key) => course.map((point) => point[key]);
  const shares = course.map(({ calls, failed }) => (calls ? failed / calls : null));
  const value = (text, kind = "") => h("b", { class: kind }, text);
  const note = (text) => h("span", { class: "quiet" }, text);
  const rejected = figures.rejected ? `, ${count(figures.rejected)} rejected` : "";
  const percentiles = ["p50", "p95", "p99"];
  fill(
    container,
    chart("Rate", course, { rate: of("rate") }, rate, [
      value(rate(figures.rate)),
      note(`${count(figures.calls)} calls, ${count(figures.running)} in flight`),
    ]),
    chart("Errors", course, { errors: shares }, percent, [
      value(percent(figures.failed / figures.calls), figures.failed ? "bad" : ""),
      note(`${count(figures.failed)} failed${rejected}`),
    ]),
    chart(
      "Latency",
      course,
      Object.fromEntries(percentiles.map((key) => [key, of(key)])),
      duration,
      percentiles.map((key) =>
        h("span", { class: `legend ${key}` }, note(`${key} `), value(latency(figures[key]))),
      ),
    ),
  );
}

function chart(title, course, series, words, head) {
  const top = Math.max(0, ...Object.values(series).flat());
  const now = Date.now() / 1e3;
  const step = WIDTH / (course.length - 1);
  const hints = course.map(({ age_s }, index) => {
    const values = Object.entries(series).map(
      ([name, each]) => `${name} ${each[index] === null ? "–" : words(each[index])}`,
    );
    const area = { class: "hint", x: (index - 0.5) * step, width: step, height: HEIGHT };
    return svg("rect", area, svg("title", {}, `${clock(now - age_s)}: ${values.join(", ")}`));
  });
  const label = `${title} over time, at most ${words(top)}`;
  return h(
    "section",
    { class: "panel chart" },
    h("h2", {}, title),
    h("p", { class: "values" }, head),
    h("p", { class: "axis" }, h("span", {}, words(top))),
    svg("svg", box({ role: "img", "aria-label": label }), lines(series, top), hints),
    h("p", { class: "axis" }, h("span", {}, clock(now - course[0].age_s)), h("span", {}, "now")),
  );
}

// The rate of one flow, with that of its failures.
export function sparkline(course) {
  const series = { rate: course.map(([all]) => all) };
  if (course.some(([, failed]) => failed)) series.errors = course.map(([, failed]) => failed);
  const attributes = box({ class: "spark", "aria-hidden": "true" });
  return svg("svg", attributes, lines(series, Math.max(...series.rate)));
}

function box(attributes) {
  return { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", ...attributes };
}

// A line has a gap where a value is null. A single value is a dot.
function lines(series, top) {
  return Object.entries(series).map(([name, values]) => {
    const steps = values.map((value, index) => {
      if (value === null) return "";
      const x = (index * WIDTH) / (values.length - 1);
      const point = `${x.toFixed(1)},${(HEIGHT * (1 - value / (top || 1))).toFixed(1)}`;
      return (values[index - 1] ?? null) === null ? `M${point}h0.1` : `L${point}`;
    });
    return svg("path", { class: `series ${name}`, d: steps.join("") });
  });
}
