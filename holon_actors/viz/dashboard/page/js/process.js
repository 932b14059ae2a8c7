// Chooses the process that the Actors view shows, if the dashboard watches several.
//
// It is the one that `?process=NAME` names, or else the first. Choosing another reloads the page.

import { find } from "./dom.js";

const QUERY = new URLSearchParams(location.search);
const CHOSEN = QUERY.get("process") ?? "";
export const INITIAL_ACTOR = QUERY.get("actor"); // The path to select when the page has loaded.
export const PROCESS_QUERY = new URLSearchParams({ process: CHOSEN }).toString();

export function shownProcess(names) {
  return CHOSEN || names[0];
}

export function actorsHref(process, actor) {
  return `?${new URLSearchParams(actor ? { process, actor } : { process })}#/actors`;
}

// Puts the selected actor into the URL, so that a reload selects it again.
export function rememberActor(path) {
  const url = new URL(location.href);
  url.searchParams.set("actor", path);
  url.hash = "#/actors";
  history.replaceState(null, "", url);
}

// Updates the drop-down list. The chosen process stays in it even after it has exited.
export function showProcesses(names) {
  const select = find("process");
  const choices = CHOSEN && !names.includes(CHOSEN) ? [...names, CHOSEN] : names;
  find("processes").hidden = choices.length < 2;
  if ([...select.options].map((option) => option.value).join() === choices.join()) return;
  select.replaceChildren(...choices.map((name) => new Option(name, name, false, name === CHOSEN)));
  select.onchange = () => location.assign(actorsHref(select.value));
}
