// Keeps a region of a view up to date, by polling a route of store_views.py and patching the DOM.
//
// Instead of data, a response has `unreachable` if the store does not respond, or `error` if the
// request cannot be served. `is_complete` is false while the server is still computing the data.

import { get, poll } from "../api.js";
import { h } from "../dom.js";

const POLL_S = 2;
// After a slow request, polls are skipped for a *cooldown*, so that one view keeps the store busy
// for at most this share of the time.
const LOAD_MAX = 0.1;
const COOLDOWN_MAX_MS = 4_000;

export class PolledRegion {
  constructor(container, route, content, pollSeconds = POLL_S) {
    this.container = container;
    this.route = route; // The part of the URL after "api/store/".
    this.content = content; // It returns the container's children for the data of a response.
    this.pollSeconds = pollSeconds; // A number, or a function that returns one.
    this.query = {}; // The parameters of the requests.
    this.data = null; // The data that is shown, or null if a note stands in its place.
    this.stopPolling = null; // Each call of `start` sets this function.
  }

  // Starts or restarts the polling, with a request at once.
  start(query = this.query) {
    this.stop();
    this.query = query;
    let isStopped = false;
    let cooldownUntil = 0;
    const update = async () => {
      const startedAt = performance.now();
      if (startedAt < cooldownUntil) return;
      const response = await get(`store/${this.route}`, query);
      if (isStopped) return;
      const cooldownMs = Math.min((performance.now() - startedAt) / LOAD_MAX, COOLDOWN_MAX_MS);
      // Incomplete data has no cooldown, because the user is waiting for the remainder.
      cooldownUntil = response.is_complete === false ? 0 : startedAt + cooldownMs;
      this.showResponse(response);
    };
    const stop = poll(update, this.pollSeconds, () => this.showResponse({ unreachable: true }));
    this.stopPolling = () => {
      isStopped = true;
      stop();
    };
  }

  stop() {
    this.stopPolling?.();
  }

  showResponse(response) {
    // While the store is unreachable, the last data stays, and an alert above the view says why.
    if (response.unreachable && this.data) return;
    if (response.error) {
      this.data = null;
      patch(this.container, h("p", { class: "note bad", role: "alert" }, response.error));
    } else if (response.unreachable) {
      patch(this.container, h("p", { class: "note quiet" }, "Waiting for the store."));
    } else {
      this.data = response;
      this.render();
    }
  }

  render() {
    if (this.data) patch(this.container, this.content(this.data));
  }
}

// Changes only what differs, so that the focus, selected text and scroll positions stay. An element
// that stays keeps its listeners: give it a data-key that names what they act on.
export function patch(container, ...children) {
  patchChildren(container, children.flat().filter(Boolean));
}

function patchChildren(parent, children) {
  const present = [...parent.childNodes];
  for (const [index, child] of children.entries()) {
    if (index < present.length) patchNode(present[index], child);
    else parent.append(child);
  }
  for (const extra of present.slice(children.length)) extra.remove();
}

function patchNode(old, next) {
  if (old.nodeName !== next.nodeName || old.dataset?.key !== next.dataset?.key) {
    old.replaceWith(next);
  } else if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
  } else {
    patchAttributes(old, next);
    if (old.type === "checkbox") old.checked = next.checked;
    patchChildren(old, [...next.childNodes]);
  }
}

function patchAttributes(old, next) {
  for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
    if (name === "open") continue; // A <details> that the user has opened stays open.
    const value = next.getAttribute(name);
    if (value === old.getAttribute(name)) continue;
    // The Content Security Policy does not allow setting `style` as an attribute.
    if (name === "style") old.style.cssText = next.style.cssText;
    else if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
}
