// The busiest prefixes and clients of the whole cluster.

import { post } from '../api.js';
import { h } from '../dom.js';
import { link, number, size } from '../format.js';
import { badge, bar, callout, empty, facts, heading, muted, section, table, tabs } from '../widgets.js';

const ROWS = 10;
const MEASURES = /** @type {const} */ ([
  ['requests', 'By requests', 'requests_per_s', 'No client has sent a request'],
  ['written', 'By writes', 'written_bytes_per_s', 'No client has written a key'],
  ['read', 'By reads', 'read_bytes_per_s', 'No client has read a key'],
]);

/** @param {LoadRow} row @returns {[string, string][]} */
const rates = (row) => [
  ['Requests', `${number(row.requests_per_s.toFixed(row.requests_per_s < 10 ? 2 : 0))}/s`],
  ['Written', `${size(Math.ceil(row.written_bytes_per_s))}/s`],
  ['Read', `${size(Math.ceil(row.read_bytes_per_s))}/s`],
];

/** @param {LoadRow} row */
function prefix({ name, is_v2 }) {
  if (is_v2) return [h('span', { class: 'mono' }, name), ' ', badge('muted', 'v2')];
  return name ? h('a', { class: 'mono', href: link('keys', { prefix: name }) }, name) : muted('No prefix');
}

/** @param {Page} page */
export function top(page) {
  const [by, , rate, idle] = MEASURES.find(([by]) => by === page.params.get('by')) ?? MEASURES[0];
  const limit = page.params.has('all') ? Infinity : ROWS;
  return [
    heading('Top', 'The busiest prefixes and clients of the whole cluster in the last half minute.'),
    tabs(
      'Order',
      MEASURES.map(([id, label]) => [label, link('top', { by: id }), id === by]),
    ),
    page.live(async () => {
      const { total, prefixes, clients, missing } = await post('console/api/top', { by }, page.signal);
      /** @param {string} noun @param {LoadRow[]} rows @param {(row: LoadRow) => Content} name */
      const ranking = (noun, rows, name) => [
        table(
          [noun, 'Share', '>Requests', '>Written', '>Read'],
          rows.slice(0, limit).map((row) => {
            const share = row[rate] / total[rate];
            const cells = rates(row).map(([, text]) => text);
            return [name(row), [`${Math.round(share * 100)} %`, bar(['accent', share])], ...cells];
          }),
        ),
        rows.length > limit && h('a', { href: link('top', { by, all: '1' }) }, 'Show more'),
      ];
      return [
        missing.map(({ name, error }) => callout('warn', `The load of ${name} is missing`, error)),
        facts(rates(total), 'tiles'),
        prefixes.length > 0 && section('Prefixes', ranking('Prefix', prefixes, prefix)),
        clients.length > 0 && section('Clients', ranking('Client', clients, clientName)),
        clients.length === 0 && empty(idle, 'Renewals of leases are not counted.'),
      ];
    }),
  ];
}

/** @param {LoadRow} row */
const clientName = (row) => row.name;
