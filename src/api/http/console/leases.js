// A page of the leases, and one lease with a page of its keys and a button that revokes it.

import {attempt, confirmed, field, form} from './actions.js';
import {ask, isFinal, read, repeat} from './api.js';
import {escaped, short} from './bytes.js';
import {$, counted, duration, failure, fill, href, leaseName, list, make, soft, table, update} from './elements.js';

const LEASES_PAGE = 20;
const KEYS_PAGE = 200;
const seconds = (count) => (count < 2 ? `${count} s` : duration(1000 * count));
const isId = (text) => /^-?\d{1,19}$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text);
const unlessEnded = (error) => (error.status === 404 ? null : Promise.reject(error));

/** The page of `all` that the parameter `name` selects, and the links to its neighbours. */
function paged(all, size, parameters, name) {
  const from = Math.max(0, Math.min(Number(parameters[name]) || 0, all.length - 1));
  const link = (first, text) => make('a', {href: href('leases', {...parameters, [name]: first})}, text);
  return [all.slice(from, from + size), make('p', {class: 'row'},
    from > 0 && link(from - size, '‹ Previous page'), from + size < all.length && link(from + size, 'Next page ›'))];
}

async function allLeases(parameters) {
  const {leases} = await read('leases');
  const [page, links] = paged(leases, LEASES_PAGE, parameters, 'from');
  const found = (await Promise.all(page.map((id) => read(`leases/${id}`).catch(unlessEnded)))).filter(Boolean);
  const row = ({lease, ttl, remaining}) =>
    [make('a', {href: href('leases', {from: parameters.from, lease}), class: 'bytes'}, leaseName(lease)), seconds(ttl), seconds(remaining)];
  return [make('h2', {}, counted(leases.length, 'lease')), table(['ID', 'TTL', 'left'], found.map(row)), links];
}

/** `kv` prints IDs in decimal, and they may have been typed where hexadecimal is read. */
async function noLease(id) {
  const digits = BigInt(id).toString(16);
  const other = isId(digits) && await read(`leases/${digits}`).catch(() => null);
  return [soft(`There is no such lease as ${leaseName(id)}. It may have expired, or was revoked.`),
    other && make('p', {}, make('a', {href: href('leases', {lease: digits})}, `Open lease ${digits} in decimal`))];
}

/** `kept` outlasts a call. The keys can be megabytes, so many of them are read only once. */
async function oneLease(parameters, signal, kept) {
  if (!isId(parameters.lease)) return soft(parameters.lease ? 'No lease has such an ID.' : 'Choose a lease to see its keys.');
  const path = `leases/${BigInt(parameters.lease)}`;
  const withoutKeys = (error) => (error.status === 403 ? read(path) : Promise.reject(error));
  const asked = kept.keys?.length > KEYS_PAGE ? {} : {keys: true, encoding: 'base64'};
  const found = await read(path, asked).catch(withoutKeys).catch(unlessEnded);
  if (!signal.aborted) $('revoke').hidden = !found;
  kept.keys = asked.keys || !found ? found?.keys : kept.keys;
  if (!found) return noLease(parameters.lease);
  const [{lease, ttl, remaining}, {keys}] = [found, kept];
  const [page, links] = paged(keys ?? [], KEYS_PAGE, parameters, 'keys');
  const folderOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);
  const link = (key) => make('a', {href: href('keys', {prefix: escaped(folderOf(key)), key: escaped(key)})}, short(key));
  const held = keys ? `${counted(keys.length, 'key')}${asked.keys ? '' : ' when opened'}` : 'has keys that you may not read';
  return [
    make('h2', {}, `Lease ${leaseName(lease)}`),
    make('p', {class: 'soft'}, `${held} · ${seconds(remaining)} of ${seconds(ttl)} left · ${lease} in decimal`),
    list(page.map((key) => link(atob(key)))),
    links,
  ];
}

function offerRevoking(lease, signal) {
  const outcome = make('div', {role: 'status'});
  async function revoke() {
    const done = await attempt($('revoke'), outcome, () => ask(`leases/${BigInt(lease)}`, {}, undefined, 'DELETE'));
    if (done && !signal.aborted) fill($('revoke'), make('p', {class: 'done'}, 'Revoked.'));
  }
  fill($('revoke'), isId(lease) && [confirmed('Revoke', outcome, 'All its keys are deleted.', 'Revoke this lease', revoke), outcome]);
}

export function showLeases(parameters, signal) {
  fill($('lease'));
  $('revoke').hidden = true;
  offerRevoking(parameters.lease, signal);
  for (const [id, load] of [['lease-list', allLeases], ['lease', oneLease]]) {
    const kept = {};
    let mustScroll = id === 'lease' && parameters.lease;
    repeat(3000, signal, async () => {
      const {content, error} = await load(parameters, signal, kept).then((content) => ({content}), (error) => ({error}));
      const isDenied = error?.status === 403;
      if (!signal.aborted) update($(id), content ?? (isDenied ? soft('You may not list all leases. A key links to its own.') : failure(error)));
      if (mustScroll && !signal.aborted) $(id).firstChild.scrollIntoView({block: 'center'});
      mustScroll = false;
      return !error || !isFinal(error);
    });
  }
}

$('lease-list').before(form(() => {
  const [, sign, digits] = /^(-?)(?:0x)?(.*)$/i.exec($('lease-id').value.trim());
  location.hash = href('leases', {lease: sign + BigInt(`0x${digits}`)});
}, field('lease-id', 'ID in hexadecimal', {pattern: '\\s*-?(0[xX])?[0-9a-fA-F]{1,16}\\s*'}), make('button', {}, 'Open')));
