// Shows the view that the address names, and keeps the first line up to date.

import {ask, repeat} from './api.js';
import {showCluster} from './cluster.js';
import {$, make, update} from './elements.js';
import {leaveKeys, showKeys} from './keys.js';
import {showLeases} from './leases.js';

const VIEWS = ['cluster', 'keys', 'leases'];
let shown = new AbortController();
let last = null;

function current() {
  const [view, query] = location.hash.slice(1).split('?');
  return [VIEWS.includes(view) ? view : 'cluster', Object.fromEntries(new URLSearchParams(query))];
}

function reveal() {
  for (const view of VIEWS) {
    $(view).hidden = view !== current()[0] || !$('login').hidden || (view === 'cluster' && !last);
    document.querySelector(`nav [href="#${view}"]`).setAttribute('aria-current', view === current()[0]);
  }
}

function route() {
  const [view, parameters] = current();
  shown.abort();
  shown = new AbortController();
  reveal();
  if (view === 'keys') showKeys(parameters);
  else leaveKeys();
  if (view === 'leases') showLeases(parameters, shown.signal);
  if (view === 'cluster') $('stale').hidden = true;
}

function say(kind, first, ...rest) {
  update($('summary'), make('b', {class: kind}, first), ' ', rest);
  document.title = `${first} ${$('name').textContent}`;
}

function sayFailure(error) {
  if (error.status === 401) {
    $('login').hidden = false;
    $('token').focus();
    say('warning', sessionStorage.token ? 'No user has this token.' : 'This cluster needs a token.');
  } else if (error.status === 403) {
    last = null;
    say('note', 'The state of the cluster needs the permission health.', 'Keys and leases do not.');
  } else {
    const others = (last?.members ?? []).filter(({node}) => node !== last.node);
    const link = ({node, address}) => [' ', make('a', {href: `//${address}/`}, `Ask node ${node}.`)];
    const who = last ? `Node ${last.node}, which serves this page,` : 'This node';
    say('critical', error.status ? `No diagnosis: ${error.message}.` : `${who} does not answer.`, others.map(link));
  }
}

async function diagnose() {
  const error = await ask('diagnosis', {timeout_ms: 7000}).then((diagnosis) => void (last = diagnosis), (why) => why);
  $('cluster').classList.toggle('old', !!error);
  if (error) sayFailure(error);
  else {
    const [first, ...rest] = last.summary.split(/(?<=\.) /);
    update($('name'), last.members.find(({status}) => status)?.status.cluster ?? 'Console');
    update($('source'), `as node ${last.node} saw it at ${new Date().toLocaleTimeString()}`);
    say(last.healthy ? 'good' : last.findings[0].severity, first, rest.join(' '));
    showCluster(last);
  }
  reveal();
  return ![401, 403].includes(error?.status);
}

/** Loads the page again, so that nothing stays that the last token has seen. */
function useToken(token) {
  sessionStorage.token = token;
  location.reload();
  return false;
}

$('login-form').onsubmit = () => useToken($('token').value.trim());
$('sign-out').onclick = () => useToken('');
$('sign-out').hidden = !sessionStorage.token;
addEventListener('hashchange', route);
route();
repeat(1000, null, diagnose);
