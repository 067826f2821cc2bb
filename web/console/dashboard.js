// The charts of the cluster. They share one period and one cursor.

import { post } from './api.js';
import { chart } from './chart.js';
import { h, update } from './dom.js';
import { duration, link, number, size } from './format.js';
import { button, muted } from './widgets.js';

const MINUTE_MS = 60_000;
/** Samples are requested at most this often: at every second refresh of the page. */
const POLL_MS = 5000;
const SPANS = [
  { name: '5m', span_ms: 5 * MINUTE_MS, tick_ms: MINUTE_MS },
  { name: '1h', span_ms: 60 * MINUTE_MS, tick_ms: 15 * MINUTE_MS },
  { name: '6h', span_ms: 360 * MINUTE_MS, tick_ms: 60 * MINUTE_MS },
];

/** @type {Record<string, import('./chart.js').Unit>} */
const { RATE, TIME, BYTES, COUNT } = {
  RATE: { least: 1, format: (rate) => `${number(rate.toFixed(rate < 1 ? 2 : rate < 100 ? 1 : 0))}/s` },
  TIME: { least: 0.01, format: (ms) => (ms < MINUTE_MS ? duration(ms) : `${Math.round(ms / 1000)} s`) },
  BYTES: { least: 1024, isBinary: true, format: (bytes) => size(bytes).replace('.0', '') },
  COUNT: { least: 1, format: number },
};

/** @type {import('./chart.js').Figure[]} */
const FIGURES = [
  { field: 'writes_per_s', title: 'Writes', note: 'Requests to each member', unit: RATE, hasTotal: true },
  { field: 'reads_per_s', title: 'Reads', note: 'Requests to each member', unit: RATE, hasTotal: true },
  { field: 'write_ms', title: 'Write latency', note: 'Mean time until the response', unit: TIME },
  { field: 'read_ms', title: 'Read latency', note: 'Mean time until the response', unit: TIME },
  { field: 'fsync_ms', title: 'Disk', note: 'Mean time of an fsync of the WAL', unit: TIME },
  { field: 'round_trip_ms', title: 'Network', note: 'Mean round trip to the slowest peer', unit: TIME },
  { field: 'db_bytes', title: 'Database', note: 'Size that counts for the quota', unit: BYTES },
  { field: 'memory_bytes', title: 'Memory', note: 'Resident size of the process', unit: BYTES },
  { field: 'watchers', title: 'Watchers', note: 'Open on each member', unit: COUNT, hasTotal: true },
  { field: 'rejected_per_s', title: 'Rejections', note: 'Because of overload', unit: RATE, hasTotal: true },
];

/** @typedef {import('./chart.js').Period} Period */

/** @param {Page} page */
export function dashboard(page) {
  let span = SPANS.find(({ name }) => name === page.params.get('span')) ?? SPANS[0];
  /** @type {Period | undefined} */ let period;
  /** @type {ReturnType<typeof chart>[]} */ let charts = [];
  /** @type {number | null} */ let cursor = null;
  let dueAt = 0;
  const [title, grid] = [h('div', { class: 'spread' }), h('div', { class: 'charts' })];

  const draw = () => {
    const choices = SPANS.map((choice) =>
      Object.assign(
        button(duration(choice.span_ms), () => choose(choice)),
        { ariaPressed: `${choice.span_ms === period?.span_ms}` },
      ),
    );
    update(title, [
      h(
        'div',
        {},
        h('h2', {}, 'Charts'),
        period && muted(`One point for every ${duration(period.step_ms)}, since each member’s start.`),
      ),
      h('div', { class: 'tabs', role: 'group', 'aria-label': 'Period' }, choices),
    ]);
    update(
      grid,
      charts.map((show) => show(cursor)),
    );
  };

  const refresh = async () => {
    const asked = span;
    if (performance.now() < dueAt) return null;
    const found = await post('console/api/charts', { span_s: asked.span_ms / 1000 }, page.signal);
    if (asked !== span) return null;
    const next = (period = continued(period, { ...found, ...asked }));
    dueAt = performance.now() + Math.max(POLL_MS, found.step_ms);
    charts = FIGURES.map((figure) => chart(figure, next));
    if (cursor !== null && cursor < next.now_ms - next.span_ms) cursor = null;
    draw();
    return null;
  };

  /** @param {typeof span} choice */
  const choose = (choice) => {
    [span, dueAt, cursor] = [choice, 0, null];
    history.replaceState(null, '', link('cluster', { span: choice.name }));
    // The next refresh of the page tries again, and shows its error.
    refresh().catch(() => {});
  };

  /** Moves the cursor to the nearest step of the period. @param {number | null} ms */
  const point = (ms) => {
    if (!period) return;
    const { now_ms, span_ms, step_ms } = period;
    const [first, last] = [Math.ceil((now_ms - span_ms) / step_ms), Math.floor(now_ms / step_ms)];
    const next = ms && Math.min(last, Math.max(first, Math.round(ms / step_ms))) * step_ms;
    if (next === cursor) return;
    cursor = next;
    draw();
  };
  grid.onpointermove = grid.onpointerdown = ({ target, clientX }) => {
    const box = target instanceof Element && target.closest('.plot')?.getBoundingClientRect();
    point(box && period ? period.now_ms - ((box.right - clientX) / box.width) * period.span_ms : null);
  };
  // The values stay when a finger is lifted, but not when it scrolls.
  grid.onpointerleave = ({ pointerType }) => pointerType === 'touch' || point(null);
  grid.onpointercancel = () => point(null);
  grid.addEventListener('focusout', ({ relatedTarget }) => {
    if (!(relatedTarget instanceof Node && grid.contains(relatedTarget))) point(null);
  });
  grid.onkeydown = ({ key }) => {
    const steps = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (steps && period) point((cursor ?? period.now_ms) + steps * period.step_ms);
    if (key === 'Escape') point(null);
  };
  return h('section', { 'aria-label': 'Charts' }, title, page.live(refresh), grid);
}

/**
 * Keeps the samples that a member has lost by stopping, until they leave the period.
 * @param {Period | undefined} before
 * @param {Period} next
 */
function continued(before, next) {
  const earlier = before?.step_ms === next.step_ms ? before.members : [];
  const members = next.members.map((member) => {
    const begin = member.samples[0]?.at_ms ?? Infinity;
    const lost = earlier.find(({ id }) => id === member.id)?.samples.filter(({ at_ms }) => at_ms < begin);
    const samples = [...(lost ?? []), ...member.samples];
    return { ...member, samples: samples.filter(({ at_ms }) => at_ms >= next.now_ms - next.span_ms) };
  });
  return { ...next, members: members.sort((a, b) => a.name.localeCompare(b.name)) };
}
