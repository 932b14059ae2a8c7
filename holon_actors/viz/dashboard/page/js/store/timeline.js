// Shows one page of a durable job's timeline, with a bar for the time of each entry.
//
// An *entry* is a step, an attempt, a wait, an event or a child job. Its `seq` is its position in
// the job's history. A click expands an entry, and loads its details.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { count, dateTime, duration, plural } from "../format.js";
import { badge, block, link, properties, quiet, relativeTime } from "../widgets.js";
import { jobHref, jobLink } from "./elements.js";

const KIND_LABELS = { backoff: "wait before a retry", child: "child job", stop: "job stopped" };
// What happens when a waiting entry is due, by its kind.
const DUE_LABELS = { sleep: "ends", backoff: "retry", event: "times out", timeout: "expires" };
const STATUS_LEVELS = { running: "busy", interrupted: "warn" };
const BAR_DECIMALS = 4;

// Returns the name of an event that the job waits for, if there is one.
export function awaitedEvent({ entries }) {
  const wait = entries.find((entry) => entry.kind === "event" && entry.status === "waiting");
  // The entry of a `wait_for_any` has all its names, separated by "|".
  return wait?.name.split("|")[0];
}

export class Timeline {
  constructor(jobId, query, onChange) {
    this.jobId = jobId;
    this.query = query; // The filters and the page. The job's view changes this object in place.
    this.onChange = onChange; // It is called when the timeline must be rendered again.
    // For each expanded entry, by seq: its `details`, and the `state` in which they were requested.
    this.expanded = new Map();
  }

  render({ job, timeline, now }) {
    const { entries, total } = timeline;
    const endOf = (entry) => Math.max(entry.started_at, entry.finished_at ?? job.stopped_at ?? now);
    const axisStart = Math.min(...entries.map((entry) => entry.started_at));
    const axisSeconds = Math.max(...entries.map(endOf)) - axisStart;
    const share = (seconds) => (seconds / (axisSeconds || 1)).toFixed(BAR_DECIMALS);
    const rows = entries.map((entry) => {
      const seconds = endOf(entry) - entry.started_at;
      const barStyle = { "--left": share(entry.started_at - axisStart), "--width": share(seconds) };
      return this.row(entry, seconds, barStyle);
    });
    const elements = [this.navigation(timeline, axisSeconds)];
    if (rows.length) elements.push(h("ol", { class: "timeline" }, rows));
    else elements.push(quiet(total ? "No step matches." : "No step has started."));
    if (entries.some((entry) => entry.kind === "loop")) {
      elements.push(quiet("The steps of a loop's finished iterations are not stored."));
    }
    return elements;
  }

  navigation(timeline, axisSeconds) {
    const { entries, earlier, later } = timeline;
    const { only, name, start, end } = this.query;
    const pageLink = (text, page) => link(jobHref(this.jobId, { only, name, ...page }), text);
    const isOutOfRange = !entries.length && Boolean(start || end);
    const links = [];
    if (earlier !== null) {
      links.push(pageLink("First", { start: 0 }), pageLink("Earlier", { end: earlier }));
    }
    if (later !== null) links.push(pageLink("Later", { start: later }));
    if (later !== null || isOutOfRange) links.push(pageLink("Latest", {}));
    const text = entries.length ? `${this.rangeText(timeline)}, over ${duration(axisSeconds)}` : "";
    return h("p", { class: "timeline-pages" }, h("span", { class: "quiet" }, text), links);
  }

  rangeText({ entries, total, before }) {
    const all = plural(total, "entry", "entries");
    if (this.query.only || this.query.name) return `${count(entries.length)} of ${all}`;
    if (entries.length === total) return all;
    return `${count(before + 1)} to ${count(before + entries.length)} of ${all}`;
  }

  row(entry, seconds, barStyle) {
    const { seq, kind, status } = entry;
    const isExpanded = this.expanded.has(seq);
    const attributes = { type: "button", class: "link", "aria-expanded": String(isExpanded) };
    const button = h("button", { ...attributes, onclick: () => this.toggle(seq) }, nameOf(entry));
    const childLink = entry.child ? link(jobHref(entry.child), "Open") : null;
    return h(
      "li",
      { "data-key": `step ${seq}`, "data-status": status, "data-kind": kind },
      h("span", { class: "what" }, button, notesOf(entry), childLink),
      h("span", {}, badge(status, STATUS_LEVELS[status])),
      h("span", { class: "took" }, duration(seconds)),
      h("span", { class: "track" }, h("span", { style: barStyle })),
      entry.error ? h("p", { class: "more bad" }, entry.error) : null,
      isExpanded ? h("div", { class: "more" }, this.details(entry)) : null,
    );
  }

  toggle(seq) {
    if (this.expanded.has(seq)) this.expanded.delete(seq);
    else this.expanded.set(seq, { state: null, details: {} });
    this.onChange();
  }

  // Returns the details that are known so far, and reloads them if the entry has changed.
  details(entry) {
    const cached = this.expanded.get(entry.seq);
    const state = `${entry.status} ${entry.attempt} ${entry.finished_at}`;
    if (cached.state !== state) {
      cached.state = state;
      this.loadDetails(entry.seq, cached);
    }
    const { key, traceback, result } = cached.details;
    const hasResult = entry.status === "done" && ["step", "event", "child"].includes(entry.kind);
    return [
      properties([
        ["Started", dateTime(entry.started_at)],
        ["Finished", entry.finished_at ? dateTime(entry.finished_at) : null],
        ["Due", entry.due ? dateTime(entry.due) : null],
        ["Child job", entry.child ? jobLink(entry.child) : null],
        ["Idempotency key", key ? h("code", {}, key) : null],
      ]),
      traceback ? block(`Traceback of ${entry.name}`, traceback) : null,
      hasResult && result ? block(`Result of ${entry.name}`, result) : null,
      hasResult && !control.allowed ? quiet("The result is shown only with control rights.") : null,
    ];
  }

  async loadDetails(seq, cached) {
    const response = await get("store/step", { id: this.jobId, seq }).catch(() => null);
    if (!response || response.unreachable) {
      cached.state = null; // This makes the next update retry the request.
      return;
    }
    cached.details = response;
    this.onChange();
  }
}

function nameOf({ kind, name }) {
  if (kind === "backoff" || kind === "sleep") return kind;
  return name || kind;
}

function notesOf(entry) {
  const { kind } = entry;
  const notes = [];
  if (kind in KIND_LABELS) notes.push(KIND_LABELS[kind]);
  else if (kind !== "step" && kind !== nameOf(entry)) notes.push(kind);
  if (entry.attempt > 1) notes.push(`attempt ${entry.attempt}`);
  if (entry.crashes > 0) notes.push(plural(entry.crashes, "crash", "crashes"));
  const element = h("span", { class: "quiet" }, notes.join(", "));
  if (entry.status === "waiting" && entry.due) {
    if (notes.length) element.append(", ");
    element.append(`${DUE_LABELS[kind] ?? "due"} `, relativeTime(entry.due));
  }
  return element;
}
