// A folder as it was at an earlier revision, and the keys that were deleted from it.

import { post } from './api.js';
import { fill, h } from './dom.js';
import { count, link, number, printable, roughTime, size } from './format.js';
import { tree } from './tree.js';
import { attempt, badge, button, callout, empty, keyLink, muted, table, tabs } from './widgets.js';

/** A level asks for more slices until it has this many entries. */
const ENTRIES_AT_ONCE = 200;
/** Slices of deleted keys that are counted before the user must ask for more. */
const SLICES_AT_ONCE = 100;

/**
 * Reads one page of a level. The member counts a large folder in several slices, which are added up here.
 * @param {Page} page
 * @param {Bytes} prefix
 * @param {{revision: number, flat: boolean, from: string}} request
 */
async function readLevel(page, prefix, request) {
  /** @type {PastChild[]} */
  const children = [];
  for (let { from } = request; ;) {
    const slice = await post('console/api/past', { ...request, prefix: btoa(prefix), from }, page.signal);
    for (const child of slice.children) {
      const begun = children.at(-1);
      if (begun?.path !== child.path) {
        children.push(child);
        continue;
      }
      begun.keys += child.keys;
      begun.bytes += child.bytes;
    }
    const last = children.at(-1);
    const isInFolder = last?.is_folder && atob(slice.next ?? '').startsWith(atob(last.path));
    if (slice.next === null || (children.length >= ENTRIES_AT_ONCE && !isInFolder))
      return { ...slice, children };
    from = slice.next;
  }
}

/** @param {PastChild} child @param {number} revision */
const linkAt = ({ path, is_folder }, revision) =>
  is_folder
    ? link('keys', { prefix: printable(atob(path)), revision: `${revision}` })
    : link('key', { key: printable(atob(path)), revision: `${revision}` });

/** @param {PastChild} child @param {Bytes} prefix */
const nameOf = ({ path }, prefix) => printable(atob(path).slice(prefix.length) || atob(path));

/** @param {{compact_revision: number, is_complete: boolean}} found */
const limits = ({ compact_revision, is_complete }) =>
  h(
    'p',
    { class: 'muted' },
    compact_revision > 0 && `The history before revision ${number(compact_revision)} is compacted. `,
    !is_complete && 'Only the keys that you may read are shown and counted.',
  );

/** @param {Page} page @param {Bytes} root @param {boolean} flat @param {number} revision */
export async function folderAt(page, root, flat, revision) {
  const read = (/** @type {Bytes} */ prefix, from = '') => readLevel(page, prefix, { revision, flat, from });
  const first = await read(root);
  /** @type {(prefix: Bytes, found: typeof first) => import('./tree.js').Level} */
  const level = (prefix, { children, next }) => ({
    more: next === null ? undefined : async () => level(prefix, await read(prefix, next)),
    entries: children.map((child) => ({
      name: nameOf(child, prefix),
      href: linkAt(child, revision),
      columns: [child.is_folder && count(child.keys, 'key'), size(child.bytes)],
      open: child.is_folder ? async () => level(atob(child.path), await read(atob(child.path))) : undefined,
    })),
  });
  return [
    callout(
      'warn',
      `This is the folder at revision ${number(revision)}`,
      `Written ${roughTime(first.time)}.`,
    ),
    first.children.length > 0
      ? tree(['Name', 'Keys', 'Size'], level(root, first))
      : empty('No keys had this prefix', 'Try another revision.'),
    limits(first),
  ];
}

/** The longest prefix of both. @param {Bytes} one @param {Bytes} other */
function commonPrefix(one, other) {
  let length = 0;
  while (length < one.length && one[length] === other[length]) length++;
  return one.slice(0, length);
}

/** @param {Deletion} deletion @param {Bytes} prefix */
function deletionRow({ revision, time, keys, common }, prefix) {
  const path = atob(common);
  const folder = path.slice(0, Math.max(prefix.length, path.lastIndexOf('/') + 1));
  const before = `${revision - 1}`;
  const href =
    keys === 1
      ? link('key', { key: printable(path), revision: before })
      : link('keys', { prefix: printable(folder), revision: before, undo: '1' });
  return [
    [number(revision), h('div', { class: 'muted' }, roughTime(time))],
    keys === 1
      ? keyLink(path)
      : h(
          'a',
          { class: 'mono', href: link('keys', { prefix: printable(folder), deleted: '1' }) },
          `${printable(path)}…`,
        ),
    badge('bad', count(keys, 'key')),
    h('a', { href }, 'Before the deletion'),
  ];
}

/**
 * One row for each revision that has deleted keys. The slices are ordered by key, so each may add to any row.
 * @param {Page} page
 * @param {Bytes} prefix
 */
export async function deletedKeys(page, prefix) {
  /** @type {Map<number, Deletion>} */
  const byRevision = new Map();
  /** @type {Responses['console/api/deletions']} */
  let last;
  const countFrom = async (/** @type {string} */ from) => {
    for (let slices = 1; ; slices++) {
      const slice = await post('console/api/deletions', { prefix: btoa(prefix), from }, page.signal);
      for (const part of slice.deletions) {
        const { keys, common } = byRevision.get(part.revision) ?? { ...part, keys: 0 };
        const sum = { keys: keys + part.keys, common: btoa(commonPrefix(atob(common), atob(part.common))) };
        byRevision.set(part.revision, { ...part, ...sum });
      }
      last = slice;
      if (slice.next === null || slices === SLICES_AT_ONCE) return;
      from = slice.next;
    }
  };
  await countFrom('');

  const isBySize = page.params.has('largest');
  const address = (/** @type {string | false} */ largest) =>
    link('keys', { prefix: printable(prefix), deleted: '1', largest });
  const list = h('div', { class: 'stack' });
  const show = (/** @type {number} */ rows) => {
    const { next } = last;
    const all = [...byRevision.values()].sort(
      (a, b) => (isBySize && b.keys - a.keys) || b.revision - a.revision,
    );
    const countOn = async () => {
      fill(list, muted('Counting…'));
      await countFrom(next ?? '').finally(() => show(rows));
    };
    fill(
      list,
      next !== null &&
        callout(
          'warn',
          'The list and its counts are incomplete',
          ['They end before the key ', keyLink(atob(next)), '.'],
          h('div', { class: 'actions' }, button('Count more', attempt(page, countOn))),
        ),
      all.length > 1 &&
        tabs('Order', [
          ['Newest first', address(false), !isBySize],
          ['Largest first', address('1'), isBySize],
        ]),
      all.length > 0 &&
        table(
          ['Revision', 'Keys', 'Deleted', 'View and restore'],
          all.slice(0, rows).map((one) => deletionRow(one, prefix)),
        ),
      all.length === 0 &&
        next === null &&
        empty('No deleted keys are kept here', 'After a compaction, only a backup has deleted keys.'),
      all.length > rows &&
        h(
          'div',
          {},
          button('Show more', () => show(rows + ENTRIES_AT_ONCE)),
        ),
      limits(last),
    );
  };
  show(ENTRIES_AT_ONCE);
  return list;
}
