// Derives the alerts of keyed actors (see ../alerts.js) from a survey of their cluster.
//
// Each problem has one alert for a name, which leads to the worst `key` if there is one.

import { count, duration, escapeControls, plural } from "../format.js";
import { href } from "../router.js";

const WAITING_S = 2; // An ask leaves at its timeout, so even in an outage no message may be old.
const STUCK_S = 15; // A takeover after a crash is over before this time.
const HANDLING_S = 5; // As for any other actor, a key is stuck after this time on one message.
const UNSAVED_S = 5; // From then on, the asks of a stored key fail.
const OVERDUE_S = 30;
const RECENT_S = 300; // An older fence, takeover or conflict causes no alert.
const SHOWN_MAX = 3; // Further names with the same problem are summarized in one alert.

// Each function returns the alert of one name, or null.
const CHECKS = [
  fenced,
  takenOver,
  withoutLease,
  withoutStore,
  failing,
  stuck,
  waiting,
  unsaved,
  conflicting,
  overdue,
  unhandled,
];

export function keyedAlerts({ keyed, store, system }) {
  if (!keyed) return [];
  const alerts = CHECKS.flatMap((check) => alertsOfNames(keyed.names, check));
  // A store shows by itself whether work waits for a host.
  const deserted = store ? [] : (keyed.deserted ?? []);
  for (const name of deserted) {
    const text = "Its stored messages and reminders wait until one starts.";
    alerts.push({ level: "bad", title: `${name} has no host`, text, href: href(["keys", name]) });
  }
  if (keyed.error && system) {
    alerts.push({ level: "bad", title: "The keys cannot be surveyed", text: keyed.error });
  }
  if (keyed.silent?.length) {
    const title = `Keys may be missing, as ${listNodes(keyed.silent)} did not reply`;
    alerts.push({ level: "warn", title, text: keyed.silent[0].reason, href: href(["keys"]) });
  }
  return alerts;
}

// Such as: a message of "ada" has failed 3 times. The page of a key passes no `key`.
export function describeFailure({ key, kind, attempts }) {
  const subject = kind === "start" ? "the start" : `a ${kind}`;
  const ofKey = key ? ` of ${quoted(key)}` : "";
  return `${subject}${ofKey} has failed ${plural(attempts, "time")}`;
}

function quoted(key) {
  return `"${escapeControls(key)}"`;
}

function alertsOfNames(names, check) {
  const alerts = names.flatMap((entry) => {
    const alert = check(entry);
    if (!alert) return [];
    return [{ ...alert, href: href(["keys", entry.name, ...(alert.key ? [alert.key] : [])]) }];
  });
  if (alerts.length <= SHOWN_MAX) return alerts;
  const [{ level, title }, ...others] = alerts.slice(SHOWN_MAX - 1);
  const text = `The same holds for ${plural(others.length, "more name")}.`;
  return [...alerts.slice(0, SHOWN_MAX - 1), { level, title, text, href: href(["keys"]) }];
}

function fenced({ name, hosts }) {
  const recent = hosts.filter(({ fence }) => fence && fence.age_s < RECENT_S);
  if (!recent.length) return null;
  const [{ node, fence }] = recent.sort((a, b) => a.fence.age_s - b.fence.age_s);
  const killed = `${node} killed the actors of ${plural(fence.keys, "key")}`;
  return {
    level: "warn",
    title: `${name}: ${plural(recent.length, "host was", "hosts were")} fenced recently`,
    text: `${killed} ${duration(fence.age_s)} ago, because ${fence.reason}`,
  };
}

function takenOver({ name, takeovers = [] }) {
  const recent = takeovers.filter((takeover) => takeover.age_s < RECENT_S);
  if (!recent.length) return null;
  const [latest] = recent;
  return {
    level: "warn",
    title: `${name}: ${plural(recent.length, "host was", "hosts were")} taken over recently`,
    text: `${latest.node} was removed ${duration(latest.age_s)} ago, because ${latest.reason}.`,
  };
}

function withoutLease({ name, hosts }) {
  const lacking = hosts.filter((host) => host.has_lease === false);
  if (!lacking.length) return null;
  return {
    level: "bad",
    title: `${name}: ${plural(lacking.length, "host has", "hosts have")} no lease`,
    text: explainMissingLease(lacking),
  };
}

function explainMissingLease(hosts) {
  const [{ node, stored }] = hosts;
  if (stored?.rivals.length) {
    return `${node} takes no keys, as it cannot reach ${listNodes(stored.rivals)}.`;
  }
  const end = stored ? "the store replies" : "most voters reply";
  return `The keys of ${listNodes(hosts)} get no messages until ${end}.`;
}

