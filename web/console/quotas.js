// The quotas of prefixes with their use, on the cluster page.

import { h } from './dom.js';
import { duration, link, number, size } from './format.js';
import { bar, code, muted, section, table } from './widgets.js';

/** Only the fullest quotas have a row. */
const ROWS_MAX = 50;
/** From this share of a limit on, the bar warns. */
const WARNING = 0.8;

/** @param {Share} share */
const filled = ({ used, limit }) => (limit === null ? 0 : limit === 0 ? 1 : used / limit);

/** @param {QuotaUsage} quota */
const fullest = ({ bytes, keys, written }) => Math.max(...[bytes, keys, written].map(filled));

/** @param {Share} share @param {(amount: number) => string} text */
function cell(share, text, period = '') {
  if (share.limit === null) return [text(share.used), muted(', no limit')];
  const part = filled(share);
  const tone = part >= 1 ? 'bad' : part >= WARNING ? 'warn' : 'accent';
  return [text(share.used), muted(` of ${text(share.limit)}${period}`), bar([tone, part])];
}

/** @param {QuotaUsage[]} all */
export function quotas(all) {
  const shown = all.toSorted((a, b) => fullest(b) - fullest(a)).slice(0, ROWS_MAX);
  // The order by prefix keeps the rows in place while their use changes.
  const rows = all
    .filter((quota) => shown.includes(quota))
    .map(({ prefix, bytes, keys, written, period_s }) => [
      h('a', { class: 'mono', href: link('keys', { prefix }) }, prefix || 'all keys'),
      cell(bytes, size),
      cell(keys, number),
      written.limit === null ? muted('no limit') : cell(written, size, ` in ${duration(period_s * 1000)}`),
    ]);
  return (
    all.length > 0 &&
    section(
      'Quotas',
      table(['Prefix', 'Size', 'Keys', 'Written'], rows),
      all.length > ROWS_MAX &&
        h('p', { class: 'muted' }, [
          `These are the ${ROWS_MAX} fullest of ${number(all.length)}. `,
          code('quorate quota list'),
          ' prints all.',
        ]),
    )
  );
}
