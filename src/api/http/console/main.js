// Shows the view that the address names, and keeps the first line up to date.

import {ask, repeat} from './api.js';
import {escaped} from './bytes.js';
import {forgetHealth, showCluster} from './cluster.js';
import {$, href, make, soft, update} from './elements.js';
import {learn, me} from './identity.js';
import {leaveKeys, showKeys} from './keys.js';
import {showLeases} from './leases.js';
import {auth, keysOf} from './roles.js';
import {steadier} from './steady.js';
import {showClients, showSpace} from './usage.js';
import {showUsers} from './users.js';

const VIEWS = {
  cluster: () => $('stale').hidden = true,
  keys: showKeys,
  leases: showLeases,
  space: showSpace,
  clients: showClients,
  users: showUsers,
};
/** The most permissions in the first line. */
const SPANS_MAX = 12;
const steady = steadier();
let shown = new AbortController();
let last = null;
let isLockedOut = false;

const isAllowed = (view) => ({cluster: me.hasHealth, clients: me.isAdmin, users: me.isAdmin})[view] ?? true;

/** The first view that the reader may see stands in for any other. */
function current() {
  const [view, query] = location.hash.slice(1).split('?');
  const allowed = Object.keys(VIEWS).filter(isAllowed);
  return allowed.includes(view) ? [view, Object.fromEntries(new URLSearchParams(query))] : [allowed[0], {}];
}

function reveal() {
  for (const view of Object.keys(VIEWS)) {
    $(view).hidden = view !== current()[0] || isLockedOut || (view === 'cluster' && !last);
    const link = document.querySelector(`nav [href="#${view}"]`);
    link.hidden = isLockedOut || !isAllowed(view);
    link.setAttribute('aria-current', view === current()[0]);
  }
  $('sign-in').hidden = !!sessionStorage.token || !$('login').hidden;
}

function route() {
  const [view, parameters] = current();
  shown.abort();
  shown = new AbortController();
  reveal();
  if (view !== 'keys' || isLockedOut) leaveKeys();
  if (!isLockedOut) VIEWS[view](parameters, shown.signal);
}

function say(kind, first, ...rest) {
  update($('summary'), make('b', {class: kind}, first), ' ', ...rest);
  document.title = `${first} ${$('name').textContent}`;
}

function offerLogin() {
  $('login').hidden = false;
  $('token').focus();
  reveal();
}

/** A link to each other node. Behind a published or forwarded port, the browser may reach none. */
function linksToOthers(fragment, label) {
  const others = (last?.members ?? []).filter(({node}) => node !== last.node);
  const links = others.map(({node, address}) => [' ', make('a', {href: `//${address}/${fragment}`}, label(node))]);
  const isDirect = last?.members.some(({node, address}) => node === last.node && address === location.host);
  const caveat = ' These links use the addresses that the nodes advertise, which may not be reachable from here.';
  return [links, others.length > 0 && !isDirect && soft(caveat)];
}

function sayFailure(error) {
  if (error.status === 401) {
    isLockedOut = true;
    update($('who'));
    offerLogin();
    route();
    const refused = sessionStorage.token?.startsWith('pxl_') ? 'Your login has ended.' : 'No user has this token.';
    say('caution', sessionStorage.token ? refused : 'This cluster needs a token.');
  } else if (error.status !== 403) {
    const links = linksToOthers('', (node) => `Ask node ${node}.`);
    const who = last ? `Node ${last.node}, which serves this page,` : 'This node';
    say('critical', error.status ? `No diagnosis: ${error.message}.` : `${who} does not answer.`, links);
  }
}

/** The first line of a reader who may not see the state of the cluster. */
function sayPermissions() {
  const link = (span, index) => [index ? ', ' : '', span.read ? (span.write ? 'read and write ' : 'read ') : 'write ',
    make('a', {href: href('keys', {prefix: escaped(span.prefix)})}, keysOf(span))];
  const more = me.spans.length > SPANS_MAX && ', and more';
  say('note', me.spans.length ? 'You may' : 'You may use no keys.', me.spans.slice(0, SPANS_MAX).map(link), more);
  document.title = $('name').textContent;
}

/** Returns whether the reader's permissions are other than the page knew. */
async function identify() {
  const before = JSON.stringify(me);
  try {
    learn(await ask('whoami'));
    update($('who'), me.user ? ['Signed in as ', make('b', {}, me.user)] : 'Not signed in');
    if (!me.hasHealth) sayPermissions();
  } catch (error) {
    if (error.status === 401 || !me.hasHealth) sayFailure(error);
  }
  return JSON.stringify(me) !== before;
}

async function diagnose() {
  if (isLockedOut || !me.hasHealth) return !isLockedOut;
  const keep = (diagnosis) => void (last = steady(diagnosis, performance.now()));
  const error = await ask('diagnosis', {timeout_ms: 7000}).then(keep, (why) => why);
  $('cluster').classList.toggle('old', !!error);
  if (error) {
    forgetHealth();
    sayFailure(error);
  } else {
    const [first, ...rest] = last.summary.split(/(?<=\.) /);
    update($('name'), last.members.find(({status}) => status)?.status.cluster ?? 'Console');
    update($('source'), `as node ${last.node} saw it at ${new Date().toLocaleTimeString()}`);
    update($('other-nodes'), linksToOthers('#clients', (node) => `Clients of node ${node}`));
    say(last.healthy ? 'good' : last.findings[0].severity, first, rest.join(' '));
    showCluster(last);
  }
  reveal();
  return true;
}

/** Loads the page again, so that nothing stays that the last token has seen. */
function useToken(token) {
  sessionStorage.token = token;
  location.reload();
}

async function signIn(name, secret) {
  try {
    // As for `kv`, it may be a header's value, or all that `kv user set` has printed.
    const token = /"token": *"([^"]*)"/.exec(secret)?.[1] ?? secret.trim().replace(/^Bearer +/, '');
    if (!name && !/^[!-~]+$/.test(token)) throw new Error('This is no token. A password needs its user.');
    useToken(name ? (await auth('authenticate', {name, password: secret})).token : token);
  } catch (error) {
    update($('login-error'), error.message);
  }
}

$('login-form').onsubmit = (event) => {
  event.preventDefault();
  signIn($('user').value.trim(), $('token').value);
};
$('sign-in').onclick = offerLogin;
$('sign-out').onclick = () => useToken('');
$('sign-out').hidden = !sessionStorage.token;
await identify();
addEventListener('hashchange', route);
route();
repeat(1000, null, diagnose);
repeat(5000, null, async () => {
  if (!isLockedOut && await identify()) {
    leaveKeys();
    // The view of the users may be showing a new token.
    if (current()[0] === 'users') reveal();
    else route();
  }
  return !isLockedOut;
});
