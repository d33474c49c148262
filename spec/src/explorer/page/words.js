// Gives nodes, ballots and values their look, in pictures and within sentences.

const TONES = 6;
const NEUTRAL = 'var(--soft)';
const BALLOT = /(?<![\w.=:/])\d+\.\d+(?![\w#]|\.\d)/g;
const WORD = new RegExp(`(${BALLOT.source}|\\b(?:[Nn]ode|[Hh]ost) \\d+\\b|(?<![\\w=/-])[A-Z](?![\\w=/-]))`);

/** The ballots that occur in the data, so that other numbers are not taken for ballots. */
let ballots = new Set();

function collectBallots() {
  const ofNode = (one) => [one.ballot, one.promised, ...(one.log ?? []).map((cell) => cell.ballot)];
  const states = new Set(data.moments.flatMap((moment) => moment.nodes));
  ballots = new Set([...states].flatMap(ofNode).filter(Boolean));
}

const isClient = (index) => /^(client|source)/.test(data.about.nodes[index]);
const toneOf = (number) => `var(--tone${number % TONES})`;
/** The colour of a node, by its index. Its ballots have the same. */
function tone(index) {
  const number = /^node (\d+)$/.exec(data.about.nodes[index])?.[1];
  return isClient(index) ? NEUTRAL : toneOf(number ?? index);
}
function toneOfBallot(ballot) {
  const owner = /^\d+\.(\d+)$/.exec(ballot)?.[1];
  return owner === undefined ? NEUTRAL : toneOf(owner);
}
/** The colour of the ballot in which a message is sent: its first argument. */
const toneOfLabel = (label) => toneOfBallot(/^[\w-]+\((\d+\.\d+)[,)]/.exec(label)?.[1]);
const toned = (colour) => `--tone: ${colour}`;

const chip = (ballot) => make('span', {class: 'ballot', style: toned(toneOfBallot(ballot))}, ballot);
const who = (index, text = data.about.nodes[index]) => make('span', {class: 'who', style: toned(tone(index))}, text);
const meaning = (letter) => data.about.values?.find((value) => value.letter === letter)?.meaning;

/** Whether an "A" between these texts is the article, as in "A majority has voted". */
const isArticle = (before, after) =>
  /(^|[.!?] )$/.test(before) && /^ (?!(is|was|has|and|or|in|may|can|must|will|stays)\b)[a-z]/.test(after);

/** The text as nodes, with its ballots, values and names of nodes marked. */
function rich(text) {
  const parts = String(text).split(WORD);
  return parts.map((part, place) => {
    if (place % 2 === 0) return part;
    if (ballots.has(part)) return chip(part);
    const index = data.about.nodes.indexOf(part.toLowerCase());
    if (index >= 0) return who(index, part);
    const isValue = meaning(part) && !(part === 'A' && isArticle(parts.slice(0, place).join(''), parts[place + 1]));
    return isValue ? make('b', {class: 'value'}, part) : part;
  });
}
