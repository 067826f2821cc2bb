// The tree of the v2 API, which has its own keys and its own users.

import { ApiError, onLogOut, send } from '../api.js';
import { h } from '../dom.js';
import { duration, fromText, link, number, printableName, size } from '../format.js';
import { breadcrumbs, tree } from '../tree.js';
import { viewer } from '../value.js';
import { code, empty, facts, field, form, heading, input } from '../widgets.js';

/** The API returns a whole directory. This many of its entries are shown at once. */
const ENTRIES_AT_ONCE = 200;

/** The v2 API takes a password with each request. It is kept only until the page is loaded again. */
let authorization = '';
onLogOut(() => (authorization = ''));

/** @param {string} path */
const address = (path) => link('v2', { path: path.replace(/^\//, '') });

/** @param {string} path @param {AbortSignal} signal @returns {Promise<V2Node>} */
async function get(path, signal) {
  // Drop "." and "..": the browser would resolve them to a path outside the v2 API.
  const parts = path
    .split('/')
    .filter((part) => !/^\.{0,2}$/.test(part))
    .map(encodeURIComponent);
  const headers = new Headers(authorization ? { Authorization: authorization } : {});
  return (await (await send(`v2/keys/${parts.join('/')}?sorted=true`, { headers, signal })).json()).node;
}

/** @param {V2Node[]} nodes @param {AbortSignal} signal @returns {import('../tree.js').Level} */
function level(nodes, signal) {
  const rest = nodes.slice(ENTRIES_AT_ONCE);
  return {
    more: rest.length > 0 ? async () => level(rest, signal) : undefined,
    entries: nodes
      .slice(0, ENTRIES_AT_ONCE)
      .map(({ key = '', dir, value = '', ttl }) => ({
        name: printableName(key.slice(key.lastIndexOf('/') + 1) + (dir ? '/' : '')),
        href: address(dir ? `${key}/` : key),
        columns: [ttl !== undefined && duration(ttl * 1000), !dir && size(fromText(value).length)],
        open: dir ? async () => level((await get(key, signal)).nodes ?? [], signal) : undefined,
      })),
  };
}

/** @param {Page} page @param {string} reason */
function loginForm(page, reason) {
  const [name, password] = [input({ required: true }), input({ type: 'password' })];
  const logIn = () => {
    authorization = `Basic ${btoa(fromText(`${name.value}:${password.value}`))}`;
    page.reload();
  };
  return [
    empty(authorization ? 'This user may not read these v2 keys' : 'The v2 API needs its own login', reason),
    form(
      logIn,
      field('v2 user', name),
      field('v2 password', password),
      h('button', { class: 'primary' }, 'Log in'),
    ),
  ];
}

/** @param {Page} page @param {string} path */
async function show(page, path) {
  try {
    const { dir, nodes, value = '', ttl, modifiedIndex = 0 } = await get(path, page.signal);
    if (nodes) return tree(['Name', 'Time left', 'Size'], level(nodes, page.signal));
    if (dir) {
      return empty(
        path ? 'This directory is empty' : 'There are no v2 keys',
        'Add one with ',
        code(`curl ${location.origin}/v2/keys/${path}greeting -X PUT -d value=hello`),
        '.',
      );
    }
    return [
      facts(
        [
          ['Size', size(fromText(value).length)],
          ['Changed at index', number(modifiedIndex)],
          ['Time left', ttl === undefined ? 'never expires' : duration(ttl * 1000)],
        ],
        'tiles small',
      ),
      viewer(fromText(value)),
    ];
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) return loginForm(page, error.message);
    if (error instanceof ApiError && error.status === 404) {
      return empty('This key does not exist', 'It may have expired, or a client has deleted it.');
    }
    throw error;
  }
}

/** @param {Page} page */
export function v2(page) {
  const path = page.params.get('path') ?? '';
  return [
    heading('v2 keys', 'These keys are separate from those of v3.'),
    page.session.serves_v2
      ? [breadcrumbs(path, address, printableName), page.load(() => show(page, path))]
      : empty('The v2 API is off', 'This member was started with ', code('--enable-v2=false'), '.'),
  ];
}
