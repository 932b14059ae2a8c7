// Keeps a part of a view up to date with the store.

import { get, poll } from "../api.js";
import { h } from "../dom.js";

const LOAD_MAX = 0.1; // the share of the time that one view may keep the store busy
const REST_MAX_MS = 4_000;

// Shows `paint(data)` in the container, now and every few seconds. While the store is unreachable,
// the last data stays, and the alert above the view says why.
export class Live {
  constructor(container, name, paint, seconds = 2) {
    Object.assign(this, { container, name, paint, seconds, data: null, stop: () => {} });
  }

  start(query = this.query) {
    this.stop();
    this.query = query;
    let isStopped = false;
    let restsUntil = 0;
    const update = async () => {
      const began = performance.now();
      if (began < restsUntil) return;
      const data = await get(`store/${this.name}`, query);
      if (isStopped) return;
      const restMs = Math.min((performance.now() - began) / LOAD_MAX, REST_MAX_MS);
      restsUntil = data.is_complete === false ? 0 : began + restMs; // The user waits for the rest.
      this.take(data);
    };
    const stop = poll(update, this.seconds, () => this.take({ unreachable: true }));
    this.stop = () => {
      isStopped = true;
      stop();
    };
    return this;
  }

  take(data) {
    if (data.unreachable && this.data) return;
    this.data = data.unreachable || data.error ? null : data;
    if (this.data) this.repaint();
    else if (data.error)
      show(this.container, h("p", { class: "note bad", role: "alert" }, data.error));
    else show(this.container, h("p", { class: "note quiet" }, "Waiting for the store."));
  }

  repaint() {
    if (this.data) show(this.container, this.paint(this.data));
  }
}

// Changes only what differs, so that the focus, selected text and scroll positions stay. An element
// that stays keeps its listeners: give it a data-key that names what they act on.
export function show(container, ...children) {
  patchChildren(container, children.flat().filter(Boolean));
}

function patchChildren(parent, children) {
  const present = [...parent.childNodes];
  for (const [index, child] of children.entries()) {
    if (index < present.length) patch(present[index], child);
    else parent.append(child);
  }
  for (const extra of present.slice(children.length)) extra.remove();
}

function patch(old, next) {
  if (old.nodeName !== next.nodeName || old.dataset?.key !== next.dataset?.key) {
    old.replaceWith(next);
  } else if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
  } else {
    for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
      const value = next.getAttribute(name);
      if (name === "open" || value === old.getAttribute(name)) continue;
      if (name === "style") old.style.cssText = next.style.cssText;
      else if (value === null) old.removeAttribute(name);
      else old.setAttribute(name, value);
    }
    if (old.type === "checkbox") old.checked = next.checked;
    patchChildren(old, [...next.childNodes]);
  }
}
