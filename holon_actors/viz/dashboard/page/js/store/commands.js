// The commands for a store. Each needs control rights, and asks for confirmation.

import { post } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { jobLink } from "./elements.js";

const RESUME = "The steps that stopped it run again, and the others keep their results.";
const FORCE = "It accepts the changed code, and runs the steps that have no record.";
const CANCEL = "Its steps in flight and its child jobs are cancelled, and its cleanup runs.";
const TERMINATE = "It ends at once, with its child jobs. No cleanup runs, so nothing is undone.";
const REPLAY = "It is delivered again. If it fails again, it becomes a new dead letter.";
const SUSPEND = "No engine starts its jobs. Started jobs continue, and submits are accepted.";
const UNSUSPEND = "Engines start its queued jobs again.";
const TEXT = { autocomplete: "off", spellcheck: "false" };

export class Commands {
  // `onDone` is called after each command. `status` is the element that says what became of it.
  constructor(onDone, status = h("p", { class: "store-status", role: "status" })) {
    this.onDone = onDone;
    this.status = status;
    this.dialog = null;
  }

  forJob({ id, status, stopping, reason }, awaited) {
    if (!control.allowed) return [];
    this.awaited = awaited;
    const isUnfinished = !["done", "failed", "cancelled"].includes(status);
    const isOpen = isUnfinished && !stopping;
    const canResume = status === "paused" || status === "failed" || reason === "child-paused";
    const terminate = () => this.confirmed("Terminate job", id, TERMINATE, { do: "terminate", id });
    const cancel = () => this.confirmed("Cancel job", id, CANCEL, { do: "cancel", id });
    return [
      canResume && button("Resume", id, () => this.resume(id), "main"),
      reason === "flow-changed" && button("Force resume", id, () => this.force(id, FORCE)),
      isUnfinished && button("Send event", id, () => this.askForEvent(id)),
      button("Fork", id, () => this.askForFork(id)),
      isOpen && button("Cancel job", id, cancel, "danger"),
      isUnfinished && button("Terminate job", id, terminate, "danger"),
    ];
  }

  forFlow(flow, isSuspended) {
    const verb = isSuspended ? "Unsuspend flow" : "Suspend flow";
    const command = { do: isSuspended ? "unsuspend" : "suspend", flow };
    const change = () => this.confirmed(verb, flow, isSuspended ? UNSUSPEND : SUSPEND, command);
    return control.allowed ? button(verb, flow, change) : null;
  }

  forLetter({ id, kind, type, key }) {
    const subject = `the ${kind} of ${type} ${key}`;
    const replay = () => this.confirmed("Replay", subject, REPLAY, { do: "replay", id });
    return control.allowed ? button("Replay", id, replay) : null;
  }

  async resume(id) {
    const response = await this.confirmed("Resume", id, RESUME, { do: "resume", id, force: false });
    if (response?.needs_force) await this.force(id, `Not resumed: ${response.error}.`);
  }

  force(id, text) {
    return this.confirmed("Force resume", id, text, { do: "resume", id, force: true });
  }

  async confirmed(verb, subject, text, command) {
    if (!(await control.confirm(verb, subject, text))) return null;
    return this.report(await send(command));
  }

  report(response) {
    this.status.textContent = response.error ?? response.message;
    this.status.classList.toggle("bad", Boolean(response.error));
    if (this.status.isConnected) this.onDone(); // else the user has left the view
    return response;
  }

  askForEvent(id) {
    const name = h("input", { ...TEXT, required: true, value: this.awaited });
    const value = h("textarea", { ...TEXT, rows: "4", placeholder: '{"approved": true}' });
    const key = h("input", TEXT);
    const fields = {
      Name: name,
      "Value, as JSON (optional)": value,
      "Key, to ignore duplicates (optional)": key,
    };
    this.ask(`Send an event to ${id}?`, "Send", fields, () =>
      send({ do: "event", id, name: name.value, value: value.value, key: key.value || null }),
    );
  }

  askForFork(id) {
    const step = h("input", { ...TEXT, required: true });
    const newId = h("input", TEXT);
    const fields = { "Step: its name, or position from 0": step, "New ID (optional)": newId };
    this.ask(`Run ${id} again from a step, as a new job?`, "Fork", fields, async () => {
      const before = /^-?\d+$/.test(step.value) ? Number(step.value) : step.value;
      const command = { do: "fork", id, before, new_id: newId.value || null };
      const response = await send({ ...command, force: false });
      const text = `Not forked: ${response.error}.`;
      const force = response.needs_force && (await control.confirm("Force fork", id, text));
      return force ? send({ ...command, force: true }) : response;
    });
  }

  // Shows a form with `fields` by their labels, until `carryOut` returns a response without error.
  ask(title, verb, fields, carryOut) {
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

export function button(verb, id, onclick, kind) {
  return h("button", { type: "button", class: kind, "data-key": `${verb} ${id}`, onclick }, verb);
}

// Returns the response, with an `error` if the command has failed.
export async function send(command) {
  const response = await post("store/command", command).catch(({ message }) => ({
    error: message,
  }));
  const { unreachable } = response;
  return unreachable ? { error: `The store is unreachable: ${unreachable}` } : response;
}
