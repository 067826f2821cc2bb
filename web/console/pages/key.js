// One key: its value, its lease and its history.

import { post, read } from '../api.js';
import { diff } from '../diff.js';
import { fill, h } from '../dom.js';
import { change, draftOf, editor, valueOf } from '../editor.js';
import { leaseId, link, number, parseKey, printable, roughTime, size } from '../format.js';
import { breadcrumbs } from '../tree.js';
import { viewer } from '../value.js';
import {
  ask,
  attempt,
  badge,
  button,
  callout,
  empty,
  facts,
  heading,
  problem,
  section,
  table,
} from '../widgets.js';
import { bookmarkButton, folderLink } from './keys.js';
import { remaining, remainingOf } from './leases.js';

/** @param {Page} page */
export function key(page) {
  const key = parseKey(page.params.get('key'));
  const address = link('key', { key: printable(key) });
  const revision = Number(page.params.get('revision'));
  const actions = h('div', { class: 'actions' });
  const name = h(
    'span',
    { class: 'mono' },
    printable(key.slice(key.lastIndexOf('/', key.length - 2) + 1) || key) || 'Key',
  );
  const close = () => {
    if (page.signal.aborted) return;
    history.replaceState(null, '', address);
    page.reload();
  };
  return [
    heading(name, '', actions),
    breadcrumbs(key, folderLink, printable),
    page.load(async () => {
      const stored = (await read({ key: btoa(key) }, page.signal)).kvs?.[0];
      const [value, content] = [valueOf(stored), h('div', { class: 'stack' })];
      const edit = (/** @type {Content} */ above = null) => {
        fill(content, above, editor(page, key, stored, close));
        editButton.disabled = true;
      };
      const remove = async () =>
        (await change(page, { key, stored, value: null, title: 'Delete this key?', confirm: 'Delete' })) &&
        close();
      const editButton = button(stored ? 'Edit' : 'Create', () => edit(), 'primary');
      const deleteButton = stored && button('Delete', remove, 'risky');
      fill(actions, editButton, bookmarkButton(printable(key), address), deleteButton);
      const shown = () => {
        if (revision > 0) return page.load(() => earlierValue(page, key, revision, close));
        return value === null
          ? empty('This key does not exist', 'Create it with the button above.')
          : viewer(value);
      };
      const draft = draftOf(page, key);
      if (draft) edit((revision > 0 || draft.stored?.mod_revision !== stored?.mod_revision) && shown());
      else if (page.params.has('edit')) edit();
      else fill(content, shown());
      const changes = section(
        'History',
        page.load(() => historyOf(page, key, stored)),
      );
      return [page.live(() => summary(page, key, stored)), content, changes];
    }),
  ];
}

/** @param {Page} page @param {Bytes} key @param {number} revision @param {() => void} close */
async function earlierValue(page, key, revision, close) {
  const value = valueOf((await read({ key: btoa(key), revision }, page.signal)).kvs?.[0]);
  const title = `${value === null ? 'This key did not exist' : 'This is the value'} at revision ${number(revision)}`;
  return [
    callout('warn', title, h('div', { class: 'actions' }, button('Show the newest state', close))),
    value !== null && viewer(value),
  ];
}

/** @param {Page} page @param {Bytes} key @param {KeyValue | undefined} stored */
async function summary(page, key, stored) {
  const newest = (await read({ key: btoa(key), keys_only: true }, page.signal)).kvs?.[0];
  const lease = stored?.lease;
  return [
    stored &&
      facts(
        [
          ['Size', size(valueOf(stored)?.length ?? 0)],
          ['Version', number(stored.version ?? 0)],
          ['Created at revision', number(stored.create_revision ?? 0)],
          ['Changed at revision', number(stored.mod_revision)],
          lease !== undefined && ['Lease', h('span', { class: 'mono' }, leaseId(lease))],
          lease !== undefined && ['Time left', remaining(await remainingOf(lease, page.signal))],
        ],
        'tiles small',
      ),
    h(
      'div',
      { role: 'status' },
      newest?.mod_revision !== stored?.mod_revision &&
        callout(
          'warn',
          newest
            ? `This key was written again at revision ${number(newest.mod_revision)}`
            : 'This key was deleted',
          h('div', { class: 'actions' }, button('Show the newest state', page.reload)),
        ),
    ),
  ];
}

/** @param {Page} page @param {Bytes} key @param {KeyValue | undefined} stored */
async function historyOf(page, key, stored) {
  const request = { key: btoa(key), from: /** @type {number | null} */ (null) };
  const { changes, next, compact_revision } = await post('console/api/history', request, page.signal);
  request.from = next;
  const kept =
    compact_revision > 0 ? `Changes before revision ${number(compact_revision)} are compacted.` : '';
  if (changes.length === 0) return empty('No changes are kept', kept || 'The key was never written.');

  /** A version from before the compaction is the value at the compact revision. @param {Change} change */
  const valueAt = async ({ revision }) =>
    valueOf((await read({ key: request.key, revision: Math.max(revision, compact_revision) })).kvs?.[0]);
  const chosen = { from: changes[1] ?? changes[0], to: changes[0] };
  const [list, comparison] = [h('div', { class: 'stack' }), h('div', { class: 'stack' })];
  const compare = async () => {
    const { from, to } = chosen;
    const shown = await Promise.all([valueAt(from), valueAt(to)]).then(([a, b]) => diff(a, b), problem);
    if (from !== chosen.from || to !== chosen.to) return;
    fill(comparison, h('h3', {}, `From revision ${number(from.revision)} to ${number(to.revision)}`), shown);
  };
  /** @param {'from' | 'to'} side @param {Change} old */
  const choice = (side, old) =>
    h('input', {
      type: 'radio',
      name: side,
      checked: chosen[side] === old,
      'aria-label': `Compare ${side} revision ${old.revision}`,
      onchange: () => {
        chosen[side] = old;
        compare();
      },
    });
  /** @param {Change} old */
  const options = (old) => {
    const title = `Revision ${number(old.revision)}`;
    const view = async () => ask(page, { title, body: viewer((await valueAt(old)) ?? ''), isWide: true });
    const restore = async () =>
      (await change(page, {
        key,
        stored,
        value: await valueAt(old),
        hadLease: old.lease !== '0',
        title: `Restore revision ${number(old.revision)}?`,
        confirm: 'Restore',
      })) && page.reload();
    return h(
      'div',
      { class: 'actions' },
      button('View', attempt(page, view)),
      button('Restore', attempt(page, restore)),
    );
  };
  const older = attempt(page, async () => {
    const more = await post('console/api/history', request, page.signal);
    changes.push(...more.changes);
    request.from = more.next;
    show();
  });
  const show = () =>
    fill(
      list,
      table(
        ['Revision', 'Change', 'From', 'To', 'Value'],
        changes.map((old) => [
          [number(old.revision), h('div', { class: 'muted' }, roughTime(old.time))],
          old.version === 0
            ? badge('bad', 'deleted')
            : old.version === 1
              ? badge('good', 'created')
              : `version ${old.version}`,
          choice('from', old),
          choice('to', old),
          `${old.revision}` === stored?.mod_revision
            ? badge('accent', 'current')
            : old.version > 0 && options(old),
        ]),
      ),
      request.from !== null && h('div', {}, button('Show older changes', older)),
      kept && h('p', { class: 'muted' }, kept),
    );
  show();
  if (changes.length > 1) await compare();
  return h('div', { class: 'history' }, list, comparison);
}
