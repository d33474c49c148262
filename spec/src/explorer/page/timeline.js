/** The height of a node's lane, and the width of its name, in pixels. */
const timelineLane = 16;
const timelineLeft = 52;

/**
 * Draws the elections, outages and membership changes of a replay in `element`: over time, with a
 * lane for each node, and as a list. `goToStep` takes the number of a step of the whole trace.
 */
function showTimeline(element, data, goToStep) {
  // A page that is a file has only its own steps.
  const isKept = (step) => step !== null && (!given || step > first());
  const stepOf = ({kind, from, to}) => {
    if (kind === 'election') return isKept(to) ? to : null;
    if (kind === 'members') return isKept(from) ? from : null;
    // An outage shows from the step after the node's last one.
    return isKept(from) ? Math.min(from + 1, to) : null;
  };
  const events = data.timeline.map((event) => ({...event, step: stepOf(event)}));
  const current = events.findLastIndex(({step}) => step !== null && step <= first() + at);
  const hint = ({time, text, step}) => `${time} ${text}${step === null ? '\nThis is before the steps that are kept.' : ''}`;

  const scrolled = element.querySelector('ol')?.scrollTop ?? 0;
  const focused = element.contains(document.activeElement) ? document.activeElement.dataset.event : undefined;
  const list = make('ol', {}, ...events.map((event, index) => make('li', {}, make('button', {
    class: event.kind, 'data-event': index, 'aria-current': index === current && 'true', disabled: event.step === null,
    'data-tip': hint(event), onclick: () => goToStep(event.step),
  }, make('time', {}, event.time), ' ', event.text))));
  if (!events.length) list.append(make('li', {}, 'No election, outage or membership change.'));
  const chart = make('div');
  element.replaceChildren(chart, list);
  chart.append(timelineChart(events, data, chart.clientWidth, hint, goToStep));

  list.scrollTop = scrolled;
  const row = list.children[current];
  if (row && (row.offsetTop < scrolled || row.offsetTop + row.offsetHeight > scrolled + list.clientHeight)) {
    list.scrollTop = row.offsetTop - list.clientHeight / 2;
  }
  list.querySelector(`[data-event="${focused}"]`)?.focus({preventScroll: true});
}

/** The lanes. The list has the same events for the keyboard and for screen readers. */
function timelineChart(events, data, width, hint, goToStep) {
  const nodes = data.about.nodes.filter((name) => name !== 'client');
  const bottom = timelineLane * nodes.length;
  const svg = draw('svg', {width, height: bottom + 18, 'aria-hidden': 'true'});
  const right = width - 8;
  const x = (us) => timelineLeft + (right - timelineLeft) * us / Math.max(data.duration, 1);
  const y = (name) => timelineLane * (nodes.indexOf(name) + 0.5);
  for (const name of nodes) {
    svg.append(draw('text', {x: 0, y: y(name) + 4}, name), draw('line', {class: 'track', x1: timelineLeft, x2: right, y1: y(name), y2: y(name)}));
  }
  const bar = (kind, begin, end, middle) => draw('rect', {class: kind, x: begin, y: middle - 6, width: Math.max(end - begin, 3), height: 12, rx: 2});
  const diamond = (centre, middle) => draw('path', {class: 'change', d: `M${centre},${middle - 7} l6,7 l-6,7 l-6,-7 z`});
  const ring = (centre, middle) => draw('circle', {class: 'campaign', cx: centre, cy: middle, r: 4});
  const shapes = ({kind, node, begins, ends, leadsUntil}) => {
    if (kind === 'members') return [diamond(x(begins), y(node))];
    if (kind === 'outage') return [bar('away', x(begins), x(ends), y(node))];
    return leadsUntil === null ? [ring(x(begins), y(node))] : [bar('leading', x(ends), x(leadsUntil), y(node))];
  };
  // Small shapes come last, so that no bar covers them.
  const isBar = ({kind, leadsUntil}) => kind === 'outage' || leadsUntil !== null;
  for (const event of events.filter(({node}) => nodes.includes(node)).sort((a, b) => isBar(b) - isBar(a))) {
    const group = draw('g', {class: event.step !== null && 'kept', 'data-tip': hint(event)}, ...shapes(event));
    if (event.step !== null) group.onclick = () => goToStep(event.step);
    svg.append(group);
  }
  const now = x(data.moments[at].elapsed);
  svg.append(draw('line', {class: 'now', x1: now, x2: now, y1: 0, y2: bottom}));

  const middle = bottom + 10;
  const legend = [
    ['leads', (left) => bar('leading', left - 6, left + 6, middle)], ['outage', (left) => bar('away', left - 6, left + 6, middle)],
    ['not elected', (left) => ring(left, middle)], ['members change', (left) => diamond(left, middle)],
  ];
  let left = timelineLeft + 6;
  for (const [words, shape] of legend) {
    svg.append(shape(left), draw('text', {class: 'note', x: left + 10, y: middle + 4}, words));
    left += 32 + 6.5 * words.length;
  }
  const seconds = (us) => (us / 1e6).toFixed(1);
  svg.append(draw('text', {class: 'note', x: right, y: middle + 4, 'text-anchor': 'end'}, `${seconds(data.moments[at].elapsed)} of ${seconds(data.duration)} s`));
  return svg;
}
