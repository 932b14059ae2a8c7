// Decides what needs attention, the worst first. Plain functions of what the page knows.

import { href } from "./router.js";
import { count, duration, errorIn, plural } from "./format.js";

export const STUCK_S = 5; // at one message
export const WAITING_S = 5; // the oldest unread message
const SHOWN_MAX = 3; // of each kind; the others are one line
const RECENT_S = 300;
const EXECUTOR = /\/enginesupervisor~[^/]*\/executor-\d+$/; // runs the async flows of an engine

// Each finding has `level` ("bad" or "warn"), `title`, `text` and perhaps the `path` of an actor.
export function findings({ actors, parts, trouble, events, log = [], now }) {
  const blocking = ofBlockingFlows(log, now);
  return worstFirst([
    ...ofSystem(trouble),
    ...ofActors(actors, trouble?.path),
    ...blocking,
    ...ofEvents(events, now, blocking.length > 0),
    ...ofFlows(parts.flows ?? []),
    ...ofMesh(parts.mesh ?? []),
    ...ofRaft(parts.raft ?? []),
    ...ofNodes(parts.nodes ?? []),
  ]);
}

export function worstFirst(found) {
  const rank = { bad: 0, warn: 1 };
  return found.sort((a, b) => rank[a.level] - rank[b.level]);
}

function ofSystem(trouble) {
  if (!trouble) return [];
  if (trouble.kind === "lost")
    return [{ level: "bad", title: "The system is not responding", text: trouble.text }];
  let who = trouble.path ? `${trouble.path} is handling ${trouble.message}` : "not caused by an actor";
  if (EXECUTOR.test(trouble.path)) who = "by an async flow";
  return [
    {
      level: "bad",
      title: `The event loop has been blocked for ${duration(trouble.seconds)}`,
      text: who,
      path: trouble.path,
      stack: trouble.stack,
    },
  ];
}

function ofActors(actors, blocking) {
  const now = actors.now;
  const stuck = [];
  const behind = [];
  const down = [];
  const paused = [];
  const unplaced = [];
  for (const row of actors.rows.values()) {
    const atMessage = row.since === null ? 0 : now - row.since;
    const waiting = row.oldest === null ? 0 : now - row.oldest;
    if (row.path === blocking) continue;
    if (row.state === "paused") paused.push([row, row.unread]);
    else if (row.state === "waiting") unplaced.push([row, row.unread]);
    else if (row.state === "failed" || row.state === "restarting") down.push([row, 0]);
    else if (atMessage > STUCK_S && (row.unread || !isInternal(row))) stuck.push([row, atMessage]);
    else if (waiting > WAITING_S) behind.push([row, waiting]);
  }
  return [
    ...gathered(down, "bad", "not running", (row) => [`${row.path} is ${row.state}`, row.label]),
    ...gathered(paused, "warn", "paused", (row) => [
      `${row.path} is paused`,
      plural(row.unread, "unread message"),
    ]),
    ...gathered(unplaced, "warn", "waiting for a host", (row) => [
      `${row.path} is waiting for a host`,
      plural(row.unread, "unread message"),
    ]),
    ...gathered(stuck, "bad", "stuck on a message", (row, age) => [
      `${row.path} has been handling ${row.handling} for ${duration(age)}`,
      row.unread ? `${plural(row.unread, "message")} waiting behind it` : "no messages waiting",
    ]),
    ...gathered(behind, "warn", "falling behind", (row, age) => [
      `${row.path} is behind: ${plural(row.unread, "unread message")}`,
      `the oldest has waited for ${duration(age)}`,
    ]),
  ];
}

// Executors and the like are at one message for as long as a flow runs.
function isInternal(row) {
  return row.kind.startsWith("holon_actors.");
}

// The worst few by name, and one line for all others.
function gathered(found, level, what, describe) {
  found.sort((a, b) => b[1] - a[1]);
  const lines = found.slice(0, SHOWN_MAX).map(([row, age]) => {
    const [title, text] = describe(row, age);
    return { level, title, text, path: row.path };
  });
  const others = found.length - lines.length;
  if (others > 0) {
    const kinds = [...new Set(found.slice(SHOWN_MAX).map(([row]) => row.label))];
    const text = kinds.slice(0, 5).join(", ") + (kinds.length > 5 ? ", ..." : "");
    lines.push({ level, title: `${plural(others, "more actor")} ${what}`, text });
  }
  return lines;
}

