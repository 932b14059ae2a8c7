// Shows the key figures above the actors. A *tile* is one figure with a chart of its last values.

import { h, svg } from "./dom.js";
import { bytes, compact, count, rate } from "./format.js";

const VALUES_MAX = 90;
// The dimensions of a chart are in the units of its viewBox.
const WIDTH = 120;
const HEIGHT = 32;
const MARGIN = 2;
// The event loop runs on one core, so it is saturated at a load of about 1.
const SATURATED_LOAD = 0.95;

export class Tiles {
  constructor(container) {
    this.tiles = {
      rate: new Tile("Messages", rate),
      unread: new Tile("Unread", compact),
      total: new Tile("Actors", count),
      failures: new Tile("Actor failures", count),
      deadLetters: new Tile("Dead letters", count),
      cpu: new Tile("CPU", (share) => `${Math.round(100 * share)} %`),
      memory: new Tile("Memory", bytes),
    };
    container.append(...Object.values(this.tiles).map((tile) => tile.element));
  }

  show(actors, { counts, usage }) {
    this.tiles.cpu.show(actors.cpuLoad, actors.cpuLoad > SATURATED_LOAD);
    this.tiles.memory.show(usage.memory_bytes);
    this.tiles.rate.show(actors.rate);
    this.tiles.unread.show(actors.unread);
    this.tiles.total.show(counts.actors);
    this.tiles.failures.show(counts.failures, counts.failures > 0);
    this.tiles.deadLetters.show(counts.dead_letters, counts.dead_letters > 0);
  }
}

class Tile {
  constructor(title, format) {
    this.format = format; // It turns a value into text.
    this.values = []; // The values in the chart, with the newest last.
    this.number = h("span", { class: "value" }, "–");
    this.line = svg("polyline", { class: "line" });
    this.area = svg("polygon", { class: "area" });
    const box = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" };
    const chart = svg("svg", { ...box, "aria-hidden": "true" }, this.area, this.line);
    this.element = h(
      "div",
      { class: "tile" },
      h("span", { class: "title" }, title),
      this.number,
      chart,
    );
  }

  show(value, notable = false) {
    this.number.textContent = this.format(value);
    this.element.classList.toggle("notable", notable);
    this.values.push(value);
    if (this.values.length > VALUES_MAX) this.values.shift();
    this.drawChart();
  }

  drawChart() {
    const lowest = Math.min(...this.values);
    const range = Math.max(...this.values) - lowest;
    const step = WIDTH / (VALUES_MAX - 1);
    const points = this.values.map((value, index) => {
      const share = range ? (value - lowest) / range : 0;
      const x = WIDTH - (this.values.length - 1 - index) * step;
      const y = HEIGHT - MARGIN - share * (HEIGHT - 2 * MARGIN);
      return `${x.toFixed(1)},${y.toFixed(1)}`;
    });
    this.line.setAttribute("points", points.join(" "));
    const [left] = points[0].split(",");
    this.area.setAttribute("points", `${left},${HEIGHT} ${points.join(" ")} ${WIDTH},${HEIGHT}`);
  }
}
