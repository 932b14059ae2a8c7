// Everything about the selected actor, and what may be done to it.

import { isFrozen } from "./api.js";
import { fill, h } from "./dom.js";
import { PROCESS } from "./process.js";
import { Messages } from "./messages.js";
import { Orders } from "./actor_commands.js";
import { count, duration, place } from "./format.js";

const AGAIN_MS = 2_000;

export class Detail {
  constructor(container, control) {
    this.container = container;
    this.control = control;
    this.path = null;
    this.orders = new Orders(control, () => this.refresh());
    this.messages = new Messages(control);
    this.found = null;
    this.empty();
    // A frozen page still asks, which keeps a paused actor paused.
    setInterval(() => this.refresh({ isAsked: false }), AGAIN_MS);
  }

  empty() {
    const text = "Select an actor to see its mailbox, its stack and its last failure.";
    fill(this.container, h("h2", {}, "Actor"), h("p", { class: "quiet" }, text));
  }

  async show(path) {
    this.path = path;
    this.orders.clear();
    await this.refresh();
  }

  async refresh({ isAsked = true } = {}) {
    const path = this.path;
    if (path === null || document.hidden) return;
    try {
      const headers = this.control.headers();
      const answer = await fetch(`actor?${PROCESS}&path=${encodeURIComponent(path)}`, { headers });
      const found = await answer.json();
      if (path !== this.path) return; // another one was selected meanwhile
      this.found = found;
    } catch {
      return; // the state of the connection is shown at the top
    }
    if (isAsked || !isFrozen()) this.paint();
  }

  paint() {
    const { found, path } = this;
    this.messages.offer(this.control.allowed && !found.error ? path : null);
    if (found.error) {
      fill(this.container, h("h2", {}, path), h("p", { class: "quiet" }, found.error));
      return;
    }
    const typing = document.activeElement?.id === "message";
    if (typing) return; // the field would lose its cursor
    fill(
      this.container,
      h("h2", { class: "path" }, path),
      this.control.allowed ? this.orders.form(path, found.row.state) : null,
      h(
        "dl",
        { class: "facts" },
        facts(found).flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
      ),
      ...block("Unread messages", mailbox_of(found.mailbox_page)),
      ...block("Stack", stack_of(found.stack)),
      ...block("Last failure", found.last_failure),
    );
  }
}

function facts(found) {
  const { row } = found;
  const all = {
    State: row.state,
    Class: found.class_name,
    Node: row.node,
    Handling: row.current_message && `${row.current_message} for ${duration(row.current_age)}`,
    Unread: row.mailbox_depth && count(row.mailbox_depth),
    "Oldest unread": row.oldest_age && duration(row.oldest_age),
    Handled: count(row.processed),
    Restarts: row.restarts && count(row.restarts),
    Mailbox: found.mailbox,
    Runs: { loop: "on the event loop", thread: "on a thread", process: `in process ${found.pid}` }[
      found.dispatcher
    ],
    Supervises: row.children && `${count(row.children)} by ${found.supervision}`,
    Stashed: found.stashed && count(found.stashed),
    Timers: found.timers && count(found.timers),
    Watchers: found.watchers && count(found.watchers),
    Watches: found.watching.join("\n"),
    Groups: found.groups.join(", "),
  };
  return Object.entries(all).filter(([, value]) => value);
}

function mailbox_of(page) {
  if (!page?.messages?.length) return "";
  const lines = page.messages.map(({ verb, sender, text }) => {
    return `${verb} ${text}${sender === "-" ? "" : ` from ${sender}`}`;
  });
  if (page.total > lines.length) lines.push(`and ${count(page.total - lines.length)} more`);
  return lines.join("\n");
}

function stack_of(stack) {
  if (!stack) return "";
  const frames = stack.frames.map(
    (f) => `${place(f.file)}:${f.line} in ${f.function}${f.code ? `\n    ${f.code}` : ""}`,
  );
  if (stack.waits_for) frames.push(`waits for ${stack.waits_for}`);
  return frames.join("\n");
}

function block(title, text) {
  if (!text) return [];
  return [
    h("h3", {}, title),
    h("pre", { tabindex: "0", "data-key": title, role: "group", "aria-label": title }, text),
  ];
}
