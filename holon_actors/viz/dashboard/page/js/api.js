// Sends requests to the JSON routes of routes.py, with the user's token if there is one.
//
// The page is *frozen* while the user has stopped its updates with the Freeze button.

import { control } from "./control.js";

const UNAUTHORIZED = 401;
const FORBIDDEN = 403;

let frozen = false;

// It dispatches "denied", with the server's text as `detail`, if the user may not read the data.
export const access = new EventTarget();

// `get` and `post` throw an Error with the server's message if the request is rejected.
export function get(name, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== null && value !== undefined);
  return request(`api/${name}?${new URLSearchParams(given)}`, {});
}

export function post(name, body) {
  return request(`api/${name}`, { method: "POST", body: JSON.stringify(body) });
}

async function request(url, options) {
  const response = await fetch(url, { ...options, headers: control.headers() }).catch(() => {
    throw new Error("The dashboard does not respond.");
  });
  const isJson = response.headers.get("Content-Type")?.startsWith("application/json");
  // With JSON, a 403 rejects only a command, of a user who may still read.
  const isRejectedCommand = isJson && options.method === "POST";
  if (response.status === UNAUTHORIZED || (response.status === FORBIDDEN && !isRejectedCommand)) {
    const isText = response.headers.get("Content-Type")?.startsWith("text/plain");
    const text = isText ? await response.text() : "";
    const detail = text || "You may not open this dashboard. Are you logged in?";
    access.dispatchEvent(new CustomEvent("denied", { detail }));
    throw new Error(detail);
  }
  if (!isJson) throw new Error(await response.text());
  const body = await response.json();
  // Beside other fields, `error` is data, such as the error of a failed call.
  if (body?.error && Object.keys(body).length === 1) throw new Error(body.error);
  return body;
}

// Calls `update` now, and `seconds` after each call has finished, unless the page is hidden or
// frozen. `seconds` may be a function. Returns a function that stops the polling.
export function poll(update, seconds, onError = console.error) {
  let timer = 0;
  let stopped = false;
  async function run(isFirst) {
    try {
      if (isFirst || !(frozen || document.hidden)) await update();
    } catch (error) {
      if (!stopped) onError(error);
    }
    const delaySeconds = typeof seconds === "function" ? seconds() : seconds;
    if (!stopped) timer = setTimeout(run, delaySeconds * 1e3, false);
  }
  run(true);
  return () => {
    stopped = true;
    clearTimeout(timer);
  };
}

export function toggleFrozen() {
  frozen = !frozen;
}

export function isFrozen() {
  return frozen;
}
