// Makes elements. Text from the data only ever becomes text nodes and values of attributes.

const $ = (id) => document.getElementById(id);

function dress(made, attributes, inside) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) made[name] = value;
    else if (value != null && value !== false) made.setAttribute(name, value === true ? '' : value);
  }
  made.append(...inside.flat(2).filter((part) => part != null && part !== false));
  return made;
}
const make = (kind, attributes = {}, ...inside) => dress(document.createElement(kind), attributes, inside);
const draw = (kind, attributes = {}, ...inside) =>
  dress(document.createElementNS('http://www.w3.org/2000/svg', kind), attributes, inside);
const classes = (...names) => names.filter(Boolean).join(' ');
const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Replaces the content of a panel. If it had the focus, the corresponding new element gets it. */
function fill(place, ...content) {
  const old = document.activeElement;
  const hadFocus = old !== place && place.contains(old);
  place.replaceChildren(...content.flat(2).filter(Boolean));
  if (!hadFocus) return;
  const stops = [...place.querySelectorAll('button:enabled, [tabindex="0"]')];
  const withKey = (key) => stops.find((stop) => stop.dataset.key === key);
  const next = withKey(old.dataset.key) ?? withKey('step') ?? stops[0] ?? $('steps');
  next.focus({preventScroll: place === $('steps')});
}

/** An arrow with its head. It ends `short` pixels before its target. */
function arrow([x1, y1], [x2, y2], short = 0, size = 8) {
  const angle = Math.atan2(y2 - y1, x2 - x1);
  const before = (length) => [x2 - length * Math.cos(angle), y2 - length * Math.sin(angle)];
  const transform = `translate(${before(short)}) rotate(${(angle * 180) / Math.PI})`;
  return [
    draw('path', {class: 'arrow', d: `M${x1},${y1} L${before(short + size - 1)}`}),
    draw('path', {class: 'head', d: `M0,0 L${-size},${size * 0.45} v${-size * 0.9} z`, transform}),
  ];
}

/** The arrow of an ignored message. It ends in a cross, `short` pixels before its target. */
function crossedArrow([x1, y1], [x2, y2], short, size = 4.5) {
  const angle = Math.atan2(y2 - y1, x2 - x1);
  const [x, y] = [x2 - short * Math.cos(angle), y2 - short * Math.sin(angle)];
  const cross = `M${x - size},${y - size} l${2 * size},${2 * size} m0,${-2 * size} l${-2 * size},${2 * size}`;
  return [draw('path', {class: 'arrow', d: `M${x1},${y1} L${x},${y}`}), draw('path', {class: 'cross', d: cross})];
}

/** Shows the `data-tip` of the element that is under the pointer or has the focus. */
function showTip({target, type}) {
  const owner = target.closest?.('[data-tip]');
  const tip = $('tip');
  document.querySelector('[aria-describedby=tip]')?.removeAttribute('aria-describedby');
  tip.hidden = !owner || (type === 'focusin' && !target.matches(':focus-visible'));
  if (tip.hidden) return;
  owner.setAttribute('aria-describedby', 'tip');
  tip.textContent = owner.dataset.tip;
  tip.style.left = '0';
  const {left, top, bottom} = owner.getBoundingClientRect();
  const isBelow = bottom + tip.offsetHeight + 12 < innerHeight;
  tip.style.left = `${Math.max(4, Math.min(left, innerWidth - tip.offsetWidth - 8))}px`;
  tip.style.top = `${isBelow ? bottom + 6 : Math.max(4, top - tip.offsetHeight - 6)}px`;
}
const hideTip = () => showTip({target: document});
