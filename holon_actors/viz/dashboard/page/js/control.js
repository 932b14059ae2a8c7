// Orders to the system. They need a token, which is kept until the tab is closed.

import { find } from "./dom.js";
import { PROCESS } from "./process.js";

const KEY = "holon-token";

class Control extends EventTarget {
  constructor() {
    super();
    this.allowed = false;
    this.token = sessionStorage.getItem(KEY) ?? "";
    this.button = find("unlock");
    this.dialog = find("token-dialog");
    this.button.addEventListener("click", () =>
      this.allowed ? this.lock() : this.dialog.showModal(),
    );
    find("token-cancel").addEventListener("click", () => this.dialog.close());
    this.dialog.querySelector("form").addEventListener("submit", (event) => {
      event.preventDefault();
      this.unlock(find("token").value);
    });
    this.checked = this.check().catch(() => {}); // the page says that the connection is lost
  }

  // Without a token, the browser may need the Authorization header for a proxy's password.
  headers() {
    const type = { "Content-Type": "application/json" };
    const bytes = String.fromCharCode(...new TextEncoder().encode(this.token)); // as headers need
    return bytes ? { Authorization: `Bearer ${bytes}`, ...type } : type;
  }

  async check() {
    const answer = await fetch("control", { headers: this.headers() });
    const { possible, allowed } = await answer.json();
    const changed = allowed !== this.allowed;
    this.allowed = allowed;
    this.button.hidden = !possible;
    this.button.textContent = allowed ? "Lock control" : "Unlock control";
    if (changed) this.dispatchEvent(new Event("change"));
  }

  async unlock(token) {
    this.token = token;
    await this.check();
    find("token").value = "";
    find("token-error").textContent = this.allowed ? "" : "Invalid token.";
    if (!this.allowed) return;
    sessionStorage.setItem(KEY, token);
    this.dialog.close();
  }

  lock() {
    this.token = "";
    sessionStorage.removeItem(KEY);
    this.check();
  }

  confirm(verb, path, text, yes = verb) {
    const dialog = find("confirm-dialog");
    find("confirm-title").textContent = `${verb} ${path}?`;
    find("confirm-text").textContent = text;
    find("confirm-yes").textContent = yes;
    dialog.returnValue = "no";
    dialog.showModal();
    return new Promise((resolve) => {
      dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
    });
  }

  // Gives an order, and returns the answer of the system.
  async ask(order) {
    const options = { method: "POST", headers: this.headers(), body: JSON.stringify(order) };
    try {
      return await (await fetch(`control?${PROCESS}`, options)).json();
    } catch {
      return { error: "The dashboard has not responded. The command may have taken effect." };
    }
  }

  // Gives an order, and returns in words what became of it.
  async give(order) {
    const said = await this.ask(order);
    return (
      said.error ?? (said.outcome ? `${said.message ?? "No message"}: ${said.outcome}` : "Done.")
    );
  }
}

export const control = new Control();
