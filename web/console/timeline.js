// <q-timeline>: spans, marks and arrows in lanes over time, for the console and the simulator's report.
//
// Times are in ms. Colours come from the page: --bg --panel --text --muted --line --accent --good --warn
// --bad. The event `select` has the selected span or mark as its detail, and `cursor` has a time.

/** @typedef {'accent' | 'good' | 'warn' | 'bad' | 'muted'} Tone */
/** @typedef {{id: string | number, label: string}} Lane */
/** @typedef {{lane: Lane['id'], tone: Tone, label: string, detail?: string, highlight?: boolean}} Common */
/** @typedef {Common & {from: number, to: number}} Span */
/** @typedef {Common & {at: number}} Mark */
/**
 * @typedef {{fromLane: Lane['id'], toLane: Lane['id'], from: number, to: number, tone: Tone, label: string}}
 *   Arrow
 * @typedef {{from: number, to: number, lanes: Lane[], spans: Span[], marks: Mark[], arrows?: Arrow[]}} Data
 * @typedef {{source: Span | Mark, from: number, to: number, y: number, rank: number}} Item
 * @typedef {{label: string, top: number, height: number}} Band
 */

/** In rising order of importance: of several items on the same pixels, the most important one is drawn. */
const TONES = ['muted', 'accent', 'good', 'warn', 'bad'];
/** Overlapping spans of a lane are stacked in at most this many rows. */
const ROWS_MAX = 4;
const ARROWS_MAX = 600;
const VIEW_MS_MIN = 0.05;
/** Sizes in pixels. */
const ROW = 20,
  AXIS = 24,
  LETTER = 6.4,
  CELL = 6,
  REACH = 12,
  TICK = 110;
/** Distances between ticks from one second on. Shorter ones are 1, 2 or 5 times a power of ten. */
const STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 43200, 86400];
const HINT =
  'Select an item for details. Drag or ← → to move; Ctrl+wheel, pinch or + − to zoom; ' +
  '0 to fit; N and P for the next and the previous item.';

const sheet = new CSSStyleSheet();
sheet.replaceSync(`
:host { display: block; color: var(--text); font: 13px/1.4 system-ui, sans-serif; }
:host([hidden]) { display: none; }
.bar { display: flex; flex-wrap: wrap; gap: 6px; align-items: center; margin-bottom: 8px; }
.range { margin-left: auto; color: var(--muted); font-variant-numeric: tabular-nums; }
button { min-width: 36px; height: 32px; padding: 0 10px; font: inherit; color: inherit; cursor: pointer;
  background: var(--panel); border: 1px solid var(--line); border-radius: 6px; }
button:hover { border-color: var(--accent); }
:focus-visible { outline: 2px solid var(--accent); outline-offset: 1px; }
svg { display: block; width: 100%; background: var(--panel); box-shadow: 0 0 0 1px var(--line);
  border-radius: 6px; touch-action: pan-y; user-select: none; cursor: grab; font-size: 11px; }
p { min-height: 2.8em; margin: 8px 0 0; white-space: pre-wrap; overflow-wrap: anywhere; }
${TONES.map((tone) => `.${tone} { color: var(--${tone}); }`).join('\n')}
text { fill: var(--text); dominant-baseline: central; }
.tick { fill: var(--muted); }
.note { paint-order: stroke; stroke: var(--panel); stroke-width: 3px; }
.stripe { fill: var(--bg); }
.grid { stroke: var(--line); }
.span { fill: currentColor; fill-opacity: .2; stroke: currentColor; stroke-opacity: .7; }
.mark { fill: currentColor; stroke: var(--panel); }
.arrow { fill: none; stroke: currentColor; stroke-opacity: .55; }
.ring { fill: none; stroke: currentColor; stroke-width: 2px; }
.cursor { stroke: var(--text); stroke-dasharray: 3 3; }
`);

export class Timeline extends HTMLElement {
  /** @type {(ms: number, stepMs: number) => string} */
  formatTime = (ms, stepMs) => `${(ms / 1000).toFixed(Math.max(0, -Math.floor(Math.log10(stepMs)) + 3))} s`;

