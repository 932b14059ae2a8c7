// Elements that several views use.

import { post } from "./api.js";
import { control } from "./control.js";
import { fill, h } from "./dom.js";
import { clock, duration } from "./format.js";

const LEVELS = {
  good: ["ok", "done", "succeeded", "alive", "up", "active"],
  warn: ["paused", "retrying", "draining", "suspect", "slow", "cancelling"],
  bad: ["failed", "timed_out", "dead", "lost", "down", "rejected"],
};

export function badge(status, level) {
  level ??= Object.keys(LEVELS).find((each) => LEVELS[each].includes(status)) ?? "";
  return h("span", { class: `tag ${level}` }, status.replaceAll("_", " "));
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

// "12.0 s ago" or "in 5m 0s", from seconds since 1970. The tooltip has the date.
export function when(seconds) {
  if (seconds === null || seconds === undefined) return "";
  const passed = Date.now() / 1e3 - seconds;
  if (seconds >= Date.UTC(10_000, 0) / 1e3) return h("time", {}, dateTime(seconds));
  const span = duration(Math.max(1, Math.abs(passed))).replace(/\.\d s/, " s");
  return h("time", { title: dateTime(seconds) }, passed < -1 ? `in ${span}` : `${span} ago`);
}

export function dateTime(seconds) {
  if (seconds >= Date.UTC(10_000, 0) / 1e3) return "after the year 9999";
  const date = new Date(seconds * 1e3);
  const day = [date.getFullYear(), date.getMonth() + 1, date.getDate()];
  return `${day.map((part) => String(part).padStart(2, "0")).join("-")} ${clock(seconds)}`;
}

// Links to other pages of a list. Null stands for a page that does not exist.
export function pager(previous, next, words = ["Previous", "Next"]) {
  const links = [previous, next].map((to, index) => (to ? link(to, words[index]) : null));
  return previous || next ? h("p", { class: "pager" }, links) : null;
}

// A button that asks for confirmation and posts to a control route. Null without control rights.
// `body` may be a function. `onDone(text, response)` gets "Done." or the error.
export function action({ verb, subject, text, route, body, onDone }) {
  if (!control.allowed) return null;
  async function onclick() {
    if (!(await control.confirm(verb, subject, text))) return;
    try {
      onDone("Done.", await post(route, typeof body === "function" ? body() : body));
    } catch (error) {
      onDone(error.message, null);
    }
  }
  return h("button", { type: "button", "data-key": `${verb} ${subject}`, onclick }, verb);
}

export function showError(container, error) {
  fill(container, h("p", { class: "panel bad", role: "alert" }, error.message));
}
