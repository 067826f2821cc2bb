// A folder as it was at an earlier revision, and the keys that were deleted from it.

import { post } from './api.js';
import { h } from './dom.js';
import { count, link, number, printable, roughTime, size } from './format.js';
import { tree } from './tree.js';
import { badge, callout, empty, keyLink, muted, table } from './widgets.js';

/** A level asks for more slices until it has this many entries. */
const ENTRIES_AT_ONCE = 200;

/**
 * Reads one page of a level. The member counts a large folder in several slices, which are added up here.
 * @param {Page} page
 * @param {Bytes} prefix
 * @param {{revision?: number, flat?: boolean, from: string}} request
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
      if (child.oldest.revision < begun.oldest.revision) begun.oldest = child.oldest;
      if (child.newest.revision > begun.newest.revision) begun.newest = child.newest;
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

/** @param {Responses['console/api/past']} found */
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

/** @param {Page} page @param {Bytes} prefix */
export async function deletedKeys(page, prefix) {
  const found = await readLevel(page, prefix, { from: page.params.get('from') ?? '' });
  const address = (/** @type {Bytes} */ path, from = '') =>
    link('keys', { prefix: printable(path), deleted: '1', from });
  const rows = found.children.map((child) => {
    const { oldest, newest } = child;
    const before = (/** @type {Moment} */ { revision, time }, /** @type {string} */ label) =>
      h('div', {}, h('a', { href: linkAt(child, revision - 1) }, label), muted(' · ', roughTime(time)));
    return [
      child.is_folder
        ? h('a', { class: 'mono', href: address(atob(child.path)) }, nameOf(child, prefix))
        : keyLink(atob(child.path), nameOf(child, prefix)),
      badge('bad', count(child.keys, 'key')),
      oldest.revision === newest.revision
        ? before(newest, 'Before the deletion')
        : [before(newest, 'Before the last deletion'), before(oldest, 'Before the first deletion')],
    ];
  });
  return [
    rows.length > 0
      ? table(['Name', 'Deleted', 'View and restore'], rows)
      : empty('No deleted keys are kept here', 'After a compaction, only a backup has deleted keys.'),
    found.next !== null &&
      h('div', {}, h('a', { class: 'button', href: address(prefix, found.next) }, 'Next page')),
    limits(found),
  ];
}
