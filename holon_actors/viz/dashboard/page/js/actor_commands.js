// What may be done to the selected actor, once control is unlocked.

import { h } from "./dom.js";

const LAST = "Its unread messages become dead letters.";
const WARNINGS = { stop: LAST, kill: `Its current message is cancelled. ${LAST}` };
const NAMES = { pause: "Pause", resume: "Resume", step: "Step", stop: "Stop", kill: "Kill" };

export class Orders {
  // `onDone()` is called after each order.
  constructor(control, onDone) {
    this.control = control;
    this.onDone = onDone;
    this.clear();
  }

  clear() {
    this.draft = "";
    this.said = "";
  }

  async give(order) {
    const warning = WARNINGS[order.do];
    if (warning && !(await this.control.confirm(NAMES[order.do], order.path, warning))) return;
    this.said = await this.control.give(order);
    this.onDone();
  }

  form(path, state) {
    const input = h("input", {
      id: "message",
      "data-key": "message",
      "aria-label": "Message as JSON",
      placeholder: '{"type": "Deposit", "amount": 5}',
      autocomplete: "off",
      oninput: (event) => (this.draft = event.target.value),
    });
    input.value = this.draft;
    const send = (event) => {
      event.preventDefault();
      input.blur();
      this.give({ do: "tell", path, message: this.draft });
    };
    const verbs = state === "paused" ? ["resume", "step"] : ["pause"];
    const buttons = [...verbs, "stop", "kill"].map((verb) => {
      const give = () => this.give({ do: verb, path });
      const look = verb === "kill" ? "danger" : null;
      return h(
        "button",
        { type: "button", "data-key": verb, class: look, onclick: give },
        NAMES[verb],
      );
    });
    return h(
      "form",
      { class: "orders", onsubmit: send },
      input,
      h("button", { type: "submit", "data-key": "send" }, "Send"),
      buttons,
      h("output", {}, this.said),
    );
  }
}
