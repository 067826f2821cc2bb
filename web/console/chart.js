// A chart over time, with one line for each member. Positions are percentages, so the browser fits the chart
// to any width without a script.

import { h } from './dom.js';
import { clock } from './format.js';
import { muted } from './widgets.js';

/**
 * @typedef {{format: (value: number) => string, least: number, isBinary?: boolean}} Unit `least` is the
 *   smallest distance between two marks of the axis.
 * @typedef {{field: keyof Sample, title: string, note: string, unit: Unit, hasTotal?: boolean}} Figure
 * @typedef {Charts & {span_ms: number, tick_ms: number}} Period
 */

/** The number of classes `series-N` in style.css. */
const COLOURS = 7;
const AXIS_STEPS_MAX = 4;
/** A member may skip one sample. A longer distance, in steps, is a gap. */
const GAP_STEPS = 2;

/** @type {Map<string, number>} Has only current members. */
const colours = new Map();

/**
 * Colours follow the order of the names. While the console is open, a member keeps its colour.
 * @param {string} id
 * @param {{id: string, name: string}[]} members
 */
function colour(id, members) {
  if (!colours.has(id)) {
    for (const old of colours.keys()) if (!members.some(({ id }) => id === old)) colours.delete(old);
    for (const { id } of members.toSorted((a, b) => a.name.localeCompare(b.name))) {
      const used = [...colours.values()];
      if (!colours.has(id))
        colours.set(
          id,
          members.findIndex((_, free) => !used.includes(free)),
        );
    }
  }
  return `series-${(colours.get(id) ?? 0) % COLOURS}`;
}

/** @param {Parameters<typeof colour>} member */
export const swatch = (...member) => h('span', { class: `swatch ${colour(...member)}` });

/**
 * Returns a function that draws the chart with the values at a time, or with the newest values for `null`.
 * @param {Figure} figure
 * @param {Period} period
 */
export function chart({ field, title, note, unit, hasTotal }, period) {
  const { members, now_ms, step_ms, span_ms } = period;
  const all = members.flatMap(({ samples }) => samples.flatMap((sample) => sample[field] ?? []));
  const marks = axis(Math.max(0, ...all), unit);
  const x = (/** @type {number} */ ms) =>
    Number((100 - (Math.max(0, now_ms - ms) / span_ms) * 100).toFixed(2));
  const y = (/** @type {number} */ value) => Number((100 - (value / Math.max(...marks)) * 100).toFixed(1));
  const paths = members.flatMap(({ id, samples }) => {
    const parts = runs(samples, field, step_ms).map((run) =>
      run.map(([ms, value]) => `${x(ms)},${y(value)}`),
    );
    const lines = parts.map((part) => (part.length > 1 ? `M${part.join(' ')}` : ''));
    const dots = parts.map((part) => (part.length > 1 ? '' : `M${part}h0.01`));
    return [
      { class: colour(id, members), d: lines.join('') },
      { class: `${colour(id, members)} dots`, d: dots.join('') },
    ];
  });

  return (/** @type {number | null} */ at) => {
    const values = members.map((member) => sampleAt(member, at, period)?.[field] ?? null);
    const known = values.filter((value) => value !== null);
    const drawing = h(
      'svg',
      { 'aria-hidden': 'true' },
      marks.map((mark) => [
        h('line', { x2: '100%', y1: `${y(mark)}%`, y2: `${y(mark)}%` }),
        h('text', { class: 'mark', x: -8, y: `${y(mark)}%`, dy: 4, 'text-anchor': 'end' }, unit.format(mark)),
      ]),
      ticks(period).map((ms) => [
        h('line', { x1: `${x(ms)}%`, x2: `${x(ms)}%`, y1: '100%', y2: '104%' }),
        h(
          'text',
          { x: `${x(ms)}%`, y: '100%', dy: 18, 'text-anchor': 'middle' },
          new Date(ms).toTimeString().slice(0, 5),
        ),
      ]),
      h(
        'svg',
        { viewBox: '0 0 100 100', preserveAspectRatio: 'none' },
        paths.map((path) => h('path', path)),
      ),
      all.length === 0 && h('text', { x: '50%', y: '50%', 'text-anchor': 'middle' }, 'None in this period'),
      at !== null && [
        h('line', { class: 'cursor', x1: `${x(at)}%`, x2: `${x(at)}%`, y2: '100%' }),
        values.map(
          (value, index) =>
            value !== null &&
            h('circle', {
              class: colour(members[index].id, members),
              cx: `${x(at)}%`,
              cy: `${y(value)}%`,
              r: 4,
            }),
        ),
      ],
    );
    const legend = members.map(({ id, name, error }, index) => {
      const value = values[index];
      const missing = error && at === null ? 'no answer' : '–';
      return h(
        'li',
        {},
        swatch(id, members),
        ` ${name} `,
        value === null ? muted(missing) : h('b', {}, unit.format(value)),
      );
    });
    const total = known.length > 0 ? unit.format(known.reduce((sum, value) => sum + value)) : '–';
    return h(
      'div',
      { class: 'card chart', role: 'figure', 'aria-label': title },
      h('div', { class: 'spread' }, h('h3', {}, title), muted(at === null ? 'latest' : clock(at))),
      muted(note),
      h(
        'div',
        { class: 'plot', tabindex: 0, role: 'img', 'aria-label': `${title}. Arrow keys choose a time.` },
        drawing,
      ),
      h(
        'ul',
        { class: 'legend' },
        legend,
        hasTotal && members.length > 1 && h('li', {}, 'Total ', h('b', {}, total)),
      ),
    );
  };
}

/** Round values from 0 to at least `highest`. @param {number} highest @param {Unit} unit */
function axis(highest, { least, isBinary }) {
  const wanted = Math.max(highest / AXIS_STEPS_MAX, least);
  const power = isBinary ? 2 ** Math.floor(Math.log2(wanted)) : 10 ** Math.floor(Math.log10(wanted));
  const step = power * ([1, 2, 5].find((factor) => power * factor >= wanted) ?? 10);
  return Array.from({ length: Math.max(1, Math.ceil(highest / step)) + 1 }, (_, at) => at * step);
}

/** Round local times. @param {Period} period */
function ticks({ now_ms, span_ms, tick_ms }) {
  const last = now_ms - ((now_ms - new Date(now_ms).getTimezoneOffset() * 60_000) % tick_ms);
  return Array.from({ length: span_ms / tick_ms }, (_, at) => last - at * tick_ms);
}

/**
 * Times with values, divided at each gap.
 * @param {Sample[]} samples
 * @param {keyof Sample} field
 * @param {number} stepMs
 */
function runs(samples, field, stepMs) {
  /** @type {[number, number][][]} */
  const found = [];
  let last = -Infinity;
  for (const { at_ms, [field]: value } of samples) {
    if (value === null) continue;
    if (at_ms - last > GAP_STEPS * stepMs) found.push([]);
    found.at(-1)?.push([at_ms, value]);
    last = at_ms;
  }
  return found;
}

/** @param {Charts['members'][0]} member @param {number | null} at @param {Period} period */
function sampleAt({ samples, error }, at, { now_ms, step_ms }) {
  if (at !== null) return samples.find(({ at_ms }) => at_ms === at);
  return error ? undefined : samples.findLast(({ at_ms }) => now_ms - at_ms <= (GAP_STEPS + 1) * step_ms);
}
