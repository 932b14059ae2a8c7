// The dead letters of entities.

import { control } from "../control.js";
import { h } from "../dom.js";
import { href } from "../router.js";
import { block, pager, panel, when } from "../widgets.js";
import { Commands } from "./commands.js";
import { Live } from "./polled_region.js";
import { entityLink, jobLink, message, rowsOf } from "./elements.js";

export const title = "Dead letters";
export const routes = ["/store/dead-letters"];

const COLUMNS = ["Entity", "Failed", "Kind", "Message", ["Attempts", true], "Error"];

export function render(element, { after }) {
  const body = h("div");
  const commands = new Commands(() => live.start());
  const live = new Live(body, "letters", (data) => paint(data, after, commands)).start({ after });
  element.append(panel(title, null, commands.status, body));
  return () => live.stop();
}

function paint({ letters, next }, after, commands) {
  const rows = letters.map((each) => [
    entityLink(each.type, each.key),
    when(each.time),
    each.job === null ? each.kind : h("span", {}, `job of ${each.flow} `, jobLink(each.job)),
    message(`Message ${each.id}`, each),
    each.attempts,
    h(
      "details",
      { "data-key": each.id },
      h("summary", { class: "bad" }, each.error),
      block(`Traceback ${each.id}`, each.traceback),
    ),
    ...(control.allowed ? [commands.forLetter(each)] : []),
  ]);
  const to = (query) => href(["store", "dead-letters"], query);
  const columns = control.allowed ? [...COLUMNS, "Action"] : COLUMNS;
  return [
    rowsOf(title, columns, rows, `There are no ${after ? "more " : ""}dead letters.`),
    pager(after && to({}), next && to({ after: next }), ["First page", "Next"]),
  ];
}
