// The picture of the cluster in the shown state: the nodes in a ring, their logs, and a legend.

const RADIUS = 19;
const SLOTS_MAX = 24;
const MEMBERS = {voter: 'voter', learner: 'learner', none: 'no member'};

const isLeading = (one) => one.role === 'leads';
const roleOf = (one) => classes(one.role, one.ballot);
const differs = (old, cell) => ['value', 'ballot', 'decided'].some((field) => old?.[field] !== cell[field]);
/** The nodes of the shown state, each with its index. */
const nodesNow = () => data.moments[at].nodes.map((one, index) => ({...one, index}));

/** The values that are chosen in a state, by slot. */
function chosenIn(number) {
  const {chosen = [], nodes} = data.moments[number];
  if (!data.trace) return new Map(chosen.map(({slot, values}) => [slot, values]));
  const cells = nodes.flatMap((one) => one.log ?? []).filter((cell) => cell.chosenSince <= first() + number);
  return new Map(cells.map(({slot, value}) => [slot, [value]]));
}

/** The messages that can arrive. In a script or a trace, these are those that arrive later. */
function inFlight() {
  if (data.moments[at].actions) return choices().filter((action) => action.does && 'src' in action);
  const later = senders().flatMap((sent, number) => (sent && sent <= at && number > at ? [data.moments[number]] : []));
  return later.map(({step}) => ({src: indexOf(step.src), dst: indexOf(step.dst), label: step.label}));
}

/** What the `accept` messages among these labels propose, once for each slot. */
function proposalsIn(labels) {
  const found = [...new Set(labels)].map((label) => /^accept\(([\d.]+), (?:slot (\d+), )?(.+)\)$/.exec(label));
  return found.filter(Boolean).map(([, ballot, slot = 0, value]) => ({ballot, slot: Number(slot), value}));
}

function choose(index) {
  node = index;
  $('state').open = true;
  showState();
}

/** The centres of the nodes, on an ellipse: the replicas above, and the clients closer together. */
function ringOf(nodes, width) {
  const isLow = innerHeight < 860 || Boolean(data.timeline);
  const [wide, high] = [Math.max(50, Math.min(width / 2 - 104, 140)), isLow && nodes.length < 7 ? 54 : 80];
  const shares = nodes.map(({index}) => (isClient(index) ? 1.6 : 2));
  const sum = (all) => all.reduce((total, share) => total + share, 0);
  const replicas = sum(shares.filter((share) => share === 2));
  const places = shares.map((share, index) => {
    const angle = (2 * Math.PI * (sum(shares.slice(0, index)) + share / 2 - replicas / 2)) / sum(shares);
    return [Math.round(wide * Math.sin(angle)), Math.round(-high * Math.cos(angle))];
  });
  // The clients go from left to right, as the replicas do.
  const ofClients = places.filter((_, index) => isClient(index));
  return places.map((place, index) => (isClient(index) ? ofClients.pop() : place));
}

/** A point on the way of a message, and its direction. A node's own messages lie inwards of it. */
function along(places, src, dst, distance, aside = 0) {
  const [[x1, y1], [x2, y2]] = [places[src], src === dst ? [0, 0] : places[dst]];
  const length = Math.hypot(x2 - x1, y2 - y1) || 1;
  const [dx, dy] = [(x2 - x1) / length, (y2 - y1) / length];
  const far = Math.min(distance, length - (src === dst ? 0 : RADIUS + 6));
  return [x1 + dx * far - dy * aside, y1 + dy * far + dx * aside, Math.atan2(dy, dx) + (src === dst ? Math.PI : 0)];
}

/** A node with its caption. The caption lies outside the ring, where no message passes. */
function ringNode(one, [x, y]) {
  const name = data.about.nodes[one.index];
  const state = isClient(one.index) ? '' : roleOf(one).replace('asks for pre-votes', 'pre-vote');
  const isBelow = isClient(one.index) && y > 0;
  const anchor = isBelow
    ? {x, 'text-anchor': 'middle'}
    : {x: x + (x < 0 ? -1 : 1) * (RADIUS + 8), 'text-anchor': x < 0 ? 'end' : 'start'};
  const top = y + (isBelow ? 23 : y < 0 ? -22 : y > 0 ? 16 : -3);
  const is = classes(
    isLeading(one) && 'leads',
    one.role === 'down' && 'down',
    one.member,
    isClient(one.index) && 'client',
  );
  return draw(
    'g',
    {class: is, style: toned(tone(one.index)), role: 'button', onclick: () => choose(one.index)},
    one.index === actorOf(at) && draw('circle', {class: 'halo', cx: x, cy: y, r: RADIUS + 6}),
    isClient(one.index)
      ? draw('rect', {class: 'body', x: x - 15, y: y - 15, width: 30, height: 30, rx: 6})
      : draw('circle', {class: 'body', cx: x, cy: y, r: RADIUS - 1}),
    draw('text', {class: 'number', x, y: y + 6, 'text-anchor': 'middle'}, /\d+$/.exec(name)?.[0] ?? capital(name)[0]),
    draw('text', {...anchor, class: 'name', y: top + (state ? 0 : 7)}, name),
    draw('text', {...anchor, y: top + 15}, state),
  );
}

