// Puts the page together, and connects the controls and the keys.

/** The number of the state that was shown last. A step forward from it is animated. */
let shownLast = null;

function show() {
  if (shownLast === null) {
    showTools(Boolean(data.trace));
    $('state').open = !data.story;
  }
  const isMoving = first() + at - 1 === shownLast && !matchMedia('(prefers-reduced-motion)').matches;
  shownLast = first() + at;
  hideTip();
  showHeader();
  showDialogButtons();
  $('timeline').hidden = !data.timeline;
  if (data.timeline) showTimeline($('timeline'), data, (step) => move(step - first()));
  showControls();
  showStage();
  showRules();
  showState();
  showLegend();
  showCards();
  showRing(isMoving);
  showLog();
  showChoices();
  showWitnesses();
  showSent();
  showSteps();
}

function showTools(isOpen) {
  $('tools').hidden = !isOpen;
  $('unfold').setAttribute('aria-expanded', isOpen);
}

const toggle = () => (playing === null ? play() : pause());
const STRIDES = {ArrowUp: -1, ArrowLeft: -1, k: -1, ArrowDown: 1, ArrowRight: 1, j: 1, PageUp: -20, PageDown: 20};

function onKey(event) {
  const {key, target} = event;
  if (document.querySelector('dialog[open]')) return;
  if (key === 'Escape') {
    $('steps').focus();
    hideTip();
  }
  if (!data || target.matches('input:not([type]), select') || event.ctrlKey || event.metaKey || event.altKey) return;
  if (Object.hasOwn(STRIDES, key)) {
    pause();
    look(at + STRIDES[key], Math.sign(STRIDES[key]), event.repeat ? 'glide' : 'push');
  } else if (key === 'Home') move(beginning() - first());
  else if (key === 'End') move(total() - first());
  else if (/^\d$/.test(key) && data.about.nodes[key]) choose(Number(key));
  else if (key === '/') {
    showTools(true);
    $('watch').focus();
  } else if (target.matches(key === ' ' ? '.loose' : '[role=button]') && [' ', 'Enter'].includes(key)) {
    target.dispatchEvent(new MouseEvent('click'));
  } else if (key === ' ' && !target.matches('button, summary, [role=button]:not(.row), [type=checkbox]')) toggle();
  else return;
  event.preventDefault();
}

/** The controls do nothing until the data has come. */
const on = (id, event, act) => $(id).addEventListener(event, (it) => data && act(it));
on('start', 'click', () => move(beginning() - first()));
on('back', 'click', () => move(at - 1));
on('forward', 'click', () => move(at + 1, 1));
on('play', 'click', toggle);
on('return', 'click', returnToStory);
on('scrubber', 'input', ({target}) => {
  const number = Number(target.value);
  pause();
  // Another part of a long trace is fetched only when the reader lets go.
  if ((number > first() && number <= first() + last()) || (number === lowest() && !first()))
    look(number - first(), -1, 'glide');
  else $('count').textContent = `step ${number} of ${total()}`;
});
on('scrubber', 'change', ({target}) => look(target.value - first(), -1, 'glide').then(settle));
on('unfold', 'click', () => {
  showTools($('tools').hidden);
  showSteps();
});
on('watch', 'input', showSteps);
on('fold', 'change', () => (comesInParts() ? ask(`around=${first() + at}&size=${size()}`) : showSteps()));
on('find', 'keydown', ({key}) => key === 'Enter' && find($('find').value));
on('copy', 'click', async () => {
  pause();
  const isCopied = await navigator.clipboard?.writeText(location.href).then(
    () => true,
    () => false,
  );
  say(isCopied ? 'A link to this state is copied.' : 'The address of this page leads to this state.', true);
});
for (const id of Object.keys(DIALOGS)) {
  on(`open-${id}`, 'click', () => openDialog(id));
  on(id, 'click', ({target}) => target.matches('.close') && $(id).close());
}
for (const [id, submit] of Object.entries({question: search, graph: askForGraph, own: changeBounds})) {
  on(id, 'submit', (event) => {
    event.preventDefault();
    submit();
  });
}
on('graph-fields', 'change', askForGraph);
addEventListener('keydown', onKey);
addEventListener('keyup', () => playing === null && settle());
addEventListener('mouseover', showTip);
addEventListener('focusin', showTip);
addEventListener('focusout', hideTip);
addEventListener('resize', () => shownLast !== null && show());
addEventListener('popstate', (event) => {
  // A dialog is about the state that was shown when it opened.
  document.querySelector('dialog[open]')?.close();
  recall(event);
});

if (given) adopt(given);
begin();
