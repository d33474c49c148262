// Edits one key. Every write is conditional on the record that the reader has seen.

import {button} from './actions.js';
import {encode, escaped, plain, short, unescaped, whole} from './bytes.js';
import {$, counted, failure, fill, href, leaseName, make, soft} from './elements.js';
import {showHistory} from './history.js';
import * as store from './store.js';
import {download, formatted, hex, kubernetes} from './values.js';

let opened = new AbortController();
/** The record in the editor. */
let shown = null;
/** Unsaved text by key, with the record that it is based on. */
const drafts = new Map();

function facts({exists, val, version, mod_revision, create_revision, lease}) {
  if (!exists) return 'This key does not exist. Saving creates it.';
  return [
    `version ${version} · revision ${mod_revision} · created at ${create_revision} · ${counted(val.length, 'byte')}`,
    lease !== 0 && [' · ', make('a', {href: href('leases', {lease})}, `lease ${leaseName(lease)}`)],
  ];
}

/** The buttons that show the value as `editing` does, or as it was read in another form. */
function forms(record, editing, isText) {
  const json = formatted(record.val);
  const views = {...(json && {JSON: () => make('pre', {class: 'bytes'}, json)}), Hex: () => hex(record.val), Edit: () => null};
  const viewer = make('div', {id: 'viewer'});
  const buttons = Object.keys(views).map((name) => button(name, () => choose(name)));
  function choose(name) {
    fill(viewer, views[name]());
    editing.forEach((part) => part.hidden = name !== 'Edit');
    buttons.forEach((one) => one.setAttribute('aria-pressed', one.textContent === name));
  }
  choose(drafts.has(record.key) ? 'Edit' : json ? 'JSON' : isText ? 'Edit' : 'Hex');
  return [make('p', {class: 'row'}, buttons, button('Download', () => download(record.key, record.val), 'quiet')), viewer];
}

function show(record, message) {
  opened.abort();
  const {signal} = opened = new AbortController();
  const text = plain(record.val);
  const original = text ?? escaped(record.val);
  const area = make('textarea', {id: 'value', 'aria-label': 'Value', spellcheck: 'false', oninput() {
    if (area.value === original) drafts.delete(record.key);
    else drafts.set(record.key, {record, text: area.value});
  }});
  area.value = drafts.get(record.key)?.text ?? original;
  const typed = () => (text === null ? unescaped : encode)(area.value);
  const say = (...inside) => fill($('outcome'), ...inside);
  const setBusy = (is) => $('editor').querySelectorAll('button, textarea').forEach((one) => one.disabled = is);

  function reload() {
    drafts.delete(record.key);
    edit(record.key);
  }

  async function write(base, deletes) {
    setBusy(true);
    const {done, record: now, error} = await store.replace(base, deletes ? null : typed()).catch((error) => ({error}));
    if (done) drafts.delete(record.key);
    if (signal.aborted) return;
    setBusy(false);
    if (done) return show(now, make('p', {class: 'done'}, now.exists ? 'Saved.' : 'Deleted.'));
    if (error?.body?.code === 'foreign_page') {
      return say(failure({message: 'Nothing was written. Open this page with TLS, or at the address of a member.'}));
    }
    if (error) {
      const isUnknown = error.body && (!error.body.code || [500, 504].includes(error.status));
      const outcome = isUnknown ? 'It may have been written. Trying again is safe.' : 'Nothing was written.';
      return say(failure(error), outcome);
    }
    say(make('div', {id: 'conflict'},
      make('b', {class: 'caution'}, `Conflict: the key was ${now.exists ? 'written' : 'deleted'} since you read it.`),
      now.exists && [make('p', {class: 'soft'}, 'Now: ', facts(now)), whole(now.val)],
      make('p', {class: 'row'},
        button(deletes ? 'Delete that too' : 'Write mine over it', () => write(now, deletes)),
        button('Discard mine', reload))));
  }

  shown = record;
  const kind = kubernetes(record.val);
  const editing = make('div', {},
    text === null && make('p', {class: 'soft'}, 'Not plain text: \\xNN stands for a byte, and \\\\ for a backslash.'), area);
  const save = button('Save', () => write(record, false), 'primary');
  fill($('editor'),
    make('h2', {}, short(record.key, 2000)),
    make('p', {class: 'soft'}, facts(record)),
    kind && make('p', {}, make('b', {}, kind)),
    record.exists && forms(record, [editing, save], text !== null),
    editing,
    make('div', {class: 'row'},
      save,
      button('Reload', reload),
      record.exists && button('Delete…', () => say(make('p', {}, button('Delete this key', () => write(record, true), 'destructive')))),
      make('span', {id: 'changed', class: 'caution'})),
    make('div', {id: 'outcome', role: 'status'}, message));
  showHistory(record, signal);
}

export async function edit(key) {
  opened.abort();
  const {signal} = opened = new AbortController();
  shown = null;
  $('history').hidden = true;
  if (drafts.has(key)) return show(drafts.get(key).record, make('p', {class: 'caution'}, 'This is your unsaved text.'));
  fill($('editor'), soft(key ? 'Reading…' : 'Choose a key, or type one to open or create it.'));
  if (!key) return;
  try {
    const record = await store.get(key);
    if (signal.aborted) return;
    show(record);
    $('editor').firstChild.scrollIntoView({block: 'nearest'});
  } catch (error) {
    const unread = error.status === 403 && soft('The console writes only what it can read. kv put needs no read.');
    if (!signal.aborted) fill($('editor'), failure(error), unread);
  }
}

export function noteChange({key, exists, mod_revision}) {
  if (key === shown?.key && mod_revision > shown.at) {
    fill($('changed'), `${exists ? 'Written' : 'Deleted'} meanwhile, at revision ${mod_revision}.`);
  }
}

addEventListener('beforeunload', (event) => drafts.size > 0 && event.preventDefault());
