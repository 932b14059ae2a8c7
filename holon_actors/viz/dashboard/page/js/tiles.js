// The numbers at the top, each with its course over the last minutes.

import { h, svg } from "./dom.js";
import { bytes, compact, count, rate } from "./format.js";

const KEPT = 90;
const WIDTH = 120;
const HEIGHT = 32;

export class Tiles {
  constructor(container) {
    this.tiles = {
      rate: new Tile("Messages", rate),
      unread: new Tile("Unread", compact),
      total: new Tile("Actors", count),
      failures: new Tile("Actor failures", count),
      dead_letters: new Tile("Dead letters", count),
      processor: new Tile("CPU", (share) => `${Math.round(100 * share)} %`),
      memory: new Tile("Memory", bytes),
    };
    container.append(...Object.values(this.tiles).map((tile) => tile.element));
  }

  show(actors, { counts, usage }) {
    // The event loop has one core, so 100 % is all that it can do.
    this.tiles.processor.show(actors.processor, actors.processor > 0.95);
    this.tiles.memory.show(usage.memory_bytes);
    this.tiles.rate.show(actors.rate);
    this.tiles.unread.show(actors.unread);
    this.tiles.total.show(counts.actors);
    this.tiles.failures.show(counts.failures, counts.failures > 0);
    this.tiles.dead_letters.show(counts.dead_letters, counts.dead_letters > 0);
  }
}

class Tile {
  constructor(title, words) {
    this.words = words;
    this.values = [];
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
    this.number.textContent = this.words(value);
    this.element.classList.toggle("notable", notable);
    this.values.push(value);
    if (this.values.length > KEPT) this.values.shift();
    const low = Math.min(...this.values);
    const span = Math.max(...this.values) - low;
    const points = this.values.map((each, index) => {
      const x = WIDTH - (this.values.length - 1 - index) * (WIDTH / (KEPT - 1));
      const y = span ? HEIGHT - 2 - ((each - low) / span) * (HEIGHT - 4) : HEIGHT - 2;
      return `${x.toFixed(1)},${y.toFixed(1)}`;
    });
    this.line.setAttribute("points", points.join(" "));
    const left = points[0].split(",")[0];
    this.area.setAttribute("points", `${left},${HEIGHT} ${points.join(" ")} ${WIDTH},${HEIGHT}`);
  }
}
