// The form that sends a message to the selected actor, or pauses, steps, stops or kills it.
//
// A *command* is an object such as { do: "stop", path }, which control.py carries out.

import { h } from "./dom.js";

const STOP_WARNING = "Its unread messages become dead letters.";
// The user must confirm a command that has a warning.
const WARNINGS = { stop: STOP_WARNING, kill: `Its current message is cancelled. ${STOP_WARNING}` };
const LABELS = { pause: "Pause", resume: "Resume", step: "Step", stop: "Stop", kill: "Kill" };

export class ActorCommands {
  constructor(control, onDone) {
    this.control = control;
    this.onDone = onDone; // It is called before and after each command.
    this.draft = ""; // The text in the message field, which outlives each rendering of the form.
    this.outcome = ""; // The text that reports the result of the last command.
  }

  clear() {
    this.draft = "";
    this.outcome = "";
  }

  async run(command) {
    const warning = WARNINGS[command.do];
    if (warning) {
      const isConfirmed = await this.control.confirm(LABELS[command.do], command.path, warning);
      if (!isConfirmed) return;
    }
    this.outcome = "Waiting for the actor…";
    this.onDone();
    this.outcome = outcomeText(await this.control.send(command));
    this.onDone();
  }

  form(path, state) {
    const input = h("input", {
      id: "message",
      "data-key": "message",
      "aria-label": "Message as JSON",
      placeholder: '{"type": "Deposit", "amount": 5}',
      autocomplete: "off",
      oninput: (event) => {
        this.draft = event.target.value;
      },
    });
    input.value = this.draft;
    const send = (event) => {
      event.preventDefault();
      input.blur();
      this.run({ do: "tell", path, message: this.draft });
    };
    const verbs = state === "paused" ? ["resume", "step"] : ["pause"];
    const buttons = [...verbs, "stop", "kill"].map((verb) => {
      const onclick = () => this.run({ do: verb, path });
      const className = verb === "kill" ? "danger" : null;
      const attributes = { type: "button", "data-key": verb, class: className, onclick };
      return h("button", attributes, LABELS[verb]);
    });
    return h(
      "form",
      { class: "orders", onsubmit: send },
      input,
      h("button", { type: "submit", "data-key": "send" }, "Send"),
      buttons,
      h("output", {}, this.outcome),
    );
  }
}

// Only the response to a "step" command has a message and its outcome.
function outcomeText({ error, message, outcome }) {
  const success = outcome ? `${message ?? "No message"}: ${outcome}` : "Done.";
  return error?.replace("--kill", LABELS.kill) ?? success;
}
