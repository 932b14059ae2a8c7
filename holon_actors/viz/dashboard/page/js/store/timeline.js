// A page of a job's steps, attempts, waits, events and children, each with a bar for its time.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { badge, block, dateTime, link, properties, when } from "../widgets.js";
import { count, duration, plural } from "../format.js";
import { jobHref, jobLink, quiet } from "./elements.js";

const KINDS = { backoff: "wait before a retry", child: "child job", stop: "job stopped" };
const DUE = { sleep: "ends", backoff: "retry", event: "times out", timeout: "expires" };

export class Timeline {
  constructor(id, query, repaint) {
    Object.assign(this, { id, query, repaint });
    this.opened = new Map(); // by seq: the details, and for which state of the entry they are
  }

  // The name of an event that the job waits for.
  awaitedIn({ timeline }) {
    return timeline.entries.find((each) => each.kind === "event" && each.status === "waiting")
      ?.name.split("|")[0]; // of a `wait_for_any`
  }

  paint({ job, timeline, now }) {
    const { entries, total } = timeline;
    const endOf = (entry) => Math.max(entry.started_at, entry.finished_at ?? job.stopped_at ?? now);
    const first = Math.min(...entries.map((entry) => entry.started_at));
    const span = Math.max(...entries.map(endOf)) - first;
    const rows = entries.map((entry) => {
      const took = endOf(entry) - entry.started_at;
      const [left, width] = [entry.started_at - first, took].map((each) => each / (span || 1));
      return this.row(entry, took, { "--left": left.toFixed(4), "--width": width.toFixed(4) });
    });
    return [
      this.position(timeline, span),
      rows.length
        ? h("ol", { class: "timeline" }, rows)
        : quiet(total ? "No step matches." : "No step has started."),
      entries.some((entry) => entry.kind === "loop") &&
        quiet("The steps of a loop's finished iterations are not stored."),
    ];
  }

  position({ entries, total, before, earlier, later }, span) {
    const { only, name, start, end } = this.query;
    const to = (where) => jobHref(this.id, { only, name, ...where });
    const links = [
      earlier !== null && link(to({ start: 0 }), "First"),
      earlier !== null && link(to({ end: earlier }), "Earlier"),
      later !== null && link(to({ start: later }), "Later"),
      (later !== null || (!entries.length && (start || end))) && link(to({}), "Latest"),
    ];
    const all = plural(total, "entry", "entries");
    let text = `${count(before + 1)} to ${count(before + entries.length)} of ${all}`;
    if (only || name) text = `${count(entries.length)} of ${all}`;
    else if (entries.length === total) text = all;
    const shown = entries.length ? `${text}, over ${duration(span)}` : "";
    return h(
      "p",
      { class: "timeline-pages" },
      h("span", { class: "quiet" }, shown),
      links.filter(Boolean),
    );
  }

  row(entry, took, style) {
    const { seq, kind, status } = entry;
    const isOpen = this.opened.has(seq);
    const button = { type: "button", class: "link", "aria-expanded": String(isOpen) };
    const onclick = () => this.toggle(seq);
    const name = kind === "backoff" || kind === "sleep" || !entry.name ? kind : entry.name;
    const notes = [
      kind !== "step" && (KINDS[kind] ?? (name !== kind && kind)),
      entry.attempt > 1 && `attempt ${entry.attempt}`,
      entry.crashes > 0 && plural(entry.crashes, "crash", "crashes"),
    ].filter(Boolean);
    const due =
      status === "waiting" && entry.due ? [`${DUE[kind] ?? "due"} `, when(entry.due)] : [];
    return h(
      "li",
      { "data-key": `step ${seq}`, "data-status": status, "data-kind": kind },
      h(
        "span",
        { class: "what" },
        h("button", { ...button, onclick }, name),
        h(
          "span",
          { class: "quiet" },
          notes.join(", "),
          notes.length && due.length ? ", " : "",
          due,
        ),
        entry.child && link(jobHref(entry.child), "Open"),
      ),
      h("span", {}, badge(status, { running: "busy", interrupted: "warn" }[status])),
      h("span", { class: "took" }, duration(took)),
      h("span", { class: "track" }, h("span", { style })),
      entry.error ? h("p", { class: "more bad" }, entry.error) : null,
      isOpen ? h("div", { class: "more" }, this.details(entry)) : null,
    );
  }

  toggle(seq) {
    if (!this.opened.delete(seq)) this.opened.set(seq, {});
    this.repaint();
  }

  details(entry) {
    const opened = this.opened.get(entry.seq);
    const state = `${entry.status} ${entry.attempt} ${entry.finished_at}`;
    if (opened.state !== state) this.read(entry.seq, Object.assign(opened, { state }));
    const { key, traceback, result } = opened.found ?? {};
    const hasResult = entry.status === "done" && ["step", "event", "child"].includes(entry.kind);
    return [
      properties([
        ["Started", dateTime(entry.started_at)],
        ["Finished", entry.finished_at && dateTime(entry.finished_at)],
        ["Due", entry.due && dateTime(entry.due)],
        ["Child job", entry.child && jobLink(entry.child)],
        ["Idempotency key", key && h("code", {}, key)],
      ]),
      traceback ? block(`Traceback of ${entry.name}`, traceback) : null,
      hasResult && result ? block(`Result of ${entry.name}`, result) : null,
      hasResult && !control.allowed ? quiet("The result is shown only with control rights.") : null,
    ];
  }

  async read(seq, opened) {
    const found = await get("store/step", { id: this.id, seq }).catch(() => null);
    if (!found || found.unreachable) {
      opened.state = null; // it is read again with the next update
      return;
    }
    opened.found = found;
    this.repaint();
  }
}
