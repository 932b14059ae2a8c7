// Creates the tables of the Keys view from a survey. actors/keyed/reports.py defines its rows.
//
// A host that has not replied has null for its counts.

import { h } from "../dom.js";
import { count, duration, escapeControls, plural, rate } from "../format.js";
import { entityLink, storeTable } from "../store/elements.js";
import { numeric } from "../tables.js";
import { badge, quiet } from "../widgets.js";

// A host without `bind` has this socket file (see `socket_endpoint` in keyed/socket_file.py).
const PRIVATE_SOCKET = /^ipc:.*\/(\d+)-[\da-f]{8}\.\w+$/;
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

// All hosts that run one program may have the same name, so their addresses tell them apart.
export function hostName({ node, address }) {
  const pid = address?.match(PRIVATE_SOCKET)?.[1];
  if (pid) return `${node} (pid ${pid})`;
  return address ? `${node} at ${address.replace("tcp://", "")}` : node;
}

// Whether a host that the store lists has ended, as far as the dashboard can tell.
export function isGone({ status }) {
  return status === "expired" || status === "no reply";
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
export function listedHostsTable(type, hosts) {
  const rows = hosts.map((host) => [
    hostName({ node: host.engine ?? host.system, address: host.endpoint }),
    badge(host.status, isGone(host) ? "bad" : ""),
  ]);
  return storeTable(`Hosts of ${type}`, ["Host", "Status"], rows, "The store lists no host.");
}

function hostsTable({ name, hosts }) {
  const isStored = hosts.some((host) => host.stored);
  const rows = hosts.map((host) => {
    const counts = [host.actors, host.shards, host.moving, host.clients].map(countOrBlank);
    const cells = [hostName(host), leaseBadge(host), ...counts];
    return isStored ? [...cells, ...storedCells(host.stored)] : cells;
  });
  const columns = isStored ? [...HOST_COLUMNS, ...STORED_COLUMNS] : HOST_COLUMNS;
  return storeTable(`Hosts of ${name}`, columns, rows, "No member hosts this name.");
}

function countOrBlank(number) {
  return (number ?? null) === null ? null : count(number);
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
  return fencedHosts.map((host) => {
    const { age_s: ageSeconds, keys, reason } = host.fence;
    const killed = `killed the actors of ${plural(keys, "key")}`;
    return quiet(`${duration(ageSeconds)} ago, ${hostName(host)} ${killed}, because ${reason}.`);
  });
}

function troubleNotes({ hosts }) {
  const suspects = hosts.filter((host) => host.trouble);
  return suspects.map((host) => quiet(hostName(host), ` is suspected, because ${host.trouble}.`));
}

// A host has a row only while it refuses the class, or names a column that is not complete.
export function sqlTable({ name, hosts }) {
  const rows = hosts.flatMap((host) => {
    const { table_fill: fill, table_refusal: refusal } = host.stored ?? {};
    if (refusal) return [[hostName(host), badge("refused", "bad"), null, null, refusal]];
    if (!fill) return [];
    const status = fill.obstacle ? badge(`waiting for ${duration(fill.waiting_s)}`, "warn") : null;
    const missing = `${fill.columns.join(", ")} of ${fill.table}`;
    return [[hostName(host), status ?? badge("filling"), missing, count(fill.keys), fill.obstacle]];
  });
  const columns = ["Host", "Status", "Incomplete columns", numeric("Keys visited"), "Reason"];
  return rows.length ? storeTable(`SQL table of ${name}`, columns, rows) : null;
}

function failuresTable({ name, hosts }) {
  const rows = hosts.flatMap((host) =>
    (host.failures ?? []).map(({ key, kind, attempts, error }) => {
      return [keyLink(name, key), hostName(host), kind, count(attempts), escapeControls(error)];
    }),
  );
  const columns = ["Key", "Host", "Failed", numeric("Attempts"), "Error"];
  return rows.length ? storeTable(`Failing keys of ${name}`, columns, rows) : null;
}

function takeoversTable({ name, takeovers = [] }) {
  const rows = takeovers.map((takeover) => [
    hostName(takeover),
    `${duration(takeover.age_s)} ago`,
    takeover.reason,
  ]);
  const columns = ["Former host", "When", "Reason"];
  return rows.length ? storeTable(`Takeovers of ${name}`, columns, rows) : null;
}

export function waitsTable(name, waits) {
  if (!waits.length) return null;
  const rows = waits.map((wait) => [
    hostName(wait),
    count(wait.messages),
    duration(wait.age_s),
    wait.reason,
  ]);
  const columns = ["Member", numeric("Messages"), numeric("Oldest"), "Reason"];
  return storeTable(`Waiting messages of ${name}`, columns, rows);
}

function unsavedTable({ name, hosts }) {
  const rows = hosts.flatMap((host) =>
    (host.stored?.slow_writes ?? []).map((write) => [
      keyLink(name, write.key),
      hostName(host),
      duration(write.age_s),
      host.stored.problem ?? (host.has_lease ? "the store has not responded" : "it has no lease"),
    ]),
  );
  const columns = ["Key", "Host", numeric("Unsaved for"), "Cause"];
  return rows.length ? storeTable(`Unsaved keys of ${name}`, columns, rows) : null;
}

function slowTable({ name, slow }) {
  const rows = slow.map((actor) => [
    keyLink(name, actor.key),
    hostName(actor),
    count(actor.unread),
    actor.doing,
  ]);
  const columns = ["Key", "Host", numeric("Unread"), "Doing"];
  return rows.length ? storeTable(`Slowest actors of ${name}`, columns, rows) : null;
}

export function busiestTable({ name, busiest }) {
  const rows = busiest.map((actor) => [
    keyLink(name, actor.key),
    hostName(actor),
    rate(actor.rate),
    count(actor.unread),
    count(actor.handled),
    actor.doing,
  ]);
  const counts = ["Messages", "Unread", "Handled since its start"].map(numeric);
  const columns = ["Key", "Host", ...counts, "Doing"];
  return storeTable(`Busiest keys of ${name}`, columns, rows, "No running key was reported.");
}
