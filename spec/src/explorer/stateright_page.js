
// Added to the script of stateright's page: see stateright_page.rs. It runs before the first answer
// of the server arrives. It wraps the functions that word the verdicts, and rearranges the page.
(() => {
  const ours = async () => (await fetch('walk/data?steps=')).json();
  /** The properties that had nothing to judge. It is known only once the search has ended. */
  const unexercised = ko.observable(null);
  const isRunning = ko.observable(false);
  let asked = null;

  const ask = async () => {
    const {about, trace} = await ours();
    unexercised(trace ? about.rules.filter((rule) => !rule.asked).map((rule) => rule.name) : about.unexercised);
  };

  const ofSearch = getProperty;
  getProperty = (property, done) => {
    const shown = ofSearch(property, done);
    if (shown.discoveryPath) return shown;
    if (done) asked ??= ask();
    const verdict = shown.summary;
    // Knockout calls the getter again when an observable that it has read changes.
    return Object.defineProperty(shown, 'summary', {get() {
      if (!done || !unexercised()) return done || isRunning() ? '🔎 Searching: ' : '❔ Not searched yet: ';
      return unexercised().includes(shown.name) ? '➖ Not exercised by the search: ' : verdict;
    }});
  };

  // These verdicts are worded when a state is loaded, whether or not the search has come there.
  const ofState = getPropertyForState;
  getPropertyForState = (property, path) => {
    const shown = ofState(property, path);
    if (shown.discoveryPath) return shown;
    const sought = shown.expectation === 'Sometimes' ? 'example' : 'counterexample';
    return {...shown, icon: '·', summary: ` No ${sought} known on this path: `};
  };

  const run = runToCompletion;
  runToCompletion = () => {
    isRunning(true);
    return run();
  };

  // The next actions and the state come first, because the properties, the path and its diagram can
  // each fill the screen. Each list follows its heading.
  const path = document.querySelector('.path-list');
  const next = path.nextElementSibling.nextElementSibling;
  const [, properties] = document.querySelectorAll('nav .heading-with-controls');
  properties.before(next.previousElementSibling, next, path.previousElementSibling, path);
  const diagram = document.querySelector('.hscroll');
  next.id = 'next-actions';
  diagram.nextElementSibling.id = 'current-state';
  diagram.parentNode.append(diagram);
  const style = `
    .main-flex { flex-wrap: nowrap; }
    .main-flex > * { min-width: 0; overflow-wrap: anywhere; }
    .path-list { max-height: 30vh; margin: 0; overflow: auto; }
    #current-state { max-height: 60vh; overflow: auto; }
    @media (max-width: 850px) { .main-flex { flex-wrap: wrap; } }`;
  document.head.append(Object.assign(document.createElement('style'), {textContent: style}));

  // Without an icon, the browser asks for one and logs an error.
  document.head.append(Object.assign(document.createElement('link'), {rel: 'icon', href: 'data:,'}));
  const link = Object.assign(document.createElement('a'), {id: 'walk', href: 'walk', textContent: 'Logs and messages'});
  document.querySelector('.header-links-container').prepend(link, ' ');
  ours().then(({trace, moments}) => {
    if (!trace && !moments) link.remove();
    if (trace) return;
    link.textContent = 'This state with logs and messages';
    ko.computed(() => { link.href = `walk#/steps${app.selectedStep().path || '/0'}`; });
  });
})();
