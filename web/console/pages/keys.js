// The keys below a prefix as a tree or as a list, the search, and bookmarks.

import { post } from '../api.js';
import { fill, h } from '../dom.js';
import { count, link, number, parseKey, printable, size } from '../format.js';
import { deletedKeys, folderAt } from '../past.js';
import { search } from '../search.js';
import { deleteKeys, exportKeys, importKeys, restoreKeys } from '../subtree.js';
import { breadcrumbs, tree } from '../tree.js';
import {
  ask,
  attempt,
  badge,
  bar,
  button,
  code,
  empty,
  field,
  form,
  heading,
  input,
  muted,
  tabs,
} from '../widgets.js';

const BOOKMARKS = 'quorate-bookmarks';
const BOOKMARKS_MAX = 50;

/** @param {Bytes} prefix */
export const folderLink = (prefix) => link('keys', { prefix: printable(prefix) });

/** @returns {{label: string, href: string}[]} */
const bookmarks = () => JSON.parse(localStorage.getItem(BOOKMARKS) ?? '[]');

/** @param {string} label @param {string} href */
export function bookmarkButton(label, href, changed = () => {}) {
  const others = () => bookmarks().filter((bookmark) => bookmark.href !== href);
  const toggle = button(
    'Bookmark',
    () => {
      const adds = toggle.ariaPressed !== 'true';
      const all = adds ? [...others(), { label, href }].slice(-BOOKMARKS_MAX) : others();
      localStorage.setItem(BOOKMARKS, JSON.stringify(all));
      toggle.ariaPressed = `${adds}`;
      changed();
    },
    'star',
  );
  toggle.ariaPressed = `${others().length < bookmarks().length}`;
  return toggle;
}

/** @param {Page} page */
export function keys(page) {
  const [prefix, flat, text] = [
    parseKey(page.params.get('prefix')),
    page.params.has('flat'),
    page.params.get('find'),
  ];
  const shown = printable(prefix);
  const [revision, deleted] = [Number(page.params.get('revision')), page.params.has('deleted')];
  const at = revision > 0 && `${revision}`;
  const sameView = (/** @type {Bytes} */ path) =>
    link('keys', { prefix: printable(path), revision: at, deleted: deleted && '1' });
  const content = () => {
    if (deleted) return deletedKeys(page, prefix);
    return at ? folderAt(page, prefix, flat, revision) : folder(page, prefix, flat);
  };
  const marks = h('div', { class: 'chips' });
  const showMarks = () =>
    fill(
      marks,
      bookmarks().map(({ label, href }) => h('a', { class: 'mono', href }, label)),
    );
  showMarks();
  const wanted = input({ type: 'search', value: text ?? '', placeholder: 'part of a key' });
  const inValues = h('input', { type: 'checkbox', checked: page.params.has('values') });
  const find = () => {
    const address = link('keys', { prefix: shown, find: wanted.value, values: inValues.checked && '1' });
    if (location.hash === address) page.reload();
    else location.hash = address;
  };
  return [
    heading('Keys', '', at ? pastActions(page, prefix, revision) : actions(page, prefix)),
    !at &&
      !deleted &&
      form(
        find,
        field(prefix ? 'Search in this folder' : 'Search in all keys', wanted),
        h('label', { class: 'check' }, inValues, 'Also in values'),
        h('button', {}, 'Search'),
      ),
    marks,
    h(
      'div',
      { class: 'spread' },
      breadcrumbs(prefix, sameView, printable),
      h(
        'div',
        { class: 'actions' },
        prefix && bookmarkButton(shown, folderLink(prefix), showMarks),
        button('At revision…', () => chooseRevision(page, prefix, at || '')),
        tabs('View', [
          ['Tree', link('keys', { prefix: shown, revision: at }), !flat && !text && !deleted],
          ['Flat', link('keys', { prefix: shown, flat: '1', revision: at }), flat && !text],
          ['Deleted', link('keys', { prefix: shown, deleted: '1' }), deleted],
        ]),
      ),
    ),
    text ? search(page, prefix, text, inValues.checked) : page.load(content),
  ];
}

