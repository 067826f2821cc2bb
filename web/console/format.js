// Keys, numbers and times as people read them.

const STRICT = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const NUMBERS = new Intl.NumberFormat('en');
/** The member of an alarm that concerns the whole cluster. */
export const NO_MEMBER = '0';
/** Bytes that become a string with one call; a call with millions of arguments would fail. */
const PIECE_BYTES = 8192;
const PREVIEW_BYTES = 120;
/** A period up to this length is shown as one time. */
const ROUGH_MS = 5000;

/** @param {Bytes} bytes */
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
  return array;
}

/** @param {Uint8Array} array @returns {Bytes} */
export function fromArray(array) {
  let bytes = '';
  for (let at = 0; at < array.length; at += PIECE_BYTES) {
    bytes += String.fromCharCode(...array.subarray(at, at + PIECE_BYTES));
  }
  return bytes;
}

/** @param {string} text */
export const fromText = (text) => fromArray(new TextEncoder().encode(text));

/** Returns `null` unless the bytes are UTF-8 without control characters. @param {Bytes} bytes */
export function toText(bytes) {
  if (/[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(bytes)) return null;
  try {
    return STRICT.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/** @param {string} character */
export const hexByte = (character) => character.charCodeAt(0).toString(16).padStart(2, '0');

/** @param {Bytes} bytes */
const escape = (bytes) => bytes.replace(/[^]/g, (byte) => `\\x${hexByte(byte)}`);

/** Bytes on one line, with `\xNN` for those that are not text. @param {Bytes} bytes */
function escaped(bytes) {
  const line = bytes.replace(/\\(?=x[0-9a-f]{2})|[\0-\x1f\x7f]/g, escape);
  return toText(line) ?? line.replace(/[\x80-\xff]/g, escape);
}

/**
 * A name that looks unlike any other: characters that a reader could not see are escaped, too. `parseKey` is
 * the inverse.
 * @param {Bytes} bytes
 */
export function printable(bytes) {
  const unseen = /^ | $| (?= )|(?<= ) |(?! )[\p{Z}\p{Cc}\p{Default_Ignorable_Code_Point}]/gu;
  const escapeText = (/** @type {string} */ text) => escape(fromText(text));
  const text = escaped(bytes).replace(unseen, escapeText);
  // A letter and a separate accent look like the accented letter.
  return text === text.normalize() ? text : text.replace(/\p{M}/gu, escapeText);
}

/** As `printable`, for a name that is text. @param {string} name */
export const printableName = (name) => printable(fromText(name));

/** @param {string | null} text @returns {Bytes} */
export function parseKey(text) {
  return fromText(text ?? '').replace(/\\x([0-9a-f]{2})/g, (_, hex) =>
    String.fromCharCode(parseInt(hex, 16)),
  );
}

/** A part of a value, on one line. Characters that its ends cut in half are left out. @param {Bytes} bytes */
export function excerpt(bytes) {
  const cut = /^[\x80-\xbf]+|([\xc0-\xff]|[\xe0-\xff][\x80-\xbf]|[\xf0-\xff][\x80-\xbf]{2})$/g;
  return escaped(bytes.replace(cut, '').replace(/[ \t\r\n]+/g, ' '));
}

/** The start of a value, on one line. @param {Bytes} bytes */
export const preview = (bytes) =>
  excerpt(bytes.slice(0, PREVIEW_BYTES)) + (bytes.length > PREVIEW_BYTES ? '…' : '');

/** The end of the range of all keys with a prefix (etcd API, KV). @param {Bytes} prefix */
export function prefixEnd(prefix) {
  const kept = prefix.replace(/\xff+$/, '');
  return kept ? kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1) : '\0';
}

/** The fields of a request for all keys with a prefix. @param {Bytes} prefix */
export const withPrefix = (prefix) => ({ key: btoa(prefix || '\0'), range_end: btoa(prefixEnd(prefix)) });

/** @param {number | string} value */
export const number = (value) => NUMBERS.format(Number(value));

/** @param {number} value @param {string} noun */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number} bytes */
export function size(bytes) {
  const unit = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  const value = bytes / 1024 ** unit;
  return `${value.toFixed(unit && value < 100 ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][unit]}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${Number(ms.toFixed(ms < 1 ? 3 : ms < 10 ? 1 : 0))} ms`;
  const s = Math.floor(ms / 1000);
  if (s < 60) return `${s < 10 ? Number((ms / 1000).toFixed(1)) : s} s`;
  const [minutes, hours, days] = [s / 60, s / 3600, s / 86400].map(Math.floor);
  const text = days
    ? `${days} d ${hours % 24} h`
    : hours
      ? `${hours} h ${minutes % 60} min`
      : `${minutes} min ${s % 60} s`;
  return text.replace(/ 0 \w+$/, '');
}

/** The local time of day, with the date if it is not today. @param {number} ms */
export function clock(ms) {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString('sv') : date.toLocaleString('sv');
}

/** @param {Period} period */
export function roughTime({ after_ms, before_ms }) {
  if (after_ms === null) return `before ${clock(before_ms + 999)}`;
  if (before_ms - after_ms <= ROUGH_MS) return `about ${clock((after_ms + before_ms) / 2)}`;
  return `between ${clock(after_ms)} and ${clock(before_ms + 999)}`;
}

/** @param {Period} period @param {number} nowMs On the clock of the member. */
export function roughAge({ after_ms, before_ms }, nowMs) {
  const since = (/** @type {number} */ ms) =>
    nowMs - ms < 1000 ? '0 s' : duration(Math.floor((nowMs - ms) / 1000) * 1000);
  if (after_ms === null) return `more than ${since(before_ms)}`;
  if (before_ms - after_ms <= ROUGH_MS)
    return `about ${since(Math.min((after_ms + before_ms) / 2, nowMs - 1000))}`;
  const [least, most] = [since(before_ms), since(after_ms)];
  return least === most ? `about ${least}` : `${least} to ${most}`;
}

/** A lease ID in hexadecimal, as etcdctl prints it. @param {string} decimal */
export const leaseId = (decimal) => BigInt.asUintN(64, BigInt(decimal)).toString(16).padStart(16, '0');

/** @param {Session} session @param {string | null} id */
export const memberName = (session, id) =>
  session.members.find((member) => member.id === id)?.name || `${id}`;

/**
 * The address of a page. Empty parameters are left out.
 * @param {string} page
 * @param {Record<string, string | false | null>} params
 */
export function link(page, params = {}) {
  const query = Object.entries(params)
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}=${encodeURIComponent(`${value}`).replaceAll('%2F', '/')}`);
  return `#/${page}${query.length ? '?' : ''}${query.join('&')}`;
}
