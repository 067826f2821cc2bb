// Users and roles, and the rule that decides whether a user may read or write a key.

import { post } from '../api.js';
import { fill, h } from '../dom.js';
import { parseKey, prefixEnd, printable, printableName } from '../format.js';
import {
  badge,
  callout,
  code,
  empty,
  field,
  form,
  heading,
  input,
  muted,
  problem,
  section,
  table,
} from '../widgets.js';

/** @param {Permission} permission @returns {Content} */
function describe({ reads, writes, key, range_end }) {
  const [start, end] = [atob(key), atob(range_end)];
  const keys =
    end === ''
      ? ['the key ', code(printable(start))]
      : end === '\0' && /^\0?$/.test(start)
        ? 'all keys'
        : end === prefixEnd(start)
          ? ['keys with the prefix ', code(printable(start))]
          : [
              'keys from ',
              code(printable(start)),
              end === '\0' ? ' on' : [' to before ', code(printable(end))],
            ];
  return [reads && writes ? 'read and write ' : reads ? 'read ' : 'write ', keys];
}

/** @param {string} user @param {Bytes} key @param {string} verb @param {Rule | null} rule */
function verdict(user, key, verb, rule) {
  const title = [`${printableName(user)} may ${rule ? '' : 'not '}${verb} `, code(printable(key))];
  if (!rule) return callout('bad', title, `No role of this user may ${verb} it.`);
  return callout(
    'good',
    title,
    'The role ',
    code(printableName(rule.role)),
    ' may ',
    rule.permission ? describe(rule.permission) : 'do everything',
    '.',
  );
}

/** @param {string[]} names @param {string | null} own */
function question(names, own) {
  const user = h(
    'select',
    {},
    names.map((name) => h('option', { value: name, selected: name === own }, printableName(name))),
  );
  const [key, answer] = [
    input({ class: 'mono', required: true }),
    h('div', { class: 'pair', role: 'status' }),
  ];
  let asking = new AbortController();
  const forget = () => {
    asking.abort();
    fill(answer);
  };
  user.onchange = key.oninput = forget;
  const check = () => {
    forget();
    const [name, bytes, { signal }] = [user.value, parseKey(key.value), (asking = new AbortController())];
    post('console/api/access', { user: name, key: btoa(bytes) }, signal).then(
      ({ read, write }) =>
        fill(answer, verdict(name, bytes, 'read', read), verdict(name, bytes, 'write', write)),
      (error) => signal.aborted || fill(answer, problem(error)),
    );
  };
  return section(
    'May a user read or write a key?',
    form(check, field('User', user), field('Key', key), h('button', {}, 'Check')),
    answer,
  );
}

/** @param {Page} page */
export function users(page) {
  const { is_auth_enabled, is_root, user } = page.session;
  return [
    heading('Users and roles', !is_root && 'You see only your own user and its roles.'),
    page.load(async () => {
      const { users, roles } = await post('console/api/users', {}, page.signal);
      const off =
        !is_auth_enabled &&
        callout(
          'warn',
          'Authentication is off',
          'Every client may do everything. The rules here apply after ',
          code('quorate auth enable'),
          '.',
        );
      if (users.length + roles.length === 0) {
        return [off, empty('There are no users', 'Begin with ', code('quorate user add root'), '.')];
      }
      const permissions = (/** @type {typeof roles[0]} */ role) =>
        role.name === 'root'
          ? 'do everything'
          : role.permissions.length > 0
            ? role.permissions.map((one) => h('div', {}, describe(one)))
            : muted('nothing');
      return [
        off,
        users.length > 0 && [
          question(
            users.map(({ name }) => name),
            user,
          ),
          section(
            'Users',
            table(
              ['User', 'Roles', 'Login'],
              users.map(({ name, roles, has_password }) => [
                [printableName(name), name === user && muted(' (you)')],
                roles.length > 0
                  ? roles.map((role) => [badge('accent', printableName(role)), ' '])
                  : muted('none'),
                has_password ? 'password' : 'certificate only',
              ]),
            ),
          ),
        ],
        roles.length > 0 &&
          section(
            'Roles',
            table(
              ['Role', 'May', 'Users'],
              roles.map((role) => [
                printableName(role.name),
                permissions(role),
                users
                  .filter(({ roles }) => roles.includes(role.name))
                  .map(({ name }) => printableName(name))
                  .join(', ') || muted('none'),
              ]),
            ),
          ),
      ];
    }),
  ];
}
