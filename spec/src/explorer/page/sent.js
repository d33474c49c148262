// What becomes of the messages that a step sends, and which messages their receivers ignore.
//
// The checker drops a message as soon as it can have no effect any more, so no step delivers it.
// The page shows it at the step that sends it, or at the step that makes it useless.

/** The reason that the server gives for a message which the scope's network never delivers. */
const LOST = 'lost in this scope';

const indexOf = (name) => data.about.nodes.indexOf(name);
const isSameMessage = (one, other) => ['src', 'dst', 'label'].every((field) => one[field] === other[field]);

/** The messages that a step sends. `why` says why one has no effect. */
const sentBy = (number) =>
  (data.moments[number].step?.sends ?? []).map(([to, label, why]) => ({
    src: actorOf(number),
    dst: indexOf(to),
    to,
    label,
    why,
    sentIn: number,
  }));

/** The messages in flight that a step makes useless before they have arrived even once. */
function overtakenBy(number) {
  const messagesIn = (where) => (data.moments[where]?.actions ?? []).filter((action) => action && 'src' in action);
  const wasInFlight = (message) => messagesIn(number - 1).some((old) => old.link && isSameMessage(old, message));
  const dropped = messagesIn(number).filter((one) => !one.link && one.idle === 'no effect' && wasInFlight(one));
  return dropped.flatMap((message) => {
    const path = data.moments.slice(0, number + 1);
    const delivers = ({step}) =>
      step?.kind === 'deliver' && isSameMessage(message, {...step, src: indexOf(step.src), dst: indexOf(step.dst)});
    const sentIn = path.findLastIndex((_, where) => sentBy(where).some((one) => isSameMessage(one, message)));
    return sentIn === number || path.some(delivers) ? [] : [{...message, to: data.about.nodes[message.dst], sentIn}];
  });
}

/** The messages that their receivers ignore from this step on. */
const ignoredAt = (number) =>
  [...sentBy(number).filter(({why}) => why && why !== LOST), ...overtakenBy(number)].filter(
    ({src, dst}) => src >= 0 && dst >= 0,
  );

const ignoring = ({src, to, label, why}) => `${to} ignores ${label} from ${data.about.nodes[src]}: ${why}`;

/** Groups the messages that agree in these fields. */
const alike = (messages, ...fields) => [
  ...Map.groupBy(messages, (one) => JSON.stringify(fields.map((field) => one[field] ?? null))).values(),
];

/** Lists each message of the shown step, with its receivers. */
function showSent() {
  const receivers = (messages) => {
    const {why} = messages[0];
    const names = rich(`to ${messages.map(({to}) => to).join(', ')}`);
    if (!why) return make('span', {}, names);
    return make('span', {}, names, ' ', make('span', {class: why === LOST ? 'soft' : 'why'}, rich(`✗ ${why}`)));
  };
  const line = (messages) => {
    const fates = alike(messages, 'why').map((some, place) => [place ? '; ' : ' ', receivers(some)]);
    return make('p', {}, rich(messages[0].label), fates);
  };
  const lines = alike(sentBy(at), 'label').map(line);
  $('sent').hidden = !lines.length;
  fill($('sent'), make('h3', {}, `Step ${numberOf(at)} sends`), make('div', {}, lines));
}
