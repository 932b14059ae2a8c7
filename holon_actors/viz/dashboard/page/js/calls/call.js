// Shows one call of a flow: the line that raised, its trace, its traceback and its input.
//
// The *trace* has a *span* for each node of the flow that ran. It is drawn as a waterfall: one bar
// for each span, on a time axis that starts with the call.

import { get, poll } from "../api.js";
import { control } from "../control.js";
import { fill, h } from "../dom.js";
import { dateTime, duration, frameLocation, nowSeconds } from "../format.js";
import { href } from "../router.js";
import { tracebackPanel } from "../traceback.js";
import { badge, block, link, panel, properties, quiet, showError } from "../widgets.js";

const RETRY_S = 2;
const SPANS_MAX = 200; // It must equal SPANS_MAX in node_timings.py.
const QUEUED_SHARE_MIN = 0.02; // A smaller share of the call's time in the queue gets no bar.
const AXIS_MIN_S = 1e-9; // It prevents a division by zero.
const INDENT_PX = 14;
const INDENTED_DEPTH_MAX = 8;

// `n` is the number of the call in its engine.
export function showCall(element, { flow, n, engine }, facts) {
  const body = h("div", { class: "stack" });
  const crumbs = [link("#/flows", "Flows"), " / ", link(href(["flows", flow]), flow)];
  element.append(h("h2", { class: "crumbs" }, crumbs, ` / call ${n}`), body);
  // A call does not change, so the polling ends with the first response.
  async function load() {
    const call = await get("call", { flow, n, engine });
    stop();
    const traceback = tracebackPanel(call.traceback);
    fill(body, summaryPanel(call, facts), tracePanel(call), traceback, inputPanel(call));
  }
  const stop = poll(load, RETRY_S, (error) => showError(body, error));
  return stop;
}

function summaryPanel(call, facts) {
  const { raised, job } = call;
  return panel(
    call.error || "Slow call",
    badge(call.error ? "failed" : "succeeded"),
    properties([
      ["Finished", dateTime(nowSeconds() - call.age_s)],
      ["Duration", duration(call.took_s)],
      ["Process", facts.processes.length > 1 ? call.process : null],
      ["Job", job && facts.store ? link(href(["store", "jobs", job]), job) : job],
      ["Raised at", raised ? frameLocation(raised) : null],
    ]),
    raised?.code ? h("p", { class: "raised" }, h("code", {}, raised.code)) : null,
  );
}

function tracePanel(call) {
  const rows = waterfallRows(call);
  const spanEnds = rows.map(({ span }) => span.start + span.duration);
  const axisSeconds = Math.max(AXIS_MIN_S, call.took_s, ...spanEnds);
  const bars = rows.map(({ span, depth }) => bar(span, depth, axisSeconds));
  const note = "This call was not in the sample of traced calls, so only its total time is known.";
  return panel(
    "Trace",
    null,
    h("ol", { class: "waterfall" }, bars),
    call.traced ? null : quiet(note),
    call.spans.length < SPANS_MAX ? null : quiet("Further spans were not kept."),
  );
}

function waterfallRows(call) {
  const roots = call.spans.filter((span) => span.parent === null);
  if (call.job || !roots.length) {
    // No span covers the whole call, so one is added above the others.
    const status = call.error ? "failed" : "succeeded";
    const span = { name: call.flow, start: 0, duration: call.took_s, status, attempt: 1 };
    return [{ span, depth: 0 }, ...depthFirst(call.spans, 1)];
  }
  const rows = depthFirst(call.spans, 0);
  // The call was in the queue until its first span started.
  const waited = Math.min(...roots.map((root) => root.start));
  if (waited > QUEUED_SHARE_MIN * call.took_s) {
    const span = { name: "(queued)", start: 0, duration: waited, status: "queued", attempt: 1 };
    rows.unshift({ span, depth: 0 });
  }
  return rows;
}

// Returns each span with its depth, after its parent. A span whose parent was not kept is a root.
function depthFirst(spans, rootDepth) {
  const ids = new Set(spans.map((span) => span.id));
  const parentOf = (span) => (ids.has(span.parent) ? span.parent : null);
  const sorted = spans.toSorted((a, b) => a.start - b.start);
  function rowsBelow(parent, depth) {
    const children = sorted.filter((span) => parentOf(span) === parent);
    return children.flatMap((span) => [{ span, depth }, ...rowsBelow(span.id, depth + 1)]);
  }
  return rowsBelow(null, rootDepth);
}

function bar(span, depth, axisSeconds) {
  const indent = Math.min(depth, INDENTED_DEPTH_MAX) * INDENT_PX;
  const share = (seconds) => `${(100 * Math.max(0, seconds)) / axisSeconds}%`;
  const extent = { left: share(span.start), width: share(span.duration) };
  return h(
    "li",
    { class: span.status, title: span.error },
    h(
      "span",
      { class: "name", style: { "padding-left": `${indent}px` } },
      span.name,
      span.attempt > 1 ? badge(`attempt ${span.attempt}`) : null,
      span.status === "failed" ? badge("failed") : null,
    ),
    h("span", { class: "track" }, h("span", { class: "span", style: extent })),
    h("span", { class: "took" }, duration(Math.max(0, span.duration))),
  );
}

function inputPanel(call) {
  if (call.input) return panel("Input", null, block("Input", call.input));
  const text = control.allowed
    ? "The input was not kept."
    : "Inputs are shown only with control rights.";
  return panel("Input", null, quiet(text));
}
