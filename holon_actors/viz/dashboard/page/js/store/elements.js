// Creates the links, tables and input fields that the views of a store share.
//
// The server sends users' values, such as messages and progress, only to a page with control
// rights (see ../control.js).

import { h } from "../dom.js";
import { count, dateTimeToMinute, escapeControls, escapeControlsInLines } from "../format.js";
import { href } from "../router.js";
import { columnName, showTable } from "../tables.js";
import { badge, block, link, quiet } from "../widgets.js";

const DEBOUNCE_MS = 200; // A search starts when the user has not typed for so long.
const INLINE_MAX = 80; // A value with more characters is collapsed.

export const jobsHref = (query) => href(["store", "jobs"], query);
export const jobHref = (id, query) => href(["store", "jobs", id], query);
export const jobLink = (id) => link(jobHref(id), h("code", {}, id));

export function keyText(key) {
  return h("code", { class: "key-text" }, escapeControls(key));
}

export function entityLink(type, key, text = `${type} ${key}`) {
  return link(href(["keys", type, key]), keyText(text || '""'));
}

export function jobBadge({ status, stopping, retry_at: retryAt }) {
  if (stopping) return badge(stopping === "timeout" ? "timing out" : "cancelling", "warn");
  if (retryAt && status === "waiting") return badge("retrying");
  if (status === "running") return badge(status, "busy");
  return badge(status);
}

export function keyLink(key) {
  return key ? link(jobsHref({ key }), h("code", {}, escapeControls(key))) : null;
}

export function tagLinks(tags) {
  const links = tags.map((tag) => link(jobsHref({ tag }), escapeControls(tag)));
  return tags.length ? h("span", { class: "store-tags" }, links) : null;
}

// A bar with its numbers and its message, or only text. It is missing without control rights.
export function progressOf({ id, progress }) {
  if (!progress) return null;
  const { fraction, amount, text } = progress;
  const label = `Progress of job ${id}`;
  const textClass = amount ? "quiet" : "";
  return h(
    "span",
    { class: "store-progress" },
    fraction === null ? null : h("progress", { max: 1, value: fraction, "aria-label": label }),
    amount ? h("span", {}, amount) : null,
    text ? h("span", { class: textClass }, escapeControls(text.replace(/\s+/g, " "))) : null,
  );
}

// The store stops counting at `countMax`.
export function atLeast(number, countMax) {
  return `${count(number)}${number >= countMax ? "+" : ""}`;
}

// A table, or the text `emptyText`. At a phone's width, each row is a list of its labelled cells.
export function storeTable(caption, columns, rows, emptyText) {
  if (!rows.length) return quiet(emptyText);
  const container = h("div", { class: "store-table" });
  showTable(container, caption, columns, rows);
  for (const cell of container.querySelectorAll("td")) {
    const hasContent = cell.textContent || cell.querySelector("input");
    if (hasContent) cell.dataset.label = columnName(columns[cell.cellIndex]);
  }
  return container;
}

// Shows JSON text, on one line if it is short. Without control rights there is no text.
export function jsonValue(label, json) {
  if (json === null || json === undefined) return null;
  const text = escapeControlsInLines(json);
  const line = text.replace(/\n\s*/g, " ");
  if (line.length <= INLINE_MAX) return h("code", {}, line);
  const summary = h("summary", {}, h("code", {}, `${line.slice(0, INLINE_MAX)}…`));
  return h("details", { "data-key": label }, summary, block(label, text));
}

// Shows the class and the value of a message or an event.
export function messageElement(label, message) {
  const text = jsonValue(label, message.value);
  if (!message.class) return text ?? h("span", { class: "quiet" }, "a plain value");
  return h("div", {}, h("b", {}, message.class), " ", text);
}

export function searchField(label, text, onChange) {
  let timer = 0;
  const attributes = { type: "search", placeholder: label, autocomplete: "off", value: text };
  const input = h("input", { ...attributes, "aria-label": label, spellcheck: "false" });
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      if (input.isConnected) onChange(input.value);
    }, DEBOUNCE_MS);
  });
  return h("span", { class: "field" }, input);
}

// A field for a local time. `time` and the argument of `onChange` are ISO times, or empty.
export function timeField(label, time, onChange) {
  const value = time ? dateTimeToMinute(Date.parse(time) / 1e3) : null;
  const onchange = ({ target }) => onChange(new Date(target.value).toJSON() ?? "");
  return h("label", {}, label, h("input", { type: "datetime-local", value, onchange }));
}

// Content that is cut at the end of its line. Its tooltip has all of it.
export function oneLine(content, className = "") {
  const element = h("span", { class: `store-line ${className}` }, content);
  element.title = element.textContent;
  return element;
}

// `options` are pairs of a value and its text.
export function selectField(label, options, chosen, onChange) {
  const select = h(
    "select",
    { "aria-label": label, onchange: () => onChange(select.value) },
    options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
  );
  return h("span", { class: "field" }, select);
}
