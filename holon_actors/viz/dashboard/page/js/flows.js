// Engines with their flows, and the graph of one flow with the time that each node takes.

import { fill, h } from "./dom.js";
import { count, duration, plural } from "./format.js";

export class Flows {
  constructor(container) {
    this.container = container;
    this.engines = [];
    this.chosen = null;
  }

  show(engines) {
    this.engines = engines;
    const flows = engines.flatMap(({ path, found }) =>
      found.flows.map((flow) => ({ key: `${path} ${flow.name}`, flow })),
    );
    flows.sort((a, b) => b.flow.runs * b.flow.mean_s - a.flow.runs * a.flow.mean_s);
    const chosen = flows.find(({ key }) => key === this.chosen) ?? flows[0];
    fill(
      this.container,
      engines.map(({ found }) => engineLine(found)),
      flows.length
        ? h("div", { class: "flows" }, this.list(flows, chosen), graph(chosen.flow))
        : h("p", { class: "quiet" }, "No flow has run since this page was opened."),
    );
  }

  list(flows, chosen) {
    const buttons = flows.map(({ key, flow }) => {
      const choose = () => {
        this.chosen = key;
        this.show(this.engines);
      };
      const failed = flow.failed
        ? h("span", { class: "bad" }, `, ${count(flow.failed)} failed`)
        : null;
      const running = flow.running > 0 ? `, ${count(flow.running)} running` : "";
      return h(
        "button",
        {
          type: "button",
          "data-key": key,
          "aria-pressed": String(key === chosen.key),
          onclick: choose,
        },
        h("b", {}, flow.name),
        h("span", { class: "quiet" }, `${plural(flow.runs, "run")}${running}`, failed),
        h("span", { class: "time" }, flow.runs ? duration(flow.mean_s) : ""),
      );
    });
    return h("div", { class: "list", role: "group", "aria-label": "Flows by time" }, buttons);
  }
}

export function engineLine({ name, stats }) {
  const numbers = [
    `${stats.running} of ${plural(stats.max_concurrency, "slot")} in use`,
    `${count(stats.queued)} waiting`,
    `${count(stats.succeeded)} done`,
    stats.failed && `${count(stats.failed)} failed`,
    stats.timed_out && `${count(stats.timed_out)} timed out`,
    stats.rejected && `${count(stats.rejected)} rejected`,
    stats.retries && `${count(stats.retries)} retries`,
  ];
  const busy = h("meter", {
    min: 0,
    max: stats.max_concurrency,
    value: stats.running,
    "aria-label": `Slots of ${name} in use`,
  });
  return h("p", { class: "engine" }, h("b", {}, name), busy, numbers.filter(Boolean).join(" · "));
}

// Parts that follow each other are side by side with arrows between them, others below each other.
export function graph(flow) {
  const whole = flow.nodes[0]?.timing?.mean_s || flow.mean_s;
  const parts = Map.groupBy ? Map.groupBy(flow.nodes, (node) => node.parent) : grouped(flow.nodes);
  const linked = new Set(flow.edges.map((edge) => edge.join("\n")));

  function draw(node) {
    const inside = parts.get(node.id) ?? [];
    const chain = inside.every(
      (part, index) => !index || linked.has(`${inside[index - 1].id}\n${part.id}`),
    );
    const title =
      inside.length && node.name !== node.kind ? `${node.name}: ${node.kind}` : node.name;
    return h(
      "li",
      { class: inside.length ? "frame" : "leaf", title: node.id },
      node.role && !chainOf(node)
        ? h("span", { class: "role" }, node.role.replace(/[.[\]]/g, ""))
        : null,
      h("span", { class: "title" }, title),
      timing(node.timing, whole),
      inside.length ? h("ul", { class: chain ? "chain" : "fork" }, inside.map(draw)) : null,
    );
  }

  function chainOf(node) {
    return flow.edges.some((edge) => edge.includes(node.id));
  }

  const label = `Graph of ${flow.name}`;
  return h(
    "div",
    { class: "graph", tabindex: "0", role: "group", "aria-label": label, "data-key": label },
    h("ul", { class: "chain" }, draw(flow.nodes[0])),
  );
}

function grouped(nodes) {
  const found = new Map();
  for (const node of nodes) found.set(node.parent, [...(found.get(node.parent) ?? []), node]);
  return found;
}

function timing(timing, whole) {
  if (!timing) return null;
  const share = whole ? Math.min(1, timing.mean_s / whole) : 0;
  const failed = timing.failed
    ? h("span", { class: "bad" }, ` ${count(timing.failed)} failed`)
    : null;
  return h(
    "span",
    {
      class: "timing",
      title: `${plural(timing.runs, "timed run")}, at most ${duration(timing.max_s)}`,
    },
    h("span", { class: "share", style: { width: `${share * 100}%` } }),
    h("span", {}, duration(timing.mean_s), failed),
  );
}
