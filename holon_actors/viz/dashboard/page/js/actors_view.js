// The view of one actor system. Its elements are in index.html, and main.js keeps them up to date.

import { find } from "./dom.js";

export const title = "Actors";
export const routes = ["/actors"];

export function isAvailable(facts) {
  return facts.system;
}

// `section` is the ID of the element to which an alert leads.
export function render(element, { section }) {
  find("system").hidden = false;
  find("view").hidden = true;
  // The router scrolls to the top after this function.
  if (section) setTimeout(() => find(section)?.scrollIntoView());
  return () => {
    find("system").hidden = true;
    find("view").hidden = false;
  };
}
