// Makes elements. Data only ever becomes text nodes and values of attributes.

export const $ = (id) => document.getElementById(id);
/** Characters that are not seen, or that change the direction of the text around them. */
const HIDDEN = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const visible = (text) => text.replace(HIDDEN, (char) => `\\u{${char.codePointAt(0).toString(16)}}`);
const parts = (inside) => inside.flat(Infinity).filter((part) => part != null && part !== false)
  .map((part) => (typeof part === 'string' ? visible(part) : part));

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

/** On a narrow screen, a table of the `kind` cards shows each row as a block with labels. */
export const table = (names, rows, kind) => make('table', {class: kind},
  make('tr', {}, names.map((name) => make('th', {}, name))),
  rows.map((cells) => make('tr', {}, cells.map((cell, index) => make('td', {'data-name': names[index]}, cell)))));
export const list = (items) => make('ul', {}, items.map((item) => make('li', {}, item)));
export const soft = (...inside) => make('span', {class: 'soft'}, ...inside);
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const failure = (error) => make('p', {class: 'failure', role: 'alert'}, error.message);

export const number = (value) => value.toLocaleString('en', {maximumFractionDigits: value < 10 ? 1 : 0});
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;
export function size(bytes) {
  const power = Math.min(3, Math.floor(Math.log2(bytes || 1) / 10));
  return `${number(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB'][power]}`;
}
/** As etcdctl prints it. */
export function leaseName(id) {
  const digits = BigInt(id).toString(16);
  return digits[0] === '-' ? `-${digits.slice(1).padStart(15, '0')}` : digits.padStart(16, '0');
}
export function duration(ms) {
  const units = [[864e5, 'd'], [36e5, 'h'], [6e4, 'min'], [1e3, 's']];
  const [size, unit] = units.find(([size]) => ms >= 2 * size) ?? [];
  return size ? `${Math.floor(ms / size)} ${unit}` : `${number(ms)} ms`;
}

/** A link to each folder of `prefix`. `to` gives its address, and `shown` its text. */
export const trail = (prefix, to, shown) => [make('a', {href: to('')}, 'All keys'),
  [...prefix.matchAll(/[^/]*\/|[^/]+/g)].map(({0: step, index}) =>
    [' › ', make('a', {href: to(prefix.slice(0, index) + step)}, shown(step, 60))])];

/** The address of a view. Empty parameters are left out. */
export const href = (view, parameters) =>
  `#${view}?${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;
