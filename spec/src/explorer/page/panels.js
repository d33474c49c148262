// The text around the pictures: the sentence of the step, what can happen next, and the properties.

/** Why a step cannot be taken, and what that means. */
const IDLE = {
  'no effect': 'These would change nothing.',
  'beyond the bounds': 'A real node could do these, but they exceed the bounds of this scope.',
  'not taken': 'These would change nothing, or exceed the bounds of this scope.',
};
const idleOf = (action) => (Object.hasOwn(IDLE, action.idle) ? action.idle : 'not taken');
/** The keys of the folds that the reader has opened. They stay open from step to step. */
const opened = new Set();

function fold(key, summary, ...inside) {
  const ontoggle = ({target}) => (target.open ? opened.add(key) : opened.delete(key));
  return make('details', {open: opened.has(key), ontoggle}, make('summary', {}, summary), ...inside);
}

function showHeader() {
  const {about, story} = data;
  document.title = `${story?.title ?? about.scope} – Explorer`;
  $('name').textContent = story?.title ?? about.scope;
  for (const name of ['gallery', 'stateright']) {
    $(name).hidden = !about[name];
    if (about[name]) $(name).href = about[name];
  }
  if (about.stateright && !data.trace) $('stateright').hash = `/steps/${['0', ...links(at)].join('/')}`;
  $('about').firstChild.textContent = data.trace
    ? 'This replay'
    : story
      ? 'The bounds of this story'
      : `The scope ${about.scope}`;
  $('description').textContent = story ? '' : (about.description ?? '');
  const script = about.beginning?.length && !scripted() ? `; it begins after: ${about.beginning.join('; ')}` : '';
  $('bounds').textContent = (about.bounds ?? '') + script;
  fill(
    $('branches'),
    others.map((path, index) =>
      make(
        'button',
        {
          'data-key': index,
          'data-tip':
            `Another path, which parts from this one after step ${numberOf(scripted() + common(path))}.\n` +
            'With Shift: compares its end with the shown state.',
          onclick: (event) => (event.shiftKey ? compare(path) : branch(path, scripted() + common(path) + 1)),
        },
        `path ${index + 2}`,
      ),
    ),
  );
}

function showControls() {
  const [number, isAtEnd] = [first() + at, first() + at === total()];
  const [icon, word] =
    playing !== null ? ['M2 1h3v10H2zM7 1h3v10H7z', 'Pause'] : ['M2 1v10l9-5z', isAtEnd ? 'Replay' : 'Play'];
  // A button whose content is replaced between press and release gets no click.
  if ($('play').textContent.trim() !== word) {
    $('play').replaceChildren(draw('svg', {viewBox: '0 0 12 12'}, draw('path', {d: icon})), ` ${word}`);
  }
  $('play').disabled = $('scrubber').disabled = total() === lowest();
  $('start').disabled = number === beginning();
  $('back').disabled = number === lowest();
  $('forward').disabled = isAtEnd;
  Object.assign($('scrubber'), {min: beginning(), max: total(), value: number});
  const isInScript = at < scripted() || (at > 0 && scripted() === last() && !data.story);
  $('count').textContent = isInScript
    ? `script: ${at} of ${scripted()}`
    : `step ${number - scripted()} of ${total() - scripted()}`;
  $('return').hidden = !data.story || isStory();
  const next = isStory() && isAtEnd && data.story.next;
  $('next').hidden = !next;
  if (next) dress($('next'), {href: next.href, 'data-tip': next.title}, []).textContent = 'Next story ›';
  const mark = (step, kind, sign) =>
    make('span', {class: kind, style: `left: ${(100 * (step - beginning())) / (last() - beginning())}%`}, sign);
  fill(
    $('marks'),
    data.trace
      ? []
      : data.moments.map(({step}, index) => {
          if (index <= beginning()) return null;
          if (step.broke.length) return mark(index, 'bad', '✗');
          return newlyChosen(index).length > 0 && mark(index, '', '★');
        }),
  );
}

function sentence() {
  const {say: said, step} = data.moments[at];
  if (data.story && at === opening()) return data.story.intro;
  const isUntouched = !data.trace && !data.story && !given && last() === scripted() && at === last();
  if (step && !isUntouched) return said ?? `${capital(step.what)}.`;
  if (data.story && !step) return 'The nodes have just started.';
  return classes(capital(data.about.description ?? ''), isUntouched && 'Choose what happens next.');
}

function showStage() {
  document.body.classList.toggle('plain', Boolean(data.trace));
  fill($('sentence'), rich(sentence()));
  $('moral').hidden = !(isStory() && at === last() && data.story.moral);
  if (!$('moral').hidden) fill($('moral'), rich(data.story.moral));
  fill($('why'), reasons().map(reason));
}

/** Why a property is violated. All but the first line is folded. */
function reason({name, broken}) {
  const [head, ...rest] = broken.trim().split('\n');
  const line = [make('b', {class: 'violated'}, `✗ ${name} is violated: `), rich(head)];
  return rest.length ? fold(name, line, rich(rest.join('\n'))) : make('p', {}, line);
}

/** What the step did, where no other step can be chosen. */
function whatWasDone() {
  const {step} = data.moments[at];
  if (!step) return [make('h2', {}, 'Before the first step')];
  const lines = (name, all) =>
    all.length ? [make('h3', {}, name), ...all.map((text) => make('p', {}, rich(text)))] : [];
  const hint = `This step is part of the scope’s script. After step ${numberOf(scripted())}, you choose what happens.`;
  return [
    make('h2', {}, `Step ${numberOf(at)}`),
    at < scripted() && !given && make('p', {class: 'hint'}, hint),
    make('p', {title: data.moments[at].detail}, rich(step.what)),
    ...lines('changes', step.changes),
  ];
}

