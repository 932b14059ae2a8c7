// Manages the user's control rights, and sends commands to the actor system.
//
// *Control rights* allow the user to see inputs and results, and to make changes. The server grants
// them for a token, which is kept until the tab is closed, or by the application's own login.
// `control` dispatches a "change" event when the user gains or loses them.

import { find } from "./dom.js";
import { PROCESS_QUERY } from "./process.js";

const STORAGE_KEY = "holon-token";

class Control extends EventTarget {
  constructor() {
    super();
    this.allowed = false; // Whether the user has control rights.
    this.token = sessionStorage.getItem(STORAGE_KEY) ?? ""; // It is empty if there is none.
    this.lockButton = find("unlock");
    this.tokenDialog = find("token-dialog");
    this.lockButton.addEventListener("click", () => {
      if (this.allowed) this.lock();
      else this.tokenDialog.showModal();
    });
    find("token-cancel").addEventListener("click", () => this.tokenDialog.close());
    this.tokenDialog.querySelector("form").addEventListener("submit", (event) => {
      event.preventDefault();
      this.unlock(find("token").value);
    });
    // This promise ignores errors, because the header already shows that the connection is lost.
    this.firstCheck = this.check().catch(() => {});
  }

  // Without a token, the browser may need the Authorization header for a proxy's password.
  headers() {
    const type = { "Content-Type": "application/json" };
    if (!this.token) return type;
    // A header can hold only bytes, so each byte of the token's UTF-8 becomes one character.
    const encoded = String.fromCharCode(...new TextEncoder().encode(this.token));
    return { Authorization: `Bearer ${encoded}`, ...type };
  }

  // Asks the server whether the user has control rights, and whether a token could grant them.
  async check() {
    const response = await fetch("control", { headers: this.headers() });
    const { possible, allowed } = await response.json();
    const changed = allowed !== this.allowed;
    this.allowed = allowed;
    this.lockButton.hidden = !possible;
    this.lockButton.textContent = allowed ? "Lock control" : "Unlock control";
    if (changed) this.dispatchEvent(new Event("change"));
  }

  async unlock(token) {
    this.token = token;
    await this.check();
    find("token").value = "";
    find("token-error").textContent = this.allowed ? "" : "Invalid token.";
    if (!this.allowed) return;
    sessionStorage.setItem(STORAGE_KEY, token);
    this.tokenDialog.close();
  }

  lock() {
    this.token = "";
    sessionStorage.removeItem(STORAGE_KEY);
    this.check();
  }

  // Shows a dialog, and resolves to whether the user has confirmed it.
  confirm(verb, subject, text, buttonText = verb) {
    const dialog = find("confirm-dialog");
    find("confirm-title").textContent = `${verb} ${subject}?`;
    find("confirm-text").textContent = text;
    find("confirm-yes").textContent = buttonText;
    dialog.returnValue = "no";
    dialog.showModal();
    return new Promise((resolve) => {
      dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
    });
  }

  // Sends a command for an actor. Returns the response, with an `error` if the command has failed.
  async send(command) {
    const options = { method: "POST", headers: this.headers(), body: JSON.stringify(command) };
    try {
      const response = await fetch(`control?${PROCESS_QUERY}`, options);
      return await response.json();
    } catch {
      return { error: "The dashboard has not responded. The command may have taken effect." };
    }
  }
}

export const control = new Control();
