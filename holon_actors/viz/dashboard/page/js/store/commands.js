// Provides the buttons and dialogs that change one job, flow or dead letter in a store.
//
// A *command* is an object such as { do: "cancel", id }, which store_views.py carries out. Each
// needs control rights (see ../control.js), and the user's confirmation.

import { post } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { plural } from "../format.js";
import { jobLink } from "./elements.js";

// The confirmation dialogs explain the commands with these texts.
const RESUME = "The steps that stopped it run again, and the others keep their results.";
const FORCE = "It accepts the changed code, and runs the steps that have no record.";
const CANCEL = "Its steps in flight and its child jobs are cancelled, and its cleanup runs.";
const TERMINATE = "It ends at once, with its child jobs. No cleanup runs, so nothing is undone.";
const REPLAY = "It is delivered again. If it fails again, it becomes a new dead letter.";
const REPLAY_ALL = "They are delivered again. Each that fails again becomes a new dead letter.";
const DELETE = "It is never delivered, and cannot be restored.";
const SUSPEND = "No engine starts its jobs. Started jobs continue, and submits are accepted.";
const UNSUSPEND = "Engines start its queued jobs again.";

const TEXT_FIELD = { autocomplete: "off", spellcheck: "false" };

export class Commands {
  constructor(onDone, status = h("p", { class: "store-status", role: "status" })) {
    this.onDone = onDone; // It is called after each command.
    this.status = status; // The element that reports the result of the last command.
    this.dialog = null; // The dialog of the form that was opened last.
    // The name that the form for an event suggests. This is a field because a patched button keeps
    // its old listener.
    this.awaitedEvent = null;
  }

  jobButtons({ id, status, stopping, reason }, awaitedEvent) {
    if (!control.allowed) return [];
    this.awaitedEvent = awaitedEvent;
    const isUnfinished = !["done", "failed", "cancelled"].includes(status);
    const canResume = status === "paused" || status === "failed" || reason === "child-paused";
    const terminate = () =>
      this.confirmAndSend("Terminate job", id, TERMINATE, { do: "terminate", id });
    const cancel = () => this.confirmAndSend("Cancel job", id, CANCEL, { do: "cancel", id });
    const force = () => this.forceResume(id, FORCE);
    const buttons = [];
    if (canResume) buttons.push(button("Resume", id, () => this.resume(id), "main"));
    if (reason === "flow-changed") buttons.push(button("Force resume", id, force));
    if (isUnfinished) buttons.push(button("Send event", id, () => this.askForEvent(id)));
    buttons.push(button("Fork", id, () => this.askForFork(id)));
    if (isUnfinished && !stopping) buttons.push(button("Cancel job", id, cancel, "danger"));
    if (isUnfinished) buttons.push(button("Terminate job", id, terminate, "danger"));
    return buttons;
  }

  suspendButton(flow, isSuspended) {
    const verb = isSuspended ? "Unsuspend flow" : "Suspend flow";
    const command = { do: isSuspended ? "unsuspend" : "suspend", flow };
    const effect = isSuspended ? UNSUSPEND : SUSPEND;
    const change = () => this.confirmAndSend(verb, flow, effect, command);
    return control.allowed ? button(verb, flow, change) : null;
  }

  replayButton({ id, kind, type, key, is_erased: isErased }) {
    const subject = `the ${kind} of ${type} ${key}`;
    const replay = () => this.confirmAndSend("Replay", subject, REPLAY, { do: "replay", id });
    return isErased ? null : button("Replay", id, replay);
  }

  deleteButton({ id, kind, type, key }) {
    const command = { do: "delete_letters", ids: [id] };
    const subject = `the ${kind} of ${type} ${key}`;
    const remove = () => this.confirmAndSend("Delete", subject, DELETE, command);
    return button("Delete", id, remove, "danger");
  }

  replayAllButton(deadLetters) {
    const ids = deadLetters.map(({ id }) => id);
    const subject = plural(ids.length, "dead letter");
    const command = { do: "replay_letters", ids };
    const replay = () => this.confirmAndSend("Replay", subject, REPLAY_ALL, command);
    return button("Replay this page", ids.join(), replay);
  }

