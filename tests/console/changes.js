// Claims that a user loses no work, changes only the intended keys, and sees all that a page has.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { dialog, follow, go, inspect, open, press, sees } from './browser.js';
import { base64, call, get, put, putAll, remove, until } from './members.js';

const numbered = (prefix, length) => Array.from({ length }, (_, at) => [`${prefix}${at}`, 'value']);

export const claims = {
  async 'a draft survives the change of another client and a link, and a reload asks first'() {
    await put('/draft/a', 'first');
    const page = await open('key?key=/draft/a');
    const text = page.getByRole('textbox', { name: 'Value' });
    await press(page, 'Edit');
    await text.pressSequentially('my ');
    const draft = await text.inputValue();
    await put('/draft/a', 'theirs');
    await press(page, 'Show the newest state');
    await sees(page.getByRole('group', { name: 'Value', exact: true }), 'theirs');
    assert.equal(await text.inputValue(), draft);
    await inspect(page, 'draft');
    await follow(page, 'Leases');
    await sees(page, 'Your draft of /draft/a is not saved');
    const asked = page.waitForEvent('dialog');
    await page.evaluate(() => void setTimeout(() => location.reload()));
    await (await asked).dismiss();
    await page.goBack();
    await press(page, 'Review and save');
    await press(dialog(page), 'Save');
    await press(dialog(page), 'Overwrite');
    await sees(page, 'version 3');
    assert.equal(await get('/draft/a'), draft);
    assert.equal(await text.count(), 0);
  },

  async 'a dialog ends with its page, also if it is not open yet'() {
    const page = await open('keys?prefix=/draft/');
    await follow(page, 'a');
    await sees(page, 'History');
    await press(page, 'Delete');
    await sees(dialog(page), 'Delete this key?');
    await page.goBack();
    await page.getByRole('dialog').waitFor({ state: 'detached' });

    const held = new Promise((resolve) => page.route('**/v3/kv/range', resolve, { times: 1 }));
    await sees(page, /^1 key, /);
    await press(page, 'Delete');
    const route = await held;
    await go(page, 'leases');
    await sees(page, 'When a lease ends');
    await Promise.all([
      page.waitForEvent('requestfinished', (sent) => sent.url().endsWith('api/keys')),
      route.continue(),
    ]);
    await page.waitForResponse('**/api/session');
    assert.equal(await page.getByRole('dialog').count(), 0);
    assert.ok(await get('/draft/a'));
  },

  async 'deletions are listed by revision, and one of them is undone alone'() {
    await putAll([
      ...numbered('/undo/app/', 450),
      ...numbered('/undo/app/early/', 2),
      ...numbered('/undo/app/late/', 3),
    ]);
    await remove('/undo/app/early/');
    await call('v3/kv/deleterange', { key: base64('/undo/app/0'), range_end: base64('/undo/app/:') });
    await remove('/undo/app/late/');
    const page = await open('keys?prefix=/undo/&deleted=1');
    await sees(page, '450 keys');
    assert.deepEqual(await page.locator('td .badge').allInnerTexts(), ['3 keys', '450 keys', '2 keys']);
    await inspect(page, 'deleted');
    await follow(page.getByRole('row', { name: '450 keys' }), 'Before the deletion');
    await press(page, 'Restore');
    for (const text of ['450 keys will be written', '3 keys of later deletions'])
      await sees(dialog(page), text);
    await press(dialog(page), 'Restore');
    await sees(page, /^450 keys, /);
    await remove('/undo/');
  },

  async 'a deletion has one row, also if the member counts it in several slices'() {
    const pairs = Array.from({ length: 420 }, (_, at) => [`/parts/${1000 + at}`, '']);
    await putAll(pairs);
    const evens = pairs.filter((_, at) => at % 2 === 0);
    for (const [key] of evens) await call('v3/kv/deleterange', { key: base64(key) });
    await remove('/parts/');
    assert.ok((await call('console/api/deletions', { prefix: base64('/parts/') })).next);
    await sees(
      (await open('keys?prefix=/parts/&deleted=1')).getByRole('row', { name: '/parts/1…' }),
      /^210 keys$/,
    );
  },

  async 'an export marks the keys that have a lease'() {
    const { ID } = await call('v3/lease/grant', { TTL: 3600 });
    await put('/exported/lock', '', ID);
    const page = await open('keys?prefix=/exported/');
    await press(page, 'Export');
    const [download] = await Promise.all([page.waitForEvent('download'), press(dialog(page), 'Download')]);
    assert.ok(readFileSync(await download.path(), 'utf8').includes(`"lease":${ID}}`));
    await call('v3/lease/revoke', { ID });
  },

  async 'a watch says how many changes it hides or has dropped, and offers them'() {
    const page = await open('watch?prefix=/flood/');
    await sees(page, /^live$/);
    await putAll(numbered('/flood/a', 250));
    await sees(page, 'The newest 100 of 250 changes are shown');
    await press(page, 'Show more');
    await sees(page, /^\/flood\/a0$/);
    await putAll(numbered('/flood/b', 2000));
    await sees(page, 'dropped the oldest 250 changes');
    await inspect(page, 'flood');
    await follow(page, 'Replay in steps');
    await sees(page, 'This step is complete');
    await sees(page, 'of 1,050 changes');
    await page.getByLabel('Filter').fill('/flood/a0');
    await sees(page.getByRole('table'), '/flood/a0');
    await page.getByLabel('Filter').fill('');
    await press(page, 'Resume');
    await sees(page, 'dropped the oldest 50 changes');
    await remove('/flood/');
  },

  async 'names that differ in characters without a shape look different, and lead to their keys'() {
    const names = ['a b', 'a  b', 'a b ', ' a b', 'a\u00a0b', 'a\u200b b', '\u00e9', 'e\u0301'];
    await putAll(names.map((name, at) => [`/spaces/${name}`, `value ${at}`]));
    const page = await open('keys?prefix=/spaces/');
    await sees(page, /^8 keys, /);
    const shown = await page.locator('.tree a').allInnerTexts();
    assert.equal(new Set(shown.map((name) => name.normalize('NFKC').replace('\u200b', '').trim())).size, 8);
    await follow(page, 'a\\x20\\x20b');
    await sees(page, 'value 1');
    await remove('/spaces/');
  },

  async 'a value with very many lines is shown'() {
    await put('/lines', 'a:\n'.repeat(43_000));
    const page = await open('key?key=/lines');
    await sees(page, /^current$/);
    assert.equal((await page.locator('pre').textContent()).split('a:').length, 43_001);
    await call('v3/kv/deleterange', { key: base64('/lines') });
  },

  async 'of a large text, only the part in view is laid out, and a copy has all of it'() {
    const text = `${'line\n'.repeat(40_000)}${'😀 '.repeat(20_000)}end`;
    await put('/large', text);
    const value = (await open('key?key=/large')).locator('pre');
    const { isLaidOut, copied } = await value.evaluate((pre) => {
      const inner = pre.lastElementChild?.appendChild(document.createElement('span'));
      const isLaidOut = inner?.checkVisibility({ contentVisibilityAuto: true });
      getSelection().selectAllChildren(pre);
      return { isLaidOut, copied: getSelection().toString() };
    });
    assert.equal(isLaidOut, false);
    assert.ok(copied === text, `the copy has ${copied.length} of ${text.length} characters`);
    await call('v3/kv/deleterange', { key: base64('/large') });
  },

  async 'on a phone, the comparison stays in view beside a long history'() {
    for (let version = 1; version <= 60; version++) await put('/versions', `version ${version}`);
    const page = await open('key?key=/versions');
    await page.setViewportSize({ width: 380, height: 760 });
    await page
      .getByRole('radio', { name: /Compare from/ })
      .nth(30)
      .check();
    await sees(page.locator('del'), 'version 30');
    await until(() =>
      page.locator('.diff').evaluate((diff) => {
        const { top, bottom } = diff.getBoundingClientRect();
        return top >= 0 && bottom <= innerHeight;
      }),
    );
  },
};
