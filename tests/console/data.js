// The content of the store for the claims.

import { once } from 'node:events';
import { base64, call, put, putAll, quorate, settings, until } from './members.js';

/** A Pod in the encoding of Kubernetes. */
const POD =
  'azhzAAoJCgJ2MRIDUG9kEsYBClEKBXdlYi0wEgAaBHNob3AiACokNWQwYzdhMWUtOTNiNC00YzFmLThkNTUt' +
  'MmY2ZTBiN2E5YzMxMgA4AUIICIDy1soGEABaCgoDYXBwEgN3ZWISWxI9CgVuZ2lueBIKbmdpbng6MS4yOTIQ' +
  'CgRodHRwEAAYkD8iA1RDUEITChEKBm1lbW9yeRIHCgUyNTZNaYABABoGQWx3YXlzUgZub2RlLTdYAKICBwoF' +
  'bGludXgaFAoHUnVubmluZzIJMTAuMS40LjIzGgAiAA==';

export const config = (replicas, level = 'info') =>
  `{"replicas":${replicas},"id":9007199254740993,"log":{"level":"${level}"},"zones":["east","west"]}`;

const keysOf = async (name) => Number((await call('console/api/keys', { prefix: base64(name) })).keys);

export async function fill() {
  for (const value of [config(2), config(3), config(3, 'debug')]) await put('/app/config', value);
  await putAll(
    [
      ['/app/routes.yaml', '# Public routes\nroutes:\n  - path: /cart\n    service: web\n'],
      ['/app/flags/checkout', 'on'],
      ['/app/flags/search', 'off'],
      ['/app/<img src=x onerror=alert(1)>', '<script>alert(1)</script>'],
      [Buffer.from('/app/\xff\0', 'latin1'), Buffer.from([0, 1, 2, 255])],
      ['/registry/pods/shop/web-0', Buffer.from(POD, 'base64')],
      ['/secret/password', 'hunter2'],
      ...Array.from({ length: 450 }, (_, at) => [
        `/customers/${1000 + at}`,
        `{"name":"Customer ${at}","city":"Oslo"}`,
      ]),
      ['/customers/1234', '{"name":"Ada","city":"Reykjavík"}'],
    ].filter(([key], at, all) => all.findLastIndex(([other]) => other === key) === at),
  );
  const { ID } = await call('v3/lease/grant', { TTL: 3600 });
  for (const key of ['/sessions/ada', '/sessions/ada/cart']) await put(key, 'active', ID);
  for (const [path, value] of [
    ['site/title', 'Shop'],
    ['site/hosts/a', '10.0.0.1'],
    ['version', '7'],
  ]) {
    const body = new URLSearchParams({ value });
    await fetch(`http://${settings.members[0]}/v2/keys/${path}`, { method: 'PUT', body });
  }
}

/** Runs the commands that locks, elections, queues and services are made of. */
export async function coordinate() {
  for (const [at, host] of ['10.0.0.1', '10.0.0.2'].entries()) {
    quorate('lock', 'backup', '--', 'sleep', '600');
    quorate('elect', 'scheduler', host, '--', 'sleep', '600');
    quorate('service', 'register', 'web', `${host}:80`, '--weight', `${at + 1}`);
    await once(quorate('queue', 'push', 'mail', `Send invoice ${4711 + at}`), 'exit');
    for (const name of ['backup/', 'scheduler/', 'services/'])
      await until(async () => (await keysOf(name)) > at);
  }
  quorate('queue', 'pop', 'mail', '--', 'sleep', '600');
  await until(() => keysOf('queues/mail/claims/'));
}
