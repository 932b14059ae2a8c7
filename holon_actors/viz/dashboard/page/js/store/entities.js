// Entity types, the keys of a type, and one entity.

import { control } from "../control.js";
import { h } from "../dom.js";
import { href, remember } from "../router.js";
import { badge, block, link, pager, panel, properties, when } from "../widgets.js";
import { count, duration, plural } from "../format.js";
import { Live } from "./polled_region.js";
import { atLeast, entityLink, message, quiet, rowsOf, searchField } from "./elements.js";

export const title = "Entities";
export const routes = ["/store/entities", "/store/entities/:type", "/store/entities/:type/:key"];

const to = (names, query) => href(["store", "entities", ...names], query);

export function render(element, params) {
  return [renderTypes, renderKeys, renderEntity][routes.indexOf(params.route)](element, params);
}

function renderTypes(element) {
  const body = h("div");
  element.append(panel("Entity types", null, body));
  const columns = ["Type", ["Entities", true], ["Waiting messages", true], "Hosts"];
  function paint({ types, count_max: most }) {
    const rows = types.map((each) => {
      const hosts = each.hosts.filter((host) => host.status !== "expired").length;
      return [
        link(to([each.type]), each.type),
        atLeast(each.count, most),
        atLeast(each.waiting, most),
        hosts
          ? link("#/store/engines", plural(hosts, "engine"))
          : badge("no running engine", "warn"),
      ];
    });
    return rowsOf("Entity types", columns, rows, "The store has no entities.");
  }
  return new Live(body, "types", paint).start({}).stop;
}

function renderKeys(element, { type, prefix, after }) {
  const body = h("div");
  const columns = ["Key", "Active on", ["Events", true], "Next reminder or retry", "Error"];
  function paint({ entities, next }) {
    const rows = entities.map((each) => [
      entityLink(type, each.key, each.key),
      each.owner && h("code", {}, each.owner),
      count(each.events),
      when(each.wake_at),
      each.error && h("span", { class: "bad" }, each.error),
    ]);
    const later = next === null ? null : to([type], { prefix, after: next });
    return [
      rowsOf("Entities", columns, rows, prefix ? "No key matches." : "There are no entities."),
      pager(after && to([type], { prefix }), later, ["First page", "Next"]),
    ];
  }
  const live = new Live(body, "entities", paint).start({ type, prefix, after });
  const search = searchField("Key begins with", prefix, (text) => {
    [prefix, after] = [text, null];
    remember(to([type], { prefix }));
    live.start({ type, prefix });
  });
  element.append(panel(`Entities of ${type}`, search, body));
  return () => live.stop();
}

function renderEntity(element, { type, key, after }) {
  const heading = () => [link(to([type]), type), " ", h("code", { class: "store-id" }, key)];
  function paint(found) {
    if (!found.exists) return panel(heading(), null, quiet("The store has no such entity."));
    const older = found.next && to([type, key], { after: found.next });
    const pages = pager(after && to([type, key]), older, ["Newest", "Older"]);
    return [
      panel(heading(), null, ...stateOf(found)),
      panel("Reminders", null, remindersOf(found)),
      panel(`Waiting messages (${count(found.waiting)})`, null, messagesOf(found)),
      panel(`History (${count(found.events)})`, null, historyOf(found), pages),
    ];
  }
  return new Live(element, "entity", paint).start({ type, key, after }).stop;
}

function stateOf({ owner, version, state, failure }) {
  const hidden = control.allowed
    ? ""
    : "The state and all values are shown only with control rights.";
  return [
    properties([
      ["Status", badge(owner && owner.status !== "expired" ? "active" : "inactive")],
      ["Engine", owner && link("#/store/engines", h("code", {}, owner.engine))],
      ["Address", owner?.address],
      ["Version of the state", version || null],
    ]),
    failure &&
      h(
        "p",
        { class: "store-note is-warn" },
        `A ${failure.kind} has failed ${plural(failure.attempts, "time")}, and holds back later `,
        ["ones. Next attempt: ", when(failure.retry_at), `. ${failure.error}`],
      ),
    h("h3", {}, "State"),
    state === null ? quiet(version ? hidden : "None is stored.") : block("State", state),
  ];
}

function remindersOf({ reminders }) {
  const rows = reminders.map((each) => [
    each.name,
    when(each.due),
    each.every === null ? "once" : `every ${duration(each.every)}`,
    message(`Message of reminder ${each.name}`, each),
  ]);
  return rowsOf("Reminders", ["Name", "Due", "Repeats", "Message"], rows, "None.");
}

function messagesOf({ messages }) {
  const rows = messages.map((each) => [
    when(each.sent_at),
    each.sender && entityLink(...each.sender),
    message(`Message of ${each.sent_at}`, each),
  ]);
  return rowsOf("Waiting messages", ["Sent", "Sender", "Message"], rows, "None.");
}

function historyOf({ history }) {
  const rows = history.map((each) => [count(each.number), message(`Event ${each.number}`, each)]);
  return rowsOf("History", ["Number", "Event"], rows, "No event is recorded.");
}
