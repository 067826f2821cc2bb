// Locks and elections. Both are queues of keys; the candidates of an election have values.
// The key of a lock has no value, or the description that `quorate lock` gives of itself.

import { post } from '../api.js';
import { h } from '../dom.js';
import { leaseId, link, number, parseKey, printable, roughAge, toText } from '../format.js';
import { oneLine } from '../kubernetes.js';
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
    const { locks, is_cut, now_ms } = await post('console/api/locks', request, page.signal);
    const values = await valuesOf(locks, page);
    const valueOf = (/** @type {QueuedKey} */ { key }) => values.get(key) ?? '';
    const isCandidate = (/** @type {QueuedKey} */ key) => valueOf(key) !== '' && !processOf(valueOf(key));
    // A key with a value may have been deleted between the two requests.
    const isKnown = (/** @type {QueuedKey} */ key) => !key.has_value || values.has(key.key);
    const queues = locks.filter(
      ({ keys }) => keys.some(isKnown) && keys.some(isCandidate) === kind.hasValues,
    );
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
            ['Place', kind.hasValues ? 'Value' : 'Client', 'Age', 'Fencing token', 'Lease', 'Action'],
            queue.keys.map((key, at) => [
              at ? muted(`waits as no. ${at}`) : badge('good', kind.first),
              processOf(valueOf(key)) ??
                (valueOf(key) ? h('span', { class: 'mono' }, oneLine(valueOf(key))) : muted('unknown')),
              roughAge(key.time, now_ms),
              number(key.create_revision),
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

/** The process in a value that `quorate lock` has written, or `null`. @param {Bytes} value */
function processOf(value) {
  if (!value.startsWith('{"quorateLock":')) return null;
  try {
    const { host, pid, command } = JSON.parse(toText(value) ?? '').quorateLock;
    return [code(`${command ?? 'quorate lock'}`), ` on ${host}`, muted(` · PID ${pid}`)];
  } catch {
    return null;
  }
}

/** @param {LockQueue[]} queues @param {Page} page */
async function valuesOf(queues, { session, signal }) {
  const keys = queues.flatMap((queue) => queue.keys.filter((key) => key.has_value).map(({ key }) => key));
  /** @type {Map<string, string>} */
  const values = new Map();
  while (keys.length > 0) {
    const success = keys
      .splice(0, session.max_txn_ops)
      .map((key) => ({ request_range: { key, serializable: true } }));
    const { responses = [] } = await post('v3/kv/txn', { success }, signal);
    responses
      .flatMap(({ response_range }) => response_range?.kvs ?? [])
      .forEach(({ key, value = '' }) => values.set(key, atob(value)));
  }
  return values;
}
