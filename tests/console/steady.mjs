// The console's headline for a series of diagnoses, one a second. Run it with Node.js.

import assert from 'node:assert/strict';
import {readFileSync} from 'node:fs';
import {test} from 'node:test';
import {URL} from 'node:url';

// Older versions of Node.js do not load a `.js` file as a module.
const source = readFileSync(new URL('../../src/api/http/console/steady.js', import.meta.url), 'base64');
const {steadier} = await import(`data:text/javascript;base64,${source}`);

const slow = (node) => ({severity: 'warning', code: 'slow_disk', nodes: [node], title: `disk ${node}`, detail: '60 ms'});
const NO_QUORUM = {severity: 'critical', code: 'no_quorum', nodes: [], title: 'no quorum'};
const diagnosis = (findings) =>
  ({findings, summary: `${findings.length ? `Not healthy: ${findings[0].title}` : 'Healthy'}. Rest.`});

/** The seconds at which the summary changes, each with the new text. */
function changes(findingsAt) {
  const steady = steadier();
  const all = Array.from({length: 100}, (_, second) => steady(diagnosis(findingsAt(second)), 1000 * second).summary);
  return all.flatMap((summary, second) => (summary === all[second - 1] ? [] : [`${second} ${summary}`]));
}

test('a disk near the limit changes the headline once, and back after it has recovered', () => {
  assert.deepEqual(changes((second) => (second < 50 && second % 2 ? [slow(1)] : [])),
    ['0 Healthy. Rest.', '5 Not healthy: disk 1. Rest.', '79 Healthy. Rest.']);
});

test('rare slow syncs change nothing', () => {
  assert.deepEqual(changes((second) => (second % 35 === 5 ? [slow(1)] : [])), ['0 Healthy. Rest.']);
});

test('nodes that share a disk do not take turns in the headline', () => {
  assert.deepEqual(changes((second) => [slow(second % 2)]),
    ['0 Not healthy: disk 0. Rest.', '5 Not healthy: disk 0 (and 1 more). Rest.']);
});

test('other findings appear and disappear at once', () => {
  assert.deepEqual(changes((second) => (second === 9 ? [NO_QUORUM] : [slow(0)])),
    ['0 Not healthy: disk 0. Rest.', '9 Not healthy: no quorum (and 1 more). Rest.', '10 Not healthy: disk 0. Rest.']);
});

test('a held finding says how old it is', () => {
  const steady = steadier();
  steady(diagnosis([slow(0)]), 0);
  assert.equal(steady(diagnosis([]), 4000).findings[0].detail, 'last reported 4 s ago: 60 ms');
});
