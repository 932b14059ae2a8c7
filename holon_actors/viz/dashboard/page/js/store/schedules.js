// The schedules of a store.

import { h } from "../dom.js";
import { href, remember } from "../router.js";
import { badge, dateTime, link, pager, panel, when } from "../widgets.js";
import { count } from "../format.js";
import { Live } from "./polled_region.js";
import { jobBadge, jobHref, jobsHref, rowsOf, searchField } from "./elements.js";

export const title = "Schedules";
export const routes = ["/store/schedules"];

const COLUMNS = [
  "Schedule",
  "Kind",
  "Flow",
  "When",
  "Last run",
  "Last job",
  "Next run",
  ["Missed", true],
];

const to = (query) => href(["store", "schedules"], query);

export function render(element, { prefix, after }) {
  const body = h("div");
  function paint({ schedules, next }) {
    const none = prefix ? "No name matches." : "The store has no schedules.";
    const later = next === null ? null : to({ prefix, after: next });
    return [
      rowsOf(title, COLUMNS, schedules.map(rowOf), none),
      pager(after && to({ prefix }), later, ["First page", "Next"]),
    ];
  }
  const live = new Live(body, "schedules", paint).start({ prefix, after });
  const search = searchField("Name begins with", prefix, (text) => {
    [prefix, after] = [text, null];
    remember(to({ prefix }));
    live.start({ prefix });
  });
  element.append(panel(title, search, body));
  return () => live.stop();
}

function rowOf(each) {
  const lacking = each.stored ? "no running engine has its flow" : "no running engine has it";
  return [
    h("b", {}, each.name),
    each.stored ? "stored" : "declared",
    link(jobsHref({ flow: each.flow }), each.flow),
    h("span", {}, h("code", {}, each.expression), " ", h("span", { class: "quiet" }, each.tz)),
    timeOf(each.last_at) ?? "never",
    each.last_status && link(jobHref(each.last_job), jobBadge({ status: each.last_status })),
    each.active ? timeOf(each.next_at) : badge(lacking, "warn"),
    count(each.missed),
  ];
}

function timeOf(seconds) {
  if (seconds === null) return null;
  return h("span", {}, dateTime(seconds), " ", h("span", { class: "quiet" }, when(seconds)));
}
