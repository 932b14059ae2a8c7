// Receives the news of the system, as server-sent events.

import { isFrozen } from "./api.js";
import { PROCESS } from "./process.js";

// So much later than announced, news are missing.
const PATIENCE_S = 4;

// Returns `reopen()`, to be called when the page has been frozen or unfrozen.
// Calls `onNews(news)` for each event, and `onState("live" | "silent" | "lost" | "frozen")`.
export function follow(onNews, onState) {
  let source = null;
  let cursor = "";
  let due = 0;

  function open() {
    due = performance.now() + PATIENCE_S * 1e3;
    source = new EventSource(`news?${cursor}&${PROCESS}`);
    source.onmessage = (event) => {
      const news = JSON.parse(event.data);
      cursor = event.lastEventId;
      due = performance.now() + (news.next + PATIENCE_S) * 1e3;
      onState("live");
      onNews(news);
    };
    source.onerror = () => {
      onState("lost");
      if (source.readyState === EventSource.CLOSED) setTimeout(reopen, 2_000); // it has given up
    };
  }

  // A page that nobody sees costs the system nothing, and holds none of the six connections that a
  // browser allows for all tabs. What it has missed comes afterwards.
  function reopen() {
    source?.close();
    if (isFrozen() || document.hidden) onState("frozen");
    else open();
  }

  document.addEventListener("visibilitychange", reopen);
  setInterval(() => {
    if (performance.now() > due && source?.readyState === EventSource.OPEN) onState("silent");
  }, 1_000);
  reopen();
  return { reopen };
}
