// Shows a panel for each `StoredDict` of a key, in which the user searches and pages its entries.

import { control } from "../control.js";
import { h } from "../dom.js";
import { plural } from "../format.js";
import { button } from "../store/commands.js";
import { jsonValue, searchField, storeTable } from "../store/elements.js";
import { PolledRegion } from "../store/polled_region.js";
import { panel, quiet } from "../widgets.js";

const POLL_S = 2;
const SEARCH_POLL_S = 60; // A search may read all entries.

export class Entries {
  constructor(container, { name, key }) {
    this.container = container;
    this.query = { type: name, key };
    this.panels = new Map(); // By field: its `element`, the element for its `size`, its `region`.
  }

  // `sizes` has the number of entries by field. A panel stays, so that its search field does.
  show(sizes) {
    for (const [field, { element, region }] of this.panels) {
      if (Object.hasOwn(sizes, field)) continue;
      region.stop();
      element.remove();
      this.panels.delete(field);
    }
    for (const [field, size] of Object.entries(sizes)) {
      if (!this.panels.has(field)) this.panels.set(field, this.appendPanel(field));
      this.panels.get(field).size.textContent = `(${plural(size, "entry", "entries")})`;
    }
  }

  appendPanel(field) {
    const body = h("div");
    const size = h("span");
    const pollSeconds = () => (region.query.find ? SEARCH_POLL_S : POLL_S);
    const region = new PolledRegion(body, "entries", (page) => content(page, region), pollSeconds);
    const search = (find) => region.start({ ...this.query, field, find });
    const tools = control.allowed ? searchField(`Key in ${field} contains`, "", search) : null;
    const element = panel([field, " ", size], tools, body);
    this.container.append(element);
    if (control.allowed) search("");
    else body.append(quiet("Entries are shown only with control rights."));
    return { element, size, region };
  }

  stop() {
    this.show({});
  }
}

function content({ entries, next }, region) {
  const { field, find, after = null } = region.query;
  const rows = entries.map(({ number, key, value }) => [
    jsonValue(`Key ${number} of ${field}`, key),
    jsonValue(`Value ${number} of ${field}`, value),
  ]);
  const turnTo = (number) => () => region.start({ ...region.query, after: number });
  const nextText = find ? "Continue the search" : "Next";
  const buttons = [
    after === null ? null : button("First page", field, turnTo(null)),
    next === null ? null : button(nextText, next, turnTo(next)),
  ];
  let emptyText = "None.";
  if (find) emptyText = next === null ? "No key matches." : "No key matches so far.";
  const table = storeTable(`Entries of ${field}`, ["Key", "Value"], rows, emptyText);
  return [table, h("p", { class: "pager" }, buttons)];
}
