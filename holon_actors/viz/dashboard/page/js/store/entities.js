// The Entities view, which shows the entity types of a store, the keys of a type, or one entity.
//
// Here an *entity* is any stored actor, and is identified by its type and key. The *hosts* of a
// type are the processes that the store lists for it.

import { control } from "../control.js";
import { h } from "../dom.js";
import { count, duration, escapeControls, escapeControlsInLines, plural } from "../format.js";
import { href, replaceUrl } from "../router.js";
import { numeric } from "../tables.js";
import { badge, block, link, pager, panel, properties, quiet, relativeTime } from "../widgets.js";
import { atLeast, entityLink, messageElement, searchField, storeTable } from "./elements.js";
import { PolledRegion } from "./polled_region.js";

const PAGES = {
  "/store/entities": renderTypes,
  "/store/entities/:type": renderKeys,
  "/store/entities/:type/:key": renderEntity,
};

export const title = "Entities";
export const routes = Object.keys(PAGES);

const entitiesHref = (names, query) => href(["store", "entities", ...names], query);

export function render(element, params, facts) {
  return PAGES[params.route](element, params, facts);
}

function isKnownStoredActor(type, { keyed }) {
  const entry = keyed?.names.find(({ name }) => name === type);
  return Boolean(entry?.hosts.some((host) => host.stored));
}

function hostsOf({ type, hosts }, facts) {
  const live = hosts.filter((host) => host.status !== "expired");
  if (!live.length) return badge("no running host", "warn");
  const text = plural(live.length, "host");
  if (isKnownStoredActor(type, facts)) return link(href(["keys", type]), text);
  return live.some((host) => host.engine) ? link("#/store/engines", text) : text;
}

function renderTypes(element, params, facts) {
  const body = h("div");
  element.append(panel("Entity types", null, body));
  const columns = ["Type", numeric("Entities"), numeric("Waiting messages"), "Hosts"];
  function content({ types, count_max: countMax }) {
    const rows = types.map((summary) => [
      link(entitiesHref([summary.type]), summary.type),
      atLeast(summary.count, countMax),
      atLeast(summary.waiting, countMax),
      hostsOf(summary, facts),
    ]);
    return storeTable("Entity types", columns, rows, "The store has no entities.");
  }
  const region = new PolledRegion(body, "types", content);
  region.start();
  return () => region.stop();
}

function renderKeys(element, { type, prefix, after }) {
  const body = h("div");
  const columns = ["Key", numeric("Events"), "Next reminder or retry", "Error"];
  function content({ entities, next }) {
    const rows = entities.map((entity) => [
      entityLink(type, entity.key, entity.key),
      count(entity.events),
      relativeTime(entity.wake_at),
      entity.error ? h("span", { class: "bad" }, escapeControlsInLines(entity.error)) : null,
    ]);
    const firstPage = after ? entitiesHref([type], { prefix }) : null;
    const nextPage = next === null ? null : entitiesHref([type], { prefix, after: next });
    return [
      storeTable("Entities", columns, rows, prefix ? "No key matches." : "There are no entities."),
      pager(firstPage, nextPage, ["First page", "Next"]),
    ];
  }
  const region = new PolledRegion(body, "entities", content);
  region.start({ type, prefix, after });
  const search = searchField("Key begins with", prefix, (text) => {
    prefix = text;
    after = null;
    replaceUrl(entitiesHref([type], { prefix }));
    region.start({ type, prefix });
  });
  element.append(panel(`Entities of ${type}`, search, body));
  return () => region.stop();
}

function renderEntity(element, { type, key, after }, facts) {
  const heading = () => [
    link(entitiesHref([type]), type),
    " ",
    h("code", { class: "store-id" }, escapeControls(key)),
  ];
  function content(entity) {
    if (!entity.exists) return panel(heading(), null, quiet("The store has no such entity."));
    const newest = after ? entitiesHref([type, key]) : null;
    const older = entity.next ? entitiesHref([type, key], { after: entity.next }) : null;
    const pages = pager(newest, older, ["Newest", "Older"]);
    const isStoredActor = isKnownStoredActor(type, facts);
    const tools = isStoredActor ? link(href(["keys", type, key]), "Its host and actor") : null;
    return [
      panel(heading(), tools, ...stateOf(entity)),
      panel("Reminders", null, remindersOf(entity)),
      panel(`Waiting messages (${count(entity.waiting)})`, null, messagesOf(entity)),
      panel(historyTitle(entity), null, historyOf(entity), pages),
    ];
  }
  const region = new PolledRegion(element, "entity", content);
  region.start({ type, key, after });
  return () => region.stop();
}

function stateOf({ version, state, failure }) {
  return [
    properties([["Version of the state", version || null]]),
    failure ? failureNote(failure) : null,
    h("h3", {}, "State"),
    stateBlock(state, version),
  ];
}

export function failureNote(failure) {
  return h(
    "p",
    { class: "store-note is-warn" },
    `A ${failure.kind} has failed ${plural(failure.attempts, "time")}, and holds back later ones. `,
    ["Next attempt: ", relativeTime(failure.retry_at), ". ", escapeControlsInLines(failure.error)],
  );
}

export function stateBlock(state, version) {
  if (state !== null) return block("State", escapeControlsInLines(state));
  if (!version) return quiet("None is stored.");
  if (control.allowed) return quiet("");
  return quiet("The state and all values are shown only with control rights.");
}

export function remindersOf({ reminders }) {
  const rows = reminders.map((reminder) => [
    escapeControls(reminder.name),
    relativeTime(reminder.due),
    reminder.every === null ? "once" : `every ${duration(reminder.every)}`,
    messageElement(`Message of reminder ${reminder.name}`, reminder),
  ]);
  return storeTable("Reminders", ["Name", "Due", "Repeats", "Message"], rows, "None.");
}

function messagesOf({ messages }) {
  const rows = messages.map((message) => [
    relativeTime(message.sent_at),
    message.sender ? entityLink(...message.sender) : null,
    messageElement(`Message of ${message.sent_at}`, message),
  ]);
  return storeTable("Waiting messages", ["Sent", "Sender", "Message"], rows, "None.");
}

// Older events may have been removed, so the newest number is no count.
function historyTitle({ events }) {
  return events ? `History (up to number ${count(events)})` : "History";
}

function historyOf({ history }) {
  const rows = history.map((event) => [
    count(event.number),
    messageElement(`Event ${event.number}`, event),
  ]);
  return storeTable("History", ["Number", "Event"], rows, "No event is recorded.");
}
