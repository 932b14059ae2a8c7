// Which process the actors are shown of, if there are several: `?process=NAME`, or the first.

import { find } from "./dom.js";

const CHOSEN = new URLSearchParams(location.search).get("process") ?? "";
export const PROCESS = new URLSearchParams({ process: CHOSEN }).toString();

export function showProcesses(names) {
  const select = find("process");
  const all = CHOSEN && !names.includes(CHOSEN) ? [...names, CHOSEN] : names;
  find("processes").hidden = all.length < 2;
  if ([...select.options].map((option) => option.value).join() === all.join()) return;
  select.replaceChildren(...all.map((name) => new Option(name, name, false, name === CHOSEN)));
  select.onchange = () =>
    location.assign(`?${new URLSearchParams({ process: select.value })}#/actors`);
}
