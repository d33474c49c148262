// The dialog that searches from the shown state for one in which an expression is true.

const EXAMPLES = [
  {text: 'two nodes lead', expression: 'nodes.filter(n, n.leads).size() >= 2'},
  {text: 'a leader is outdated', expression: 'nodes.exists(a, a.leads && nodes.exists(b, b.promised > a.ballot))'},
  {text: 'a leader lags behind', expression: 'nodes.exists(a, a.leads && nodes.exists(b, b.decided > a.decided))'},
  {text: 'a value is chosen, and nobody knows', expression: 'chosen.exists(c, nodes.all(n, n.decided <= c.slot))'},
];

function answer(text, isError) {
  report('answer', text, isError);
  // The error for a wrong expression ends with the help.
  $('question-help').hidden = text.includes(data.about.questions.help);
}

function prepareQuestion() {
  $('question-from').textContent = `Finds a shortest path from ${origin()} to a state in which this is true.`;
  $('question-help').textContent = data.about.questions.help;
  const example = ({text, expression}) => {
    const onclick = () => {
      $('expression').value = expression;
      $('question').querySelector('form').requestSubmit();
    };
    return make('button', {type: 'button', title: expression, onclick}, text);
  };
  // A search from a trace has no list `chosen`.
  const examples = EXAMPLES.filter(({expression}) => !(data.trace && expression.includes('chosen')));
  fill($('examples'), make('span', {class: 'soft'}, 'For example:'), examples.map(example));
  answer('');
  $('expression').select();
}

async function search() {
  const expression = $('expression').value;
  const before = data.trace ? [] : links(at);
  answer('The checker is searching. It gives up after 30 seconds.');
  const mine = ++questions;
  const from = data.trace ? {after: first() + at} : {steps: before.join('/')};
  const found = await answerTo('walk/find', {...from, expression});
  if (mine !== questions || !$('question').open) return;
  if (found.error) return answer(found.error, true);
  const path = found.lines ?? split(found.steps);
  const added = path.length - before.length;
  if (!added) return answer(`This is true already in ${origin()}.`);
  if (found.lines) {
    const steps = make('ol', {}, found.lines.map((line) => make('li', {}, line)));
    return fill($('answer'), `This could have followed, in ${counted(added, 'step')}:`, steps);
  }
  $('question').close();
  if (!(await branch(path, scripted() + before.length))) return;
  say(`A shortest path, of ${counted(added, 'step')}, to this: ${expression}`, true);
  play();
}
