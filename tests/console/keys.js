// Claims about browsing, searching and changing keys.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { dialog, follow, go, inspect, open, press, sees } from './browser.js';
import { config } from './data.js';
import { base64, call, get, put, putAll, until } from './members.js';

const value = (page) => page.getByRole('group', { name: 'Value', exact: true }).innerText();
const changed = (place) => place.locator('del, ins').allTextContents();

async function search(page, text, inValues) {
  await page.getByRole('searchbox').fill(text);
  await page.getByLabel('Also in values').setChecked(inValues);
  await press(page, 'Search');
}

export const claims = {
  async 'the tree opens level by level with the keyboard, and counts the keys'() {
    const page = await open('keys?prefix=/');
    await sees(page, '450 keys');
    await page.getByRole('button', { name: 'Content of app/' }).focus();
    await page.keyboard.press('Enter');
    for (const name of ['routes.yaml', '<img src=x onerror=alert(1)>', '\\xff\\x00']) await sees(page, name);
    await press(page, 'Content of flags/');
    await sees(page, 'checkout');
    await inspect(page, 'keys');
    await follow(page, 'customers/');
    await press(page, 'Show more');
    await press(page, 'Show more');
    await sees(page, '1449');
    assert.equal(await page.locator('.tree a').count(), 450);
    await go(page, 'keys?prefix=/app/');
    await follow(page, 'Flat');
    await sees(page, 'flags/checkout');
  },

  async 'a bookmark survives a reload'() {
    const page = await open('keys?prefix=/app/flags/');
    await press(page, 'Bookmark');
    await go(page, 'keys');
    await page.reload();
    await page.getByRole('link', { name: '/app/flags/' }).click();
    await sees(page, 'checkout');
  },

  async 'a search finds keys and values, pauses, and can be cancelled'() {
    const page = await open('keys');
    await search(page, 'reykjavík', false);
    await sees(page, 'Nothing found');
    await search(page, 'reykjavík', true);
    await sees(page, '1 match at revision');
    assert.deepEqual(await page.locator('.matches a, mark').allInnerTexts(), [
      '/customers/1234',
      'Reykjavík',
    ]);
    await search(page, 'Oslo', true);
    await sees(page, 'Paused after 200 matches');
    await inspect(page, 'search');
    await page.route('**/api/search', () => {});
    await press(page, 'Continue');
    await press(page, 'Cancel');
    await sees(page, 'Cancelled after 200 matches');
    await page.unroute('**/api/search');
    await press(page, 'Continue');
    await sees(page, 'Paused after 400 matches');
    await press(page, 'Continue');
    await sees(page, '449 matches at revision');
  },

  async 'a value is shown as JSON, YAML, text, hexadecimal and as an object of Kubernetes'() {
    const page = await open('key?key=/app/config');
    assert.match(await value(page), /^{\n {2}"replicas": 3,\n {2}"id": 9007199254740993,/);
    await inspect(page, 'key');
    for (const [form, expected] of Object.entries({
      YAML: /id: 9007199254740993\nlog:\n {2}level: debug\nzones:\n {2}- east/,
      Text: /^{"replicas":3,/,
      Hex: /^000000 {2}7b 22 72/,
    })) {
      await press(page, form);
      assert.match(await value(page), expected);
    }
    await go(page, 'key?key=/registry/pods/shop/web-0');
    await sees(page, 'Kubernetes');
    for (const line of [
      'kind: Pod',
      'creationTimestamp: "2026-01-01T00:00:00Z"',
      'app: web',
      'image: nginx:1.29',
      'containerPort: 8080',
      'memory: "256Mi"',
      'os:\n    name: linux',
      'phase: Running',
    ]) {
      assert.ok((await value(page)).includes(line), line);
    }
    await inspect(page, 'kubernetes');
  },

  async 'a search and a watch decode Kubernetes objects, and a Secret is hidden until a click'() {
    const key = '/registry/secrets/shop/db';
    const start = 'k8s\0\n\x0c\n\x02v1\x12\x06Secret\x12\x1b\n\n\n\x02db\x1a\x04shop\x12\r\n\x02pw\x12\x07';
    const { header } = await put(key, `${start}sesame1`);
    await put(key, `${start}sesame2`);
    const page = await open('keys?prefix=/registry/&find=nginx:&values=1');
    await sees(page, 'Pod shop/web-0 · image: nginx:1.29');
    for (const [path, text] of [
      ['keys?prefix=/registry/&find=sesa&values=1', 'Secret (hidden)'],
      [`key?key=${key}`, 'From revision'],
      [`watch?prefix=/registry/&from=${Number(header.revision) + 1}`, 'Secret shop/db (hidden)'],
    ]) {
      await go(page, path);
      await sees(page, text);
      assert.doesNotMatch(await page.content(), /sesame/, path);
    }
    await press(page, 'View');
    await press(dialog(page), 'Show the Secret');
    await sees(dialog(page), 'sesame2');
    assert.deepEqual(await changed(dialog(page)), ['-   pw: sesame1', '+   pw: sesame2']);
    await call('v3/kv/deleterange', { key: base64(key) });
  },

  async 'a deleted folder is found and restored, and newer values only with consent'() {
    const range = { key: base64('/lost/'), range_end: base64('/lost0') };
    await putAll(Array.from({ length: 150 }, (_, at) => [`/lost/shop/${at}`, 'old']));
    const { ID } = await call('v3/lease/grant', { TTL: 3600 });
    await put('/lost/shop/session', 'old', ID);
    await call('v3/kv/deleterange', range);
    await call('v3/lease/revoke', { ID });
    const page = await open('keys?prefix=/lost/');
    await follow(page, 'Deleted');
    await sees(page, '151 keys');
    await sees(page, /(about|between) \d/);
    await follow(page, 'Before the deletion');
    await sees(page, 'This is the folder at revision');
    const past = new URL(page.url()).hash.slice(2);
    await press(page, 'Restore');
    await sees(dialog(page), '150 keys will be written');
    await put('/lost/shop/0', 'newer');
    await press(dialog(page), 'Restore');
    await sees(dialog(page), 'A key was written after this preview');
    await press(dialog(page), 'Cancel');
    await press(page, 'Restore');
    await sees(dialog(page), '150 deleted, 1 changed');
    await inspect(page, 'restore');
    await press(dialog(page), 'Restore');
    await sees(page, /^150 keys, /);
    const values = () => Promise.all(['0', '99', 'session'].map((name) => get(`/lost/shop/${name}`)));
    assert.deepEqual(await values(), ['newer', 'old', undefined]);

    await go(page, past);
    await press(page, 'Restore');
    for (const label of ['Also overwrite 1 newer value', 'Also write 1 key that had a lease'])
      await page.getByLabel(label).check();
    await press(dialog(page), 'Restore');
    await sees(page, /^151 keys, /);
    assert.deepEqual(await values(), ['old', 'old', 'old']);
    await call('v3/kv/deleterange', range);
  },

  async 'an edit shows its difference, and a conflict saves nothing until the user overwrites'() {
    const page = await open('key?key=/app/config');
    await press(page, 'Edit');
    await page.getByRole('textbox').fill(config(5, 'debug'));
    await press(page, 'Review and save');
    assert.deepEqual(await changed(dialog(page)), ['-   "replicas": 3,', '+   "replicas": 5,']);
    await put('/app/config', config(3, 'warn'));
    await press(dialog(page), 'Save');
    await sees(dialog(page), 'Another client has written this key');
    assert.equal(await get('/app/config'), config(3, 'warn'));
    await inspect(page, 'conflict');
    await press(dialog(page), 'Overwrite');
    await sees(page, 'Saved at revision');
    assert.equal(await get('/app/config'), config(5, 'debug'));
  },

  async 'any two revisions are compared, and an old value is restored'() {
    const page = await open('key?key=/app/config');
    await page
      .getByRole('radio', { name: /Compare from/ })
      .last()
      .check();
    await page
      .getByRole('radio', { name: /Compare to/ })
      .nth(1)
      .check();
    const expected = [
      '-   "replicas": 2,',
      '+   "replicas": 3,',
      '-     "level": "info"',
      '+     "level": "warn"',
    ];
    await until(async () => `${await changed(page)}` === `${expected}`);
    await page.getByRole('button', { name: 'Restore' }).last().click();
    await press(dialog(page), 'Restore');
    await sees(page, 'version 6');
    assert.equal(await get('/app/config'), config(2));
  },

  async 'a key with any bytes is edited in hexadecimal and keeps its lease'() {
    const [key, { ID }] = [
      Buffer.from('/bytes/\xff\\x41', 'latin1'),
      await call('v3/lease/grant', { TTL: 3600 }),
    ];
    await put(key, 'a\r\n', ID);
    const page = await open('keys?prefix=/bytes/');
    await page.locator('.tree a').click();
    await sees(page, /59 min|1 h/);
    await press(page, 'Edit');
    await page.getByLabel('Value in hexadecimal').fill('62 0d 0a');
    await press(page, 'Review and save');
    await press(dialog(page), 'Save');
    await sees(page, 'Saved at revision');
    const [stored] = (await call('v3/kv/range', { key: base64(key) })).kvs;
    assert.deepEqual([stored.value, stored.lease], [base64('b\r\n'), ID]);

    await call('v3/lease/revoke', { ID });
    await press(page, 'Show the newest state');
    await sees(page, 'This key does not exist');
    await press(page, 'Restore');
    await sees(dialog(page), 'This key will never expire');
  },

  async 'values that are made to be slow to decode open like others'() {
    const fields = Buffer.from('\x08\x01'.repeat(400_000));
    await put(`/slow/${'a'.repeat(100_000)}/b`, 'a\r'.repeat(500_000));
    await put('/slow/fields', Buffer.concat([Buffer.from('k8s\0\x12\x80\xea\x30', 'latin1'), fields]));
    for (const key of [`/slow/${'a'.repeat(100_000)}/b`, '/slow/fields']) {
      await sees(await open(`key?key=${key}`), /^current$/);
    }
    await call('v3/kv/deleterange', { key: base64('/slow/'), range_end: base64('/slow0') });
  },

  async 'a key is created, deleted, and restored after a compaction'() {
    const page = await open('keys?prefix=/new/');
    await press(page, 'New key');
    await page.keyboard.type('one\n');
    await page.getByRole('textbox', { name: 'Value' }).fill('héllo');
    await press(page, 'Review and save');
    await press(dialog(page), 'Save');
    await sees(page, 'created');
    await call('v3/kv/compaction', { revision: (await put('/elsewhere', 'later')).header.revision });
    await press(page, 'Delete');
    await press(dialog(page), 'Delete');
    await sees(page, 'This key does not exist');
    await press(page, 'Restore');
    await press(dialog(page), 'Restore');
    await sees(page, /^current$/);
    assert.equal(await get('/new/one'), 'héllo');
  },

  async 'a subtree is exported, deleted and imported, each after a preview'() {
    const page = await open('keys?prefix=/customers/');
    await press(page, 'Export');
    await sees(dialog(page), 'and 440 more');
    const [download] = await Promise.all([page.waitForEvent('download'), press(dialog(page), 'Download')]);
    const file = await download.path();
    assert.equal(JSON.parse(readFileSync(file)).kvs.length, 450);

    await press(page, 'Delete');
    await sees(dialog(page), 'Delete 450 keys');
    await put('/customers/late', 'written after the preview');
    await press(dialog(page), 'Delete 450 keys');
    await sees(dialog(page), 'nothing was deleted');
    await press(dialog(page), 'Cancel');
    await press(page, 'Delete');
    await press(dialog(page), 'Delete 451 keys');
    await sees(page, 'No keys have this prefix');
    assert.equal(await get('/app/flags/search'), 'off');

    await put('/customers/1000', 'another value');
    await page.locator('input[type=file]').setInputFiles(file);
    await sees(dialog(page), '449 new, 1 changed');
    await inspect(page, 'import');
    await press(dialog(page), 'Import');
    await sees(page, /^450 keys, /);
    assert.equal(await get('/customers/1234'), '{"name":"Ada","city":"Reykjavík"}');
  },
};
