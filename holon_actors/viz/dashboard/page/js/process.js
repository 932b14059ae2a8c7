// Which process the actors are shown of, if there are several: `?process=NAME`, or the first.

import { find } from "./dom.js";

const QUERY = new URLSearchParams(location.search);
const CHOSEN = QUERY.get("process") ?? "";
export const ACTOR = QUERY.get("actor"); // the path to select when the page has loaded
export const PROCESS = new URLSearchParams({ process: CHOSEN }).toString();

export function shownProcess(names) {
  return CHOSEN || names[0];
}

export function actorsHref(process, actor) {
  return `?${new URLSearchParams(actor ? { process, actor } : { process })}#/actors`;
}

export function showProcesses(names) {
  const select = find("process");
  const all = CHOSEN && !names.includes(CHOSEN) ? [...names, CHOSEN] : names;
  find("processes").hidden = all.length < 2;
  if ([...select.options].map((option) => option.value).join() === all.join()) return;
  select.replaceChildren(...all.map((name) => new Option(name, name, false, name === CHOSEN)));
  select.onchange = () => location.assign(actorsHref(select.value));
}