/** The messages of the step, and those in flight. If `isMoving`, they travel to their places. */
function ringMessages(places, isMoving) {
  const {step, meets = []} = data.moments[at];
  const names = data.about.nodes;
  const pose = (...way) => {
    const [x, y, angle] = along(places, ...way);
    return `translate(${x}px, ${y}px) rotate(${angle}rad)`;
  };
  const dart = (label, attributes) =>
    draw('path', {class: 'message', d: 'M8,0 L-7,7 L-4,0 L-7,-7 z', style: toned(toneOfLabel(label)), ...attributes});
  const fly = (element, frames, delay) =>
    isMoving && element.animate(frames, {duration: 450, delay, easing: 'ease-in-out', fill: 'backwards'});
  const line = (src, dst, colour) =>
    draw('g', {style: toned(colour)}, arrow(along(places, src, dst, RADIUS + 2), places[dst], RADIUS + 3, 11));

  const drawn = meets.filter(({src, dst}) => src !== dst).map(({src, dst}) => line(src, dst, tone(src)));
  const [from, actor] = [names.indexOf(step?.src), actorOf(at)];
  if (from >= 0 && actor >= 0 && from !== actor) {
    const arriving = dart(step.label, {opacity: 0});
    drawn.push(line(from, actor, toneOfLabel(step.label)), arriving);
    fly(
      arriving,
      [RADIUS, Infinity].map((far) => ({transform: pose(from, actor, far), opacity: 1})),
      0,
    );
  }
  for (const messages of alike(ignoredAt(at), 'src', 'dst')) {
    const [{src, dst, label}] = messages;
    const tip = messages.map(ignoring).join('\n');
    const ends = src === dst ? [RADIUS + 30, RADIUS + 12] : [RADIUS + 2, Infinity];
    const [begin, end] = ends.map((far) => along(places, src, dst, far, src === dst ? -22 : 9));
    const attributes = {class: 'ignored', style: toned(toneOfLabel(label)), 'data-tip': tip};
    drawn.push(draw('g', attributes, crossedArrow(begin, end, src === dst ? 0 : 5, 6)));
  }
  const queued = new Map();
  for (const {src, dst, label, link} of inFlight().filter(({src, dst}) => places[src] && places[dst])) {
    const before = queued.get(`${src}>${dst}`) ?? 0;
    queued.set(`${src}>${dst}`, before + 1);
    const canTake = Boolean(link) && !given;
    const tip = `${names[src]} → ${names[dst]}: ${label}${canTake ? '\nClick, and it arrives.' : ''}`;
    const message = dart(label, {'data-tip': tip, role: canTake && 'button', onclick: () => canTake && take(link)});
    const isNew = src === actor && step.sends.some(([to, sent]) => to === names[dst] && sent === label);
    const way = src === dst ? [RADIUS + 10, 11 * ((before % 3) - 1)] : [RADIUS + 22 + 10 * Math.min(before, 5), 9];
    message.style.transform = `${pose(src, dst, ...way)} scale(${isNew ? 1.1 : 0.75})`;
    message.classList.toggle('older', !isNew);
    drawn.push(message);
    if (isNew) {
      fly(message, [{transform: pose(src, dst, 0), opacity: 0}, {}], from >= 0 ? 400 : 0);
    }
  }
  return drawn;
}

function showRing(isMoving) {
  const nodes = nodesNow();
  const width = $('ring').clientWidth;
  const places = ringOf(nodes, width);
  const replicas = places.filter((_, index) => !isClient(index));
  const wires = replicas.flatMap(([x1, y1], index) =>
    replicas.slice(0, index).map(([x2, y2]) => draw('line', {class: 'wire', x1, y1, x2, y2})),
  );
  const extent = (sign) => Math.max(...places.map(([, y]) => y * sign)) + 35;
  const height = extent(-1) + extent(1);
  const frame = {width, height, viewBox: `${-width / 2} ${-extent(-1)} ${width} ${height}`};
  const bodies = nodes.map((one) => ringNode(one, places[one.index]));
  fill($('ring'), draw('svg', frame, wires, bodies, ringMessages(places, isMoving)));
}

