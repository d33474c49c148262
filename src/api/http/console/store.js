// Reads and writes keys.

import {ask, lines, read} from './api.js';

const BASE64 = {encoding: 'base64'};
/** A longer key may not fit into the target of a request. */
const KEY_IN_TARGET_MAX = 2000;

const decoded = (record) => record && {...record, key: atob(record.key), val: atob(record.val)};
const ofRange = (key, {records: [record]}) => ({key, val: '', mod_revision: 0, ...decoded(record), exists: !!record});

async function range(get) {
  if (get.key.length <= KEY_IN_TARGET_MAX) return read('range', {...get, ...BASE64});
  return (await read('txn', BASE64, {success: [{get}]})).responses[0].get;
}

/** Up to `limit` keys of a span from `start` on, and their total `count`. */
export async function keys({end}, start, limit) {
  const found = await range({key: btoa(start), end: btoa(end ?? '\0'), limit, keys_only: true});
  return {...found, keys: found.records.map((record) => atob(record.key))};
}

/** The record of `key`, which says whether it `exists`, and `at` which revision it was read. */
export async function get(key, revision = 0) {
  const found = await range({key: btoa(key), revision});
  return {...ofRange(key, found), at: revision || found.revision};
}

/** Writes `val` (`null` deletes) if the key is still `base`. Returns `done` and the `record`. */
export async function replace(base, val) {
  const key = btoa(base.key);
  const write = val === null ? {delete: {key}} : {put: {key, val: btoa(val), ignore_lease: base.exists}};
  const {succeeded, responses, revision} = await ask('txn', BASE64, {
    compare: [{key, op: '=', mod_revision: base.mod_revision}], success: [write, {get: {key}}], failure: [{get: {key}}],
  });
  return {done: succeeded, record: {...ofRange(base.key, responses.at(-1).get), at: revision}};
}

/** The batches of changes of a `key` or a `prefix`, from `revision` on. */
export async function* watch(kind, bytes, revision, signal) {
  for await (const {events = [], next} of lines('watch', {[kind]: btoa(bytes), revision, ...BASE64}, signal)) {
    yield {events: events.map((event) => ({...decoded(event), exists: event.type === 'put'})), next};
  }
}
