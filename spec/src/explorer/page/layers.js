// Lays out a directed graph in layers, from top to bottom. It knows nothing of states or elements.
//
// An edge never crosses a box. In each layer that it passes, it gets a narrow place of its own.
// Edges that leave one vertex in the same direction share these places.

const LAYER_GAP = 52;
const BOX_GAP = 18;
const PASSAGE_GAP = 7;
const SWEEPS = 12;

/** Moves each place of a layer as near to its `wish` as the order and the widths allow. */
function spread(layer) {
  // A block is a run of places that touch. It lies at the mean of their wishes.
  const blocks = [];
  let offset = 0;
  layer.forEach((place, index) => {
    const left = layer[index - 1];
    if (left) offset += (left.width + place.width) / 2 + (left.width && place.width ? BOX_GAP : PASSAGE_GAP);
    place.offset = offset;
    let block = {sum: place.wish - offset, places: [place]};
    const mean = ({sum, places}) => sum / places.length;
    while (blocks.length && mean(blocks.at(-1)) > mean(block)) {
      const before = blocks.pop();
      block = {sum: before.sum + block.sum, places: [...before.places, ...block.places]};
    }
    blocks.push(block);
  });
  for (const {sum, places} of blocks) places.forEach((place) => (place.x = sum / places.length + place.offset));
}

/** Pulls each place towards its neighbours, down and up in turn, which untangles most edges. */
function untangle(layers) {
  for (let sweep = 0; sweep <= SWEEPS; sweep += 1) {
    const isDown = sweep % 2 === 0;
    for (const layer of isDown ? layers : layers.toReversed()) {
      for (const place of layer) {
        const near = [...place.neighbours].filter((other) => other.layer === place.layer + (isDown ? -1 : 1));
        place.wish = near.length ? near.reduce((sum, {x}) => sum + x, 0) / near.length : place.x;
      }
      spread(layer.sort((a, b) => a.wish - b.wish));
    }
  }
}

/** The SVG path through these places. It ends upright, so that an arrow's head can follow it. */
function route(places, tops, height) {
  const [from, to] = [places[0], places.at(-1)];
  const isDown = to.layer >= from.layer;
  // Edges that go down use the middle of a box, and all others its sides.
  const x = (place) => place.x + (to.layer > from.layer ? 0 : place.width * (place === from ? 0.2 : 0.35));
  const edge = (place, isBottom) => tops[place.layer] + (isBottom ? height : 0);
  if (from.layer === to.layer) {
    const y = edge(from, true);
    return `M${x(from)},${y} C${x(from)},${y + LAYER_GAP * 0.7} ${x(to)},${y + LAYER_GAP * 0.7} ${x(to)},${y + 7}`;
  }
  const curves = places.slice(1).map((place, index) => {
    const [y1, y2] = [edge(places[index], isDown), edge(place, !isDown) + (place !== to ? 0 : isDown ? -7 : 7)];
    const middle = (y1 + y2) / 2;
    const [x1, x2] = [places[index], place].map(x);
    return `${index ? 'L' : 'M'}${x1},${y1} C${x1},${middle} ${x2},${middle} ${x2},${y2}`;
  });
  return curves.join(' ');
}

/**
 * Places `boxes`, each with its `layer` and `width`, and all of this `height`. Returns the corner of
 * each box, the SVG path of each of the `edges`, the top of each layer, and the size of it all.
 */
function layOut(boxes, edges, height) {
  const layers = [];
  const add = (layer, width) => {
    const place = {layer, width, x: 0, neighbours: new Set()};
    (layers[layer] ??= []).push(place);
    return place;
  };
  const vertices = boxes.map(({layer, width}) => add(layer, width));
  const passages = new Map();
  const ways = edges.map(({from, to}) => {
    const [start, end] = [vertices[from], vertices[to]];
    const direction = Math.sign(end.layer - start.layer);
    const way = [start];
    for (let layer = start.layer + direction; layer !== end.layer; layer += direction) {
      const key = `${from} ${layer}`;
      if (!passages.has(key)) passages.set(key, add(layer, 0));
      way.push(passages.get(key));
    }
    way.push(end);
    way.slice(1).forEach((place, index) => {
      place.neighbours.add(way[index]);
      way[index].neighbours.add(place);
    });
    return way;
  });
  untangle(layers);
  const all = layers.flat();
  const left = Math.min(...all.map(({x, width}) => x - width / 2)) - BOX_GAP;
  all.forEach((place) => (place.x -= left));
  const tops = layers.map((_, layer) => BOX_GAP + layer * (height + LAYER_GAP));
  return {
    corners: vertices.map(({x, width, layer}) => ({left: x - width / 2, top: tops[layer]})),
    paths: ways.map((way) => route(way, tops, height)),
    tops,
    width: Math.max(...all.map(({x, width}) => x + width / 2)) + BOX_GAP,
    height: tops.at(-1) + height + LAYER_GAP,
  };
}