// From the engine's warnings in the log: a flow that starts without an executor causes no event.
function ofBlockingFlows(log, now) {
  const latest = new Map();
  for (const { at, blocking_flow: flow, text } of log) {
    if (flow && now - at < RECENT_S) latest.set(flow, text);
  }
  return [...latest].slice(-SHOWN_MAX).map(([flow, text]) => ({
    level: "warn",
    title: `Flow ${flow} blocked the event loop recently`,
    text,
    href: href(["flows", flow]),
  }));
}

function ofEvents(events, now, isFlowNamed) {
  const recent = events.filter((event) => now - event.at < RECENT_S);
  const failures = latestByPath(recent, "ActorFailed").map(([path, event, times]) => ({
    level: "warn",
    title: `${path} failed ${times === 1 ? "once" : `${count(times)} times`} recently`,
    text: errorIn(event.text),
    path,
  }));
  const letters = latestByPath(recent, "DeadLetter").map(([path, event, times]) => ({
    level: "warn",
    title: `${plural(times, "dead letter")} to ${path} recently`,
    text: event.text,
    path,
  }));
  const blockers = latestByPath(recent, "BlockingHandler");
  const ofFlow = blockers.find(([path]) => EXECUTOR.test(path));
  const blocking = blockers.filter(([path]) => !EXECUTOR.test(path)).map(([path, event]) => ({
    level: "warn",
    title: `${path} blocked the event loop recently`,
    text: event.text,
    path,
  }));
  if (ofFlow && !isFlowNamed) {
    const text = "Look at the slowest calls to find out which.";
    const title = "A flow blocked the event loop recently";
    blocking.unshift({ level: "warn", title, text, href: "#/flows" });
  }
  return [
    ...first(failures, "failed recently"),
    ...first(blocking, "blocked the event loop recently"),
    ...first(letters, "got dead letters recently"),
  ];
}

function first(found, what) {
  const others = found.length - SHOWN_MAX;
  if (others <= 0) return found;
  const text = found.slice(SHOWN_MAX, SHOWN_MAX + 5).map((each) => each.path);
  const more = {
    level: "warn",
    title: `${plural(others, "more actor")} ${what}`,
    text: text.join(", "),
  };
  return [...found.slice(0, SHOWN_MAX), more];
}

function latestByPath(events, kind) {
  const found = new Map();
  for (const event of events) {
    if (event.kind !== kind) continue;
    found.set(event.path, [event.path, event, (found.get(event.path)?.[2] ?? 0) + 1]);
  }
  return [...found.values()].sort((a, b) => b[2] - a[2]);
}

function ofFlows(engines) {
  return engines
    .filter(({ found }) => found.stats.queued > 2 * found.stats.max_concurrency)
    .map(({ found }) => ({
      level: "warn",
      title: `Engine ${found.name} is full: ${plural(found.stats.queued, "flow")} waiting`,
      text: `${found.stats.running} of ${found.stats.max_concurrency} slots in use`,
    }));
}

function ofMesh(nodes) {
  const broken = new Map();
  for (const { found } of nodes)
    for (const service of found.services)
      for (const endpoint of service.endpoints)
        if (endpoint.health !== "ok") broken.set(`${service.name} ${endpoint.instance}`, endpoint);
  return [...broken].map(([name, endpoint]) => ({
    level: "warn",
    title: `Service ${name} gets no calls`,
    text: `${endpoint.address}: ${endpoint.health}`,
  }));
}

function ofRaft(members) {
  return members.flatMap(({ path, found }) => {
    if (found.stopped)
      return [
        { level: "bad", title: `Raft group ${found.group} stopped`, text: found.stopped, path },
      ];
    if (found.leader) return [];
    const text = `${found.node} is ${found.role} in term ${found.term}`;
    return [{ level: "bad", title: `Raft group ${found.group} has no leader`, text, path }];
  });
}

function ofNodes(members) {
  return members
    .filter((member) => !["alive", "left"].includes(member.state))
    .map((member) => ({
      level: member.state === "suspect" ? "warn" : "bad",
      title: `Node ${member.name} is ${member.state}`,
      text: member.address,
    }));
}
