// Makes elements. Data only ever becomes text nodes and values of attributes.

export const $ = (id) => document.getElementById(id);
const parts = (inside) => inside.flat(3).filter((part) => part != null && part !== false);

function dress(made, attributes, inside) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) made[name] = value;
    else if (value != null && value !== false) made.setAttribute(name, value);
  }
  made.append(...parts(inside));
  return made;
}
export const make = (kind, attributes = {}, ...inside) => dress(document.createElement(kind), attributes, inside);
export const draw = (kind, attributes = {}, ...inside) =>
  dress(document.createElementNS('http://www.w3.org/2000/svg', kind), attributes, inside);
export const fill = (place, ...inside) => place.replaceChildren(...parts(inside));

/** `fill` for content without handlers. It keeps what is the same, with its focus and selection. */
export function update(place, ...inside) {
  const wanted = [...make('div', {}, ...inside).childNodes];
  if (wanted.length !== place.childNodes.length) return fill(place, wanted);
  wanted.forEach((node, index) => {
    const old = place.childNodes[index];
    if (!old.cloneNode().isEqualNode(node.cloneNode())) old.replaceWith(node);
    else if (!old.isEqualNode(node)) update(old, ...node.childNodes);
  });
}

export const table = (names, rows) => make('table', {},
  make('tr', {}, names.map((name) => make('th', {}, name))),
  rows.map((cells) => make('tr', {}, cells.map((cell) => make('td', {}, cell)))));
export const list = (items) => make('ul', {}, items.map((item) => make('li', {}, item)));
export const soft = (...inside) => make('span', {class: 'soft'}, ...inside);
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const failure = (error) => make('p', {class: 'critical', role: 'alert'}, error.message);
export const tone = (node) => `tone${node % 6}`;

export const number = (value) => value.toLocaleString('en', {maximumFractionDigits: value < 10 ? 1 : 0});
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;
export function duration(ms) {
  const units = [[864e5, 'd'], [36e5, 'h'], [6e4, 'min'], [1e3, 's']];
  const [size, unit] = units.find(([size]) => ms >= 2 * size) ?? [];
  return size ? `${Math.floor(ms / size)} ${unit}` : `${number(ms)} ms`;
}

/** The address of a view. Empty parameters are left out. */
export const href = (view, parameters) =>
  `#${view}?${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;
