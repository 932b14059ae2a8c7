// The Errors view, which groups the failed, paused and retrying jobs of a store by their cause.
//
// A *group* is the jobs of one flow that have the same error, and its `cause` identifies it.

import { control } from "../control.js";
import { h } from "../dom.js";
import { count, dateTimeToMinute, escapeControls, MINUTE_S, plural } from "../format.js";
import { link, panel, quiet, relativeTime } from "../widgets.js";
import { errorAndLines } from "./advice.js";
import { button, Commands } from "./commands.js";
import { jobLink, jobsHref, oneLine, storeTable } from "./elements.js";
import { PolledRegion } from "./polled_region.js";
import { Selection } from "./selection.js";

const POLL_S = 2;
const COUNTING_POLL_S = 0.1; // The view polls faster while the server is still counting the jobs.

export const title = "Errors";
export const routes = ["/store/errors"];

// `chosen` has the `cause` of the alert which the user has clicked.
export function render(element, chosen) {
  const body = h("div", { class: "store-lines" });
  const pollSeconds = () => (region.data?.is_complete === false ? COUNTING_POLL_S : POLL_S);
  const region = new PolledRegion(body, "errors", content, pollSeconds);
  const reload = () => region.start();
  const selection = new Selection({}, reload, reload);
  const commands = new Commands(reload, selection.status);

  function content({ groups, chart, suspended, left_out: leftOut, is_complete: isComplete }) {
    const actions = (group) =>
      h(
        "div",
        { class: "store-buttons" },
        repairButtons(group, selection),
        commands.suspendButton(group.flow, suspended.includes(group.flow)),
      );
    const columns = columnsFor(groups, chosen);
    if (control.allowed) columns.push({ name: "Actions", cell: actions });
    const rows = groups.map((group) => columns.map(({ cell }) => cell(group)));
    const emptyText = isComplete ? "No job has failed, is paused or is retrying." : "";
    return [
      groups.length > 0 ? chartOf(chart) : null,
      storeTable("Errors by cause", columns, rows, emptyText),
      leftOut > 0 ? quiet(`${plural(leftOut, "smaller group")} not shown.`) : null,
      isComplete ? null : quiet("Still counting…"),
    ];
  }
  element.append(panel("Errors by cause", null, selection.status, body));
  region.start();
  return () => region.stop();
}

function columnsFor(groups, chosen) {
  const countFields = { Failed: "failed", Paused: "paused", Retrying: "retrying" };
  const countColumns = Object.entries(countFields)
    .filter(([, field]) => groups.some((group) => group[field]))
    .map(([name, field]) => ({ name, isNumber: true, cell: (group) => count(group[field]) }));
  function errorOf({ flow, cause, error, lines }) {
    // The text wraps, because the inner errors at its end may be all that tells two rows apart.
    const classes = cause === chosen.cause ? "store-error is-chosen" : "store-error";
    const raisedAt = lines.length ? h("div", { class: "quiet" }, `at ${lines.join(", ")}`) : null;
    return h("div", { class: classes }, link(jobsHref({ flow, cause }), error), raisedAt);
  }
  const placeOf = ({ flow, step }) => (step && step !== flow ? `${flow} › ${step}` : flow);
  return [
    ...countColumns,
    { name: "Flow", cell: (group) => oneLine(placeOf(group)) },
    { name: "Error", cell: errorOf },
    { name: "First", cell: (group) => relativeTime(group.first_at) },
    { name: "Last", cell: (group) => relativeTime(group.last_at) },
    { name: "Example", cell: (group) => oneLine(jobLink(group.example)) },
  ];
}

function repairButtons(group, selection) {
  const { flow, cause, failed, paused, retrying } = group;
  const error = errorAndLines(group);
  const scope = `This applies to the jobs of ${flow} with the error "${escapeControls(error)}".`;
  const run = (verb) => () => selection.run(verb, { filter: { flow, cause } }, scope);
  return [
    failed || paused ? button("Resume", cause, run("resume")) : null,
    retrying ? button("Retry now", cause, run("retry")) : null,
  ];
}

function chartOf({ start, bar_s: barSeconds, counts }) {
  const maximum = Math.max(...counts);
  const timeOf = (index) => dateTimeToMinute(start + index * barSeconds);
  const bars = counts.map((failures, index) =>
    h("span", {
      title: `${timeOf(index)}: ${plural(failures, "job")}`,
      style: { height: failures ? `max(2px, ${(100 * failures) / maximum}%)` : "0" },
    }),
  );
  const peak = `${plural(maximum, "job")} in ${plural(barSeconds / MINUTE_S, "minute")}`;
  const label = `Failures over time. The peak is ${peak}, at ${timeOf(counts.indexOf(maximum))}.`;
  return h(
    "figure",
    { class: "store-chart" },
    h("figcaption", {}, label),
    h("div", { role: "img", "aria-label": "Bar chart of the failures" }, bars),
    h("p", {}, h("span", {}, timeOf(0)), h("span", {}, timeOf(counts.length - 1))),
  );
}
