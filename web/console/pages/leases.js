// Leases with their keys.

import { post } from '../api.js';
import { h } from '../dom.js';
import { count, duration, leaseId, link, number, printable } from '../format.js';
import {
  ask,
  attempt,
  bar,
  button,
  code,
  empty,
  heading,
  keyLink,
  keyList,
  muted,
  notify,
  table,
} from '../widgets.js';

/** Keys that are named for each lease. */
const KEYS_NAMED_MAX = 3;

/** @param {number | null} seconds */
export const remaining = (seconds) =>
  seconds === null ? muted('unknown') : seconds ? duration(seconds * 1000) : '0 s';

/**
 * `null` if the lease has ended or the leader does not answer.
 * @param {string} lease
 * @param {AbortSignal} signal
 */
export async function remainingOf(lease, signal) {
  const soon = AbortSignal.any([signal, AbortSignal.timeout(1000)]);
  const seconds = await post('v3/lease/timetolive', { ID: lease }, soon).then(
    ({ TTL = 0 }) => Number(TTL),
    () => -1,
  );
  return seconds < 0 ? null : seconds;
}

/**
 * Revokes a lease after a confirmation that names its keys.
 * @param {Page} page
 * @param {string} lease
 * @param {string} [consequence]
 */
export const revokeButton = (page, lease, consequence) =>
  button(
    'Revoke',
    attempt(page, async () => {
      const { keys = [], TTL } = await post('v3/lease/timetolive', { ID: lease, keys: true }, page.signal);
      if (TTL === '-1') return notify('The lease has ended already.');
      const body = [
        h(
          'p',
          {},
          'Revoking the lease ',
          code(leaseId(lease)),
          keys.length > 0
            ? [' deletes ', h('strong', {}, count(keys.length, 'key')), ':']
            : ' deletes no key.',
        ),
        keys.length > 0 &&
          keyList(
            keys.slice(0, 10).map((key) => printable(atob(key))),
            keys.length,
          ),
        consequence && h('p', {}, consequence),
      ];
      const act = async () => {
        await post('v3/lease/revoke', { ID: lease });
        notify(`Revoked the lease ${leaseId(lease)}.`);
      };
      return ask(page, { title: 'Revoke this lease?', body, confirm: 'Revoke', act, isDangerous: true });
    }),
    'risky',
  );

/** @param {Page} page */
export function leases(page) {
  const from = page.params.get('from');
  return [
    heading('Leases', 'When a lease ends, its keys are deleted.'),
    page.live(async () => {
      const { leases, next } = await post('console/api/leases', { from }, page.signal);
      if (leases.length === 0 && !from) {
        return empty(
          'There are no leases',
          page.session.is_root
            ? ['A client gets one with ', code('quorate lease grant 60'), ', or by taking a lock.']
            : 'You see only leases that have keys, and only if you may read all of these keys.',
        );
      }
      return [
        table(
          ['Lease', 'Time left', 'Keys', 'Action'],
          leases.map(({ lease, ttl_s, remaining_s, key_count, keys }) => [
            h('span', { class: 'mono' }, leaseId(lease)),
            [
              remaining(remaining_s),
              muted(` of ${duration(ttl_s * 1000)}`),
              bar(['accent', (remaining_s ?? 0) / ttl_s]),
            ],
            key_count === 0
              ? muted('none')
              : [
                  keys.slice(0, KEYS_NAMED_MAX).map((key) => h('div', {}, keyLink(atob(key)))),
                  key_count > KEYS_NAMED_MAX && muted(`and ${number(key_count - KEYS_NAMED_MAX)} more`),
                ],
            revokeButton(page, lease),
          ]),
        ),
        h(
          'div',
          { class: 'actions' },
          from && h('a', { class: 'button', href: link('leases') }, 'First page'),
          next && h('a', { class: 'button', href: link('leases', { from: next }) }, 'Next page'),
        ),
      ];
    }),
  ];
}
