// Edits one key. Every write is conditional on the record that the reader has seen.

import {encode, escaped, plain, short, unescaped, whole} from './bytes.js';
import {$, counted, failure, fill, href, make, soft} from './elements.js';
import {showHistory} from './history.js';
import * as store from './store.js';

let opened = new AbortController();
/** The record in the editor. */
let shown = null;
/** Unsaved text by key, with the record that it is based on. */
const drafts = new Map();

function facts({exists, val, ver, version, mod_revision, create_revision, lease}) {
  if (!exists) return 'This key does not exist. Saving creates it.';
  if (mod_revision === undefined) return `version ${ver} · ${counted(val.length, 'byte')}`;
  return [
    `version ${version} · revision ${mod_revision} · created at ${create_revision} · ${counted(val.length, 'byte')}`,
    lease !== 0 && [' · ', make('a', {href: href('leases', {lease})}, `lease ${lease}`)],
  ];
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
  const button = (label, onclick, kind) => make('button', {onclick, class: kind}, label);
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
    if (done) return show(now, make('p', {class: 'good'}, now.exists ? 'Saved.' : 'Deleted.'));
    if (error?.body?.code === 'foreign_page') {
      return say(failure({message: 'Nothing was written. Open this page with TLS, or at the address of a member.'}));
    }
    if (error) {
      const isUnknown = error.body && (!error.body.code || [500, 504].includes(error.status));
      const outcome = isUnknown ? 'It may have been written. Trying again is safe.' : 'Nothing was written.';
      return say(failure(error), outcome);
    }
    say(make('div', {id: 'conflict'},
      make('b', {class: 'critical'}, `Conflict: the key was ${now.exists ? 'written' : 'deleted'} since you read it.`),
      now.exists && [make('p', {class: 'soft'}, 'Now: ', facts(now)), whole(now.val)],
      make('p', {class: 'row'},
        button(deletes ? 'Delete that too' : 'Write mine over it', () => write(now, deletes)),
        button('Discard mine', reload))));
  }

  shown = record;
  fill($('editor'),
    make('h2', {}, short(record.key, 2000)),
    make('p', {class: 'soft'}, facts(record)),
    text === null && make('p', {class: 'soft'}, 'Not plain text: \\xNN stands for a byte, and \\\\ for a backslash.'),
    area,
    make('div', {class: 'row'},
      button('Save', () => write(record, false), 'primary'),
      button('Reload', reload),
      record.exists && button('Delete…', () => say(make('p', {}, button('Delete this key', () => write(record, true), 'critical')))),
      make('span', {id: 'changed', class: 'warning'})),
    make('div', {id: 'outcome', role: 'status'}, message));
  showHistory(record, signal);
}

export async function edit(key) {
  opened.abort();
  const {signal} = opened = new AbortController();
  shown = null;
  $('history').hidden = true;
  if (drafts.has(key)) return show(drafts.get(key).record, make('p', {class: 'warning'}, 'This is your unsaved text.'));
  fill($('editor'), soft(key ? 'Reading…' : 'Choose a key, or type one to open or create it.'));
  if (!key) return;
  try {
    const record = await store.get(key);
    if (!signal.aborted) show(record);
  } catch (error) {
    if (!signal.aborted) fill($('editor'), failure(error));
  }
}

export function noteChange({key, exists, mod_revision}) {
  if (key === shown?.key && mod_revision > shown.at) {
    fill($('changed'), `${exists ? 'Written' : 'Deleted'} meanwhile, at revision ${mod_revision}.`);
  }
}

addEventListener('beforeunload', (event) => drafts.size > 0 && event.preventDefault());
