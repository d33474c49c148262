// The earlier values of a key, the newest first.

import {whole} from './bytes.js';
import {$, failure, fill, make, soft} from './elements.js';
import * as store from './store.js';
import {brief} from './values.js';

const PAGE = 10;

/** The last change of `key` up to `revision`. No read finds a deletion, but a watch does. */
async function lastChange(key, revision, signal, from = 1) {
  let last = null;
  try {
    for await (const {events, next} of store.watch('key', key, from, signal)) {
      last = events.findLast((event) => event.mod_revision <= revision) ?? last;
      if (next > revision) break;
    }
  } catch (error) {
    if (!(error.body?.oldest > from) || error.body.oldest > revision) throw error;
    return lastChange(key, revision, signal, error.body.oldest);
  }
  return last;
}

function row({exists, mod_revision, version, val}) {
  if (!exists) return make('li', {}, soft(`revision ${mod_revision}: deleted`));
  const details = make('details', {ontoggle: () => details.children.length === 1 && details.append(whole(val))},
    make('summary', {}, soft(`revision ${mod_revision}, version ${version}: `), brief(val)));
  return make('li', {}, details);
}

export function showHistory({key, at}, signal) {
  const [rows, end] = [make('ul'), make('div')];
  const offer = (text) => fill(end, make('button', {class: 'quiet', onclick: () => more(true)}, text));
  /** A search reads the history of all keys, so it waits for a click. */
  async function more(searches) {
    fill(end, soft('Reading…'));
    try {
      for (let count = 0; count < PAGE && !signal.aborted; count++) {
        const found = at > 0 && await store.get(key, at);
        if (found && !found.exists && !searches) return offer('Search for deleted values');
        const record = found && (found.exists ? found : await lastChange(key, at, signal));
        if (!record) return fill(end, soft('The store has nothing older.'));
        rows.append(row(record));
        at = record.mod_revision - 1;
      }
      offer('Older');
    } catch (error) {
      fill(end, error.body?.oldest ? soft(`Revisions below ${error.body.oldest} are compacted.`) : failure(error));
    }
  }
  fill($('history'), make('h2', {}, 'History'), rows, end);
  $('history').hidden = false;
  more(false);
}
