// The dialog that draws the states which can follow the shown one, grouped by some of their fields.

const GRAPH_FIELDS = 'role leads ballot promised follows decided stored applied first log chosen'.split(' ');
const GRAPH_HINT =
  'Point at a box to see its steps. Click it to go there. ' +
  'Most fields have an item for each node. Bold items differ from the top box.';

/** Whether the server is working on a graph. It gets one request at a time. */
let isGraphAsked = false;

function prepareGraph() {
  const box = (field) =>
    make('label', {}, make('input', {type: 'checkbox', value: field, checked: field === 'role'}), ` ${field}`);
  if (!$('graph-fields').children.length) fill($('graph-fields'), GRAPH_FIELDS.map(box));
  $('graph-fields').querySelector('input').focus();
  askForGraph();
}

function graphQuery() {
  const ticked = [...$('graph-fields').querySelectorAll(':checked')].map(({value}) => value);
  return {steps: links(at).join('/'), fields: [...ticked, $('projection').value.trim()].filter(Boolean).join(';')};
}

async function askForGraph() {
  const query = graphQuery();
  fill($('drawing'));
  fill($('exits'));
  if (!query.fields) return report('graph-status', 'Tick a field, or enter an expression.');
  report('graph-status', 'The checker is searching…');
  if (isGraphAsked) return;
  isGraphAsked = true;
  const graph = await answerTo('walk/graph', query);
  isGraphAsked = false;
  if (!$('graph').open) return;
  if (JSON.stringify(query) !== JSON.stringify(graphQuery())) return askForGraph();
  if (graph.error) return report('graph-status', graph.error, true);
  const boxes = `${counted(graph.vertices.length, 'box', 'boxes')} by ${graph.fields.join('; ')}`;
  const extent = `${counted(graph.states, 'state')}, in ${boxes}. The top box has ${origin()}.`;
  const warning = 'Incomplete: the search stopped at its limit, so boxes and arrows may be missing.';
  fill($('graph-status'), graph.complete ? `Complete: ${extent}` : [make('b', {class: 'why'}, warning), ` ${extent}`]);
  drawGraph(graph);
}

/** The items of a text such as `[a, [b, c]]`, and what stands between them. */
function itemsOf(text) {
  return text.startsWith('[') ? ['[', ...text.slice(1, -1).split(/(\[[^\]]*\]|, )/).filter(Boolean), ']'] : [text];
}

/** The lines of a box. What differs from the box `start` is bold. */
function vertexLabel({label}, start) {
  return label.map((text, field) => {
    const usual = itemsOf(start.label[field]);
    const marked = (item, place) => (item === usual[place] || /^(, |\])$/.test(item) ? item : make('b', {}, item));
    return make('span', {}, itemsOf(text).map(marked));
  });
}

/** Highlights the arrows of one vertex and lists its steps, or those of none if `index` is -1. */
function pointAt({vertices, edges}, index) {
  const arrows = $('drawing').querySelectorAll('.edge');
  const boxes = $('drawing').querySelectorAll('.vertex');
  edges.forEach(({from, to}, number) => {
    arrows[number].classList.toggle('out', from === index);
    arrows[number].classList.toggle('in', to === index);
  });
  const exits = edges.filter(({from}) => from === index);
  boxes.forEach((box, number) => box.classList.toggle('next', exits.some(({to}) => to === number)));
  $('drawing').classList.toggle('pointed', index >= 0);
  if (index < 0) return fill($('exits'), make('p', {class: 'hint'}, GRAPH_HINT));
  const {states, distance} = vertices[index];
  const steps = [...new Set(exits.map(({example}) => example))].join('; ');
  fill(
    $('exits'),
    make('b', {}, `${counted(states, 'state')}, the nearest after ${counted(distance, 'step')}. `),
    steps ? `Steps that lead to other boxes: ${steps}` : 'The search found no step to another box.',
  );
}

function drawGraph(graph) {
  const {vertices, edges, fields} = graph;
  const boxes = vertices.map((vertex, index) => {
    const [point, leave] = [index, -1].map((which) => () => pointAt(graph, which));
    const onclick = () => {
      $('graph').close();
      branch(split(vertex.steps));
    };
    const name = fields.map((field, place) => `${field}: ${vertex.label[place]}`).join('\n');
    const events = {onclick, onmouseenter: point, onfocus: point, onmouseleave: leave, onblur: leave};
    const attributes = {class: 'vertex', title: name, 'aria-label': name, ...events};
    return make('button', attributes, vertexLabel(vertex, vertices[0]));
  });
  const sheet = make('div', {class: 'sheet'}, boxes);
  const ruler = make('div', {class: 'ruler'});
  fill($('drawing'), ruler, sheet);

  const distances = [...new Set(vertices.map(({distance}) => distance))].sort((a, b) => a - b);
  const layerOf = (index) => distances.indexOf(vertices[index].distance);
  const sizes = boxes.map((box, index) => ({layer: layerOf(index), width: box.offsetWidth}));
  const boxHeight = Math.max(...boxes.map((box) => box.offsetHeight));
  const {corners, paths, tops, width, height} = layOut(sizes, edges, boxHeight);
  corners.forEach(({left, top}, index) => {
    boxes[index].style.cssText = `left: ${left}px; top: ${top}px; height: ${boxHeight}px`;
  });
  const mark = (distance, layer) =>
    make('small', {style: `top: ${tops[layer] + boxHeight / 2}px`}, distance ? counted(distance, 'step') : 'here');
  ruler.append(...distances.map(mark));
  const head = draw(
    'marker',
    {id: 'edge-head', orient: 'auto', markerUnits: 'userSpaceOnUse', overflow: 'visible'},
    draw('path', {d: 'M7,0 L-1,4 v-8 z', fill: 'context-stroke'}),
  );
  const edge = ({from, to, example}, number) => {
    const attributes = {class: classes('edge', layerOf(to) <= layerOf(from) && 'back'), d: paths[number]};
    return draw('path', attributes, draw('title', {}, example));
  };
  sheet.prepend(draw('svg', {width, height}, head, edges.map(edge)));
  ruler.style.height = `${height}px`;
  pointAt(graph, -1);
  boxes[0].scrollIntoView({block: 'end', inline: 'center'});
}