/** @param {Page} page @param {Bytes} prefix @param {string} value */
function chooseRevision(page, prefix, value) {
  const revision = input({ inputmode: 'numeric', pattern: '[0-9,]*', placeholder: 'newest', value });
  const act = () => {
    location.hash = link('keys', { prefix: printable(prefix), revision: revision.value.replaceAll(',', '') });
  };
  ask(page, { title: 'View this folder as it was', body: field('Revision', revision), confirm: 'View', act });
}

/** @param {Page} page @param {Bytes} prefix @param {number} revision */
function pastActions(page, prefix, revision) {
  const restore = attempt(page, async () => {
    control.disabled = true;
    const isDone = await restoreKeys(page, prefix, revision).finally(() => (control.disabled = false));
    if (isDone && !page.signal.aborted) location.hash = folderLink(prefix);
  });
  const control = button('Restore', restore, 'primary');
  return [control, h('a', { class: 'button', href: folderLink(prefix) }, 'Show the newest state')];
}

/** @param {Page} page @param {Bytes} prefix */
function actions(page, prefix) {
  const thenReload = (/** @type {() => Promise<unknown>} */ act) =>
    attempt(page, async () => (await act()) && page.reload());
  const picker = h('input', { type: 'file', accept: '.json', hidden: true });
  picker.onchange = thenReload(async () => {
    const [file] = picker.files ?? [];
    picker.value = '';
    return file && importKeys(page, prefix, file);
  });
  const create = () => {
    const name = input({ class: 'mono', value: printable(prefix), required: true });
    const act = () => {
      location.hash = link('key', { key: name.value, edit: '1' });
    };
    ask(page, { title: 'New key', body: field('Key', name), confirm: 'Continue', act });
    name.setSelectionRange(name.value.length, name.value.length);
  };
  return [
    button('New key', create, 'primary'),
    h('a', { class: 'button', href: link('watch', { prefix: printable(prefix) }) }, 'Watch'),
    button(
      'Export',
      attempt(page, () => exportKeys(page, prefix)),
    ),
    button('Import', () => picker.click()),
    picker,
    prefix &&
      button(
        'Delete',
        thenReload(() => deleteKeys(page, prefix)),
        'risky',
      ),
  ];
}

/** @param {Page} page @param {Bytes} root @param {boolean} flat */
async function folder(page, root, flat) {
  const read = (/** @type {Bytes} */ prefix, from = '') =>
    post('console/api/keys', { prefix: btoa(prefix), flat, from }, page.signal);
  const first = await read(root);

  /** @type {(prefix: Bytes, found: typeof first) => import('../tree.js').Level} */
  const level = (prefix, { children, next }) => ({
    more: next === null ? undefined : async () => level(prefix, await read(prefix, next)),
    entries: children.map((child) => {
      const path = atob('key' in child ? child.key : child.prefix);
      const name = printable(path.slice(prefix.length) || path);
      const bytes = [size(child.bytes), bar(['accent', child.bytes / first.bytes])];
      if ('key' in child) {
        const columns = [child.lease !== '0' && badge('muted', 'lease'), bytes];
        return { name, href: link('key', { key: printable(path) }), columns };
      }
      const open = async () => level(path, await read(path));
      return { name, href: folderLink(path), columns: [count(child.keys, 'key'), bytes], open };
    }),
  });

  const partial = !first.is_complete && ' Only the keys that you may read are shown and counted.';
  if (first.keys === 0) {
    return empty(
      root ? 'No keys have this prefix' : 'There are no keys yet',
      partial || [
        'Add one with the button above, or with ',
        code(`quorate put ${printable(root)}greeting hello`),
        '.',
      ],
    );
  }
  return [
    tree(['Name', 'Keys', 'Stored'], level(root, first)),
    h(
      'p',
      {},
      muted(
        `${count(first.keys, 'key')}, ${size(first.bytes)}, at revision ${number(first.revision)}.`,
        partial,
      ),
    ),
  ];
}
