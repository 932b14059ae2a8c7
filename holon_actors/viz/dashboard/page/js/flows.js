// Shows the Flows section of the Actors view. The Flows view also uses `engineLine` and `graph`.
//
// A flow's *graph* has a *node* for each function and combinator in it. The first node is the flow
// itself, and an *edge* is a pair of IDs of nodes that run one after the other.

import { fill, h } from "./dom.js";
import { count, duration, plural } from "./format.js";
import { quiet } from "./widgets.js";

export class Flows {
  constructor(container) {
    this.container = container;
    this.engines = []; // Each has the `path` of its actor, and its description in `found`.
    this.selectedKey = null; // The flow that the user has selected, as "ENGINE_PATH FLOW_NAME".
  }

  show(engines) {
    this.engines = engines;
    const flows = engines.flatMap(({ path, found: engine }) =>
      engine.flows.map((flow) => ({ key: `${path} ${flow.name}`, flow })),
    );
    const totalTime = ({ flow }) => flow.runs * flow.mean_s;
    flows.sort((a, b) => totalTime(b) - totalTime(a));
    const engineLines = engines.map(({ found: engine }) => engineLine(engine));
    fill(this.container, engineLines, this.listAndGraph(flows));
  }

  listAndGraph(flows) {
    if (!flows.length) return quiet("No flow has run since this page was opened.");
    const selected = flows.find(({ key }) => key === this.selectedKey) ?? flows[0];
    const buttons = flows.map(({ key, flow }) => this.button(key, flow, key === selected.key));
    const list = h("div", { class: "list", role: "group", "aria-label": "Flows by time" }, buttons);
    return h("div", { class: "flows" }, list, graph(selected.flow));
  }

  button(key, flow, isSelected) {
    const onclick = () => {
      this.selectedKey = key;
      this.show(this.engines);
    };
    const counts = [plural(flow.runs, "run")];
    if (flow.running > 0) counts.push(`, ${count(flow.running)} running`);
    if (flow.failed) counts.push(h("span", { class: "bad" }, `, ${count(flow.failed)} failed`));
    return h(
      "button",
      { type: "button", "data-key": key, "aria-pressed": String(isSelected), onclick },
      h("b", {}, flow.name),
      h("span", { class: "quiet" }, counts),
      h("span", { class: "time" }, flow.runs ? duration(flow.mean_s) : ""),
    );
  }
}

// Such as "2 of 2 slots in use, 2 by resize, 1 of them after a timeout or a cancellation".
export function describeSlots({ stats: { running, abandoned, max_concurrency: size }, slots }) {
  const parts = [`${count(running + abandoned)} of ${plural(size, "slot")} in use`];
  for (const [flow, number] of slots?.holders ?? []) parts.push(`${count(number)} by ${flow}`);
  if (abandoned) parts.push(`${count(abandoned)} of them after a timeout or a cancellation`);
  return parts.join(", ");
}

export function engineLine({ name, stats, rejections, slots }) {
  const failed = stats.failed - (rejections ?? 0); // As in the charts, a rejection is no failure.
  const counts = [
    describeSlots({ stats, slots }),
    `${count(stats.queued)} waiting`,
    `${count(stats.succeeded)} done`,
  ];
  if (failed) counts.push(`${count(failed)} failed`);
  if (rejections) counts.push(`${count(rejections)} rejected`);
  if (stats.timed_out) counts.push(`${count(stats.timed_out)} timed out`);
  if (stats.rejected) counts.push(`${count(stats.rejected)} overloaded`);
  if (stats.retries) counts.push(`${count(stats.retries)} retries`);
  const meter = h("meter", {
    min: 0,
    max: stats.max_concurrency,
    value: stats.running + stats.abandoned,
    "aria-label": `Slots of ${name} in use`,
  });
  return h("p", { class: "engine" }, h("b", {}, name), meter, counts.join(" · "));
}

// Draws a sequence of nodes side by side with arrows between them, and others below each other.
export function graph(flow) {
  const [root] = flow.nodes;
  const flowSeconds = root?.timing?.mean_s || flow.mean_s;
  const nodesByParent = groupByParent(flow.nodes);
  const edgeKey = (from, to) => `${from}\n${to}`;
  const edgeKeys = new Set(flow.edges.map(([from, to]) => edgeKey(from, to)));

  function isSequence(nodes) {
    return nodes.slice(1).every((next, index) => edgeKeys.has(edgeKey(nodes[index].id, next.id)));
  }

  // A node's role is its position in its parent. Arrows already show that for a node with an edge.
  function roleLabel(node) {
    if (!node.role || flow.edges.some((edge) => edge.includes(node.id))) return null;
    return h("span", { class: "role" }, node.role.replace(/[.[\]]/g, ""));
  }

  function draw(node) {
    const children = nodesByParent.get(node.id) ?? [];
    const isLeaf = children.length === 0;
    const title = isLeaf || node.name === node.kind ? node.name : `${node.name}: ${node.kind}`;
    const layout = isSequence(children) ? "chain" : "fork";
    return h(
      "li",
      { class: isLeaf ? "leaf" : "frame", title: node.id },
      roleLabel(node),
      h("span", { class: "title" }, title),
      timingBar(node.timing, flowSeconds),
      isLeaf ? null : h("ul", { class: layout }, children.map(draw)),
    );
  }

  const label = `Graph of ${flow.name}`;
  return h(
    "div",
    { class: "graph", tabindex: "0", role: "group", "aria-label": label, "data-key": label },
    h("ul", { class: "chain" }, draw(root)),
  );
}

// Older browsers do not have `Map.groupBy`.
function groupByParent(nodes) {
  const groups = new Map();
  for (const node of nodes) {
    if (!groups.has(node.parent)) groups.set(node.parent, []);
    groups.get(node.parent).push(node);
  }
  return groups;
}

function timingBar(timing, flowSeconds) {
  if (!timing) return null;
  const share = flowSeconds ? Math.min(1, timing.mean_s / flowSeconds) : 0;
  const failed = timing.failed
    ? h("span", { class: "bad" }, ` ${count(timing.failed)} failed`)
    : null;
  const title = `${plural(timing.runs, "timed run")}, at most ${duration(timing.max_s)}`;
  return h(
    "span",
    { class: "timing", title },
    h("span", { class: "share", style: { width: `${share * 100}%` } }),
    h("span", {}, duration(timing.mean_s), failed),
  );
}
