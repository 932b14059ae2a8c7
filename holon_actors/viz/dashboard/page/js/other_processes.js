// The alerts of all processes. Those that the Actors view does not show are read one at a time, so
// that their number does not increase the load.

import { Actors } from "./actors.js";
import { get } from "./api.js";
import { findings } from "./alerts.js";
import { actorsHref, shownProcess } from "./process.js";

const EVERY_S = 3; // for each process, at most
const KEPT = 500; // events, and lines of the log

export class OtherProcesses {
  constructor(facts) {
    this.facts = facts;
    this.known = new Map(); // by name
  }

  // Reads the process that is due. Returns whether there was one.
  async update() {
    const { processes = [] } = this.facts;
    const names = processes.filter((name) => name !== shownProcess(processes));
    this.known = new Map(names.map((name) => [name, this.known.get(name) ?? unread(name)]));
    const [next] = [...this.known.values()].sort((a, b) => a.due - b.due);
    if (!next || next.due > performance.now()) return false;
    next.due = performance.now() + EVERY_S * 1e3;
    take(next, await get("news", { process: next.name, cursor: next.cursor }));
    return true;
  }

  // `shown` is what the page knows of the process in the Actors view.
  findings(shown, now) {
    const { processes, calls } = this.facts;
    const name = shownProcess(processes);
    if (processes.every((each) => each === name)) return findings({ ...shown, now });
    const lost = new Map(Object.entries(calls?.unreachable ?? {}));
    if (shown.trouble?.kind === "lost") lost.set(name, shown.trouble.text);
    const found = [...lost].map(([each, text]) => {
      const title = `Process ${each.replace(/^process /, "")} is not responding`;
      return { level: "bad", title, text };
    });
    const general = new Set(); // such as a lost node, which every process reports
    for (const process of [{ ...shown, name }, ...this.known.values()]) {
      if (process.trouble?.kind === "lost") continue;
      for (const each of findings({ ...process, now })) {
        if (!each.path && general.has(each.title)) continue;
        general.add(each.title);
        const link = process.name === name ? {} : { href: actorsHref(process.name, each.path) };
        found.push({ ...link, ...each, title: `${process.name}: ${each.title}` });
      }
    }
    return found;
  }
}

function unread(name) {
  return { name, due: 0, cursor: "", actors: new Actors(), events: [], log: [], parts: {} };
}

function take(process, { cursor, next, anew, actors, events = [], log = [], parts, trouble }) {
  const now = Date.now() / 1e3;
  const added = events.map((event) => ({ ...event, at: now - event.age_s }));
  if (actors) process.actors.take(actors);
  process.events = [...(anew ? [] : process.events), ...added].slice(-KEPT);
  process.log = [...(anew ? [] : process.log), ...log].slice(-KEPT);
  process.due = Math.max(process.due, performance.now() + next * 1e3);
  Object.assign(process.parts, parts);
  Object.assign(process, { cursor, trouble });
}
