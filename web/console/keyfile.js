// The file of an export or an import, in the format of `etcdctl get --write-out json`.

import { number, size, toText } from './format.js';

/** A browser holds the whole file in memory. */
export const FILE_BYTES_MAX = 128 << 20;
const QUOTED_CHARACTERS_MAX = 60;

/** @typedef {{key: string, value: string, hadLease: boolean}} Entry The key and the value are in base64. */

/** A lease is a number in this format, but too large for the numbers of JavaScript. @param {KeyValue} stored */
export const entryText = ({ key, value = '', lease }) =>
  `{"key":"${key}","value":"${value}"${lease ? `,"lease":${lease}` : ''}}`;

/** @param {number} revision @param {string[]} entries */
export const fileOf = (revision, entries) =>
  new Blob([`{"header":{"revision":${revision}},"kvs":[\n`, entries.join(',\n'), '\n]}\n']);

/**
 * Checks the whole file. If a key occurs twice, its last entry counts.
 * @param {File} file
 * @returns {Promise<Entry[]>}
 */
export async function readEntries(file) {
  if (file.size > 2 * FILE_BYTES_MAX) throw new Error(`The file is larger than ${size(2 * FILE_BYTES_MAX)}.`);
  const { header, kvs, more } = parse(await textOf(file)) ?? {};
  if (!Array.isArray(kvs)) {
    throw new Error(
      'The file has no list "kvs". Use an export of this console, or of quorate get --write-out json.',
    );
  }
  if (more) {
    throw new Error(
      'The file says "more": true, so it has only some of the keys. Export them again without --limit.',
    );
  }
  const entries = kvs.map((entry, at) => checked(entry, at, Boolean(header)));
  return [...new Map(entries.map((entry) => [entry.key, entry])).values()];
}

/**
 * Unlike `file.text()`, a FileReader also reads UTF-16 with a byte order mark, which Windows PowerShell writes.
 * @param {File} file
 * @returns {Promise<string>}
 */
function textOf(file) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(String(reader.result));
    reader.onerror = () => reject(reader.error);
    reader.readAsText(file);
  });
}

/** @param {string} text @returns {{header?: unknown, kvs?: unknown, more?: unknown} | null} */
function parse(text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new Error(`The file is not JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** `atob` alone also accepts numbers, spaces and missing padding. @param {unknown} text */
function isBase64(text) {
  try {
    return typeof text === 'string' && btoa(atob(text)) === text;
  } catch {
    return false;
  }
}

/** @param {any} entry @param {number} at @param {boolean} isExported @returns {Entry} */
function checked(entry, at, isExported) {
  const { key, value = '', lease = 0 } = entry ?? {};
  const refuse = (/** @type {string} */ reason) => {
    const text = JSON.stringify(entry);
    const quoted = text.slice(0, QUOTED_CHARACTERS_MAX) + (text.length > QUOTED_CHARACTERS_MAX ? '…' : '');
    throw new Error(`Entry ${number(at + 1)} of the file, ${quoted}, ${reason}`);
  };
  if (!key) refuse('has no key.');
  for (const [name, text] of Object.entries({ key, value })) {
    if (!isBase64(text))
      refuse(`has a ${name} that is not a string in base64. Encode it, and import the file again.`);
    // Texts such as "8080" and "/app/foo" are valid base64, too. Only a program writes a header.
    if (!isExported && toText(atob(text)) === null) {
      refuse(
        `has a ${name} that seems not to be encoded in base64. Encode it. If it is binary data, add "header": {} to the file.`,
      );
    }
  }
  return { key, value, hadLease: `${lease}` !== '0' };
}
