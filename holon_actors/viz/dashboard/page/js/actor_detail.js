// Shows the selected actor: its state, mailbox, stack and last failure.
//
// With control rights (see control.js), it also offers commands and a trace of the messages.

import { ActorCommands } from "./actor_commands.js";
import { isFrozen } from "./api.js";
import { fill, h, hasSelection } from "./dom.js";
import { count, duration, frameLocation } from "./format.js";
import { MessageTrace, NO_SENDER } from "./messages.js";
import { PROCESS_QUERY } from "./process.js";
import { withoutHolonFrames } from "./traceback.js";
import { block, quiet } from "./widgets.js";

const REFRESH_MS = 2_000;
const LOCKED_NOTE = "Unread messages are shown only with control rights.";

export class ActorDetail {
  constructor(container, control) {
    this.container = container;
    this.control = control;
    this.path = null; // The path of the selected actor, if there is one.
    this.description = null; // The server's last response. It has `error` if the request failed.
    this.commands = new ActorCommands(control, () => this.refresh());
    this.messages = new MessageTrace(control);
    const hint = "Select an actor to see its mailbox, its stack and its last failure.";
    fill(container, h("h2", {}, "Actor"), quiet(hint));
    // A frozen page also sends these requests, because an actor's pause expires without them.
    setInterval(() => this.refresh({ isPeriodic: true }), REFRESH_MS);
  }

  async show(path) {
    this.path = path;
    this.commands.clear();
    await this.refresh();
  }

  async refresh({ isPeriodic = false } = {}) {
    const path = this.path;
    if (path === null || document.hidden) return;
    try {
      const url = `actor?${PROCESS_QUERY}&path=${encodeURIComponent(path)}`;
      const response = await fetch(url, { headers: this.control.headers() });
      const description = await response.json();
      if (path !== this.path) return; // The user has selected another actor meanwhile.
      this.description = description;
    } catch {
      return; // The header already shows that the connection is lost.
    }
    if (isPeriodic && (isFrozen() || hasSelection(this.container))) return;
    this.render();
  }

  render() {
    const { description, path } = this;
    const canTrace = this.control.allowed && !description.error;
    this.messages.setActor(canTrace ? path : null);
    const failure = titledBlock("Last failure", withoutHolonFrames(description.last_failure ?? ""));
    if (description.error) {
      fill(this.container, h("h2", {}, path), quiet(description.error), failure);
      return;
    }
    const isTyping = document.activeElement?.id === "message";
    if (isTyping) return; // Replacing the field would lose the position of the cursor.
    fill(
      this.container,
      h("h2", { class: "path" }, path),
      this.control.allowed ? this.commands.form(path, description.row.state) : null,
      propertyList(description),
      description.row.mailbox_depth && !this.control.allowed ? quiet(LOCKED_NOTE) : null,
      ...titledBlock("Unread messages", mailboxText(description.mailbox_page)),
      ...titledBlock("Stack", stackText(description.stack)),
      failure,
    );
  }
}

function propertyList(description) {
  const { row } = description;
  const dispatchers = {
    loop: "on the event loop",
    thread: "on a thread",
    process: `in process ${description.pid}`,
  };
  const unlessZero = (number) => (number ? count(number) : null);
  const values = {
    State: row.state,
    Class: description.class_name,
    Node: row.node,
    Handling: row.current_message
      ? `${row.current_message} for ${duration(row.current_age)}`
      : null,
    Unread: unlessZero(row.mailbox_depth),
    "Oldest unread": row.oldest_age ? duration(row.oldest_age) : null,
    Handled: count(row.processed),
    Restarts: unlessZero(row.restarts),
    Mailbox: description.mailbox,
    Runs: dispatchers[description.dispatcher],
    Supervises: row.children ? `${count(row.children)} by ${description.supervision}` : null,
    Stashed: unlessZero(description.stashed),
    Timers: unlessZero(description.timers),
    Watchers: unlessZero(description.watchers),
    Watches: description.watching.join("\n"),
    Groups: description.groups.join(", "),
  };
  const list = h("dl", { class: "facts" });
  for (const [name, value] of Object.entries(values)) {
    if (value) list.append(h("dt", {}, name), h("dd", {}, value));
  }
  return list;
}

function mailboxText(page) {
  if (!page?.messages?.length) return "";
  const lines = page.messages.map(({ verb, sender, text }) => {
    const from = sender === NO_SENDER ? "" : ` from ${sender}`;
    return `${verb} ${text}${from}`;
  });
  if (page.total > lines.length) lines.push(`and ${count(page.total - lines.length)} more`);
  return lines.join("\n");
}

function stackText(stack) {
  if (!stack) return "";
  const lines = [];
  for (const frame of stack.frames) {
    lines.push(frameLocation(frame));
    if (frame.code) lines.push(`    ${frame.code}`);
  }
  if (stack.waits_for) lines.push(`waits for ${stack.waits_for}`);
  return lines.join("\n");
}

function titledBlock(title, text) {
  if (!text) return [];
  return [h("h3", {}, title), block(title, text)];
}
