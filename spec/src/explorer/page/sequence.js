// The sequence diagram. Each step is a row of text. The lanes and the arrows are drawn in a column
// of their own beside the text, so that no arrow can cross a label.

/** An arrow from further above would cross all others. It is drawn short and dotted. */
const LATE_ROWS = 12;

/** The value of a path such as `0.promised` in a state; undefined if there is no such field. */
function valueOf(path, moment) {
  const [, number, field] = /^(?:node )?(\d+)\.(.+)$/.exec(path) ?? [];
  const one = moment.nodes[data.about.nodes.findIndex((name) => name.endsWith(` ${number}`))];
  if (!one) return undefined;
  const slot = /^log\.(\d+)$/.exec(field);
  if (slot && one.log) return one.log.find((cell) => cell.slot === Number(slot[1]))?.value ?? null;
  if (field === 'log' && one.log) return one.log.map((cell) => `${cell.slot}: ${cell.value}`).join(', ') || null;
  if (field !== 'fields' && Object.hasOwn(one, field)) return one[field];
  return one.fields.find(([name]) => name === field)?.[1];
}

/** Reports unknown paths in `show`, and returns a function that gives the values in a state. */
function watcher() {
  const paths = $('watch')
    .value.split(',')
    .map((path) => path.trim())
    .filter(Boolean);
  const unknown = paths.filter((path) => data.moments.every((moment) => valueOf(path, moment) === undefined));
  $('mistake').textContent = unknown.length ? `no field ${unknown.join(', ')} in these steps` : '';
  return (moment) => paths.map((path) => (unknown.includes(path) ? '?' : (valueOf(path, moment) ?? '–'))).join(' | ');
}

/** For each delivery, the step that sent the message; otherwise 0. */
function senders() {
  const sent = new Map();
  return data.moments.map(({step}, number) => {
    if (!step) return 0;
    const from = step.kind === 'deliver' ? (sent.get(`${step.src}>${step.dst}>${step.label}`) ?? 0) : 0;
    for (const [dst, label] of step.sends) sent.set(`${step.actor}>${dst}>${label}`, number);
    return from;
  });
}

/** The state of the acting node before and after a step. */
const change = (number) => [number - 1, number].map((one) => data.moments[one].nodes[actorOf(number)] ?? {});

/** The slots and values that a step makes chosen. */
function newlyChosen(number) {
  const before = chosenIn(number - 1);
  const all = [...chosenIn(number)].flatMap(([slot, values]) => values.map((value) => ({slot, value})));
  const isNew = ({slot, value}) => !before.get(slot)?.includes(value);
  // A node of a trace may fetch what was chosen long ago.
  const isNow = ({slot}) =>
    change(number)[1].log?.some((cell) => cell.slot === slot && cell.chosenSince === first() + number);
  return all.filter(data.trace ? isNow : isNew);
}

/** What a step achieves, in a word or two each. */
function tagsOf(number) {
  const [before, after] = change(number);
  const named = (all) =>
    all.length > 1 ? `${all.length} slots` : all[0].value.length <= 5 ? all[0].value : `slot ${all[0].slot}`;
  const fresh = (after.log ?? []).filter((cell) => {
    const old = before.log?.find(({slot}) => slot === cell.slot);
    return before.log && differs(old, cell);
  });
  const [votes, decisions] = [false, true].map((decided) => fresh.filter((cell) => Boolean(cell.decided) === decided));
  const isRestart = data.moments[number].step.kind === 'restart';
  // The Go original gives an old vote the ballot of each prepare. That is no new vote.
  const hasVoted = votes.length && !isRestart && !data.moments[number].step.label?.startsWith('prepare');
  const isCandidate = after.ballot && roleOf(before) !== roleOf(after);
  const proposals = proposalsIn(data.moments[number].step.sends.map(([, label]) => label));
  const words = [
    isCandidate && roleOf(after),
    isLeading(before) && !isLeading(after) && 'leads no more',
    !isCandidate && !hasVoted && after.promised && after.promised !== before.promised && `promises ${after.promised}`,
    hasVoted && `votes for ${named(votes)}`,
    isRestart && after.decided < before.decided && 'forgets a decision',
    proposals.length && `proposes ${named(proposals)}`,
    decisions.length && !isRestart && `decides ${named(decisions)}`,
    before.member && after.member && before.member !== after.member && `becomes ${MEMBERS[after.member]}`,
  ];
  const chosen = newlyChosen(number);
  return [
    ...words.filter(Boolean).map((text) => make('span', {class: 'tag'}, rich(text))),
    ...(chosen.length ? [make('span', {class: 'tag gold'}, rich(`★ ${named(chosen)} chosen`))] : []),
  ].flatMap((tag) => [' ', tag]);
}