  async resume(id) {
    const command = { do: "resume", id, force: false };
    const response = await this.confirmAndSend("Resume", id, RESUME, command);
    if (response?.needs_force) await this.forceResume(id, `Not resumed: ${response.error}.`);
  }

  forceResume(id, text) {
    return this.confirmAndSend("Force resume", id, text, { do: "resume", id, force: true });
  }

  // Returns the response, or null if the user has not confirmed the command.
  async confirmAndSend(verb, subject, text, command) {
    if (!(await control.confirm(verb, subject, text))) return null;
    this.status.textContent = "Waiting for the store…";
    this.status.classList.remove("bad");
    const response = await sendCommand(command);
    this.report(response);
    return response;
  }

  report(response) {
    this.status.textContent = response.error ?? response.message;
    this.status.classList.toggle("bad", Boolean(response.error));
    if (this.status.isConnected) this.onDone(); // Otherwise the user has left the view.
  }

  askForEvent(id) {
    const name = h("input", { ...TEXT_FIELD, required: true, value: this.awaitedEvent });
    const value = h("textarea", { ...TEXT_FIELD, rows: "4", placeholder: '{"approved": true}' });
    const key = h("input", TEXT_FIELD);
    const fields = {
      Name: name,
      "Value, as JSON (optional)": value,
      "Key, to ignore duplicates (optional)": key,
    };
    this.showForm(`Send an event to ${id}?`, "Send", fields, () =>
      sendCommand({
        do: "event",
        id,
        name: name.value,
        value: value.value,
        key: key.value || null,
      }),
    );
  }

  askForFork(id) {
    const step = h("input", { ...TEXT_FIELD, required: true });
    const newId = h("input", TEXT_FIELD);
    const fields = { "Step: its name, or position from 0": step, "New ID (optional)": newId };
    this.showForm(`Run ${id} again from a step, as a new job?`, "Fork", fields, async () => {
      const before = /^-?\d+$/.test(step.value) ? Number(step.value) : step.value;
      const command = { do: "fork", id, before, new_id: newId.value || null };
      const response = await sendCommand({ ...command, force: false });
      if (!response.needs_force) return response;
      const isConfirmed = await control.confirm("Force fork", id, `Not forked: ${response.error}.`);
      return isConfirmed ? sendCommand({ ...command, force: true }) : response;
    });
  }

  // Shows a form with `fields` by their labels, until `carryOut` returns a response without error.
  showForm(title, verb, fields, carryOut) {
    const error = h("p", { class: "bad", role: "alert" });
    const submit = h("button", { type: "submit", class: "main" }, verb);
    const onsubmit = async (event) => {
      event.preventDefault();
      submit.disabled = true;
      const response = await carryOut();
      submit.disabled = false;
      error.textContent = response.error ?? "";
      if (response.error) return;
      this.close();
      this.report(response);
      if (response.id) this.status.append(" ", jobLink(response.id));
    };
    const cancel = h("button", { type: "button", onclick: () => this.close() }, "Cancel");
    const form = h(
      "form",
      { onsubmit },
      h("h2", { id: "form-title" }, title),
      ...Object.entries(fields).map(([label, field]) => h("label", {}, label, field)),
      error,
      h("div", { class: "actions" }, cancel, submit),
    );
    const dialog = h("dialog", { class: "store-dialog", "aria-labelledby": "form-title" }, form);
    dialog.addEventListener("close", () => dialog.remove());
    document.body.append(dialog);
    dialog.showModal();
    this.dialog = dialog;
  }

  close() {
    this.dialog?.close();
  }
}

export function button(verb, id, onclick, className) {
  const attributes = { type: "button", class: className, "data-key": `${verb} ${id}`, onclick };
  return h("button", attributes, verb);
}

// Returns the response, with an `error` if the command has failed.
export async function sendCommand(command) {
  try {
    const response = await post("store/command", command);
    const { unreachable } = response;
    return unreachable ? { error: `The store is unreachable: ${unreachable}` } : response;
  } catch (error) {
    return { error: error.message };
  }
}
