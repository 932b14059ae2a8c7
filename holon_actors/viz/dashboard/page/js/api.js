// Requests to the routes of routes.py. The token is sent if the page has one.

import { control } from "./control.js";

let frozen = false;

// Both throw an Error with the text of the server.
export function get(name, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== null && value !== undefined);
  return request(`api/${name}?${new URLSearchParams(given)}`, {});
}

export function post(name, body) {
  return request(`api/${name}`, { method: "POST", body: JSON.stringify(body) });
}

async function request(url, options) {
  const response = await fetch(url, { ...options, headers: control.headers() });
  const isJson = response.headers.get("Content-Type")?.startsWith("application/json");
  if (!isJson) throw new Error(await response.text());
  const found = await response.json();
  if (found?.error && Object.keys(found).length === 1) throw new Error(found.error);
  return found;
}

// Calls `update` now, and `seconds` after each call has ended, unless the page is hidden or frozen.
// `seconds` may be a function. Returns a function that stops it.
export function poll(update, seconds, onError = console.error) {
  let timer = 0;
  let stopped = false;
  async function run(first) {
    try {
      if (first || !(frozen || document.hidden)) await update();
    } catch (error) {
      if (!stopped) onError(error);
    }
    const pause = typeof seconds === "function" ? seconds() : seconds;
    if (!stopped) timer = setTimeout(run, pause * 1e3, false);
  }
  run(true);
  return () => {
    stopped = true;
    clearTimeout(timer);
  };
}

// Stops all updates, or resumes them.
export function freeze() {
  frozen = !frozen;
}

export function isFrozen() {
  return frozen;
}
