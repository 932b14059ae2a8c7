// Receives the news of an actor system, as server-sent events.
//
// The *news* are the changes that the page does not have yet (see feed.py), with these fields:
//
//   actors        The changes of the table of actors (see actors.js).
//   events, log   The new system events and log lines.
//   tallies       For each actor, the numbers of its recent events of a kind (see _tallies.py).
//   parts         The descriptions of engines, mesh nodes and the like that have changed.
//   anew          True if this is a restarted or another system, so that older data is outdated.
//   trouble       Null, or an object whose `kind` is "blocked" (the event loop) or "lost".
//   next          The number of seconds until the next news.

import { isFrozen } from "./api.js";
import { nowSeconds } from "./format.js";
import { PROCESS_QUERY } from "./process.js";

const GRACE_S = 4; // When news are overdue by so long, the connection counts as silent.
const SILENCE_CHECK_MS = 1_000;
const RECONNECT_MS = 2_000;

// Adds the field `at`, in seconds since 1970, to system events that have just arrived.
export function withTimestamps(events) {
  const now = nowSeconds();
  return events.map((event) => ({ ...event, at: now - event.age_s }));
}

// Calls `onNews(news)` for each event, and `onState("live" | "silent" | "lost" | "frozen")`.
// Returns an object with `reopen()`, to be called when the page has been frozen or unfrozen.
export function subscribe(onNews, onState) {
  let source = null;
  let cursor = ""; // It identifies the last news, so that a new connection continues from there.
  let deadlineMs = 0;

  function open() {
    deadlineMs = performance.now() + GRACE_S * 1e3;
    source = new EventSource(`news?${cursor}&${PROCESS_QUERY}`);
    source.onmessage = (event) => {
      const news = JSON.parse(event.data);
      cursor = event.lastEventId;
      deadlineMs = performance.now() + (news.next + GRACE_S) * 1e3;
      onState("live");
      onNews(news);
    };
    source.onerror = () => {
      onState("lost");
      // The browser reconnects by itself, unless it has closed the source.
      if (source.readyState === EventSource.CLOSED) setTimeout(reopen, RECONNECT_MS);
    };
  }

  // A hidden or frozen page disconnects. It then costs the system nothing, and holds none of the
  // six connections that a browser allows for all tabs.
  function reopen() {
    source?.close();
    if (isFrozen() || document.hidden) onState("frozen");
    else open();
  }

  document.addEventListener("visibilitychange", reopen);
  setInterval(() => {
    if (performance.now() > deadlineMs && source?.readyState === EventSource.OPEN) {
      onState("silent");
    }
  }, SILENCE_CHECK_MS);
  reopen();
  return { reopen };
}
