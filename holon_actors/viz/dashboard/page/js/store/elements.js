// Elements that the views of a store share.

import { h } from "../dom.js";
import { href } from "../router.js";
import { table } from "../tables.js";
import { badge, block, dateTime, link } from "../widgets.js";
import { count, visible } from "../format.js";

const TYPING_MS = 200;
const INLINE_MAX = 80; // characters

export const jobsHref = (query) => href(["store", "jobs"], query);
export const jobHref = (id, query) => href(["store", "jobs", id], query);
export const jobLink = (id) => link(jobHref(id), h("code", {}, id));

export function entityLink(type, key, text = `${type} ${key}`) {
  return link(href(["store", "entities", type, key]), h("code", {}, text || '""'));
}

export function jobBadge({ status, stopping, retry_at: retryAt }) {
  if (stopping) return badge(stopping === "timeout" ? "timing out" : "cancelling", "warn");
  if (retryAt && status === "waiting") return badge("retrying");
  return badge(status, status === "running" ? "busy" : undefined);
}

export function keyLink(key) {
  return key ? link(jobsHref({ key }), h("code", {}, visible(key))) : null;
}

export function tagLinks(tags) {
  const links = tags.map((tag) => link(jobsHref({ tag }), visible(tag)));
  return tags.length ? h("span", { class: "store-tags" }, links) : null;
}

// A bar with its numbers and its message, or only text. It is missing without control rights.
export function progressOf({ id, progress }) {
  if (!progress) return null;
  const { fraction, amount, text } = progress;
  const label = `Progress of job ${id}`;
  return h(
    "span",
    { class: "store-progress" },
    fraction === null ? null : h("progress", { max: 1, value: fraction, "aria-label": label }),
    amount ? h("span", {}, amount) : null,
    text ? h("span", { class: amount && "quiet" }, visible(text.replace(/\s+/g, " "))) : null,
  );
}

// The store stops counting at `most`.
export function atLeast(number, most) {
  return `${count(number)}${number >= most ? "+" : ""}`;
}

export function quiet(...children) {
  return h("p", { class: "quiet" }, ...children);
}

// A table, or the text `empty`. At a phone's width, each row is a list of its labelled cells.
export function rowsOf(caption, columns, rows, empty) {
  if (!rows.length) return quiet(empty);
  const container = h("div", { class: "store-table" });
  const described = columns.map((each) => (Array.isArray(each) ? each : [each]));
  table(container, caption, described, rows);
  for (const cell of container.querySelectorAll("td")) {
    const hasContent = cell.textContent || cell.querySelector("input");
    if (hasContent) cell.dataset.label = described[cell.cellIndex][0];
  }
  return container;
}

// JSON text: on one line if it is short. It is null or missing without control rights.
export function value(label, text) {
  if (text === null || text === undefined) return null;
  const line = text.replace(/\n\s*/g, " ");
  if (line.length <= INLINE_MAX) return h("code", {}, line);
  const summary = h("summary", {}, h("code", {}, `${line.slice(0, INLINE_MAX)}…`));
  return h("details", { "data-key": label }, summary, block(label, text));
}

export function message(label, found) {
  const text = value(label, found.value);
  if (!found.class) return text ?? h("span", { class: "quiet" }, "a plain value");
  return h("div", {}, h("b", {}, found.class), " ", text);
}

export function searchField(label, text, onChange) {
  let timer = 0;
  const attributes = { type: "search", placeholder: label, autocomplete: "off", value: text };
  const input = h("input", { ...attributes, "aria-label": label, spellcheck: "false" });
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => input.isConnected && onChange(input.value), TYPING_MS);
  });
  return h("span", { class: "field" }, input);
}

// A field for a local time. `time` and the argument of `onChange` are ISO times, or empty.
export function timeField(label, time, onChange) {
  const value = time && dateTime(Date.parse(time) / 1e3).slice(0, -":00".length);
  const onchange = ({ target }) => onChange(new Date(target.value).toJSON() ?? "");
  return h("label", {}, label, h("input", { type: "datetime-local", value, onchange }));
}

// Content that is cut at the end of its line. Its tooltip has all of it.
export function oneLine(content, kind = "") {
  const element = h("span", { class: `store-line ${kind}` }, content);
  element.title = element.textContent;
  return element;
}

// `options` are pairs of a value and its text.
export function choice(label, options, chosen, onChange) {
  const select = h(
    "select",
    { "aria-label": label, onchange: () => onChange(select.value) },
    options.map(([each, text]) => h("option", { value: each, selected: each === chosen }, text)),
  );
  return h("span", { class: "field" }, select);
}
