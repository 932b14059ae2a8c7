// The view of one actor system. Its elements are in index.html, and main.js keeps them up to date.

import { find } from "./dom.js";

export const title = "Actors";
export const routes = ["/actors"];

export function isAvailable(facts) {
  return facts.system;
}

export function render() {
  find("system").hidden = false;
  find("view").hidden = true;
  return () => {
    find("system").hidden = true;
    find("view").hidden = false;
  };
}
