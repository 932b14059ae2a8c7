// Creates the tables of the Keys view from a survey. actors/keyed/reports.py defines its rows.
//
// A host that has not replied has null for its counts.

import { h } from "../dom.js";
import { count, duration, escapeControls, plural, rate } from "../format.js";
import { entityLink, storeTable } from "../store/elements.js";
import { numeric } from "../tables.js";
import { badge, quiet } from "../widgets.js";

const HOST_COLUMNS = ["Host", "Lease", ...["Actors", "Shards", "Moving", "Clients"].map(numeric)];
const STORED_COLUMNS = [
  "Unsaved keys",
  "Conflicts",
  "Reminder delay",
  "Oldest stored message",
  "Followers",
].map(numeric);

function keyLink(name, key) {
  return entityLink(name, key, key);
}

export function nodeText({ node, address }) {
  return h("span", {}, node, " ", h("span", { class: "quiet" }, address));
}

// Returns the hosts of a name, and a table for each kind of delay that it has.
export function nameTables(entry) {
  return [
    hostsTable(entry),
    ...fenceNotes(entry),
    ...troubleNotes(entry),
    ...section("Failing keys", failuresTable(entry)),
    ...section("Takeovers", takeoversTable(entry)),
    ...section("Waiting messages", waitsTable(entry.name, entry.waiting)),
    ...section("Unsaved for longest", unsavedTable(entry)),
    ...section("Slowest actors", slowTable(entry)),
  ];
}

export function section(title, table) {
  return table ? [h("h3", {}, title), table] : [];
}

// The hosts that the store lists, for a name of which no survey knows any.
export function listedHostsTable({ type, hosts }) {
  const rows = hosts.map((host) => [
    nodeText({ node: host.engine ?? host.system, address: host.address }),
    badge(host.status, host.status === "expired" ? "bad" : ""),
  ]);
  return storeTable(`Hosts of ${type}`, ["Host", "Status"], rows, "The store lists no host.");
}

function hostsTable({ name, hosts }) {
  const isStored = hosts.some((host) => host.stored);
  const rows = hosts.map((host) => {
    const counts = [host.actors, host.shards, host.moving, host.clients].map(countOrBlank);
    const cells = [nodeText(host), leaseBadge(host), ...counts];
    return isStored ? [...cells, ...storedCells(host.stored)] : cells;
  });
  const columns = isStored ? [...HOST_COLUMNS, ...STORED_COLUMNS] : HOST_COLUMNS;
  return storeTable(`Hosts of ${name}`, columns, rows, "No member hosts this name.");
}

function countOrBlank(number) {
  return number === null ? null : count(number);
}

function leaseBadge(host) {
  if (host.actors === null) return badge("no reply", "warn");
  return host.has_lease ? badge("valid", "good") : badge("missing", "bad");
}

function storedCells(stored) {
  if (!stored) return STORED_COLUMNS.map(() => null);
  return [
    count(stored.unsaved),
    count(stored.conflicts),
    delayOrBlank(stored.reminder_delay_s),
    delayOrBlank(stored.message_age_s),
    countOrBlank(stored.followers),
  ];
}

function delayOrBlank(seconds) {
  if (seconds === null) return null;
  return seconds >= 1 ? duration(seconds) : "none";
}

function fenceNotes({ hosts }) {
  const fencedHosts = hosts.filter((host) => host.fence);
  return fencedHosts.map(({ node, fence }) => {
    const killed = `killed the actors of ${plural(fence.keys, "key")}`;
    return quiet(`${duration(fence.age_s)} ago, ${node} ${killed}, because ${fence.reason}.`);
  });
}

function troubleNotes({ hosts }) {
  const suspects = hosts.filter((host) => host.trouble);
  return suspects.map((host) => quiet(nodeText(host), ` is suspected, because ${host.trouble}.`));
}

function failuresTable({ name, hosts }) {
  const rows = hosts.flatMap(({ node, failures = [] }) =>
    failures.map(({ key, kind, attempts, error }) => {
      return [keyLink(name, key), node, kind, count(attempts), escapeControls(error)];
    }),
  );
  const columns = ["Key", "Host", "Failed", numeric("Attempts"), "Error"];
  return rows.length ? storeTable(`Failing keys of ${name}`, columns, rows) : null;
}

function takeoversTable({ name, takeovers = [] }) {
  const rows = takeovers.map((takeover) => [
    nodeText(takeover),
    `${duration(takeover.age_s)} ago`,
    takeover.reason,
  ]);
  const columns = ["Former host", "When", "Reason"];
  return rows.length ? storeTable(`Takeovers of ${name}`, columns, rows) : null;
}

export function waitsTable(name, waits) {
  if (!waits.length) return null;
  const rows = waits.map((wait) => [
    nodeText(wait),
    count(wait.messages),
    duration(wait.age_s),
    wait.reason,
  ]);
  const columns = ["Member", numeric("Messages"), numeric("Oldest"), "Reason"];
  return storeTable(`Waiting messages of ${name}`, columns, rows);
}

function unsavedTable({ name, hosts }) {
  const rows = hosts.flatMap(({ node, stored, has_lease: hasLease }) =>
    (stored?.slow_writes ?? []).map((write) => [
      keyLink(name, write.key),
      node,
      duration(write.age_s),
      stored.problem ?? (hasLease ? "the store has not responded" : "its host has no lease"),
    ]),
  );
  const columns = ["Key", "Host", numeric("Unsaved for"), "Cause"];
  return rows.length ? storeTable(`Unsaved keys of ${name}`, columns, rows) : null;
}

function slowTable({ name, slow }) {
  const rows = slow.map((actor) => [
    keyLink(name, actor.key),
    actor.node,
    count(actor.unread),
    actor.doing,
  ]);
  const columns = ["Key", "Host", numeric("Unread"), "Doing"];
  return rows.length ? storeTable(`Slowest actors of ${name}`, columns, rows) : null;
}

export function busiestTable({ name, busiest }) {
  const rows = busiest.map((actor) => [
    keyLink(name, actor.key),
    actor.node,
    rate(actor.rate),
    count(actor.unread),
    count(actor.handled),
    actor.doing,
  ]);
  const counts = ["Messages", "Unread", "Handled since its start"].map(numeric);
  const columns = ["Key", "Host", ...counts, "Doing"];
  return storeTable(`Busiest keys of ${name}`, columns, rows, "No running key was reported.");
}