  /** @type {Data} */ #data = { from: 0, to: 1, lanes: [], spans: [], marks: [] };
  /** @type {Map<Lane['id'], Band>} */ #bands = new Map();
  /** @type {Item[]} Spans and marks, by their start. */ #items = [];
  /** @type {Item[]} */ #drawn = [];
  /** @type {Item | undefined} */ #selected;
  /** @type {number | undefined} */ #cursor;
  /** @type {[number, number] | undefined} Without a zoom, the view follows the data. */ #zoom;
  /** @type {Map<number, number>} The x of each pointer that is down. */ #pointers = new Map();
  #dragged = 0;
  #frame = 0;
  #width = 0;
  #height = AXIS;
  #plot = /** @type {SVGSVGElement} */ (
    shape('svg', {
      tabindex: 0,
      role: 'application',
      'aria-label': 'Timeline',
      'aria-describedby': 'details',
    })
  );
  #range = element('span', { className: 'range' });
  #details = element('p', { id: 'details', className: 'muted', role: 'status', textContent: HINT });
  #resizes = new ResizeObserver(([entry]) => {
    this.#width = entry.contentRect.width;
    this.#redraw();
  });

  constructor() {
    super();
    /** @type {[string, string, string, () => void][]} The key, the button's text and name, the action. */
    const actions = [
      ['+', '+', 'Zoom in', () => this.#scale(0.5)],
      ['-', '−', 'Zoom out', () => this.#scale(2)],
      ['0', 'Fit', 'Fit everything', () => this.show(this.#data.from, this.#data.to)],
      ['p', '‹', 'Previous item', () => this.#step(-1)],
      ['n', '›', 'Next item', () => this.#step(1)],
    ];
    const bar = element('div', { className: 'bar' });
    for (const [, textContent, title, onclick] of actions) {
      bar.append(element('button', { type: 'button', textContent, title, ariaLabel: title, onclick }));
    }
    bar.append(this.#range);
    const root = this.attachShadow({ mode: 'open' });
    root.adoptedStyleSheets = [sheet];
    root.append(bar, this.#plot, this.#details);

    const keys = new Map(actions.map(([key, , , action]) => [key, action]));
    keys.set('=', () => this.#scale(0.5));
    keys.set('arrowleft', () => this.#pan(this.#width / 5));
    keys.set('arrowright', () => this.#pan(-this.#width / 5));
    this.addEventListener('keydown', (event) => {
      const action = keys.get(event.key.toLowerCase());
      if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      action();
    });
    this.#listenToPointers();
  }

  connectedCallback() {
    this.#resizes.observe(this);
  }

  disconnectedCallback() {
    this.#resizes.disconnect();
  }

  get data() {
    return this.#data;
  }

  set data(data) {
    this.#data = data;
    this.#layOut();
    const old = this.#selected;
    this.#selected =
      old &&
      this.#items.find(
        ({ from, source }) =>
          from === old.from && source.lane === old.source.lane && source.label === old.source.label,
      );
    this.#redraw();
  }

  /** The time of the dashed line. Setting it sends no event. */
  get cursor() {
    return this.#cursor;
  }

  set cursor(at) {
    this.#cursor = at;
    this.#redraw();
  }

  /** Zooms to a range, within the data. @param {number} from @param {number} to */
  show(from, to) {
    const all = this.#data,
      length = Math.max(to - from, VIEW_MS_MIN);
    const start = Math.max(all.from, Math.min(from, all.to - length));
    this.#zoom = length < all.to - all.from ? [start, start + length] : undefined;
    this.#redraw();
  }

  get #view() {
    return this.#zoom ?? [this.#data.from, Math.max(this.#data.to, this.#data.from + 1)];
  }

  /** The width of the lanes' labels. */
  get #gutter() {
    return Math.round(Math.min(130, this.#width / 4.5));
  }

  get #msPerPixel() {
    return (this.#view[1] - this.#view[0]) / (this.#width - this.#gutter - REACH);
  }

  /** @param {number} x */
  #timeAt(x) {
    return this.#view[0] + (x - this.#gutter) * this.#msPerPixel;
  }

  /** Gives each lane its height and each item its row. */
  #layOut() {
    const { lanes, spans, marks } = this.#data;
    /** @type {Map<Lane['id'], Item[]>} */
    const byLane = new Map(lanes.map((lane) => [lane.id, []]));
    for (const source of [...spans, ...marks]) {
      const [from, to] = 'at' in source ? [source.at, source.at] : [source.from, source.to];
      const rank = TONES.indexOf(source.tone) + (source.highlight ? TONES.length : 0);
      byLane.get(source.lane)?.push({ source, from, to, y: 0, rank });
    }
    this.#bands.clear();
    this.#height = AXIS;
    for (const { id, label } of lanes) {
      const height = stack(byLane.get(id) ?? [], this.#height + 3) * ROW + 6;
      this.#bands.set(id, { label, top: this.#height, height });
      this.#height += height;
    }
    this.#items = [...byLane.values()].flat().sort((a, b) => a.from - b.from);
  }

  #listenToPointers() {
    const plot = this.#plot;
    /** @param {MouseEvent} event */
    const xOf = (event) => event.clientX - plot.getBoundingClientRect().left;
    plot.onpointerdown = (event) => {
      if (event.button !== 0) return;
      plot.setPointerCapture(event.pointerId);
      this.#dragged = this.#pointers.size * REACH;
      this.#pointers.set(event.pointerId, xOf(event));
    };
    plot.onpointermove = (event) => {
      const before = this.#pointers.get(event.pointerId),
        x = xOf(event);
      if (before === undefined) return;
      const other = [...this.#pointers].find(([id]) => id !== event.pointerId)?.[1];
      this.#pointers.set(event.pointerId, x);
      this.#dragged += Math.abs(x - before);
      if (other === undefined) this.#pan(x - before);
      else this.#scale((Math.abs(before - other) + REACH) / (Math.abs(x - other) + REACH), other);
    };
    plot.onpointercancel = (event) => this.#pointers.delete(event.pointerId);
    plot.onpointerup = (event) => {
      if (!this.#pointers.delete(event.pointerId) || this.#dragged >= CELL) return;
      this.#pick(Math.max(xOf(event), this.#gutter), event.clientY - plot.getBoundingClientRect().top);
    };
    plot.addEventListener(
      'wheel',
      (event) => {
        const zooms = event.ctrlKey || event.metaKey;
        if (!zooms && Math.abs(event.deltaX) <= Math.abs(event.deltaY)) return;
        event.preventDefault();
        if (zooms) this.#scale(2 ** Math.max(-0.5, Math.min(0.5, event.deltaY / 60)), xOf(event));
        else this.#pan(-event.deltaX);
      },
      { passive: false },
    );
  }

  /** @param {number} pixels */
  #pan(pixels) {
    const [from, to] = this.#view,
      shift = pixels * this.#msPerPixel;
    if (this.#zoom) this.show(from - shift, to - shift);
  }

  /** Zooms around a pixel, a visible cursor, or the middle. @param {number} factor @param {number} [x] */
  #scale(factor, x) {
    const [from, to] = this.#view,
      cursor = this.#cursor ?? NaN;
    const middle = from <= cursor && cursor <= to ? cursor : (from + to) / 2;
    const fixed = x === undefined ? middle : this.#timeAt(x);
    const bounded = Math.max(factor, VIEW_MS_MIN / (to - from));
    this.show(fixed - (fixed - from) * bounded, fixed + (to - fixed) * bounded);
  }

  /** @param {number} x @param {number} y */
  #pick(x, y) {
    const at = this.#timeAt(x),
      msPerPixel = this.#msPerPixel;
    /** @param {Item} item */
    const distance = (item) => Math.max(item.from - at, at - item.to, 0) / msPerPixel;
    const near = this.#drawn.filter((item) => Math.abs(item.y - y) <= ROW / 2 && distance(item) <= REACH);
    const [item] = near.sort((a, b) => distance(a) - distance(b));
    this.#select(item, item ? Math.max(item.from, Math.min(at, item.to)) : at);
  }

  /** Selects the neighbour of the selected item, or the item next to the cursor. @param {1 | -1} by */
  #step(by) {
    const [from, to] = this.#view,
      at = this.#cursor ?? from;
    const earlier = this.#items.filter((item) => item.from < at).length;
    const index = this.#selected ? this.#items.indexOf(this.#selected) + by : earlier + Math.min(by, 0);
    const item = this.#items[index];
    if (!item) return;
    const half = (to - from) / 2;
    if (item.from < from || item.from > to) this.show(item.from - half, item.from + half);
    this.#select(item, item.from);
  }

  /** @param {Item | undefined} item @param {number} at */
  #select(item, at) {
    this.#selected = item;
    this.cursor = at;
    this.#details.className = item ? '' : 'muted';
    this.#details.textContent = item ? this.#describe(item) : HINT;
    if (item) this.dispatchEvent(new CustomEvent('select', { detail: item.source }));
    this.dispatchEvent(new CustomEvent('cursor', { detail: at }));
  }

  /** @param {Item} item */
  #describe({ source, from, to }) {
    const time = [...new Set([from, to])].map((ms) => this.formatTime(ms, 1)).join(' to ');
    const head = `${this.#bands.get(source.lane)?.label}, ${time}: ${source.label}`;
    return source.detail ? `${head}\n${source.detail}` : head;
  }

  #redraw() {
    this.#frame ||= requestAnimationFrame(() => {
      this.#frame = 0;
      if (this.#width > TICK) this.#draw();
    });
  }

  #draw() {
    const [from, to] = this.#view,
      msPerPixel = this.#msPerPixel,
      left = this.#gutter,
      right = this.#width;
    /** @param {number} ms */
    const x = (ms) => left + (ms - from) / msPerPixel;
    const picture = new Picture(left, right);
    for (const [row, { label, top, height }] of [...this.#bands.values()].entries()) {
      if (row % 2 === 0) picture.add('stripe', `M0 ${top}h${right}v${height}H0z`);
      picture.text('', label, 6, top + height / 2, left - 14);
    }
    const step = tickStep(Math.min(TICK, right / 5) * msPerPixel);
    let labelled = -Infinity;
    for (let tick = Math.ceil(from / step); tick * step <= to; tick++) {
      const at = x(tick * step),
        text = this.formatTime(tick * step, step),
        end = at + 4 + text.length * LETTER;
      picture.add('grid', `M${at} 4V${this.#height}`);
      // A time with a date can be longer than the distance to the next tick.
      if (at < labelled || end >= right) continue;
      picture.text('tick', text, at + 4, AXIS / 2, Infinity);
      labelled = end;
    }
    picture.arrows(this.#data.arrows ?? [], this.#bands, x);
    this.#drawn = thinOut(this.#items, from, to, CELL * msPerPixel);
    picture.items(this.#drawn, x);
    const selected = this.#selected,
      cursor = x(this.#cursor ?? -Infinity);
    if (selected && selected.from <= to && selected.to >= from) picture.ring('', selected, x);
    if (cursor >= left && cursor <= right) picture.add('cursor', `M${cursor} 0V${this.#height}`);
    this.#plot.setAttribute('height', String(this.#height));
    this.#plot.replaceChildren(...picture.nodes());
    this.#range.textContent = `${this.formatTime(from, step)} to ${this.formatTime(to, step)}`;
  }
}

/** One frame. All shapes of a class share one path, so the number of DOM nodes stays small. */
class Picture {
  /** @type {Map<string, string>} */ #paths = new Map();
  /** @type {SVGElement[]} */ #texts = [];

  /** @param {number} left @param {number} right */
  constructor(left, right) {
    this.left = left;
    this.right = right;
  }

  /** @param {string} name @param {string} path */
  add(name, path) {
    this.#paths.set(name, (this.#paths.get(name) ?? '') + path);
  }

  /** @param {string} name @param {string} text @param {number} x @param {number} y @param {number} room */
  text(name, text, x, y, room) {
    const letters = Math.floor(room / LETTER);
    if (letters < Math.min(5, text.length)) return;
    const node = shape('text', { class: name, x, y });
    node.textContent = text.length > letters ? `${text.slice(0, letters - 1)}…` : text;
    this.#texts.push(node);
  }

  /** @param {Item[]} items @param {(ms: number) => number} x */
  items(items, x) {
    /** @type {Map<number, number>} For each row, the x of the next item to the right. */
    const next = new Map();
    for (const item of items.sort((a, b) => b.from - a.from)) {
      const { source, y } = item,
        [from, to] = this.#clip(item, x),
        end = next.get(y) ?? this.right;
      if ('at' in source) {
        this.add(`mark ${source.tone}`, `M${from - 5} ${y}l5 -6l5 6l-5 6z`);
        this.text('note', source.label, from + 10, y, end - from - 18);
      } else {
        this.add(`span ${source.tone}`, `M${from} ${y - 8}H${to}v16H${from}z`);
        this.text('', source.label, from + 4, y, Math.min(to, end) - from - 6);
      }
      if (source.highlight) this.ring(source.tone, item, x);
      next.set(y, from);
    }
  }

  /** @param {string} tone @param {Item} item @param {(ms: number) => number} x */
  ring(tone, item, x) {
    const [from, to] = this.#clip(item, x),
      pad = 'at' in item.source ? 6 : 1;
    this.add(`ring ${tone}`, `M${from - pad} ${item.y - 9}H${to + pad}v18H${from - pad}z`);
  }

  /** @param {Arrow[]} arrows @param {Map<Lane['id'], Band>} bands @param {(ms: number) => number} x */
  arrows(arrows, bands, x) {
    const visible = arrows.filter((arrow) => x(arrow.from) >= this.left && x(arrow.from) <= this.right);
    const stride = Math.ceil(visible.length / ARROWS_MAX);
    let labelled = -Infinity;
    for (let index = 0; index < visible.length; index += stride) {
      const arrow = visible[index],
        source = bands.get(arrow.fromLane),
        target = bands.get(arrow.toLane);
      if (!source || !target) continue;
      const [x0, x1] = [x(arrow.from), x(arrow.to)];
      const [y0, y1] = [source, target].map((band) => band.top + band.height - 3 - ROW / 2);
      const angle = Math.atan2(y1 - y0, x1 - x0);
      const [a, b] = [angle - 0.4, angle + 0.4].map((t) => `${x1 - 7 * Math.cos(t)} ${y1 - 7 * Math.sin(t)}`);
      this.add(`arrow ${arrow.tone}`, `M${x0} ${y0}L${x1} ${y1}M${a}L${x1} ${y1}L${b}`);
      if (visible.length * TICK > 3 * this.right || x0 < labelled) continue;
      this.text('note tick', arrow.label, x0 + 4, y0 + Math.sign(y1 - y0) * ROW * 0.7, 2 * TICK);
      labelled = x0 + Math.min(arrow.label.length * LETTER, 2 * TICK);
    }
  }

  nodes() {
    return [...[...this.#paths].map(([name, d]) => shape('path', { class: name, d })), ...this.#texts];
  }

  /** @param {Item} item @param {(ms: number) => number} x */
  #clip(item, x) {
    const from = Math.max(this.left, x(item.from));
    return [from, Math.max(from + 2, Math.min(this.right, x(item.to)))];
  }
}

/**
 * Puts each span of a lane into the first free row, and the marks below. Returns the number of rows.
 * @param {Item[]} items @param {number} top
 */
function stack(items, top) {
  /** @type {number[]} */
  const ends = [];
  const marks = items.filter((item) => 'at' in item.source);
  for (const span of items.filter((item) => !('at' in item.source)).sort((a, b) => a.from - b.from)) {
    const free = ends.findIndex((end) => end <= span.from);
    const row = free >= 0 ? free : Math.min(ends.length, ROWS_MAX - 1);
    ends[row] = Math.max(ends[row] ?? span.to, span.to);
    span.y = top + (row + 0.5) * ROW;
  }
  for (const mark of marks) mark.y = top + (ends.length + 0.5) * ROW;
  return Math.max(1, ends.length + Math.min(marks.length, 1));
}

/**
 * The visible items. Of those in a row that start and end in the same cells, only the most important stays.
 * @param {Item[]} items @param {number} from @param {number} to @param {number} cellMs
 */
function thinOut(items, from, to, cellMs) {
  /** @type {Map<number, Item>} */
  const cells = new Map();
  const count = Math.ceil((to - from) / cellMs) + 1;
  /** @param {number} ms */
  const cell = (ms) => Math.floor((Math.max(from, Math.min(ms, to)) - from) / cellMs);
  for (const item of items) {
    if (item.from > to) break;
    if (item.to < from) continue;
    const key = (item.y * count + cell(item.from)) * count + cell(item.to);
    if (item.rank > (cells.get(key)?.rank ?? -Infinity)) cells.set(key, item);
  }
  return [...cells.values()];
}

/** The shortest round distance between ticks of at least this length. @param {number} ms */
function tickStep(ms) {
  const power = 10 ** Math.floor(Math.log10(ms));
  const steps = ms < 1000 ? [1, 2, 5, 10].map((times) => times * power) : STEPS_S.map((s) => s * 1000);
  return steps.find((step) => step >= ms) ?? Math.ceil(ms / 864e5) * 864e5;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 */
function element(tag, properties) {
  return Object.assign(document.createElement(tag), properties);
}

/** @param {'svg' | 'path' | 'text'} tag @param {Record<string, string | number>} attributes */
function shape(tag, attributes) {
  const node = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, String(value));
  return node;
}

customElements.define('q-timeline', Timeline);
