// Measures the Explorer's page for browser.py. Returns a line for each flaw of the layout.

/** The part of a box that the panels around `element` leave visible; null if there is none. */
function visible(element, {left, top, right, bottom}) {
  for (let around = element; around !== document.body; around = around.parentElement) {
    if (getComputedStyle(around).overflowX === 'visible') continue;
    const box = around.getBoundingClientRect();
    [left, top] = [Math.max(left, box.left), Math.max(top, box.top)];
    [right, bottom] = [Math.min(right, box.right), Math.min(bottom, box.bottom)];
  }
  // The graph scrolls beneath its ruler.
  if (element.closest('.sheet')) left = Math.max(left, document.querySelector('.ruler').getBoundingClientRect().right);
  // The slots of the log scroll beneath its first two columns.
  if (element.closest('#log tr > :nth-child(n+3)')) {
    left = Math.max(left, document.querySelector('#log th:nth-child(2)').getBoundingClientRect().right);
  }
  return left < right && top < bottom ? {left, top, right, bottom} : null;
}

const flaws = new Set();
const labels = [];
// An open dialog covers the page.
const front = document.querySelector('dialog[open]') ?? document.body;
const texts = document.createTreeWalker(front, NodeFilter.SHOW_TEXT);
while (texts.nextNode()) {
  const {parentElement: element, data: text} = texts.currentNode;
  if (!text.trim() || !element.checkVisibility() || element.closest('#tip, #marks')) continue;
  const range = document.createRange();
  range.selectNode(texts.currentNode);
  for (const line of range.getClientRects()) {
    const box = visible(element, line);
    if (box) labels.push({...box, text, node: texts.currentNode});
    const panel = element.closest('section, dialog')?.getBoundingClientRect() ?? {left: 0, right: innerWidth};
    const isOutside = line.left < panel.left || line.right > panel.right;
    if (isOutside && !element.closest('#log, #timeline li, #drawing')) flaws.add(`“${text}” leaves its panel`);
  }
}

for (const shape of front.querySelectorAll('.arrow, .head, .cross, .edge, .message:not([opacity="0"])')) {
  const matrix = shape.getScreenCTM();
  for (let length = 0; length <= shape.getTotalLength(); length += 3) {
    const {x, y} = shape.getPointAtLength(length).matrixTransform(matrix);
    const struck = labels.find(({left, top, right, bottom}) => left < x && x < right && top < y && y < bottom);
    if (struck && visible(shape.closest('div'), {left: x, top: y, right: x + 1, bottom: y + 1})) {
      flaws.add(`an arrow strikes “${struck.text}”`);
    }
  }
}

labels.forEach((one, index) => {
  for (const other of labels.slice(0, index)) {
    const wide = Math.min(one.right, other.right) - Math.max(one.left, other.left);
    const high = Math.min(one.bottom, other.bottom) - Math.max(one.top, other.top);
    // The box of a line is a little higher than its letters.
    if (one.node !== other.node && wide > 1 && high > 4) flaws.add(`“${one.text}” overlaps “${other.text}”`);
  }
});

const PANELS = 'html, header, footer, section, dialog, #steps, #sent, #top, #told, #side > div, #own-fields';
for (const panel of document.querySelectorAll(PANELS)) {
  if (panel.scrollWidth > panel.clientWidth + 1) flaws.add(`${panel.id || panel.tagName} is too wide`);
}
if (document.querySelector('main') && document.documentElement.scrollHeight > innerHeight) {
  flaws.add('the page is higher than the window');
}
return [...flaws];
