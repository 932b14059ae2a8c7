// Shows the *output* of a durable job, which is the values that it has passed to `flows.emit`.
//
// The panel follows the latest values as they arrive, until the user goes to an earlier page.

import { h } from "../dom.js";
import { count } from "../format.js";
import { badge, panel } from "../widgets.js";
import { jsonValue } from "./elements.js";
import { PolledRegion } from "./polled_region.js";

const POLL_S = 1;
const NEAR_END_PX = 8; // A list that is scrolled so close to its end counts as being there.

export class OutputPanel {
  constructor(id) {
    this.jobId = id;
    // The `after` of the page that each button opens, by its text. This is a field because a
    // patched button keeps its old listener.
    this.pages = {};
    this.body = h("div");
    this.element = panel("Output", null, this.body);
    this.element.hidden = true;
    this.region = new PolledRegion(this.body, "output", (data) => this.content(data), POLL_S);
    this.region.start({ id });
  }

  stop() {
    this.region.stop();
  }

  // Shows the values that follow the ID `after`. If that is null, shows the latest as they arrive.
  showPage(after) {
    this.list().scrollTo(0, after === null ? this.list().scrollHeight : 0);
    this.region.start({ id: this.jobId, after });
  }

  list() {
    return this.body.querySelector(".store-output");
  }

  content({ outputs, earlier, later }) {
    this.element.hidden = !outputs.length;
    if (!outputs.length) return [];
    const isLatest = (this.region.query.after ?? null) === null;
    if (isLatest && isAtEnd(this.list())) {
      // The new values are in the DOM only after this method has returned.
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
      h("ol", attributes, outputs.map(outputItem)),
    ];
  }

  button(text, isEnabled) {
    const onclick = () => this.showPage(this.pages[text]);
    return h("button", { type: "button", disabled: !isEnabled, "data-key": text, onclick }, text);
  }
}

function isAtEnd(list) {
  return !list || list.scrollHeight - list.scrollTop - list.clientHeight < NEAR_END_PX;
}

function outputItem({ id, value: text, step, attempt }) {
  return h(
    "li",
    { title: step ? `Step ${step}` : null },
    h("span", { class: "quiet" }, String(id)),
    jsonValue(`Value ${id}`, text),
    attempt > 1 ? badge(`attempt ${attempt}`, "warn") : null,
  );
}
