// One job of a coordinator: its progress, the item that failed, its workers and its log.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { href } from "../router.js";
import { table } from "../tables.js";
import { traceback } from "../traceback.js";
import { badge, dateTime, link, panel, properties, showError } from "../widgets.js";
import { clock, count, duration, plural, uncolored } from "../format.js";

const LINES_MAX = 1_000;
const LEVELS = { WARNING: "warn", ERROR: "bad", CRITICAL: "bad" };

export function progress(job) {
  const text = job.total === null ? count(job.done) : `${count(job.done)} of ${count(job.total)}`;
  if (job.status !== "running") return text;
  const value = job.total === null ? null : job.done;
  const label = `Progress of job ${job.id}`;
  return [h("progress", { max: job.total || 1, value, "aria-label": label }), job.total === null ? ` ${text} so far` : ` ${text}`];
}

export function timeOf(job) {
  return duration(Math.max(0, (job.finished_at ?? Date.now() / 1e3) - job.accepted_at));
}

export function renderJob(element, id) {
  const about = h("div", { class: "stack" });
  const log = new Log();
  let shown = "";
  fill(element, about, log.panel);
  async function update() {
    const job = await get("cluster/job", { id, from: log.next });
    log.add(job);
    // A finished job is drawn once, so that its traceback can be selected and scrolled.
    const state = job.info.status === "running" ? "" : `${job.info.status} ${job.info.done}`;
    if (!state || state !== shown)
      fill(about, summary(job), failure(job), traceback(job.traceback), shares(job.trace));
    shown = state;
  }
  return poll(update, 1, (error) => {
    shown = "";
    showError(about, error);
  });
}

function summary({ info, trace }) {
  const pairs = [
    ["Flow", info.flow],
    ["Status", badge(info.status)],
    ["Items done", progress(info)],
    ["Started", dateTime(info.accepted_at)],
    ["Time", timeOf(info)],
    ["Waited for a worker", duration(trace.queued_s)],
    ["Retried items", count(info.retries)],
    ["Priority", info.priority ? String(info.priority) : null],
  ];
  return panel(`Job ${info.id}`, link(href(["jobs"]), "All jobs"), properties(pairs));
}

function failure({ info, failed_task: item, failed_worker: worker }) {
  if (!info.error) return null;
  const hasItem = Number.isInteger(item);
  const pairs = [
    ["Item (from 0)", hasItem ? count(item) : null],
    ["Worker", worker ? link(href(["workers", worker]), worker) : null],
    ["Error", h("span", { class: "bad" }, info.error)],
  ];
  return panel(hasItem ? "Failed item" : "Error", null, properties(pairs));
}

function shares({ workers }) {
  if (!workers.length) return null;
  const rows = workers.map(({ worker, tasks, running_s }) => [
    link(href(["workers", worker]), worker),
    count(tasks),
    duration(running_s),
    duration(running_s / (tasks || 1)),
  ]);
  const body = h("div", {});
  const columns = [["Worker"], ["Items", true], ["Time", true], ["Per item", true]];
  table(body, "Workers of the job", columns, rows);
  return panel("Workers", null, body);
}

// Appends the new lines, and follows them unless the user has scrolled up.
class Log {
  constructor() {
    this.next = 0;
    this.note = h("span", { class: "quiet" });
    const attributes = { tabindex: "0", role: "log", "aria-label": "Log of the job" };
    this.lines = h("div", { class: "lines cluster-log", ...attributes });
    this.panel = panel("Log", this.note, this.lines);
    this.panel.hidden = true;
  }

  add({ log, logged }) {
    const { lines } = this;
    this.panel.hidden = false;
    // Without a count (an earlier release), or with a new leader, the log starts again.
    if (!logged || logged < this.next) lines.replaceChildren();
    this.next = logged < this.next ? 0 : (logged ?? 0);
    const follows = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 20;
    lines.append(...log.map(lineOf));
    while (lines.childElementCount > LINES_MAX) lines.firstElementChild.remove();
    if (follows) lines.scrollTop = lines.scrollHeight;
    const kept = lines.childElementCount;
    const all = plural(Math.max(logged ?? 0, kept), "line");
    this.note.textContent = logged > kept ? `${count(kept)} of ${all}` : all;
  }
}

function lineOf({ at, level, worker, text }) {
  return h(
    "div",
    { class: "line" },
    h("time", {}, clock(at)),
    worker ? h("span", { class: "quiet" }, worker) : null,
    LEVELS[level] ? badge(level.toLowerCase(), LEVELS[level]) : null,
    h("span", {}, uncolored(text)),
  );
}
