// The messages of the selected actor as they are handled. Following them slows the actor down a little,
// so it takes the token, and the system stops it when nobody reads.

import { isFrozen } from "./api.js";
import { find, h } from "./dom.js";
import { Lines, line } from "./lines.js";
import { clock, duration } from "./format.js";

const EVERY_MS = 1_000;

export class Messages {
  constructor(control) {
    this.control = control;
    this.path = null;
    this.trace = null;
    this.button = find("follow");
    this.lines = new Lines(find("message-lines"), recordLine);
    this.button.addEventListener("click", () => (this.trace === null ? this.begin() : this.end()));
    setInterval(() => this.read(), EVERY_MS);
  }

  // Shows the part for an actor, or hides it.
  offer(path) {
    find("messages").hidden = path === null;
    if (path === this.path) return;
    this.path = path;
    this.end();
    this.lines.add([], true);
  }

  async begin() {
    const { trace } = await this.control.ask({ do: "trace", path: this.path });
    this.set(trace ?? null);
  }

  end() {
    if (this.trace !== null) this.control.ask({ do: "end", trace: this.trace });
    this.set(null);
  }

  set(trace) {
    this.trace = trace;
    this.button.setAttribute("aria-pressed", String(trace !== null));
  }

  async read() {
    const { trace } = this;
    if (trace === null || document.hidden || isFrozen()) return;
    const batch = await this.control.ask({ do: "read", trace });
    if (trace !== this.trace) return; // it has ended meanwhile
    if (batch.error) this.set(null);
    else this.lines.add(batch.records);
  }
}

function recordLine({ age_s, sender, recipient, verb, message, outcome, took_s }) {
  const took = took_s === null ? "" : ` in ${duration(took_s)}`;
  const time = h("time", {}, clock(Date.now() / 1e3 - age_s));
  return line(
    [time],
    `${sender === "-" ? "" : `${sender} → `}${recipient} ${verb} ${message} ${outcome}${took}`,
  );
}
