// Makes elements. Text of users is always set as text, never as markup.

const SVG = "http://www.w3.org/2000/svg";

export function find(id) {
  return document.getElementById(id);
}

// h("td", { class: "number", title: "..." }, "12", element, null)
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS(SVG, tag), attributes, children);
}

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "style") setStyles(element, value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

// The policy of the page allows no style attributes, but properties may be set one by one.
function setStyles(element, styles) {
  for (const [name, value] of Object.entries(styles)) element.style.setProperty(name, value);
}

// A click is lost if its element is replaced while the button is down. So that waits.
let pressed = null;
const waiting = new Map(); // the next children, by container

function release() {
  pressed = null;
  const due = [...waiting];
  waiting.clear();
  for (const [container, children] of due) fill(container, ...children);
}

document.addEventListener("pointerdown", (event) => {
  if (event.button === 0) pressed = event;
});
for (const name of ["pointerup", "pointercancel", "pointermove"]) {
  document.addEventListener(name, ({ buttons }) => {
    const ended = pressed;
    if (ended && !buttons) setTimeout(() => pressed === ended && release()); // after the click
  });
}

// Replaces the content of a container. An element with the same data-key as before keeps the focus
// and its scroll position.
export function fill(container, ...children) {
  waiting.delete(container);
  if (pressed && container.contains(pressed.target)) {
    waiting.set(container, children);
    return;
  }
  const active = document.activeElement;
  const key = container.contains(active) ? active.dataset.key : undefined;
  const keyed = () => [...container.querySelectorAll("[data-key]")];
  const scrolled = keyed().filter((each) => each.scrollLeft || each.scrollTop);
  const places = new Map(scrolled.map((each) => [each.dataset.key, placeOf(each)]));
  container.replaceChildren(...children.flat().filter((child) => child !== null));
  for (const each of keyed()) {
    if (each.dataset.key === key) each.focus({ preventScroll: true });
    if (places.has(each.dataset.key)) each.scrollTo(places.get(each.dataset.key));
  }
}

function placeOf({ scrollLeft, scrollTop }) {
  return { left: scrollLeft, top: scrollTop };
}