const isPlanned = (action) => action.does && action.link === data.moments[at + 1]?.link;

/** Buttons for these actions, grouped by the node that takes them. */
function byNode(actions) {
  const button = (action) =>
    make(
      'button',
      {
        class: classes('choice', isPlanned(action) && 'planned'),
        'data-key': isPlanned(action) ? 'planned' : (action.dst ?? action.node),
        title: action.detail,
        disabled: !action.does || (Boolean(given) && !isPlanned(action)),
        onclick: () => take(action.link),
      },
      rich(action.label),
      'src' in action && [' ', make('small', {}, `from ${data.about.nodes[action.src]}`)],
      action.why && [' ', make('small', {class: 'reason'}, rich(action.why))],
    );
  const groups = [...Map.groupBy(actions, (action) => action.dst ?? action.node ?? -1)].sort(([a], [b]) => a - b);
  return groups.map(([index, own]) =>
    make('div', {class: 'group'}, index >= 0 && make('h3', {}, 'at ', who(index)), own.map(button)),
  );
}

/** The steps that cannot be taken for one reason. */
function idleList([why, text]) {
  const actions = choices().filter((action) => !action.does && idleOf(action) === why);
  const hint = make('p', {class: 'hint'}, text);
  return actions.length && fold(why, `${capital(why)} (${actions.length})`, hint, byNode(actions));
}

function showChoices() {
  if (!data.moments[at].actions) return fill($('choices'), whatWasDone());
  const live = choices().filter((action) => action.does);
  const planned = isStory() ? live.filter(isPlanned) : [];
  const rest = live.filter((action) => !planned.includes(action));
  const heading = planned.length
    ? 'Or leave the story'
    : live.length
      ? 'What can happen next'
      : 'Nothing can happen next';
  const hint = 'This page is a file. With “check explore”, you can take any of these steps.';
  return fill(
    $('choices'),
    planned.length && [make('h2', {}, 'Next in the story'), byNode(planned)],
    (rest.length || !planned.length) && make('h2', {}, heading),
    rest.length && given && make('p', {class: 'hint'}, hint),
    byNode(rest),
    Object.entries(IDLE).map(idleList),
  );
}

function showWitnesses() {
  const witnesses = given ? [] : (data.about.witnesses ?? []);
  fill(
    $('witnesses'),
    witnesses.length && make('h2', {}, 'Can this happen?'),
    witnesses.map((witness) =>
      make(
        'div',
        {class: 'witness'},
        make(
          'button',
          {'data-key': witness.name, 'aria-label': `Show me: ${witness.text}`, onclick: () => showMe(witness)},
          'Show me',
        ),
        make('span', {}, capital(witness.text)),
      ),
    ),
  );
}

/** The properties in the shown state. A replay ends as soon as one is violated. */
function rules() {
  if (!data.trace) return data.moments[at].rules ?? [];
  return data.about.rules.map((rule) => ({...rule, broken: first() + at === data.total && rule.brokenAtEnd}));
}

/** The violations to explain: those of the counterexample, and those in the shown state. */
function reasons() {
  if (data.trace)
    return data.about.rules.map(({name, brokenAtEnd}) => ({name, broken: brokenAtEnd})).filter((one) => one.broken);
  const here = rules().filter(({broken}) => broken);
  if (!data.broken || (data.story && at < last())) return here;
  return [
    {name: data.broken.property, broken: data.broken.why},
    ...here.filter(({name}) => name !== data.broken.property),
  ];
}

/** Shows the violated properties, and as many others as fit. A button shows the rest. */
function showRules() {
  const place = $('rules');
  const badge = ({name, broken, asked, limited}) => {
    const [kind, text, state] = broken
      ? ['broken', `✗ ${name}`, `Violated: ${broken}`]
      : asked
        ? ['holds', `✓ ${name}`, 'It holds here.']
        : ['unasked', `${name}: not exercised`, 'It has applied to no step so far.'];
    const tip = [data.about.properties?.[name], state, limited].filter(Boolean).join('\n');
    return make('span', {class: `rule ${kind}`, tabindex: 0, 'data-key': name, 'data-tip': tip}, text);
  };
  const badges = rules().map(badge);
  const [broken, holding, unasked] = ['.broken', '.holds', '.unasked'].map((kind) =>
    badges.filter((one) => one.matches(kind)),
  );
  const isOpen = place.matches('.open');
  const onclick = () => {
    place.classList.toggle('open');
    show();
  };
  const more = make(
    'button',
    {id: 'more', class: 'quiet', 'data-key': 'more', 'aria-expanded': String(isOpen), onclick},
    'fewer',
  );
  fill(place, make('b', {}, 'Properties'), broken, holding, unasked, more);
  if (isOpen) return;
  const optional = [...broken.slice(1), ...holding, ...unasked];
  const groups = [
    [broken, 'more violated'],
    [holding, 'more hold'],
    [unasked, 'not exercised'],
  ];
  while (optional.length && place.scrollWidth > place.clientWidth) {
    optional.pop().hidden = true;
    const counts = groups.map(([all, words]) => [all.filter((one) => one.hidden).length, words]);
    more.textContent = counts
      .filter(([count]) => count)
      .map((count) => count.join(' '))
      .join(', ');
  }
  more.hidden = !badges.some((one) => one.hidden);
}
