// A value as text, JSON, YAML, hexadecimal or a Kubernetes object.

import { fill, h } from './dom.js';
import { hexByte, size, toText } from './format.js';
import { objectOf, reveal } from './reveal.js';
import { button, muted } from './widgets.js';

/** Above this size, text is not coloured and the hexadecimal view is truncated. */
const COLOURED_BYTES_MAX = 128 << 10;
const STRING = /"(?:[^"\\]|\\.)*"/.source;

/** A number of JSON as it was written, because JavaScript would round a large one. */
class Literal {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }
}

/**
 * Returns the tokens of an object or array in JSON, or `null` for other texts.
 * @param {string | null} text
 */
function jsonTokens(text) {
  if (text === null || !/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
    return text.match(new RegExp(`${STRING}|[[\\]{}:,]|[^\\s[\\]{}:,]+`, 'g'));
  } catch {
    return null;
  }
}

/** Indents JSON and changes nothing else. @param {string[]} tokens */
function indent(tokens) {
  let depth = 0;
  const newline = () => `\n${'  '.repeat(Math.min(depth, 40))}`;
  return tokens
    .map((token, at) => {
      if ('[{'.includes(token)) return ']}'.includes(tokens[at + 1]) ? token : (depth++, token + newline());
      if (']}'.includes(token)) return '[{'.includes(tokens[at - 1]) ? token : (depth--, newline() + token);
      return token === ',' ? `,${newline()}` : token === ':' ? ': ' : token;
    })
    .join('');
}

/** @param {string} text @returns {unknown} */
function parseJson(text) {
  /** @type {(key: string, value: unknown, context?: {source: string}) => unknown} */
  const keepDigits = (_, value, context) =>
    typeof value === 'number' && context ? new Literal(context.source) : value;
  return JSON.parse(text, keepDigits);
}

/** @param {unknown} value @returns {string} */
function scalar(value) {
  if (value instanceof Literal) return value.text;
  const isPlain =
    typeof value === 'string' &&
    /^[A-Za-z/_][\w./@:-]*( [\w./@-]+)*$/.test(value) &&
    !/^(true|false|null|yes|no|on|off|y|n)$|:( |$)/i.test(value);
  return isPlain ? value : typeof value === 'bigint' ? `${value}` : JSON.stringify(value);
}

/** @param {unknown} value @returns {value is object} */
const isNested = (value) =>
  typeof value === 'object' && value !== null && !(value instanceof Literal) && Object.keys(value).length > 0;

/** @param {unknown} value @returns {string[]} */
export function yaml(value) {
  if (!isNested(value)) return [scalar(value)];
  if (Array.isArray(value))
    return value.flatMap((item) => yaml(item).map((line, at) => (at ? '  ' : '- ') + line));
  return Object.entries(value).flatMap(([name, item]) =>
    isNested(item)
      ? [`${scalar(name)}:`, ...yaml(item).map((line) => `  ${line}`)]
      : [`${scalar(name)}: ${scalar(item)}`],
  );
}

/** @param {Bytes} bytes */
function hex(bytes) {
  return (bytes.match(/[^]{1,16}/g) ?? [])
    .map((row, at) => {
      const offset = (at * 16).toString(16).padStart(6, '0');
      return `${offset}  ${[...row].map(hexByte).join(' ').padEnd(47)}  ${row.replace(/[^ -~]/g, '.')}`;
    })
    .join('\n');
}

/** Colours the names of fields, and comments. @param {string} text */
function coloured(text) {
  const name = new RegExp(`^([ -]*)(${STRING}|\\w[\\w./-]*)(:(?: .*)?)$`);
  return text.split('\n').map((line) => {
    const parts = name.exec(line);
    if (parts) return [parts[1], h('span', { class: 'accent' }, parts[2]), `${parts[3]}\n`];
    return /^\s*#/.test(line) ? muted(`${line}\n`) : `${line}\n`;
  });
}

/**
 * A browser needs seconds to lay out a megabyte of short lines. It skips the parts that are not in view. A part ends
 * with a line if it can.
 * @param {string} text
 */
const inParts = (text) =>
  (text.match(/[^]{1,16384}\n|[^]{1,16384}/gu) ?? []).map((part) => h('span', { class: 'part' }, part));

/** The forms in which a value can be read, the best one first. @param {Bytes} bytes */
function forms(bytes) {
  const [text, object] = [toText(bytes), objectOf(bytes)];
  const tokens = jsonTokens(text);
  /** @type {Map<string, () => string>} */
  const found = new Map();
  if (object) found.set('Kubernetes', () => yaml(object).join('\n'));
  if (tokens)
    found.set('JSON', () => indent(tokens)).set('YAML', () => yaml(parseJson(text ?? '')).join('\n'));
  else if (text && /^(---|[\w"].{0,200}:( |$))/m.test(text) && text.includes('\n'))
    found.set('YAML', () => text);
  if (text !== null) found.set('Text', () => text);
  return found.set('Hex', () => hex(bytes));
}

/**
 * Two different values as texts, in the best form that both have and that shows a difference.
 * @param {Bytes | null} before
 * @param {Bytes | null} after
 */
export function comparable(before, after) {
  const both = [before, after].map((bytes) => (bytes === null ? null : forms(bytes)));
  for (const name of ['Kubernetes', 'JSON', 'Text']) {
    const texts =
      both.every((found) => !found || found.has(name)) && both.map((found) => found?.get(name)?.());
    if (texts && texts[0] !== texts[1]) return texts.map((text) => text ?? null);
  }
  return [before, after].map((bytes) => (bytes === null ? null : hex(bytes)));
}

/** @param {Bytes} bytes */
export const viewer = (bytes) => reveal([bytes], () => formTabs(bytes));

/** @param {Bytes} bytes */
function formTabs(bytes) {
  if (!bytes) return h('p', { class: 'muted' }, 'The value is empty.');
  const content = h('pre', { tabindex: 0, role: 'group', 'aria-label': 'Value' });
  const buttons = [...forms(bytes)].map(([name, text]) =>
    button(name, () => {
      buttons.forEach((other) => {
        other.ariaPressed = `${other.textContent === name}`;
      });
      content.className = name.toLowerCase();
      const cut =
        bytes.length > COLOURED_BYTES_MAX && `\n⋯ only the first ${size(COLOURED_BYTES_MAX)} are shown`;
      if (name === 'Hex') return fill(content, hex(bytes.slice(0, COLOURED_BYTES_MAX)), cut);
      const shown = text();
      if (shown.length > COLOURED_BYTES_MAX) fill(content, inParts(shown));
      else fill(content, name === 'Text' ? shown : coloured(shown));
    }),
  );
  buttons[0].click();
  const choice = h('div', { class: 'tabs', role: 'group', 'aria-label': 'Form of the value' }, buttons);
  return h('div', { class: 'stack' }, choice, content);
}