/** A value in a cell of the log. It gets two lines; the cell's tip has all of it. */
function valueIn(value) {
  const text = value.replace(/ as s\d+\.\d+#\d+/g, '');
  return make('span', {class: text.length <= 5 && text !== 'no-op' && 'short'}, rich(text));
}
const spelled = (value) => (meaning(value) ? `${value} (${meaning(value)})` : value);

function cellOf(one, slot, chosen) {
  const cell = one.log.find((other) => other.slot === slot);
  if (!cell && slot < one.first) {
    return make(
      'div',
      {class: 'cell', 'data-tip': 'Truncated: a snapshot stands for it'},
      make('small', {}, 'snapshot'),
    );
  }
  if (!cell) {
    const sent = inFlight().filter(({src}) => src === one.index && isLeading(one));
    const proposal = proposalsIn(sent.map(({label}) => label)).find(
      (it) => it.slot === slot && it.ballot === one.ballot,
    );
    const inside = proposal ? [make('small', {}, 'proposes'), valueIn(proposal.value)] : [];
    return make('div', {class: classes('cell', proposal && 'proposed'), style: toned(tone(one.index))}, inside);
  }
  const old = data.moments[at - 1]?.nodes[one.index].log?.find((other) => other.slot === slot);
  const isFresh = at > 0 && differs(old, cell);
  const isChosen = cell.chosen ?? chosen.get(slot)?.includes(cell.value);
  const did = cell.decided ? 'knows that this is chosen' : `voted for this in ballot ${cell.ballot}`;
  return make(
    'div',
    {
      class: classes('cell', cell.decided ? 'decided' : 'voted', isChosen && 'chosen', isFresh && 'fresh'),
      style: toned(toneOfBallot(cell.ballot)),
      'data-tip': `${spelled(cell.value)}\nIn slot ${slot}, ${data.about.nodes[one.index]} ${did}.`,
    },
    valueIn(cell.value),
    make('small', {}, cell.decided ? '✓ decided' : ['vote ', cell.ballot && chip(cell.ballot)]),
  );
}

/** A row for each replica and a column for each slot. Slots that do not fit scroll. */
function showLog() {
  const replicas = nodesNow().filter((one) => one.log);
  const place = $('log');
  place.hidden = !replicas.length;
  if (place.hidden) return;
  const chosen = chosenIn(at);
  const slots = new Set([...replicas.flatMap((one) => one.log.map((cell) => cell.slot)), ...chosen.keys()]);
  for (const {slot} of proposalsIn(inFlight().map(({label}) => label))) slots.add(slot);
  const shown = slots.size ? [...slots].sort((a, b) => a - b).slice(-SLOTS_MAX) : [0];
  const [names, promises] = [72, 62];
  const room = place.clientWidth - names - promises;
  const isWordy = replicas.some((one) => one.log.some(({value}) => value.length > 18));
  const column = Math.floor(room / Math.max(1, Math.min(shown.length, Math.floor(room / (isWordy ? 88 : 66)))));
  const heading = (text, width, tip) => make('th', {style: `width: ${width}px`, 'data-tip': tip}, text);
  const head = make(
    'tr',
    {},
    heading('', names),
    heading('promised', promises, 'The node votes in no ballot lower than this one.'),
    shown.map((slot) => heading(`slot ${slot}`, column)),
  );
  const rows = replicas.map((one) =>
    make(
      'tr',
      {},
      make(
        'th',
        {},
        make('button', {'data-key': one.index, onclick: () => choose(one.index)}, who(one.index)),
        make('small', {}, MEMBERS[one.member]),
      ),
      make('td', {}, one.promised ? chip(one.promised) : '–'),
      shown.map((slot) => make('td', {}, cellOf(one, slot, chosen))),
    ),
  );
  const verdict = (values) =>
    values?.length
      ? make(
          'div',
          {class: classes('cell gold', values.length > 1 && 'conflict'), 'data-tip': values.map(spelled).join('\n')},
          valueIn(values.join(' ≠ ')),
        )
      : make('small', {}, data.trace ? 'not seen' : 'not yet');
  const tip = 'A value is chosen once a majority has voted for it in one ballot, even if no node knows that yet.';
  rows.push(
    make(
      'tr',
      {},
      make('th', {'data-tip': tip}, make('b', {}, '★ chosen')),
      make('td'),
      shown.map((slot) => make('td', {}, verdict(chosen.get(slot)))),
    ),
  );
  const style = `width: ${names + promises + column * shown.length}px`;
  place.style.cssText = `--names: ${names}px; --fixed: ${names + promises}px`;
  fill(place, make('table', {style}, make('thead', {}, head), make('tbody', {}, rows)));
  const fresh = [...place.querySelectorAll('.fresh')].at(-1)?.parentNode;
  place.scrollLeft = fresh ? fresh.offsetLeft + column - place.clientWidth : place.scrollWidth;
}

/** A card for each node that has no log. */
function showCards() {
  fill(
    $('cards'),
    nodesNow()
      .filter((one) => !one.log && one.summary)
      .map((one) =>
        make(
          'button',
          {
            class: classes('card', one.index === actorOf(at) && 'fresh'),
            style: toned(tone(one.index)),
            'data-key': one.index,
            onclick: () => choose(one.index),
          },
          make('span', {}, who(one.index), ' ', make('small', {}, MEMBERS[one.member])),
          make('span', {}, rich(one.summary)),
        ),
      ),
  );
}

function showLegend() {
  const item = (...parts) => make('span', {}, ...parts);
  const sample = (kind) => make('span', {class: kind, style: toned(NEUTRAL)});
  const nodes = nodesNow();
  const ballot = [...ballots].find((one) => /^\d+\.\d+$/.test(one));
  const used = new Set(nodes.flatMap((one) => one.log ?? []).flatMap((cell) => cell.value.split(/\W+/)));
  const values = (data.about.values ?? []).filter(({letter}, _, all) => all.length <= 4 || used.has(letter));
  const ofLogs = nodes.some((one) => one.log)
    ? [
        item('➤ message in flight'),
        ignoredAt(at).length > 0 && item(make('b', {class: 'why'}, '✗'), ' its receiver ignores it'),
        ballot && item(chip(ballot), ` ballot: round ${ballot.replace('.', ' of node ')}, in its colour`),
        item(sample('dot leads'), ' leader'),
        nodes.some((one) => one.member === 'learner') && item(sample('dot'), ' learner: has no vote'),
        data.about.nodes.some((name) => name.startsWith('source')) && item('source: hands values to a leader'),
        item(sample('cell voted'), ' a vote'),
        item(sample('cell gold'), ' chosen: a majority voted for it in one ballot'),
        item(sample('cell decided'), ' decided: the node knows that'),
      ]
    : [];
  fill(
    $('legend'),
    ofLogs,
    values.map((value) => item(make('b', {class: 'value'}, value.letter), ` = ${value.meaning}`)),
  );
}

const fieldRow = (name, text, attributes = {}) => make('tr', attributes, make('td', {}, name), make('td', {}, text));

/** All fields of one node, with those marked that the last step changed. */
function showState() {
  const fields = data.moments[at].nodes[node]?.fields ?? [];
  $('whose').textContent = `All fields of ${data.about.nodes[node]}`;
  const before = new Map(at > 0 ? data.moments[at - 1].nodes[node]?.fields : fields);
  const rows = fields.map(([name, text]) => {
    const was = before.get(name);
    return fieldRow(name, text, was === text ? {} : {class: 'new', 'data-tip': `before: ${was ?? 'nothing'}`});
  });
  const gone = [...before].filter(([name]) => !fields.some(([other]) => other === name));
  fill(
    $('fields'),
    rows,
    gone.map(([name, text]) => fieldRow(name, make('s', {}, text), {class: 'new'})),
  );
}

/** Shows where the end of another path differs from the shown state. */
async function compare(path) {
  const other = await fetched(`walk/data?steps=${path.join('/')}`).catch(({message}) => say(message));
  if (!other) return;
  const rows = data.moments[at].nodes.flatMap((one, index) => {
    const [mine, theirs] = [one, other.moments.at(-1).nodes[index]].map(({fields}) => new Map(fields));
    const names = [...new Set([...mine.keys(), ...theirs.keys()])].filter(
      (name) => mine.get(name) !== theirs.get(name),
    );
    const both = (name) => `${mine.get(name) ?? 'nothing'} | ${theirs.get(name) ?? 'nothing'}`;
    return names.map((name) => fieldRow(`${data.about.nodes[index]}: ${name}`, both(name)));
  });
  $('whose').textContent = 'This state, and the end of the other path';
  fill($('fields'), rows);
  $('state').open = true;
  $('state').scrollIntoView({block: 'nearest'});
}