/** Keeps the first of repeated steps, until a node's role, promise or decisions change. */
function folded(rows) {
  const kind = ({actor, kind, src, label}) => `${actor} ${kind} ${src} ${label}`.replace(/(round|read|#) ?\d+/g, '$1');
  let known = new Map();
  return rows.filter((row) => {
    const [before, after] = change(row.number);
    if (['role', 'promised', 'decided', 'first'].some((field) => before[field] !== after[field])) {
      known = new Map();
      return true;
    }
    const same = known.get(kind(row.step));
    if (same) same.times += 1;
    else known.set(kind(row.step), row);
    return !same;
  });
}

/** The steps that get a row: those of the visible nodes around the shown state. */
function rowsToShow() {
  const all = data.moments.map(({step}, number) => ({step, number, times: 1})).slice(1);
  const visible = all.filter(({number}) => actorOf(number) >= 0 && !hidden.has(actorOf(number)));
  const rows = $('fold').checked ? folded(visible) : visible;
  const here = rows.findLastIndex(({number}) => number <= at);
  const begin = Math.max(0, Math.min(here - ROWS_MAX / 2, rows.length - ROWS_MAX));
  return rows.slice(begin, begin + ROWS_MAX);
}

function stepRow({step, number, times}, isShown, watched) {
  const moment = data.moments[number];
  const own = step.what.startsWith(step.actor) ? step.what.slice(step.actor.length).replace(/^:? /, '') : step.what;
  return make(
    'div',
    {
      class: classes('row', isShown && 'at', number > at && 'later', step.broke.length && 'bad'),
      role: 'button',
      tabindex: isShown ? 0 : -1,
      'data-key': 'step',
      'aria-label': `step ${numberOf(number)}: ${step.what}`,
      title: [moment.detail ?? step.what, ...step.changes, ...step.broke.map((why) => `VIOLATED: ${why}`)].join('\n'),
      onclick: () => move(number),
    },
    make('span', {class: 'count'}, numberOf(number), moment.time && make('small', {}, moment.time)),
    make(
      'span',
      {class: 'label'},
      rich(step.kind === 'deliver' ? step.label : own.replace(/ \[.*\]$/, '')),
      times > 1 && ` × ${times}`,
      step.broke.length > 0 && ' ✗',
      tagsOf(number),
      watched && make('span', {class: 'watched'}, watched),
    ),
  );
}

/** The exchanges within one step, such as a handshake, each in a row of its own. */
function meetingRows({number}, isShown) {
  const meets = (data.moments[number].meets ?? []).filter(({src, dst}) => !hidden.has(src) && !hidden.has(dst));
  const attributes = {
    class: classes('row meeting', isShown && 'at', number > at && 'later'),
    onclick: () => move(number),
  };
  const row = (label) => make('div', attributes, make('span', {class: 'label soft'}, rich(label)));
  return meets.map((message) => ({message, element: row(message.label)}));
}

/** The messages that are ignored from a step on. Those of one sender and reason share a row. */
function ignoredRows({number}, isShown) {
  const ignored = ignoredAt(number).filter(({src, dst}) => !hidden.has(src) && !hidden.has(dst));
  return alike(ignored, 'src', 'why').map((all) => {
    const messages = all.toSorted((a, b) => a.sentIn - b.sentIn);
    const labels = [...new Set(messages.map(({label}) => label))].join(', ');
    const attributes = {
      class: classes('row ignored', isShown && 'at', number > at && 'later'),
      title: messages.map(ignoring).join('\n'),
      onclick: () => move(number),
    };
    const words = [rich(labels), ' ', make('span', {class: 'why'}, rich(`ignored: ${messages[0].why}`))];
    return {messages, element: make('div', attributes, make('span', {class: 'label'}, words))};
  });
}

function looseRow(action) {
  const canTake = action.does && !given;
  return make(
    'div',
    {
      class: classes('row loose', !action.does && 'idle'),
      role: canTake && 'button',
      tabindex: canTake && 0,
      'data-key': 'loose',
      'aria-label': `deliver ${action.label} to ${data.about.nodes[action.dst]}`,
      onclick: () => canTake && take(action.link),
    },
    make(
      'span',
      {class: 'label'},
      rich(action.label),
      !action.does && [' ', make('span', {class: 'tag'}, idleOf(action))],
      action.why && [' ', make('small', {}, rich(action.why))],
    ),
  );
}

/** The names above the lanes. A click hides a lane. */
function showLaneNames(lanes) {
  const name = (index) => {
    const [, kind, number] = /^(.*?) ?(\d*)$/.exec(data.about.nodes[index]);
    return make(
      'button',
      {
        class: 'who',
        style: toned(tone(index)),
        'data-key': 'lane',
        'aria-label': `Hides ${data.about.nodes[index]}`,
        'data-tip': `Hides ${data.about.nodes[index]}`,
        onclick: () => {
          if (lanes.length > 2) {
            hidden.add(index);
            showSteps();
          }
        },
      },
      make('small', {}, kind),
      number || '\u00a0',
    );
  };
  const onclick = () => {
    hidden = new Set();
    showSteps();
  };
  fill(
    $('top'),
    lanes.map(name),
    hidden.size && make('button', {class: 'quiet', 'data-key': 'lane', onclick}, 'show all'),
  );
}

/** A step in the lanes. `x` maps names to places, and its message begins at the height `sentAt`. */
function stepMark(step, x, y, sentAt) {
  const to = x.get(step.actor);
  if (step.kind === 'restart' && /crash/.test(step.what)) {
    return [draw('path', {class: 'crash', d: `M${to - 6},${y - 6} l12,12 m0,-12 l-12,12`})];
  }
  if (step.kind !== 'deliver' && !/timer/.test(step.what)) {
    return [draw('rect', {class: 'event', x: to - 4.5, y: y - 4.5, width: 9, height: 9, rx: 1.5})];
  }
  if (step.kind === 'timeout') {
    return [
      draw('circle', {class: 'timer', cx: to, cy: y, r: 6.5}),
      draw('path', {class: 'timer', d: `M${to},${y - 4} v4 h3.5`}),
    ];
  }
  const dot = draw('circle', {class: 'event', cx: to, cy: y, r: 3.5});
  if (!x.has(step.src)) return [dot];
  if (step.src !== step.dst) return [dot, ...arrow([x.get(step.src), sentAt], [to, y], 4)];
  const loop = draw('path', {class: 'arrow', d: `M${to},${y - 13} c18,-2 20,13 10,13`});
  return [dot, loop, arrow([to + 12, y], [to, y], 4, 7)[1]];
}

/** Draws the lanes beside the rows, which must be laid out already. */
function drawLanes(rows, loose, x, width) {
  const middle = ({element}) => element.offsetTop + element.offsetHeight / 2;
  const y = new Map(rows.map((row) => [row.number, middle(row)]));
  const order = new Map(rows.map(({number}, index) => [number, index]));
  const end = $('steps').lastElementChild;
  const height = Math.max(end ? end.offsetTop + end.offsetHeight : 0, $('steps').clientHeight);
  const svg = draw('svg', {id: 'lanes', width, height});
  const upright = (kind, place, y1, y2, style) => draw('line', {class: kind, x1: place, x2: place, y1, y2, style});
  for (const [name, place] of x) {
    const index = data.about.nodes.indexOf(name);
    svg.append(upright('lane', place, 0, height));
    rows.forEach(({number}, row) => {
      if (number > at || !isLeading(data.moments[number].nodes[index])) return;
      const until = number < at && rows[row + 1] ? y.get(rows[row + 1].number) : y.get(number) + 14;
      svg.append(upright('term', place, y.get(number), until, toned(tone(index))));
    });
  }
  const from = senders();
  for (const {step, number} of rows) {
    const isLate = step.kind === 'deliver' && !(order.get(number) - order.get(from[number]) <= LATE_ROWS);
    const colour = step.kind === 'deliver' ? toneOfLabel(step.label) : tone(actorOf(number));
    const is = classes(isLate && step.src !== step.dst && 'late', number > at && 'later', number === at && 'now');
    const sentAt = isLate ? y.get(number) - 12 : y.get(from[number]);
    svg.append(draw('g', {class: is, style: toned(colour)}, stepMark(step, x, y.get(number), sentAt)));
  }
  for (const {number, ignored} of rows) {
    for (const row of ignored) {
      // Each receiver gets one arrow, that of the latest message.
      for (const {src, dst, label, sentIn} of alike(row.messages, 'dst').map((all) => all.at(-1))) {
        const [begin, to] = [src, dst].map((index) => x.get(data.about.nodes[index]));
        const isLate = !(order.get(number) - order.get(sentIn) <= LATE_ROWS);
        const start = src === dst ? [to + 24, middle(row) - 10] : [begin, isLate ? middle(row) - 12 : y.get(sentIn)];
        const is = classes('ignored', isLate && 'late', number > at && 'later', number < at && 'earlier');
        svg.append(draw('g', {class: is, style: toned(toneOfLabel(label))}, crossedArrow(start, [to, middle(row)], 0)));
      }
    }
  }
  const level = (row, kind, colour) => {
    const [begin, to] = [row.message.src, row.message.dst].map((index) => x.get(data.about.nodes[index]));
    const parts = arrow([begin === to ? to + 18 : begin, middle(row)], [to, middle(row)], 3);
    svg.append(draw('g', {class: kind, style: toned(colour)}, parts));
  };
  for (const {number, meetings} of rows) {
    for (const row of meetings) level(row, number > at && 'later', tone(row.message.src));
  }
  for (const row of loose) level(row, classes('loose', !row.message.does && 'idle'), toneOfLabel(row.message.label));
  $('steps').append(svg);
}

function showSteps() {
  const place = $('steps');
  const lanes = [...data.about.nodes.keys()].filter((index) => !hidden.has(index));
  const gap = Math.floor(Math.max(36, Math.min(76, (place.offsetWidth * (data.trace ? 0.34 : 0.44)) / lanes.length)));
  const x = new Map(lanes.map((index, lane) => [data.about.nodes[index], gap * (lane + 0.5)]));
  $('sequence').style.cssText =
    `--numbers: ${data.trace ? 84 : 28}px; --gap: ${gap}px; --lanes: ${gap * lanes.length}px`;
  showLaneNames(lanes);

  const rows = rowsToShow();
  const watched = watcher();
  // A step that repeats an earlier one may be folded into it.
  const shown = rows.findLast(({number}) => number <= at);
  for (const row of rows) {
    row.element = stepRow(row, row === shown, watched(data.moments[row.number]));
    row.meetings = meetingRows(row, row === shown);
    row.ignored = ignoredRows(row, row === shown);
  }
  // A message without a link is no longer in flight.
  const isVisible = (action) => 'src' in action && action.link && !hidden.has(action.src) && !hidden.has(action.dst);
  const waiting =
    at === last() && !isStory()
      ? choices()
          .filter(isVisible)
          .sort((a, b) => b.does - a.does)
      : [];
  const loose = waiting.map((action) => ({message: action, element: looseRow(action)}));
  const part = (text) => make('div', {class: 'row part'}, make('span', {class: 'label'}, text));
  const elements = rows.map((row) => [row, ...row.meetings, ...row.ignored].map(({element}) => element));
  if (scripted()) {
    elements.splice(
      rows.filter(({number}) => number <= scripted()).length,
      0,
      part(`The ${data.story ? 'story' : 'search'} begins here`),
    );
    elements.unshift(part(data.story ? 'What happened before' : 'The scope’s script'));
  }
  if (loose.length) elements.push(part(given ? 'In flight' : 'In flight: click one, and it arrives'));
  if (!elements.length) elements.push(part('No step is taken yet'));
  const {scrollTop} = place;
  fill(
    place,
    elements,
    loose.map(({element}) => element),
  );
  drawLanes(rows, loose, x, gap * lanes.length);
  const top = shown?.element.offsetTop ?? 0;
  // What comes next matters more than the script.
  const above = data.story && at === opening() ? 0 : place.clientHeight * 0.55;
  const isInView = top >= scrollTop + 30 && top <= scrollTop + place.clientHeight - 90;
  place.scrollTop = isInView ? scrollTop : top - above;
}
