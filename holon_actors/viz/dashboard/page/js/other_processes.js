// Collects the alerts of all processes, if the dashboard watches several.
//
// The news (see news.js) are streamed only for the process that the Actors view shows. The *other*
// processes are polled one at a time, so that their number does not increase the load.

import { Actors } from "./actors.js";
import { systemAlerts } from "./alerts.js";
import { get } from "./api.js";
import { withTimestamps } from "./news.js";
import { actorsHref, shownProcess } from "./process.js";

const POLL_MIN_S = 3; // The shortest time between two requests for the same process.
const ENTRIES_MAX = 500; // So many log lines are kept for each process.

export class OtherProcesses {
  constructor(facts) {
    this.facts = facts; // The server's summary, which main.js keeps up to date.
    this.states = new Map(); // The ProcessState of each other process, by name.
  }

  // Reads the process that is due. Returns whether there was one.
  async update() {
    const { processes = [] } = this.facts;
    const names = processes.filter((name) => name !== shownProcess(processes));
    const states = names.map((name) => this.states.get(name) ?? new ProcessState(name));
    this.states = new Map(states.map((state) => [state.name, state]));
    const [next] = [...this.states.values()].sort((a, b) => a.dueMs - b.dueMs);
    if (!next || next.dueMs > performance.now()) return false;
    next.dueMs = performance.now() + POLL_MIN_S * 1e3;
    next.apply(await get("news", { process: next.name, cursor: next.cursor }));
    return true;
  }

  // Returns the alerts of all processes. `shown` is the state of the one in the Actors view.
  alerts(shown, now) {
    const { processes, calls } = this.facts;
    const shownName = shownProcess(processes);
    if (processes.every((name) => name === shownName)) return systemAlerts({ ...shown, now });
    const unreachable = new Map(Object.entries(calls?.unreachable ?? {}));
    if (shown.trouble?.kind === "lost") unreachable.set(shownName, shown.trouble.text);
    const alerts = [...unreachable].map(([name, text]) => {
      const title = `Process ${name.replace(/^process /, "")} is not responding`;
      return { level: "bad", title, text };
    });
    const seenTitles = new Set();
    for (const process of [{ ...shown, name: shownName }, ...this.states.values()]) {
      if (process.trouble?.kind === "lost") continue;
      for (const alert of systemAlerts({ ...process, now })) {
        // Every process reports a general problem, such as a lost node. It is shown only once.
        if (!alert.path && seenTitles.has(alert.title)) continue;
        seenTitles.add(alert.title);
        const labelled = { ...alert, title: `${process.name}: ${alert.title}` };
        if (process.name !== shownName) labelled.href = hrefIn(process.name, alert);
        alerts.push(labelled);
      }
    }
    return alerts;
  }
}

// Returns where an alert of another process leads. The Actors view has to load that process first.
function hrefIn(process, { href, path }) {
  if (!href) return actorsHref(process, path);
  return href.startsWith("#/actors") ? actorsHref(process).replace("#/actors", href) : href;
}

class ProcessState {
  constructor(name) {
    this.name = name;
    this.dueMs = 0; // When to poll next, on the clock of `performance.now()`.
    this.cursor = ""; // It identifies the last news, so that the server sends only later changes.
    // The other fields accumulate the fields of the news with the same names.
    this.actors = new Actors();
    this.events = []; // These are the tallies.
    this.log = [];
    this.parts = {};
    this.trouble = null;
  }

  apply({ cursor, next, anew, actors, tallies, log = [], parts, trouble }) {
    if (actors) this.actors.apply(actors);
    if (anew) this.log = [];
    if (tallies) this.events = withTimestamps(tallies);
    this.log = [...this.log, ...log].slice(-ENTRIES_MAX);
    this.dueMs = Math.max(this.dueMs, performance.now() + next * 1e3);
    Object.assign(this.parts, parts);
    this.cursor = cursor;
    this.trouble = trouble;
  }
}
