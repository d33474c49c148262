// The dialog that opens a scope with other bounds.

/** The lines `name = value` with which the scope's path files begin. */
function settings() {
  const lines = (data.about.header ?? '').matchAll(/^([\w-]+) = (.*)$/gm);
  return new Map([...lines].map(([, name, value]) => [name, value]));
}

function prepareBounds() {
  const now = settings();
  const isNamed = !now.size || now.has('scope');
  $('own-now').textContent = classes(
    data.about.bounds && `Now: ${data.about.bounds}.`,
    isNamed && 'These bounds are built in, so the form starts from the defaults of “check run”.',
    /^start$/m.test(data.about.header ?? '') && 'The new scope begins without this one’s script.',
    'An empty field has its default.',
  );
  const row = ({name, help, example}) =>
    make(
      'label',
      {},
      make('b', {}, name),
      make('input', {name, value: now.get(name), placeholder: example, autocomplete: 'off', spellcheck: 'false'}),
      make('small', {}, help),
    );
  fill($('own-fields'), data.about.own.fields.map(row));
  report('own-status', '');
  $('own-fields').querySelector('input').focus();
}

/** Goes to the scope that the form describes, unless the server refuses its bounds. */
async function changeBounds() {
  const inputs = [...$('own-fields').querySelectorAll('input')];
  inputs.forEach((input) => input.removeAttribute('aria-invalid'));
  const filled = inputs.filter(({value}) => value.trim());
  // The address needs a line, so an empty form names one default.
  const lines = filled.map(({name, value}) => `${name} = ${value.trim()}\n`).join('') || 'replicas = 3\n';
  const page = `${data.about.own.address}${encodeURIComponent(lines)}/walk`;
  report('own-status', 'The checker is building the scope…');
  const mine = ++questions;
  const response = await fetch(`${page}/data?steps=`).catch(() => null);
  const refusal = response ? !response.ok && (await response.text()).trim() : capital(NO_ANSWER);
  if (mine !== questions || !$('own').open) return;
  if (response?.ok) {
    // The browser's Back button may restore this page as it is left.
    $('own').close();
    return location.assign(page);
  }
  // The reader sees fields, and no lines.
  const [prefix = '', line] = /^line (\d+): /.exec(refusal) ?? [];
  report('own-status', refusal.slice(prefix.length), true);
  filled[line - 1]?.setAttribute('aria-invalid', 'true');
  filled[line - 1]?.focus();
}
