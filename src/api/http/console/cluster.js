// The view of the cluster. It shows a diagnosis, and judges nothing itself.

import {showCharts} from './charts.js';
import {$, capital, counted, duration, list, make, soft, table, update} from './elements.js';
import {healthBadge, unknownHealthBadge} from './health.js';

const SLOTS = 14;
/** The same on a narrow screen. */
const FEW_SLOTS = 4;
const NONE = '–';

const who = (node, text = `node ${node}`) => make('span', {class: 'who'}, text);
const ballot = (text) => make('span', {class: 'ballot'}, text);

/** Marks commands, nodes and ballots in a sentence. */
const marked = (text) => text.split(/(`[^`]+`|\b[Nn]ode \d+|(?<=ballot )\d+\.\d+)/).map((part, index) => {
  if (index % 2 === 0) return part;
  if (part[0] === '`') return make('code', {}, part.slice(1, -1));
  return /^\d/.test(part) ? ballot(part) : who(Number(part.slice(5)), part);
});

const finding = ({severity, code, title, detail, remedy}) => [
  make('span', {class: `tag ${severity}`}, severity),
  make('div', {},
    make('p', {}, make('b', {}, marked(capital(title)), '. '), marked(capital(detail)), '.'),
    make('p', {class: 'soft'}, marked(remedy), ` (In the runbook: ${code})`)),
];

function roleOf({status, votes}) {
  if (!status) return `${votes ? 'voter' : 'learner'}, no answer`;
  if (status.removed) return 'removed';
  if (status.fenced) return 'fenced';
  return status.role === 'leader' ? make('b', {}, 'leader') : votes ? status.role : 'learner';
}

function memberRow(member, findings) {
  const {node, address, status} = member;
  /** A cell in the colour of the worst finding that has one of `codes`. */
  function cell(value, format, ...codes) {
    const found = findings.find(({code, nodes}) => codes.includes(code) && nodes.includes(node));
    const text = value == null ? NONE : format(value);
    return found ? make('b', {class: found.severity}, text) : text;
  }
  return [
    who(node),
    healthBadge(member, findings),
    soft(address),
    cell(member, roleOf, 'two_leaders'),
    cell(member.lag_slots, (slots) => counted(slots, 'slot'), 'lagging'),
    cell(member.heard_ms_ago, (ms) => (ms < 2000 ? 'now' : `${duration(ms)} ago`), 'silent', 'cut_off'),
    cell(status?.vitals?.sync_ms, duration, 'slow_disk'),
    cell(member.round_trip_ms, duration, 'slow_link'),
    cell(status, ({version, level, protocol}) =>
      [version, soft(`, level ${level.supported}, ${protocol.checked ? '' : 'not '}checked`)]),
    cell(status?.vitals, ({certificate}) => (certificate ? `in ${counted(certificate.days, 'day')}` : 'no TLS'),
      'certificate', 'no_tls'),
  ];
}

function logGrid(members) {
  const votesOf = (status) => new Map(status?.vitals?.votes);
  const count = matchMedia('(max-width: 700px)').matches ? FEW_SLOTS : SLOTS;
  const last = Math.max(count - 1, ...members.flatMap(({status}) => [status?.decided ?? 0, ...votesOf(status).keys()]));
  const slots = Array.from({length: count}, (_, index) => last - count + 1 + index);
  function cell(status, slot) {
    const vote = votesOf(status).get(slot);
    if (!status) return soft('?');
    if (slot < status.decided) return make('span', {class: 'cell decided'}, '✓');
    return make('span', {class: vote ? 'cell vote' : 'cell'}, vote);
  }
  const name = (slot, index) => (index === 0 ? `slot ${slot}` : slot < 1000 ? slot : `…${String(slot).slice(-2)}`);
  return table(['', 'promised', ...slots.map(name)], members.map(({node, status}) =>
    [who(node), status ? ballot(status.ballot) : NONE, ...slots.map((slot) => cell(status, slot))]));
}

export function showCluster({findings, members, events}) {
  $('findings').hidden = findings.length === 0;
  update($('findings'), list(findings.map(finding)));
  const names =
    ['', 'health', 'address', 'role', 'lag', 'last contact', 'sync', 'round trip', 'version', 'certificate expires'];
  update($('members'), table(names, members.map((member) => memberRow(member, findings)), 'cards'));
  update($('log'), logGrid(members));
  update($('events'), events.map(({ms_ago, text}) =>
    make('li', {}, soft(ms_ago < 2000 ? 'now' : `${duration(ms_ago)} ago`), make('span', {}, marked(text)))));
  showCharts(members, findings);
}

/** Without a diagnosis the last one stays in view, but a node that was healthy may be down by now. */
export function forgetHealth() {
  for (const badge of $('members').querySelectorAll('.health')) badge.replaceWith(unknownHealthBadge());
}
