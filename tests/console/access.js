// Claims about other sites, users and permissions.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { browser, dialog, follow, go, inspect, logIn, open, press, sees } from './browser.js';
import { base64, call, get, order, settings, until } from './members.js';

const origin = `http://${settings.members[0]}`;

/** Runs `check` with a page of another origin. */
async function fromAnotherSite(check) {
  const site = createServer((_, response) =>
    response.setHeader('Content-Type', 'text/html').end('<p>Another site'),
  );
  await once(site.listen(0, '127.0.0.1'), 'listening');
  const page = await browser.newPage();
  try {
    await page.goto(`http://127.0.0.1:${site.address().port}/`);
    await check(page);
  } finally {
    await page.close();
    site.close();
  }
}

/** Runs in a page: tries to change the member, with and without a preflight, and to open a WebSocket. */
async function forge(member) {
  for (const [method, path, body] of [
    ['POST', 'v3/kv/put', JSON.stringify({ key: btoa('/forged'), value: btoa('forged') })],
    ['POST', 'v2/keys/forged', new URLSearchParams({ value: 'forged' })],
    ['POST', 'config/local/log', '{"Level":"error"}'],
    ['PUT', 'config/local/log', '{"Level":"error"}'],
  ]) {
    for (const mode of ['cors', 'no-cors'])
      await fetch(`${member}/${path}`, { method, body, mode }).catch(() => {});
  }
  const socket = new WebSocket(`${member.replace('http', 'ws')}/v3/watch`);
  return new Promise((resolve) => {
    socket.onopen = () => resolve('open');
    socket.onerror = () => resolve('refused');
  });
}

