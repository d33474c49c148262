// Lists the users and the roles, and edits one user.

import {attempt, button, confirmed, field, form} from './actions.js';
import {ask} from './api.js';
import {decode, encode, escaped, takenLiterally, unescaped} from './bytes.js';
import {$, counted, failure, fill, href, list, make, soft, table} from './elements.js';
import {me} from './identity.js';
import {auth, roleEditor, roleLink} from './roles.js';

/** A node would take such a line for one prefix. */
const SEVERAL = /[,;\s](read:|write:|(health|admin)($|[,;\s]))/;
/** A prefix may have a line break, after which the rest would read as a permission of its own. */
const lineOf = (right) => escaped(encode(right));
/** Unsaved permissions, while another change loads the view again. */
let draft = null;

const credentials = ({has_token, tokens, has_password}) =>
  [has_token && (tokens ? 'two tokens' : 'token'), has_password && 'password'].filter(Boolean).join(', ') || 'certificate';
const spaced = (items) => (items.length ? items.flatMap((item) => [item, ' ']) : '–');

const userRow = (user) => [
  make('a', {href: href('users', {user: user.user})}, user.user),
  spaced(user.rights.map((right) => make('code', {}, lineOf(right)))),
  spaced((user.roles ?? []).map(roleLink)),
  credentials(user),
];

function userEditor(name, {users, roles}, again) {
  // A browser takes these for steps in the path of the request.
  if (/^\.\.?$/.test(name)) return soft('Only kv user can change a user of this name.');
  const user = users.find((one) => one.user === name);
  const outcome = make('div', {id: 'account-outcome', role: 'status'});
  const area = make('textarea', {id: 'rights', 'aria-label': 'Permissions', spellcheck: 'false'});
  const lines = user?.rights.map(lineOf) ?? [];
  area.value = draft?.name === name ? draft.text : lines.join('\n');
  draft = null;
  const path = `users/${encodeURIComponent(name)}`;

  async function change(request, message, keepsText = true) {
    const answer = await attempt($('account'), outcome, request);
    if (!answer) return;
    if (keepsText && area.value !== lines.join('\n')) draft = {name, text: area.value};
    // The token of this page has just been revoked.
    if (answer.token && name === me.user && sessionStorage.token) sessionStorage.token = answer.token;
    again([message, answer.token && [' Copy the token now. It is shown only once: ', make('code', {id: 'new-token'}, answer.token)]]);
  }
  const put = (body) => ask(path, {}, body, 'PUT');
  const call = (kind, body, message) => change(() => auth(kind, body), message);

  function save() {
    const typed = area.value.split('\n').map((line) => (lines.includes(line) ? line : line.trim())).filter(Boolean);
    const added = typed.filter((line) => !lines.includes(line));
    const prefixes = added.map((line) => line.slice(line.indexOf(':') + 1));
    change(async () => {
      const several = added.find((line) => SEVERAL.test(line));
      if (several) throw new Error(`Write each permission on a line of its own: ${several}`);
      const rights = typed.map((line) => decode(unescaped(line)));
      if (rights.includes(null)) throw new Error('A permission must be text in UTF-8.');
      // The page may have been open for long, and would give back what was taken away since.
      const now = (await ask('users')).users.find((one) => one.user === name);
      if (JSON.stringify(now?.rights) !== JSON.stringify(user?.rights)) throw new Error('This user was changed meanwhile. Reload to see.');
      return put({rights});
    }, [user ? 'Saved.' : 'Created.', takenLiterally(prefixes)], false);
  }

  const held = user?.roles ?? [];
  const others = [...new Set([...roles, 'root'])].filter((role) => !held.includes(role));
  const heldRow = (role) => make('div', {class: 'row'}, make('span', {}, roleLink(role)),
    button('Take away', () => call('user/revoke', {name, role}, 'Taken away.'), 'quiet'));
  return [
    make('h2', {}, `User ${name}`),
    make('p', {class: 'soft'}, !user && 'This user does not exist. ', 'One permission a line: read:PREFIX, write:PREFIX, health or admin.'),
    area,
    make('p', {class: 'row'},
      button(user ? 'Save' : 'Create', save, 'primary'),
      user && confirmed('New token', outcome, 'Its present tokens stop working at once.', 'Replace the token',
        () => change(() => put({token: 'new'}), 'Replaced.')),
      user && confirmed('Remove', outcome, 'Its clients are locked out at once.', 'Remove this user',
        () => change(() => ask(path, {}, undefined, 'DELETE'), 'Removed.', false))),
    user && [
      list(held.map(heldRow)),
      others.length > 0 && form(() => call('user/grant', {user: name, role: $('given-role').value}, 'Given.'),
        make('select', {id: 'given-role', 'aria-label': 'Role', required: ''},
          make('option', {value: ''}, 'Choose a role'), others.map((role) => make('option', {value: role}, role))),
        make('button', {}, 'Give role')),
      form(() => call('user/changepw', {name, password: $('password').value}, 'The password is set.'),
        field('password', 'Password, for clients of etcd', {type: 'password', autocomplete: 'new-password'}),
        make('button', {}, 'Set password')),
    ],
    outcome,
  ];
}

export async function showUsers(parameters, signal, message) {
  // The message may have a token, which must be shown even if the lists cannot be read.
  const said = message && make('p', {class: 'done', role: 'status'}, message);
  const again = (next) => (signal.aborted ? fill($('notice'), next) : showUsers(parameters, signal, next));
  fill($('notice'));
  if (!message) fill($('account'), soft('Reading…'));
  try {
    const [{users, needs_rights}, {roles = []}] = await Promise.all([ask('users'), auth('role/list').catch(() => ({}))]);
    const editor = parameters.user ? userEditor(parameters.user, {users, roles}, again)
      : parameters.role ? await roleEditor(parameters.role, {users, roles}, again)
        : soft('Choose a user or a role, or type a name to create one.');
    if (signal.aborted) return;
    const open = users.length ? ['Permissions are not enforced. ', make('code', {}, 'kv user enforce'), ' or ', make('code', {}, 'etcdctl auth enable'), ' begins that.']
      : ['Every client that a node lets in may do everything. ', make('code', {}, 'node token'), ' or ', make('code', {}, 'etcdctl user add root'), ' makes the first user.'];
    fill($('user-list'), make('h2', {}, counted(users.length, 'user')), !needs_rights && make('p', {class: 'caution'}, open),
      users.length > 0 && table(['', 'permissions', 'roles', 'signs in with'], users.map(userRow), 'cards'));
    fill($('role-list'), make('h2', {}, counted(roles.length, 'role')), list(roles.map(roleLink)));
    fill($('account'), editor, said);
    if (parameters.user || parameters.role) $('account').scrollIntoView({block: 'nearest'});
  } catch (error) {
    if (!signal.aborted) fill($('account'), said, failure(error));
  }
}

for (const kind of ['user', 'role']) {
  const open = () => location.hash = href('users', {[kind]: $(`${kind}-name`).value.trim()});
  $(`${kind}-list`).after(form(open, field(`${kind}-name`, `Name of a ${kind}`), make('button', {}, 'Open or create')));
}
