// Creates the small elements that several views use.
//
// A *level* is the CSS class that colors an element: "good", "busy", "warn" or "bad".

import { fill, h } from "./dom.js";
import { dateTime, duration, isAfterYear9999, nowSeconds } from "./format.js";

const STATUSES_BY_LEVEL = {
  good: ["ok", "done", "succeeded", "alive", "up", "active"],
  warn: ["paused", "retrying", "draining", "suspect", "slow", "cancelling"],
  bad: ["failed", "timed_out", "dead", "lost", "down", "rejected"],
};

// A colored label. Without a `level`, the status decides the color.
export function badge(status, level = levelOf(status)) {
  return h("span", { class: `tag ${level}` }, status.replaceAll("_", " "));
}

function levelOf(status) {
  for (const [level, statuses] of Object.entries(STATUSES_BY_LEVEL)) {
    if (statuses.includes(status)) return level;
  }
  return "";
}

// A paragraph in a muted color.
export function quiet(...children) {
  return h("p", { class: "quiet" }, ...children);
}

export function link(to, ...children) {
  return h("a", { href: to, "data-key": to }, ...children);
}

// A section with a heading. `tools` are shown beside the heading.
export function panel(title, tools, ...children) {
  const head = h("div", { class: "head" }, h("h2", {}, title), tools);
  return h("section", { class: "panel" }, head, ...children);
}

// properties([["Status", badge("done")], ["Error", null]]) leaves out what has no value.
export function properties(pairs) {
  const given = pairs.filter(([, value]) => (value ?? "") !== "");
  const items = given.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
  return h("dl", { class: "properties" }, items);
}

// Text with line breaks, which the keyboard can scroll.
export function block(label, text) {
  return h("pre", { tabindex: "0", role: "group", "aria-label": label, "data-key": label }, text);
}

// "12 s ago" or "in 5m 0s", from seconds since 1970. The tooltip has the date.
export function relativeTime(seconds) {
  if (seconds === null || seconds === undefined) return "";
  if (isAfterYear9999(seconds)) return h("time", {}, dateTime(seconds));
  const elapsed = nowSeconds() - seconds;
  const distance = duration(Math.max(1, Math.abs(elapsed))).replace(/\.\d s/, " s");
  const text = elapsed < -1 ? `in ${distance}` : `${distance} ago`;
  return h("time", { title: dateTime(seconds) }, text);
}

// Links to other pages of a list. Null stands for a page that does not exist.
export function pager(previous, next, [previousText, nextText] = ["Previous", "Next"]) {
  const links = [];
  if (previous) links.push(link(previous, previousText));
  if (next) links.push(link(next, nextText));
  return links.length ? h("p", { class: "pager" }, links) : null;
}

export function showError(container, error) {
  fill(container, h("p", { class: "panel bad", role: "alert" }, error.message));
}
