// The health of a member, as a colour and in words. Green, amber and red mean nothing else.

import {make} from './elements.js';

/** These name every node of a cluster on a private network, and say nothing about how one runs. */
const ABOUT_SETUP = ['no_tls', 'no_users'];

/** `kind` is the class with the colour. `findings` has the worst first. */
function healthOf({node, status}, findings) {
  const own = findings.filter(({severity, code, nodes}) =>
    severity !== 'note' && !ABOUT_SETUP.includes(code) && nodes.includes(node));
  if (!status) {
    // Its peers still hear from such a node: only its address for clients does not answer.
    const isHeard = own.some(({code}) => code === 'unreachable');
    return isHeard ? {kind: 'warning', words: 'unreachable'} : {kind: 'critical', words: 'down'};
  }
  if (status.removed) return {kind: 'note', words: 'removed'};
  const [worst] = own;
  if (worst) return {kind: worst.severity, words: `${worst.severity}: ${worst.code.replaceAll('_', ' ')}`};
  if (findings.some(({code}) => code === 'no_quorum')) return {kind: 'warning', words: 'up, but no quorum'};
  return {kind: 'good', words: 'healthy'};
}

const badge = ({kind, words}) => make('b', {class: `health ${kind}`}, words);

export const healthBadge = (member, findings) => badge(healthOf(member, findings));
export const unknownHealthBadge = () => badge({kind: 'note', words: 'unknown'});
