// Shows one durable job: its state, its commands, its timeline, and its input, output and result.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { count, dateTime, duration } from "../format.js";
import { replaceUrl } from "../router.js";
import { badge, block, link, panel, properties, quiet, relativeTime } from "../widgets.js";
import { adviceFor } from "./advice.js";
import { Commands } from "./commands.js";
import {
  jobBadge,
  jobHref,
  jobLink,
  jobsHref,
  jsonValue,
  keyLink,
  progressOf,
  searchField,
  selectField,
  storeTable,
  tagLinks,
} from "./elements.js";
import { OutputPanel } from "./output.js";
import { patch, PolledRegion } from "./polled_region.js";
import { awaitedEvent, Timeline } from "./timeline.js";

const POLL_S = 1;
const CONTEXT_ENTRIES = 10; // A link to a step starts the timeline so many entries before it.
const LOCKED_NOTE = "They are shown only with control rights, and so are progress and output.";
const FILTERS = [
  ["", "All steps"],
  ["failed", "Failed"],
  ["unfinished", "Unfinished"],
];

export function renderDurableJob(element, { id, start, end, only, name }) {
  const query = { start, end, only, name };
  const about = h("div");
  const steps = h("div");
  const events = h("div");
  const values = h("div");
  const buttons = h("div", { class: "store-buttons" });
  const commands = new Commands(() => region.start());
  const timeline = new Timeline(id, query, () => region.render());
  function filter(change) {
    Object.assign(query, change, { start: null, end: null });
    replaceUrl(jobHref(id, query));
    region.start({ id, ...query });
  }
  const filters = [
    searchField("Step name contains", name, (text) => filter({ name: text })),
    selectField("Steps to show", FILTERS, only, (chosen) => filter({ only: chosen })),
  ];
  const timelinePanel = panel("Timeline", filters, steps);
  const eventsPanel = panel("Events that the job has not received", null, events);
  const valuesPanel = panel("Input and result", null, values);
  const panels = [timelinePanel, eventsPanel, valuesPanel];
  for (const section of panels) section.hidden = true;
  const updateValues = valuesUpdater(values, id);

  // Updates the buttons and the other panels, and returns the content of the first panel.
  function update(data) {
    const { job } = data;
    patch(buttons, commands.jobButtons(job, awaitedEvent(data.timeline)));
    patch(steps, timeline.render(data));
    patch(events, eventsOf(job));
    timelinePanel.hidden = false;
    eventsPanel.hidden = !job.events.length;
    valuesPanel.hidden = false;
    updateValues(job.status);
    const progress = job.progress ? h("p", { class: "store-job-progress" }, progressOf(job)) : null;
    return [propertiesOf(job, data.now), progress, ...problemOf(job)];
  }
  const region = new PolledRegion(about, "job", update, POLL_S);
  region.start({ id, ...query });
  const heading = ["Job ", h("code", { class: "store-id" }, id)];
  element.append(panel(heading, buttons, commands.status, about), ...panels);
  const output = control.allowed ? new OutputPanel(id) : null;
  if (output) timelinePanel.before(output.element);
  return () => {
    output?.stop();
    region.stop();
    commands.close();
  };
}

function propertiesOf(job, now) {
  const isFinished = job.stopped_at && job.status !== "paused";
  const until = isFinished ? job.stopped_at : now;
  const took = duration(Math.max(0, until - job.created_at));
  return properties([
    ["Status", jobBadge(job)],
    ["Flow", link(jobsHref({ flow: job.flow }), job.flow)],
    ["Version", job.version],
    ["Steps done", count(job.steps_done)],
    ["Submitted", dateTime(job.created_at)],
    [isFinished ? "Took" : "Age", took],
    ["Paused", job.status === "paused" ? relativeTime(job.stopped_at) : null],
    ["Continues", relativeTime(job.wake_at)],
    ["Times out", isFinished ? null : relativeTime(job.deadline)],
    ["Expires", relativeTime(job.expires_at)],
    ["Key", keyLink(job.key)],
    ["Tags", tagLinks(job.tags)],
    ["Priority", job.priority || null],
    ["Engine", job.engine ? link("#/store/engines", h("code", {}, job.engine)) : null],
    ["Parent", job.parent ? jobLink(job.parent) : null],
    ["Fork of", job.forked_from ? jobLink(job.forked_from) : null],
    ["Caller", job.caller],
  ]);
}

// Names the step that has stopped the job, with a link if its position is known.
function atStep(job) {
  if (!job.step) return [];
  if (!job.step_seq) return [" at step ", job.step];
  const start = Math.max(0, job.step_seq - CONTEXT_ENTRIES);
  return [" at step ", link(jobHref(job.id, { start }), job.step)];
}

// Returns the elements that explain why the job makes no progress, if there is a reason.
function problemOf(job) {
  const note = (level, ...children) => h("div", { class: `store-note ${level}` }, ...children);
  const step = atStep(job);
  if (job.status === "paused") {
    const locked = control.allowed ? "" : " Resuming from this page needs control rights.";
    const advice = h("p", {}, h("b", {}, "What to do: "), adviceFor(job.reason), locked);
    const title = h("p", {}, h("b", {}, `Paused (${job.reason})`, step));
    return [note("is-warn", title, h("p", {}, job.error), advice)];
  }
  if (job.paused_child) {
    const title = h("p", {}, h("b", {}, "Waiting for a paused job: "), jobLink(job.paused_child));
    return [note("is-warn", title, h("p", {}, job.error))];
  }
  if (job.status === "failed") {
    const title = h("p", {}, h("b", {}, "Failed", step));
    const traceback = job.traceback ? block("Traceback of the job", job.traceback) : null;
    return [note("is-bad", title, h("p", {}, job.error)), traceback];
  }
  if (job.retry_at) {
    const title = h("p", {}, h("b", {}, "Next attempt: "), relativeTime(job.retry_at));
    return [note("is-warn", title, h("p", {}, job.last_error))];
  }
  if (job.why_queued) return [note("is-warn", `It cannot run: ${job.why_queued}.`)];
  if (job.why_held) return [note("is-warn", `It is held back: ${job.why_held}.`)];
  const gone = "Its engine has stopped responding. Another engine with this flow will continue it.";
  return job.is_engine_gone ? [note("is-warn", gone)] : [];
}

function eventsOf(job) {
  const rows = job.events.map((event, index) => [
    event.name,
    event.is_valid ? badge("stored") : badge("invalid", "bad"),
    relativeTime(event.sent_at),
    jsonValue(`Value of event ${index + 1}`, event.value),
    event.is_valid ? "" : (event.error ?? "It does not have the type that the job waits for."),
  ]);
  return storeTable("Events", ["Name", "Status", "Sent", "Value", "Error"], rows, "");
}

// Returns a function that takes the job's status, and reloads the input and the result if it has
// changed. They can be large, so they are not part of every poll.
function valuesUpdater(container, id) {
  let loadedStatus = null;
  return async (status) => {
    if (status === loadedStatus) return;
    loadedStatus = status;
    try {
      await showValues(container, id);
    } catch {
      loadedStatus = null; // This makes the next update retry the request.
    }
  };
}

async function showValues(container, id) {
  if (!control.allowed) {
    patch(container, quiet(LOCKED_NOTE));
    return;
  }
  const { input, result, unreachable } = await get("store/values", { id });
  if (unreachable) throw new Error(unreachable);
  const parts = Object.entries({ Input: input, Result: result }).filter(([, text]) => text);
  patch(
    container,
    parts.flatMap(([label, text]) => [h("h3", {}, label), block(label, text)]),
  );
}
