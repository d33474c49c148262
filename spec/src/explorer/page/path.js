// The path that is shown, the moves along it, and the browser's history of these moves.

const ROWS_MAX = 400;
const BRANCHES_MAX = 8;
const NO_ANSWER = 'the Explorer does not answer; has it been stopped?';

/** The data of the path, the number of the shown state, and the node whose fields are shown. */
let data = given;
let at = 0;
let node = 0;
/** Other paths that were walked: the links of their steps. */
let others = [];
/** The indexes of the nodes whose lanes are hidden. */
let hidden = new Set();
/** While the path plays: the timer of the next step. */
let playing = null;
/** How many steps were passed without an entry in the history, by playing or scrubbing. */
let glided = 0;
/** Counts the questions to the server, so that a late answer does not replace a newer one. */
let questions = 0;

const last = () => data.moments.length - 1;
/** The steps of the scope's script come first. They have no links. */
const scripted = () => data.about.scripted ?? 0;
const links = (upTo = last()) => data.moments.slice(scripted() + 1, upTo + 1).map((moment) => moment.link);
const split = (steps) => steps.split('/').filter(Boolean);
const startsWith = (path, start) => start.every((link, index) => link === path[index]);
/** A long trace comes in parts. This many of its steps lie before the part that is shown. */
const first = () => data.first ?? 0;
const comesInParts = () => !given && data.total !== undefined;
const lowest = () => (comesInParts() ? 0 : first());
const total = () => (comesInParts() ? data.total : first() + last());
const size = () => ($('fold').checked ? 4000 : ROWS_MAX);
const isStory = () => Boolean(data.story) && (Boolean(given) || links().join('/') === data.story.steps);
/** The state in which a story opens. Its script only sets the scene. */
const opening = () => data.story.start ?? scripted();
/** Where the slider begins. It leaves out a story's script, unless the reader has gone there. */
const beginning = () => (data.story && at >= opening() ? opening() : lowest());
/** The steps of a script are s1, s2 and so on, as a counterexample counts from its end. */
const numberOf = (where) =>
  where > 0 && where <= scripted() ? `s${where}` : String(Math.max(0, first() + where - scripted()));
/** The index of the node that takes a step; -1 for the state before the first step. */
const actorOf = (number) => data.about.nodes.indexOf(data.moments[number].step?.actor);
const choices = () => (data.moments[at].actions ?? []).filter(Boolean);

/** Tells the reader of a failure, or of something harmless if `isCalm`. */
function say(text, isCalm = false) {
  $('say').textContent = text;
  $('say').className = isCalm ? 'calm' : '';
}

/** Takes new data. In a trace, only the node that takes a step has a new state after it. */
function adopt(fresh) {
  data = fresh;
  data.moments.forEach((moment, number) => {
    const before = (index) => data.moments[number - 1]?.nodes[index] ?? {role: 'not known', fields: []};
    moment.nodes = data.about.nodes.map((_, index) => moment.nodes[index] ?? before(index));
  });
  collectBallots();
}

async function fetched(address) {
  const answer = await fetch(address).catch(() => {
    throw new Error(NO_ANSWER);
  });
  if (!answer.ok) throw new Error(`the Explorer answers with status ${answer.status}`);
  return answer.json();
}

/** Fetches steps without showing them. Returns whether they came, and are still wanted. */
async function receive(question) {
  const mine = ++questions;
  try {
    const fresh = await fetched(`walk/data?${question}`);
    if (mine !== questions) return false;
    adopt(fresh);
    say(data.lost ?? '');
    return true;
  } catch (error) {
    if (!data) $('sentence').textContent = '';
    say(`nothing to show: ${error.message}`);
    return false;
  }
}

/** Fetches steps and shows them. Returns whether the Explorer found what was asked for. */
async function ask(question, where, entry) {
  if (!(await receive(question))) return false;
  stand(where ?? data.at ?? last(), entry);
  return !data.lost;
}
const load = (steps, where, entry) => ask(`steps=${steps.join('/')}`, where, entry);

/** Loads another path. The shown one is kept as a branch, unless the new one contains it. */
function branch(steps, where) {
  pause();
  const whole = links();
  const rest = others.filter((path) => ![whole.join(), steps.join()].includes(path.join()));
  others = (startsWith(steps, whole) || isStory() ? rest : [whole, ...rest]).slice(0, BRANCHES_MAX);
  return load(steps, where);
}

/** Takes a step from the shown state. */
const take = (link) => (data.moments[at + 1]?.link === link ? move(at + 1, 1) : branch([...links(at), link]));

/** How many steps a path has in common with the shown one. */
function common(path) {
  const mine = links();
  const parting = path.findIndex((link, index) => link !== mine[index]);
  return parting < 0 ? path.length : parting;
}

function returnToStory() {
  const path = split(data.story.steps);
  return branch(path, Math.min(at, scripted() + common(path)));
}

/** Plays a shortest path to a witness. */
async function showMe({name, text}) {
  pause();
  say('The checker is searching for a shortest path…', true);
  const mine = ++questions;
  const found = await fetched(`walk/witness?name=${encodeURIComponent(name)}`).catch(({message}) => ({error: message}));
  if (mine !== questions) return;
  if (found.error) return say(found.error);
  const path = split(found.steps);
  if (!(await branch(path, path.length ? scripted() : 0))) return;
  say(`A shortest path to this: ${text}`, true);
  if (at < last()) play();
}