export const claims = {
  async 'the page runs no inline script, turns no text into markup, and reaches no other host'() {
    assert.doesNotMatch(
      await (await fetch(origin, { headers: { Accept: 'text/html' } })).text(),
      /<script>| on\w+=/,
    );
    const page = await browser.newPage();
    await page.goto(origin);
    const outcomes = await page.evaluate(
      (other) =>
        Promise.all(
          [
            () => {
              document.body.append(
                Object.assign(document.createElement('script'), { text: 'window.ran = 1' }),
              );
            },
            () => {
              document.body.innerHTML = '<b>markup</b>';
            },
            () => fetch(`http://${other}/version`, { mode: 'no-cors' }),
          ]
            .map(async (act) => act())
            .map((done) =>
              done.then(
                () => 'done',
                () => 'refused',
              ),
            ),
        ),
      settings.members[1],
    );
    await page.close();
    assert.deepEqual(outcomes, ['refused', 'refused', 'refused']);
  },

  'another site cannot show the console in a frame': () =>
    fromAnotherSite(async (page) => {
      await page.evaluate(
        (src) =>
          new Promise((onload) => {
            document.body.append(
              Object.assign(document.createElement('iframe'), { src, onload: () => onload() }),
            );
          }),
        origin,
      );
      assert.match(page.frames()[1].url(), /^chrome-error:/);
    }),

  'another site cannot write a key, set the log level or move the leader': () =>
    fromAnotherSite(async (page) => {
      const level = `${origin}/config/local/log`;
      const before = await (await fetch(level)).json();
      const effects = async () => ({
        key: await get('/forged'),
        v2: (await fetch(`${origin}/v2/keys/forged?quorum=true`)).status,
        ...(await (await fetch(level)).json()),
      });
      assert.equal(await page.evaluate(forge, origin), 'refused');
      assert.deepEqual(await effects(), { key: undefined, v2: 404, ...before });

      // A form needs no permission of the browser, so the refusal is the member's.
      const action = `${origin}/console/api/move-leader`;
      const [response] = await Promise.all([
        page.waitForResponse(action),
        page.waitForURL(action),
        page.evaluate((action) => {
          const form = Object.assign(document.createElement('form'), { action, method: 'POST' });
          setTimeout(() => document.body.appendChild(form).submit());
        }, action),
      ]);
      assert.equal(response.status(), 403);

      // The same requests succeed from the member's own origin.
      await page.goto(`${origin}/version`);
      assert.equal(await page.evaluate(forge, origin), 'open');
      assert.deepEqual(await effects(), { key: 'forged', v2: 200, Level: 'error' });
      await fetch(level, { method: 'PUT', body: JSON.stringify(before) });
    }),

  async 'root logs in, and learns which rule lets a user read a key'() {
    await call('v3/auth/role/add', { name: 'shop' });
    for (const [permType, key, end] of [
      ['READ', '/app/', '/app0'],
      ['READWRITE', '/app/flags/', '/app/flags0'],
    ]) {
      await call('v3/auth/role/grant', {
        name: 'shop',
        perm: { permType, key: base64(key), range_end: base64(end) },
      });
    }
    for (const [user, role] of [
      ['root', 'root'],
      ['alice', 'shop'],
    ]) {
      await call('v3/auth/user/add', { name: user, password: `${user}'s` });
      await call('v3/auth/user/grant', { user, role });
    }
    await call('v3/auth/enable');
    const page = await open('users');
    await logIn(page, 'root', 'wrong');
    await sees(dialog(page), 'Wrong user name or password');
    await inspect(page, 'login');
    await logIn(page, 'root');
    await page.getByRole('combobox').selectOption('alice');
    await page.getByRole('textbox', { name: 'Key' }).fill('/app/config');
    await press(page, 'Check');
    await sees(page, 'alice may read /app/config');
    await sees(page, 'The role shop may read keys with the prefix /app/.');
    await sees(page, 'alice may not write /app/config');
    await inspect(page, 'users');
    await page.getByRole('textbox', { name: 'Key' }).fill('/secret/password');
    assert.equal(await page.getByText('alice may').count(), 0);

    await follow(page, 'v2 keys');
    await page.getByLabel('v2 user').fill('root');
    await page.getByLabel('v2 password').fill("root's");
    await press(page, 'Log in');
    await sees(page, 'site/');
  },

  async 'a user sees and changes only the keys that the API allows'() {
    const page = await open('keys?prefix=/');
    await logIn(page, 'alice');
    await sees(page, 'Only the keys that you may read are shown');
    assert.deepEqual(await page.locator('.tree a').allInnerTexts(), ['app/']);
    await go(page, 'keys?find=hunter2&values=1');
    await sees(page, 'Nothing found');
    for (const path of ['keys?prefix=/secret/', 'watch?prefix=/', 'requests', 'key?key=/secret/password']) {
      await go(page, 'cluster');
      await sees(page, /^Keys that you may read$/);
      await go(page, path);
      await sees(page, 'Permission denied');
    }
    await inspect(page, 'denied');
    await go(page, 'key?key=/app/routes.yaml');
    await press(page, 'Delete');
    await press(dialog(page), 'Delete');
    await sees(dialog(page), 'Permission denied');
    await press(dialog(page), 'Log in as another user');
    await sees(page, 'This cluster requires a user name');
  },

  async 'an import with one forbidden key writes nothing, and names the key'() {
    const page = await open('keys?prefix=/app/');
    await logIn(page, 'alice');
    const names = [...Array.from({ length: 300 }, (_, at) => `/app/flags/new/${at}`), '/app/forbidden'];
    const buffer = Buffer.from(JSON.stringify({ kvs: names.map((name) => ({ key: base64(name) })) }));
    await page
      .locator('input[type=file]')
      .setInputFiles({ name: 'keys.json', mimeType: 'text/plain', buffer });
    await press(dialog(page), 'Import');
    await sees(dialog(page), 'Nothing was written, because you may not read and write /app/forbidden.');
    await inspect(page, 'forbidden');
    const { token } = await call('v3/auth/authenticate', { name: 'alice', password: "alice's" });
    assert.equal(await get(names[0], { token }), undefined);
  },

  async 'a logout ends the login of all tabs'() {
    const page = await open('key?key=/secret/password');
    const other = await page.context().newPage();
    await other.goto(page.url());
    for (const tab of [page, other]) {
      await logIn(tab, 'root');
      await sees(tab, 'hunter2');
    }
    await press(page, 'Log out');
    for (const tab of [page, other]) {
      await sees(tab, 'This cluster requires a user name');
      assert.doesNotMatch(await tab.content(), /hunter2/);
    }
  },

  async 'a login sets no cookie, which a browser would add to the requests of other sites'() {
    const page = await open('keys');
    await logIn(page, 'root');
    await sees(page, 'at revision');
    assert.deepEqual(await page.context().cookies(), []);
  },

  async 'an expired login asks again and keeps the edit'() {
    const page = await open('key?key=/app/flags/search&edit=1', { member: 2 });
    await logIn(page, 'alice');
    await page.getByRole('textbox', { name: 'Value' }).fill('on');
    await sees(page, 'Your login has expired');
    // On a slow machine, the next login may expire, too.
    await page.addLocatorHandler(page.getByText('Your login has expired'), () => logIn(page, 'alice'));
    await press(page, 'Review and save');
    await press(dialog(page), 'Save');
    await sees(page, 'version 2');
    const { token } = await call('v3/auth/authenticate', { name: 'alice', password: "alice's" });
    assert.equal(await get('/app/flags/search', { token }), 'on');
  },

  async 'without a leader, root sees the busiest prefixes but no keys'() {
    const authenticate = () => call('v3/auth/authenticate', { name: 'root', password: "root's" });
    const { token } = await authenticate();
    for (const member of [1, 2]) await order('kill', member);
    await until(async () => !(await call('console/api/session', {}, { token })).leader);
    const page = await open('top');
    await logIn(page, 'root');
    await sees(page, 'The load of m2 is missing');
    await call('v3/kv/range', { key: base64('/app/flags/search'), serializable: true }, { token });
    await sees(page, '/app/flags/');
    await sees(page, 'user root at 127.0.0.1');
    await inspect(page, 'top');
    await go(page, 'keys');
    await sees(page, 'This page needs a leader');
    await inspect(page, 'diagnosis');
    for (const member of [1, 2]) await order('start', member);
    await until(authenticate);
    await press(page, 'Log in again');
    await logIn(page, 'root');
    await sees(page, 'at revision');
  },
};
