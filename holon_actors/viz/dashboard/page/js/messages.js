// Shows the messages of the selected actor as they are handled.
//
// The Follow button starts a *trace*, in which the system records them. That slows the actor down a
// little, so it needs control rights, and the system stops a trace that is no longer read.

import { isFrozen } from "./api.js";
import { find, h } from "./dom.js";
import { duration, nowSeconds, timeOfDay } from "./format.js";
import { expandableLine, Lines } from "./lines.js";

export const NO_SENDER = "-"; // The server's value for a message without a sender.
const POLL_MS = 1_000;

export class MessageTrace {
  constructor(control) {
    this.control = control;
    this.path = null; // The path of the actor, or null while the section is hidden.
    this.trace = null; // The ID of the running trace, if there is one.
    this.followButton = find("follow");
    this.lines = new Lines(find("message-lines"), recordLine);
    this.followButton.addEventListener("click", () => {
      if (this.trace === null) this.start();
      else this.stop();
    });
    setInterval(() => this.read(), POLL_MS);
  }

  // Shows the section for an actor, or hides it if `path` is null.
  setActor(path) {
    find("messages").hidden = path === null;
    if (path === this.path) return;
    this.path = path;
    this.stop();
    this.lines.add([], { replace: true });
  }

  async start() {
    const { trace } = await this.control.send({ do: "trace", path: this.path });
    this.setTrace(trace ?? null);
  }

  stop() {
    if (this.trace !== null) this.control.send({ do: "end", trace: this.trace });
    this.setTrace(null);
  }

  setTrace(trace) {
    this.trace = trace;
    this.followButton.setAttribute("aria-pressed", String(trace !== null));
  }

  async read() {
    const { trace } = this;
    if (trace === null || document.hidden || isFrozen()) return;
    const batch = await this.control.send({ do: "read", trace });
    if (trace !== this.trace) return; // The trace was stopped during the request.
    if (batch.error) this.setTrace(null);
    else this.lines.add(batch.records);
  }
}

function recordLine(record) {
  const { sender, recipient, verb, message, outcome } = record;
  const from = sender === NO_SENDER ? "" : `${sender} → `;
  const took = record.took_s === null ? "" : ` in ${duration(record.took_s)}`;
  const time = h("time", {}, timeOfDay(nowSeconds() - record.age_s));
  return expandableLine([time], `${from}${recipient} ${verb} ${message} ${outcome}${took}`);
}
