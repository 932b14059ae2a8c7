// The output of a job: the latest values of flows.emit, and pages of earlier ones.

import { h } from "../dom.js";
import { badge, panel } from "../widgets.js";
import { count, visible } from "../format.js";
import { Live } from "./polled_region.js";
import { value } from "./elements.js";

const NEAR_END_PX = 8;

export class OutputPanel {
  constructor(id) {
    this.id = id;
    this.pages = {}; // the `after` of each button
    this.body = h("div");
    this.element = panel("Output", null, this.body);
    this.element.hidden = true;
    this.live = new Live(this.body, "output", (data) => this.paint(data), 1).start({ id });
  }

  stop() {
    this.live.stop();
  }

  // Shows the values behind an id, or with null, the latest as they arrive.
  turnTo(after) {
    this.list().scrollTo(0, after === null ? this.list().scrollHeight : 0);
    this.live.start({ id: this.id, after });
  }

  list() {
    return this.body.querySelector(".store-output");
  }

  paint({ outputs, earlier, later }) {
    this.element.hidden = !outputs.length;
    if (!outputs.length) return [];
    const isLatest = (this.live.query.after ?? null) === null;
    if (isLatest && isAtEnd(this.list())) {
      queueMicrotask(() => this.list().scrollTo(0, this.list().scrollHeight));
    }
    this.pages = { Earlier: earlier, Later: later, Latest: null };
    const range = `Values ${count(outputs[0].id)} to ${count(outputs.at(-1).id)}`;
    const attributes = { class: "store-output", tabindex: "0", "aria-label": "Output" };
    return [
      h(
        "div",
        { class: "store-selection" },
        h("span", { class: "quiet" }, range),
        this.button("Earlier", earlier !== null),
        this.button("Later", later !== null),
        this.button("Latest", !isLatest),
      ),
      h("ol", attributes, outputs.map(entry)),
    ];
  }

  button(text, isEnabled) {
    const onclick = () => this.turnTo(this.pages[text]);
    return h("button", { type: "button", disabled: !isEnabled, "data-key": text, onclick }, text);
  }
}

function isAtEnd(list) {
  return !list || list.scrollHeight - list.scrollTop - list.clientHeight < NEAR_END_PX;
}

function entry({ id, value: text, step, attempt }) {
  return h(
    "li",
    { title: step && `Step ${step}` },
    h("span", { class: "quiet" }, String(id)),
    value(`Value ${id}`, text.split("\n").map(visible).join("\n")),
    attempt > 1 ? badge(`attempt ${attempt}`, "warn") : null,
  );
}