function withoutStore({ name, hosts }) {
  const affected = hosts.filter(({ stored }) => stored?.problem);
  if (!affected.length) return null;
  return {
    level: "bad",
    title: `${name}: ${plural(affected.length, "host")} cannot use the store`,
    text: `On ${affected[0].node}, ${affected[0].stored.problem}`,
  };
}

function failing({ name, hosts }) {
  const failures = hosts.flatMap((host) => host.failures ?? []);
  const [worst] = failures.sort((a, b) => b.attempts - a.attempts);
  if (!worst) return null;
  const otherCount = sum(hosts.map((host) => host.failing_keys ?? 0)) - 1;
  const others = otherCount ? `, and at least ${plural(otherCount, "more key")} too` : "";
  return {
    level: worst.kind === "start" ? "bad" : "warn",
    title: `${name}: ${describeFailure(worst)}${others}`,
    text: worst.error,
    key: worst.key,
  };
}

function stuck({ name, hosts }) {
  const handlers = hosts.flatMap(({ node, slow_handlers: slow = [] }) =>
    slow.map((handler) => ({ ...handler, node })),
  );
  const [oldest] = handlers.sort((a, b) => b.age_s - a.age_s);
  if (!oldest || oldest.age_s <= HANDLING_S) return null;
  return {
    level: "bad",
    title: `${name}: a key has been handling one message for ${duration(oldest.age_s)}`,
    text: `The other messages of ${oldest.key} wait on ${oldest.node}.`,
    key: oldest.key,
  };
}

function waiting({ name, waiting: waits }) {
  const late = waits.filter((wait) => wait.age_s > WAITING_S).sort((a, b) => b.age_s - a.age_s);
  if (!late.length) return null;
  const messages = plural(sum(late.map((wait) => wait.messages)), "message");
  return {
    level: late[0].age_s > STUCK_S ? "bad" : "warn",
    title: `${name}: ${messages} waiting, for up to ${duration(late[0].age_s)}`,
    text: `On ${late[0].node}: ${late[0].reason}`,
  };
}

function unsaved({ name, hosts }) {
  const ageOf = ({ stored }) => stored?.slow_writes[0]?.age_s ?? 0;
  const late = hosts.filter((host) => ageOf(host) > UNSAVED_S);
  if (!late.length) return null;
  const keys = plural(sum(late.map(({ stored }) => stored.unsaved)), "key");
  return {
    level: "bad",
    title: `${name}: ${keys} unsaved, for up to ${duration(Math.max(...late.map(ageOf)))}`,
    text: `The writes of ${listNodes(late)} wait for the store or the lease.`,
    key: late[0].stored.slow_writes[0].key,
  };
}

function conflicting({ name, hosts }) {
  const recent = hosts.filter(({ stored }) => (stored?.conflict_age_s ?? Infinity) < RECENT_S);
  if (!recent.length) return null;
  return {
    level: "warn",
    title: `${name}: writes have conflicted recently`,
    text: `Keys on ${listNodes(recent)} dropped unsaved changes, as another writer came first.`,
  };
}

function overdue({ name, hosts }) {
  const stored = findLatest(hosts, "reminder_delay_s", "reminder_key");
  if (!stored) return null;
  return {
    level: "warn",
    title: `${name}: reminders are overdue by up to ${duration(stored.reminder_delay_s)}`,
    text: explainDelay(stored.reminder_key),
    key: stored.reminder_key,
  };
}

function unhandled({ name, hosts }) {
  const stored = findLatest(hosts, "message_age_s", "message_key");
  if (!stored) return null;
  return {
    level: "warn",
    title: `${name}: a stored message has waited for ${duration(stored.message_age_s)}`,
    text: explainDelay(stored.message_key),
    key: stored.message_key,
  };
}

// Returns the figures of the host with the longest delay, unless a failure explains that.
function findLatest(hosts, delay, key) {
  const isExplained = (host) => host.failures?.some((row) => row.key === host.stored[key]);
  const late = hosts.filter((host) => host.stored?.[delay] > OVERDUE_S && !isExplained(host));
  return late.map((host) => host.stored).sort((a, b) => b[delay] - a[delay])[0];
}

function explainDelay(key) {
  return `${key ? `The key ${quoted(key)}` : "A key"} is stuck, or its host has a backlog.`;
}

function listNodes(hosts) {
  const nodes = hosts.slice(0, SHOWN_MAX).map((host) => host.node);
  const omitted = hosts.length - nodes.length;
  return omitted ? `${nodes.join(", ")} and ${count(omitted)} more` : nodes.join(", ");
}

function sum(numbers) {
  return numbers.reduce((total, number) => total + number, 0);
}
