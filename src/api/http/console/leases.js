// A page of the leases, and a page of the keys of one.

import {isFinal, read, repeat} from './api.js';
import {escaped, short} from './bytes.js';
import {$, counted, duration, failure, href, list, make, soft, table, update} from './elements.js';

const LEASES_PAGE = 20;
const KEYS_PAGE = 200;
const seconds = (count) => (count < 2 ? `${count} s` : duration(1000 * count));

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
  const unlessEnded = (error) => (error.status === 404 ? [] : Promise.reject(error));
  const found = (await Promise.all(page.map((id) => read(`leases/${id}`).catch(unlessEnded)))).flat();
  const row = ({lease, ttl, remaining}) =>
    [make('a', {href: href('leases', {from: parameters.from, lease})}, lease), seconds(ttl), seconds(remaining)];
  return [make('h2', {}, counted(leases.length, 'lease')), table(['ID', 'TTL', 'left'], found.map(row)), links];
}

async function oneLease(parameters) {
  if (!/^-?\d+$/.test(parameters.lease)) return soft('Choose a lease to see its keys.');
  const {lease, ttl, remaining, keys} = await read(`leases/${parameters.lease}`, {keys: true, encoding: 'base64'});
  const [page, links] = paged(keys, KEYS_PAGE, parameters, 'keys');
  const folderOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);
  const link = (key) => make('a', {href: href('keys', {prefix: escaped(folderOf(key)), key: escaped(key)})}, short(key));
  return [
    make('h2', {}, `Lease ${lease}`),
    make('p', {class: 'soft'}, `${counted(keys.length, 'key')} · ${seconds(remaining)} of ${seconds(ttl)} left`),
    list(page.map((key) => link(atob(key)))),
    links,
  ];
}

export function showLeases(parameters, signal) {
  for (const [id, load] of [['lease-list', allLeases], ['lease', oneLease]]) {
    repeat(3000, signal, async () => {
      const {content, error} = await load(parameters).then((content) => ({content}), (error) => ({error}));
      if (!signal.aborted) update($(id), content ?? failure(error));
      return !error || !isFinal(error);
    });
  }
}