/** Goes to a state. If a hidden node's step leads there, goes on in `direction` (1 or -1). */
async function look(where, direction = -1, entry = 'push') {
  let number = Math.max(lowest(), Math.min(first() + where, total()));
  for (; ; number += direction) {
    if (number > total()) [number, direction] = [total(), -1];
    const isOutside = (number <= first() && first() > 0) || number > first() + last();
    if (comesInParts() && isOutside && !(await receive(`around=${number}&size=${size()}`))) return;
    if (!hidden.has(actorOf(number - first()))) break;
  }
  stand(number - first(), entry);
}

/** A move by the reader, which ends the playing. */
function move(where, direction) {
  pause();
  return look(where, direction);
}

/** Shows a state. `entry` is for the history: 'push', 'replace', or 'glide' for none yet. */
function stand(where, entry = 'push') {
  at = Math.max(0, Math.min(where, last()));
  if (actorOf(at) >= 0) node = actorOf(at);
  if (entry === 'glide') glided += 1;
  else remember(at, entry);
  show();
}

function address(where = at) {
  if (given || isStory()) return `#step=${first() + where}`;
  const {link} = data.moments[where];
  if (data.trace) return `#around=${first() + where}${link ? `&step=${link}` : ''}`;
  const {scope, bounds = '', sources = ''} = data.about;
  const query = new URLSearchParams({scope, bounds, sources, ...(where < scripted() && {at: where})});
  return `#/steps/${['0', ...links(where)].join('/')}?${query}`;
}

function remember(where, entry) {
  glided = 0;
  const state = {path: given || data.trace ? null : links(), number: first() + where};
  const isNew = entry === 'push' && location.hash !== address(where);
  try {
    history[isNew ? 'pushState' : 'replaceState'](state, '', address(where));
  } catch {
    // A browser may refuse entries that come too fast. The next move renews the address.
  }
}

/** Ends a glide with two entries at most: Back goes one step back, and then to its start. */
function settle() {
  const steps = glided;
  if (steps > 1 && at > 0) remember(at - 1, 'push');
  if (steps) remember(at, 'push');
}

/** Plays the path. Each step stays as long as its sentence takes to read. */
function play() {
  const wait = (time) => {
    const mine = setTimeout(
      async () => {
        const before = first() + at;
        await look(at + 1, 1, 'glide');
        if (playing !== mine) return settle();
        if (first() + at === before || first() + at === total()) return pause();
        wait(data.moments[at].say ? 1200 + 35 * data.moments[at].say.length : 1000);
      },
      time / $('speed').value,
    );
    playing = mine;
  };
  wait(500);
  if (first() + at === total()) look(beginning() - first());
  showControls();
}

function pause() {
  if (playing === null) return;
  clearTimeout(playing);
  playing = null;
  settle();
  showControls();
}

/** Shows the state of an entry of the history. */
function recall({state}) {
  glided = 0;
  pause();
  questions += 1;
  if (!state || !data) return begin();
  if (state.path && !startsWith(links(), state.path)) return load(state.path, state.number, 'replace');
  hidden.delete(data.moments[state.number - first()] && actorOf(state.number - first()));
  return look(state.number - first(), -1, 'replace');
}

/** Shows the state that the address names. */
async function begin() {
  const hash = location.hash.slice(1);
  const step = /^step=(\d+)$/.exec(hash)?.[1];
  if (given) return stand(step ? step - first() : data.story ? opening() : last(), 'replace');
  if (hash.startsWith('around=')) return ask(hash, undefined, 'replace');
  const [steps, query = ''] = hash.replace(/^\/steps\//, '').split('?');
  if (!(await receive(`steps=${split(steps).slice(1).join('/')}`))) return;
  if (data.story && (step || !hash)) {
    if (isStory() || (await receive(`steps=${data.story.steps}`))) stand(Number(step ?? opening()), 'replace');
    return;
  }
  const asked = new URLSearchParams(query);
  stand(/^\d+$/.test(asked.get('at')) ? Number(asked.get('at')) : (data.at ?? last()), 'replace');
  const isOther = (name) => asked.get(name) && asked.get(name) !== data.about[name];
  if (isOther('scope')) say(`this link belongs to scope ${asked.get('scope')}, and this is ${data.about.scope}`);
  else if (isOther('bounds')) say(`this link was made with other bounds: ${asked.get('bounds')}`);
  else if (isOther('sources') && !data.lost)
    say('this link was made with other sources; all its steps were found again');
}

/** Goes to the next step at a time, in a slot or in a ballot, and unhides its node. */
async function find(text) {
  const wanted = text
    .trim()
    .toLowerCase()
    .replace(/^ballot /, '');
  if (!wanted) return;
  pause();
  const reveal = (number) => {
    hidden.delete(actorOf(number));
    stand(number);
  };
  if (comesInParts()) {
    if (await ask(`find=${encodeURIComponent(wanted)}&around=${first() + at}&size=${size()}`)) reveal(at);
    return;
  }
  const pattern = new RegExp(`(^|[^\\d.])${wanted.replace(/[.*+?^${}()|[\]\\]/g, '\\$&')}(?![\\d.])`, 'i');
  const has = ({time, step}) =>
    (wanted.includes(':') && time?.startsWith(wanted)) || pattern.test(`${step.what} ${step.changes.join(' ')} `);
  const order = [...data.moments.keys()].slice(1);
  const next = [...order.filter((number) => number > at), ...order].find((number) => has(data.moments[number]));
  say(next === undefined ? `no step has “${text}”` : '');
  if (next !== undefined) reveal(next);
}
