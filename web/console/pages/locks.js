// Locks and elections. Both are queues of keys; the candidates of an election have values.

import { post } from '../api.js';
import { h } from '../dom.js';
import { leaseId, link, number, parseKey, preview, printable } from '../format.js';
import {
  badge,
  callout,
  code,
  empty,
  field,
  form,
  heading,
  input,
  keyLink,
  muted,
  section,
  table,
} from '../widgets.js';
import { remaining, revokeButton } from './leases.js';

const LOCKS = {
  name: 'locks',
  title: 'Locks',
  hasValues: false,
  first: 'holder',
  none: 'No lock is held',
  lead: 'The first client holds the lock. The others wait in the order of their arrival.',
  command: 'quorate lock NAME -- COMMAND',
  consequence: 'The client is removed from the queue, but may keep running.',
};
const ELECTIONS = {
  name: 'elections',
  title: 'Elections',
  hasValues: true,
  first: 'leader',
  none: 'No election has a candidate',
  lead: 'The first candidate leads. The others wait in the order of their arrival.',
  command: 'quorate elect NAME VALUE -- COMMAND',
  consequence: LOCKS.consequence,
};

/** @param {Page} page */
export const locks = (page) => queuesOf(page, LOCKS);
/** @param {Page} page */
export const elections = (page) => queuesOf(page, ELECTIONS);

/** @param {Page} page @param {typeof LOCKS} kind */
function queuesOf(page, kind) {
  const prefix = input({ class: 'mono', value: page.params.get('prefix') ?? '', placeholder: 'any name' });
  const request = { prefix: btoa(parseKey(prefix.value)) };
  const filter = () => {
    location.hash = link(kind.name, { prefix: prefix.value });
  };
  const list = page.live(async () => {
    const { locks, is_cut } = await post('console/api/locks', request, page.signal);
    const queues = locks.filter(({ keys }) => Boolean(keys[0]?.has_value) === kind.hasValues);
    const values = await valuesOf(kind.hasValues ? queues : [], page);
    return [
      is_cut && callout('warn', 'The list is incomplete', 'Enter the start of a name to narrow the list.'),
      queues.length === 0 &&
        empty(
          kind.none,
          `${kind.title} appear here while `,
          code(kind.command),
          ' runs, or while a client uses etcd’s lock or election API.',
        ),
      queues.map((queue) =>
        section(h('span', { class: 'mono' }, printable(atob(queue.name))), [
          table(
            ['Place', kind.hasValues ? 'Value' : 'Fencing token', 'Lease', 'Action'],
            queue.keys.map((key, at) => [
              at ? muted(`waits as no. ${at}`) : badge('good', kind.first),
              kind.hasValues
                ? h('span', { class: 'mono' }, values.get(key.key))
                : number(key.create_revision),
              [
                keyLink(atob(key.key), leaseId(key.lease)),
                at === 0 && muted(' · ', remaining(queue.remaining_s), ' left'),
              ],
              revokeButton(key.lease, kind.consequence),
            ]),
          ),
          queue.key_count > queue.keys.length &&
            muted(`${number(queue.key_count - queue.keys.length)} more wait.`),
        ]),
      ),
    ];
  });
  return [
    heading(kind.title, kind.lead),
    form(filter, field('Name begins with', prefix), h('button', {}, 'Filter')),
    list,
  ];
}

/** @param {LockQueue[]} queues @param {Page} page */
async function valuesOf(queues, { session, signal }) {
  const keys = queues.flatMap((queue) => queue.keys.map(({ key }) => key));
  /** @type {Map<string, string>} */
  const values = new Map();
  while (keys.length > 0) {
    const success = keys
      .splice(0, session.max_txn_ops)
      .map((key) => ({ request_range: { key, serializable: true } }));
    const { responses = [] } = await post('v3/kv/txn', { success }, signal);
    responses
      .flatMap(({ response_range }) => response_range?.kvs ?? [])
      .forEach(({ key, value = '' }) => values.set(key, preview(atob(value))));
  }
  return values;
}
