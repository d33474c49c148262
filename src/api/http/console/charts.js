// Charts of what this page has seen: the nodes only keep sums.

import {$, draw, duration, make, number, update} from './elements.js';

const SPAN_MAX_MS = 300000;
/** A line is interrupted where the page has not asked for this long. */
const GAP_MS = 10000;
/** The number of dash patterns in the style sheet. */
const DASHES = 7;
let points = [];
let sums = new Map();

function addPoint(members) {
  const vitals = members.filter(({status}) => status?.vitals).map(({node, status}) => [node, status.vitals]);
  const steps = vitals.map(([node, {traffic}]) => [sums.get(node), traffic])
    // The sums begin again when a node starts.
    .filter(([old, now]) => old && now.uptime_ms > old.uptime_ms && now.requests >= old.requests);
  const rate = (name) => (steps.length === 0 ? null
    : steps.reduce((sum, [old, now]) => sum + (1000 * (now[name] - old[name])) / (now.uptime_ms - old.uptime_ms), 0));
  const [at, requests] = [performance.now(), rate('requests')];
  sums = new Map(vitals.map(([node, {traffic}]) => [node, traffic]));
  points = [...points.filter((point) => point.at > at - SPAN_MAX_MS), {
    at, requests, failed: rate('failed'), latency: requests ? rate('microseconds') / requests / 1000 : null,
    syncs: new Map(vitals.map(([node, {sync_ms}]) => [node, sync_ms])),
  }];
}

/** Each of `lines` is a class, and a function from a point to its value. */
function chart(title, format, lines, remark, legend) {
  const latest = points.at(-1);
  const span = Math.max(10000, latest.at - points[0].at);
  const valuesAt = (point) => lines.map(([, of]) => of(point)).filter((value) => value != null);
  const top = Math.max(0, ...points.flatMap(valuesAt));
  const path = (of) => points.map((point, index) => {
    const before = points[index - 1];
    const goesOn = before && of(before) != null && point.at - before.at < GAP_MS;
    const place = [100 - (100 * (latest.at - point.at)) / span, 100 - (100 * of(point)) / (top || 1)];
    return of(point) == null ? '' : `${goesOn ? 'L' : 'M'}${place}${goesOn ? '' : 'h.5'}`;
  }).join('');
  return make('div', {},
    make('h2', {}, title),
    make('p', {}, make('b', {}, valuesAt(latest).length ? format(Math.max(...valuesAt(latest))) : '–'), ' ', remark),
    draw('svg', {viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': title},
      lines.map(([kind, of]) => draw('path', {class: kind, d: path(of)}))),
    make('small', {}, `0 to ${format(top)}, over ${duration(span)}`),
    legend);
}

/** Dashes tell the nodes apart, since a colour would say something about their health. */
function syncLine({node}, index, findings) {
  const slow = findings.find(({code, nodes}) => code === 'slow_disk' && nodes.includes(node));
  return {node, kind: `dash${index % DASHES} ${slow?.severity ?? ''}`, name: `node ${node}${slow ? ' (slow)' : ''}`};
}

const legendEntry = ({kind, name}) => make('small', {},
  draw('svg', {width: 28, height: 8, 'aria-hidden': true}, draw('line', {class: kind, x2: 28, y1: 4, y2: 4})), ` ${name}`);

export function showCharts(members, findings) {
  addPoint(members);
  const {failed} = points.at(-1);
  const syncLines = members.map((member, index) => syncLine(member, index, findings));
  update($('charts'),
    chart('Requests a second', number, [['', (it) => it.requests], ['critical', (it) => it.failed || null]],
      failed > 0 && make('span', {class: 'critical'}, `(${number(failed)} failing)`)),
    chart('Mean latency', duration, [['', (it) => it.latency]]),
    chart('Sync time', duration, syncLines.map(({node, kind}) => [kind, (it) => it.syncs.get(node)]),
      make('small', {}, 'at the slowest node'), make('p', {class: 'row'}, syncLines.map(legendEntry))));
}
