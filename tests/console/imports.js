// Claims about the files of an import. Browsers decode files differently, so these also run in Firefox.

import assert from 'node:assert/strict';
import { dialog, open, press, sees } from './browser.js';
import { base64, call, get, remove } from './members.js';

const entry = (name, value = 'value') => ({ key: base64(`/import/${name}`), value: base64(value) });
const exported = (kvs, more) => JSON.stringify({ header: { revision: 1 }, kvs, more });
/** More than one transaction holds. */
const MANY = Array.from({ length: 300 }, (_, at) => entry(at));

async function choose(page, content) {
  await sees(page, /^Import$/);
  await page.locator('input[type=file]').evaluate((picker, encoded) => {
    const files = new DataTransfer();
    files.items.add(new File([Uint8Array.from(atob(encoded), (byte) => byte.charCodeAt(0))], 'keys.json'));
    picker.files = files.files;
    picker.dispatchEvent(new Event('change'));
  }, base64(content));
}

const revision = async () => (await call('v3/kv/range', { key: base64('a') })).header.revision;

export const claims = {
  async 'an import refuses a file with a wrong entry, and names the entry'() {
    const page = await open('keys');
    const { key } = entry('a');
    for (const [content, reason] of [
      [
        exported([entry('b'), { key, value: 8080 }]),
        /Entry 2 .*8080.* has a value that is not a string in base64/,
      ],
      [exported([{ key, value: null }]), /Entry 1 .* has a value that is not/],
      [exported([{ key: '/app/config' }]), /Entry 1 .*\/app\/config.* has a key that is not/],
      [exported([null]), /Entry 1 .* has no key/],
      [JSON.stringify({ kvs: [{ key, value: '8080' }] }), /a value that seems not to be encoded/],
      [JSON.stringify({ kvs: [{ key: '/app/foo' }] }), /a key that seems not to be encoded/],
      [exported([entry('a')], true), /only some of the keys/],
      ['null', /has no list/],
      ['a: b', /is not JSON/],
    ]) {
      await choose(page, content);
      await sees(dialog(page), reason);
      await press(dialog(page), 'Close');
    }
  },

  async 'an import with one value that is too large writes nothing'() {
    const page = await open('keys?prefix=/import/');
    const [{ max_request_bytes }, before] = [await call('console/api/session'), await revision()];
    for (const bytes of [max_request_bytes - 10, max_request_bytes + 1]) {
      await choose(page, exported([...MANY, entry('large', 'x'.repeat(bytes))]));
      await press(dialog(page), 'Import');
      await sees(dialog(page), /Nothing was written, because \/import\/large .* is too large/);
      await press(dialog(page), 'Cancel');
    }
    assert.equal(await revision(), before);
    await choose(page, exported([...MANY, entry('large', 'x'.repeat(max_request_bytes - 200))]));
    await press(dialog(page), 'Import');
    await sees(page, /^301 keys, /);
    await remove('/import/');
  },

  async 'an import reads UTF-16, and writes a key that had a lease only with consent'() {
    const page = await open('keys?prefix=/import/');
    const file = exported([entry('plain', 'héllo'), { ...entry('lock'), lease: 7 }]);
    const little = Buffer.from(`\ufeff${file}`, 'utf16le');
    await choose(page, little);
    await press(dialog(page), 'Import');
    await sees(page, /^1 key, /);
    assert.deepEqual([await get('/import/plain'), await get('/import/lock')], ['héllo', undefined]);
    await choose(page, little.swap16());
    await page.getByLabel('Also write 1 key that had a lease').check();
    await press(dialog(page), 'Import');
    await sees(page, /^2 keys, /);
    await remove('/import/');
  },
};
